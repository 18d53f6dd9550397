//! Repairs recorded attributes that version 0.1.0 has masked by mistake, by reading them from AWS again.
//!
//! That version replaced every occurrence of a secret's value with `***`. If a secret happened to contain `us-east-1`, an ARN became
//! `arn:aws:sqs:***:…`. Before a plan, cdkd reads the *model* (the current properties) of each such resource, and restores the
//! attributes that cannot contain a real secret.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::json;
use crate::name::{Account, Region};
use crate::provider::{Subject, choose};
use crate::run::stack::UnplannedStack;
use crate::schema;
use crate::secrets::chance::is_arn;
use crate::stack_plan::changes::masked::has_mask;
use crate::state::{Record, ResourceState};
use crate::value::MASK;

/// Returns the resources whose models [`repair_attributes`](super::repair_attributes) needs.
pub fn resources_to_read(record: &Record) -> Vec<(&ResourceAddress, &ResourceState)> {
    record.resource_states().filter(|(_, state)| !readable_masked_attributes(state).is_empty()).collect()
}

/// Restores the masked attributes from `models`, in the record in memory. It sets `has_healed_attributes` if anything
/// has changed, so that applying the plan also saves the record.
pub(super) fn unmask(stack: &mut UnplannedStack, models: &BTreeMap<ResourceAddress, Value>) {
    for (address, model) in models {
        let Some(mut state) = stack.record.view(address).cloned() else { continue };
        unmask_attributes(&mut state, model, &stack.routing.account, &stack.key().region);

        if stack.record.view(address) != Some(&state) {
            stack.record.put_resource(address, state);
            stack.has_healed_attributes = true;
        }
    }
}

/// Returns the names of the masked attributes that can be read from AWS again.
pub(crate) fn readable_masked_attributes(state: &ResourceState) -> Vec<String> {
    let Some(Value::Object(attributes)) = state.stored_attributes() else { return Vec::new() };

    let mut names = Vec::new();
    for (name, value) in attributes {
        if is_masked_by_mistake(state, name, value) && can_be_read(state) {
            names.push(name.clone());
        }
    }
    names
}

fn is_masked_by_mistake(state: &ResourceState, attribute: &str, value: &Value) -> bool {
    // A secret that AWS itself has generated (a minted secret) is masked on purpose.
    json::strings(value).any(has_mask) && !schema::minted_secrets(state.type_name()).contains(&attribute)
}

fn can_be_read(state: &ResourceState) -> bool {
    // A provider that can import a resource can also read it by its id.
    let provider = choose(Subject::Existing(state));
    provider.can_import() && !state.is_unfinished()
}

/// Restores the masked attributes that cannot contain a secret. This does not read any secret, so a plan can do it.
fn unmask_attributes(state: &mut ResourceState, model: &Value, account: &Account, region: &Region) {
    // AWS can only repeat a secret that it was given: in the recorded properties, or in an update that has failed.
    let was_given_secrets =
        !state.parsed_properties().secrets().is_empty() || !state.last_sent().secrets().is_empty();

    let mut attributes = state.attributes();
    for name in readable_masked_attributes(state) {
        let (Some(masked), Some(live)) = (attributes.get_mut(&name), model.get(&name)) else { continue };
        if !was_given_secrets || reveals_no_secret(live, masked, state, account, region) {
            masked.clone_from(live);
        }
    }
    state.set_attributes(attributes);
}

/// Whether the `live` value of a `masked` attribute can be recorded although the resource was given secrets.
fn reveals_no_secret(
    live: &Value,
    masked: &Value,
    state: &ResourceState,
    account: &Account,
    region: &Region,
) -> bool {
    // A number may be a secret, and has no texts that could be checked.
    if live.is_number() {
        return false;
    }

    for text in json::strings(live) {
        if is_arn(text) || state.id().contains(text) {
            continue;
        }

        // Any other text is safe only if the record already shows all of it but the account and the region. Both sides
        // are masked alike, so `sqs.us-east-1` matches the recorded `sqs.***`.
        let expected = mask_account_and_region(text, account, region);
        if !json::strings(masked)
            .any(|recorded| mask_account_and_region(recorded, account, region) == expected)
        {
            return false;
        }
    }
    true
}

fn mask_account_and_region(text: &str, account: &Account, region: &Region) -> String {
    text.replace(account.as_str(), MASK).replace(region.as_str(), MASK)
}
