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

/// Restores the masked attributes from `models`, in the record in memory.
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
    let type_name = state.type_name();

    // `choose` returns the provider of the resource. One that can import a resource can also read it by its id.
    let can_be_read = || choose(Subject::Existing(state)).can_import() && !state.is_unfinished();

    let mut names = Vec::new();
    for (name, value) in state.stored_attributes().and_then(Value::as_object).into_iter().flatten() {
        // A secret that AWS itself has generated (a minted secret) is masked on purpose.
        if json::strings(value).any(has_mask)
            && !schema::minted_secrets(type_name).contains(&name.as_str())
            && can_be_read()
        {
            names.push(name.clone());
        }
    }
    names
}

/// Restores the masked attributes that cannot contain a secret. This does not read any secret, so a plan can do it.
fn unmask_attributes(state: &mut ResourceState, model: &Value, account: &Account, region: &Region) {
    // AWS can only repeat a secret that it was given: in the recorded properties, or in an update that has failed.
    let has_secrets = !state.lifted().secrets().is_empty() || !state.last_sent().secrets().is_empty();
    let mask_account_and_region =
        |text: &str| text.replace(account.as_str(), MASK).replace(region.as_str(), MASK);

    let mut attributes = state.attributes();
    for name in readable_masked_attributes(state) {
        let (Some(masked), Some(value)) = (attributes.get_mut(&name), model.get(&name)) else { continue };

        // A text is safe if it is an ARN, is part of the physical id, or matches the recorded text except for account and region.
        let is_safe = |text: &str| {
            is_arn(text)
                || state.id().contains(text)
                || json::strings(masked)
                    .any(|recorded| mask_account_and_region(recorded) == mask_account_and_region(text))
        };
        if !has_secrets || (!value.is_number() && json::strings(value).all(is_safe)) {
            masked.clone_from(value);
        }
    }
    state.set_attributes(attributes);
}
