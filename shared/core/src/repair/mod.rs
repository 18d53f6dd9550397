//! Repairs values that the releases of version 0.1.0 have written wrongly to state records. The table names these releases as
//! `CHANGELOG.md` does. A *scrub* is the command that removes leaked secrets from the state, and a *mask* is `***`.
//!
//! Code that only reads an older format does not belong here. It stays with that format, as `state::conversion` and
//! `protocol::migration` do.
//!
//! | module | written by | what is wrong | repaired for good by |
//! |---|---|---|---|
//! | [`masked_attributes`] | 0.1.0 up to d69803be | An attribute has a mask wherever it matched any secret of its stack, such as a region. | a deploy |
//! | `masked_responses` | the scrub of those releases | The same, in the response of a custom resource, which cannot be read again. | a deploy |
//! | [`rewritten_parameters`] | the scrub of those releases | The previous value of a parameter has become a reference to a secret. | a deploy |
//! | [`exposed_credentials`] | every 0.1.0 | A custom resource has a credential in plain text. | a deploy or a scrub |
//! | [`exposed_credentials`] | adoptions of 0.1.0 | A key of a `CfnJson` has a reference. | a deploy |
//!
//! The repairs are plain functions. Each caller has a file `repair.rs`: the [`lifecycle`](crate::lifecycle) for applying a plan and
//! for recovery, and the Lambda functions `resolve` and `scrub`. The one exception is `provision`, which calls
//! [`uses_of_exposed`](exposed_credentials::uses_of_exposed) directly.
//!
//! # When a repair can be deleted
//!
//! An upgrade changes no record, so a stack stays damaged until it is deployed. A repair can be deleted once the changelog requires
//! that every stack has been deployed with a release that contains the repair: f40bb36e or later for the first three, and 0.2.0 or
//! later for `exposed_credentials`. Delete the plan's field `restored_responses` together with `masked_responses`.

pub mod exposed_credentials;
pub mod masked_attributes;
mod masked_responses;
pub mod rewritten_parameters;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::run::stack::UnplannedStack;

/// Restores masked attributes in the record in memory, so that a plan starts from their real values. Applying the plan repairs the
/// stored record. `models` are the properties that AWS has returned for the [resources to read](masked_attributes::resources_to_read).
pub fn repair_attributes(stack: &mut UnplannedStack, models: &BTreeMap<ResourceAddress, Value>) {
    masked_attributes::unmask(stack, models);
    masked_responses::restore_all(stack);
}
