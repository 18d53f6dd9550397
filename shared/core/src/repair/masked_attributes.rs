//! Repairs the attributes that were masked by chance, and that AWS can tell again.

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

/// Gives the record in memory the attributes that `models` show.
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

/// Returns the masked attributes that AWS can tell again.
pub(crate) fn readable_masked_attributes(state: &ResourceState) -> Vec<String> {
    let type_name = state.type_name();
    let can_be_read = || choose(Subject::Existing(state)).can_import() && !state.is_unfinished();

    let mut names = Vec::new();
    for (name, value) in state.stored_attributes().and_then(Value::as_object).into_iter().flatten() {
        if json::strings(value).any(has_mask)
            && !schema::minted_secrets(type_name).contains(&name.as_str())
            && can_be_read()
        {
            names.push(name.clone());
        }
    }
    names
}

/// Gives a resource state those of its masked attributes back that cannot have a secret. This needs no plaintexts, so a plan can do it.
fn unmask_attributes(state: &mut ResourceState, model: &Value, account: &Account, region: &Region) {
    let has_secrets = !state.lifted().secrets().is_empty() || !state.last_sent().secrets().is_empty();
    let without_place = |text: &str| text.replace(account.as_str(), MASK).replace(region.as_str(), MASK);

    let mut attributes = state.attributes();
    for name in readable_masked_attributes(state) {
        let (Some(masked), Some(value)) = (attributes.get_mut(&name), model.get(&name)) else { continue };
        let is_visible = |text: &str| {
            is_arn(text)
                || state.id().contains(text)
                || json::strings(masked).any(|known| without_place(known) == without_place(text))
        };
        if !has_secrets || !value.is_number() && json::strings(value).all(is_visible) {
            masked.clone_from(value);
        }
    }
    state.set_attributes(attributes);
}
