//! Repairs the values that releases of version 0.1.0 have put on record wrongly. Code that only reads an older format does not belong
//! here, and stays with that format, as `state::conversion` and `protocol::migration` do. Start with this table, which names the
//! releases as `CHANGELOG.md` does.
//!
//! | module | written by | what is wrong | repaired for good by |
//! |---|---|---|---|
//! | [`masked_attributes`] | 0.1.0 up to d69803be | An attribute has a mask wherever it matched any secret of its stack, such as a region. | a deploy |
//! | `masked_responses` | the scrub of those releases | The same has happened to the response of a handler, which nobody can ask again. | a deploy |
//! | [`rewritten_parameters`] | the scrub of those releases | The previous value of a parameter has become a reference to a secret. | a deploy |
//! | [`exposed_credentials`] | every 0.1.0 | A custom resource has a credential in plain text. | a deploy or a scrub |
//! | [`exposed_credentials`] | adoptions of 0.1.0 | A key of a `CfnJson` has a reference. | a deploy |
//!
//! These are plain functions. Each layer that carries them out has one file `repair.rs`: the [`lifecycle`](crate::lifecycle) for the
//! apply and the recovery, and the functions `resolve` and `scrub`. Only the host of `provision` asks
//! [`uses_of_exposed`](exposed_credentials::uses_of_exposed) itself.
//!
//! # When a repair can be deleted
//!
//! An upgrade changes no record, so a stack that nobody deploys keeps its damage. A repair can be deleted once the changelog demands
//! that each stack was deployed by a release that has it: f40bb36e or a later one for the first three, and 0.2.0 or a later one for
//! `exposed_credentials`. The plan's field `restored_responses` goes with `masked_responses`.

pub mod exposed_credentials;
pub mod masked_attributes;
mod masked_responses;
pub mod rewritten_parameters;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::run::stack::UnplannedStack;

/// Lets a plan begin from the real values of masked attributes. This changes the record in memory, and the apply does the same for the
/// stored one. `models` are what AWS has returned for the [resources to read](masked_attributes::resources_to_read).
pub fn repair_attributes(stack: &mut UnplannedStack, models: &BTreeMap<ResourceAddress, Value>) {
    masked_attributes::unmask(stack, models);
    masked_responses::restore_all(stack);
}
