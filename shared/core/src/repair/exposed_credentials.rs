//! Repairs the attributes of custom resources that have credentials in plain text, or references in the keys of objects, where
//! nothing resolves them.

use serde_json::{Map, Value};

use crate::address::ResourceAddress;
use crate::json::{edit_strings, strings};
use crate::protocol::recorded::{all_recorded, put};
use crate::provider::custom_attributes::{edit_texts, hidden_keys, replace_credential};
use crate::schema::{self, names_in};
use crate::secrets::used_attribute::{UsedAttribute, Visibility};
use crate::stack_plan::changes::snapshots::keep_snapshots_current;
use crate::state::{Change, Record, ResourceState};

/// Returns the custom resources whose attributes have to be repaired.
pub(crate) fn resources_to_repair(record: &Record) -> Vec<ResourceAddress> {
    let needs_it =
        |state: &ResourceState| !state.exposed_credentials().is_empty() || !hidden_keys(state).is_empty();
    record
        .resource_states()
        .filter(|(_, state)| needs_it(state))
        .map(|(address, _)| address.clone())
        .collect()
}

/// Says how templates use the credentials that a resource has in plain text, as far as the record shows that.
pub fn uses_of_exposed(record: &Record, state: &ResourceState) -> Vec<UsedAttribute> {
    let found = record.resource_states().find(|(_, other)| other.is_same_resource(state));
    let Some((address, _)) = found else { return Vec::new() };

    let users = record.resource_states().filter(|(_, user)| user.depends_on().any(|need| need == address));
    let values: Value =
        users.map(|(_, user)| user.properties().clone()).chain([record.outputs().into()]).collect();

    let names: Value =
        record.resource_states().map(|(_, user)| names_in(user.type_name(), user.properties())).collect();

    let describe = |(name, plain): (String, String)| {
        let stands_alone = |part: &str| {
            part.len() > 3 && strings(&values).any(|text| text.contains(part) && !text.contains(&plain))
        };
        let signs = plain.chars().filter(|sign| !sign.is_alphanumeric());
        let is_split = plain.split(|sign: char| !sign.is_alphanumeric()).any(stands_alone);
        let is_in_name = strings(&names).any(|text| text.contains(&plain));
        UsedAttribute {
            visibility: if is_in_name { Visibility::Plain } else { Visibility::Secret },
            delimiters: signs.filter(|_| is_split).map(String::from).collect(),
            ..state.used_attribute(address.logical_id(), &name)
        }
    };
    state.exposed_credentials().into_iter().map(describe).collect()
}

/// Returns the changes that give a resource its concealed attributes. Its users get the same references, and so count as unchanged.
pub fn with_concealed_attributes(
    before: &Record,
    address: &ResourceAddress,
    concealed: Map<String, Value>,
) -> Vec<Change> {
    let Some(mut state) = before.resource(address) else { return Vec::new() };
    let mut earlier = Vec::new();
    edit_texts("", &mut state.attributes().into(), &mut |name, text| {
        earlier.push((name.to_owned(), text.clone()));
    });
    state.set_response_data(concealed);

    let attributes = Value::from(state.attributes());
    let mut conceal = |text: &mut String| {
        for (name, plain) in &earlier {
            if let Some(Value::String(reference)) = schema::attribute("", &attributes, name) {
                *text = replace_credential(text, plain, reference);
            }
        }
    };

    let mut changes = vec![put(address, state)];
    for user in
        all_recorded(before).into_iter().filter(|user| user.state.depends_on().any(|need| need == address))
    {
        let mut properties = user.state.properties().clone();
        let mut repeated = Value::from(user.state.attributes());
        edit_strings(&mut properties, &mut conceal);
        edit_strings(&mut repeated, &mut conceal);

        let mut concealed = user.state.clone();
        concealed.set_properties(properties);
        concealed.set_attributes(repeated.as_object().cloned().unwrap_or_default());
        changes.extend(user.becomes(concealed));
    }

    let mut after = before.clone();
    for change in &changes {
        change.apply(&mut after);
    }
    changes.extend(keep_snapshots_current(before, &after, &|_| true));
    changes
}
