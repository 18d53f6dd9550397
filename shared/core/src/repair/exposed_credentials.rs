//! Repairs the recorded attributes of custom resources that version 0.1.0 has stored wrongly: credentials in plain text, and
//! references to secrets in object keys, where nothing resolves them.
//!
//! A deploy or a scrub *conceals* such a credential: it moves the value to Secrets Manager, and records a reference instead. The
//! resources that use the attribute get the same reference, so that the next plan does not see a change.
//!
//! The functions are called in this order: `resources_to_repair` finds both kinds of damage, [`uses_of_exposed`] tells how
//! each credential is used, and [`with_concealed_attributes`] records the repaired attributes. `lifecycle` calls Secrets Manager, and
//! its `reveal_keys` puts the plain texts back into object keys.

use serde_json::{Map, Value};

use crate::address::ResourceAddress;
use crate::json::{edit_strings, strings};
use crate::protocol::recorded::{all_recorded, put};
use crate::provider::custom_attributes::{edit_texts, hidden_keys, replace_credential};
use crate::schema::{self, names_in};
use crate::secrets::used_attribute::{UsedAttribute, Visibility};
use crate::stack_plan::changes::snapshots::keep_snapshots_current;
use crate::state::{Change, Record, ResourceState};

/// Returns the custom resources that have a plaintext credential, or a reference in an object key, in their attributes.
pub(crate) fn resources_to_repair(record: &Record) -> Vec<ResourceAddress> {
    let needs_repair =
        |state: &ResourceState| !state.exposed_credentials().is_empty() || !hidden_keys(state).is_empty();
    record
        .resource_states()
        .filter(|(_, state)| needs_repair(state))
        .map(|(address, _)| address.clone())
        .collect()
}

/// Infers from the record how the template uses each plaintext credential of a resource: whether it is part of a resource name, and
/// whether it is split into pieces.
pub fn uses_of_exposed(record: &Record, state: &ResourceState) -> Vec<UsedAttribute> {
    let entry = record.resource_states().find(|(_, other)| other.is_same_resource(state));
    let Some((address, _)) = entry else { return Vec::new() };

    // The credential may appear in the properties of dependent resources, and in the outputs.
    let dependents = record.resource_states().filter(|(_, other)| depends_on(other, address));
    let consuming_values: Value = dependents
        .map(|(_, dependent)| dependent.properties().clone())
        .chain([record.outputs().into()])
        .collect();

    let resource_names: Value =
        record.resource_states().map(|(_, other)| names_in(other.type_name(), other.properties())).collect();

    let mut uses = Vec::new();
    for (name, credential) in state.exposed_credentials() {
        // A piece of the credential that appears without the rest shows that the template splits it.
        let appears_alone = |piece: &str| {
            piece.len() > 3
                && strings(&consuming_values).any(|text| text.contains(piece) && !text.contains(&credential))
        };
        let is_split = credential.split(|character: char| !character.is_alphanumeric()).any(appears_alone);
        let separators = credential.chars().filter(|character| !character.is_alphanumeric());
        let is_in_name = strings(&resource_names).any(|text| text.contains(&credential));

        // AWS shows a name to everybody, so a credential in one stays plain text. `delimiters` are where the template may split it.
        uses.push(UsedAttribute {
            visibility: if is_in_name { Visibility::Plain } else { Visibility::Secret },
            delimiters: separators.filter(|_| is_split).map(String::from).collect(),
            ..state.used_attribute(address.logical_id(), &name)
        });
    }
    uses
}

fn depends_on(state: &ResourceState, address: &ResourceAddress) -> bool {
    state.depends_on().any(|dependency| dependency == address)
}

/// Returns the changes that record the repaired attributes of a resource, and put the same references into its dependents.
/// `concealed` has the attributes with a reference in place of each credential.
pub fn with_concealed_attributes(
    before: &Record,
    address: &ResourceAddress,
    concealed: Map<String, Value>,
) -> Vec<Change> {
    let Some(mut state) = before.resource(address) else { return Vec::new() };

    // Collect each text of the old attributes with its `Fn::GetAtt` name. `edit_texts` only serves to walk over a copy here, and
    // `""` is the name of the root.
    let mut old_texts = Vec::new();
    edit_texts("", &mut state.attributes().into(), &mut |name, text| {
        old_texts.push((name.to_owned(), text.clone()));
    });
    state.set_response_data(concealed);

    // Each old text is replaced with what the attribute of the same name has now. The lookup gets no type name, because only
    // AWS's own types have aliases for attributes.
    let attributes = Value::from(state.attributes());
    let mut conceal = |text: &mut String| {
        for (name, old_text) in &old_texts {
            if let Some(Value::String(reference)) = schema::attribute("", &attributes, name) {
                *text = replace_credential(text, old_text, reference);
            }
        }
    };

    let mut changes = vec![put(address, state)];
    for dependent in all_recorded(before).into_iter().filter(|other| depends_on(&other.state, address)) {
        let mut properties = dependent.state.properties().clone();
        let mut dependent_attributes = Value::from(dependent.state.attributes());
        edit_strings(&mut properties, &mut conceal);
        edit_strings(&mut dependent_attributes, &mut conceal);

        let mut repaired = dependent.state.clone();
        repaired.set_properties(properties);
        repaired.set_attributes(dependent_attributes.as_object().cloned().unwrap_or_default());

        changes.extend(dependent.changes_to_store(repaired));
    }

    // The new references must not make a Lambda version or an API deployment look outdated.
    let mut after = before.clone();
    for change in &changes {
        change.apply(&mut after);
    }
    let every_resource_stays = |_: &ResourceAddress| true;
    changes.extend(keep_snapshots_current(before, &after, &every_resource_stays));
    changes
}
