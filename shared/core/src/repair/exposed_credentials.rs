//! Repairs two kinds of damage that version 0.1.0 has left in the recorded attributes of custom resources:
//!
//! - A credential is *exposed*: it is recorded in plain text.
//! - An object key is *hidden*: a reference to a secret has taken its place, and nothing resolves references in keys.
//!   For example, a `CfnJson` builds the condition of a trust policy, whose key has the issuer of an OIDC provider.
//!
//! A deploy or a scrub *conceals* an exposed credential: it moves the value to Secrets Manager, and records a reference
//! instead. The resources that use the attribute get the same reference, so that the next plan does not see a change.
//!
//! A repair takes these steps:
//!
//! - `resources_to_repair` finds both kinds of damage.
//! - [`uses_of_exposed`] tells how each credential is used.
//! - `lifecycle` calls Secrets Manager, and its `reveal_attribute_keys` puts the plain texts back into object keys.
//! - [`with_concealed_attributes`] returns the changes that record the repaired attributes.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::address::ResourceAddress;
use crate::json::{edit_strings, strings};
use crate::protocol::recorded::{all_recorded, put};
use crate::provider::custom_attributes::{edit_texts, hidden_keys, replace_credential};
use crate::provider::exposed_attributes::{depends_on, exposed_in, resource_names};
use crate::schema;
use crate::secrets::used_attribute::{UsedAttribute, Visibility};
use crate::stack_plan::changes::snapshots::keep_snapshots_current;
use crate::state::{Change, Record, ResourceState};

/// Returns the custom resources that have a plaintext credential, or a reference in an object key, in their attributes.
pub(crate) fn resources_to_repair(record: &Record) -> Vec<ResourceAddress> {
    let damaged = record.resource_states().filter(|(address, state)| {
        !exposed_in(record, address, state).is_empty() || !hidden_keys(state).is_empty()
    });
    damaged.map(|(address, _)| address.clone()).collect()
}

/// Infers from the record how the template uses each plaintext credential of a resource: whether it is part of a resource name, and
/// whether it is split into pieces. The result is empty if the record does not have the resource.
pub fn uses_of_exposed(record: &Record, state: &ResourceState) -> Vec<UsedAttribute> {
    let entry = record.resource_states().find(|(_, other)| other.is_same_resource(state));
    let Some((address, _)) = entry else { return Vec::new() };

    let dependent_values = dependent_values(record, address);
    let resource_names = resource_names(record);

    let mut uses = Vec::new();
    for (name, credential) in exposed_in(record, address, state) {
        // AWS shows the name of a resource to everybody. A value that is part of a bucket's name, for example, is
        // therefore no secret, and stays in plain text.
        let is_in_name = strings(&resource_names).any(|text| text.contains(&credential));
        uses.push(UsedAttribute {
            visibility: if is_in_name { Visibility::Plain } else { Visibility::Secret },
            delimiters: possible_delimiters(&credential, &dependent_values),
            ..state.used_attribute(address.logical_id(), &name)
        });
    }
    uses
}

/// Returns the recorded values in which an attribute of a resource may appear: the properties of its dependents, and the outputs.
fn dependent_values(record: &Record, address: &ResourceAddress) -> Value {
    let mut values = Vec::new();
    for (_, state) in record.resource_states() {
        if depends_on(state, address) {
            values.push(state.properties().clone());
        }
    }
    values.push(Value::Object(record.outputs()));
    Value::Array(values)
}

/// Returns the characters at which the template may split a credential with `Fn::Split`. If a dependent has only
/// `s3cr3t` of the credential `admin:s3cr3t`, the result is `:`. It is empty if no piece appears alone.
///
/// The record does not say which delimiter the template uses, so every character but letters and digits is returned.
fn possible_delimiters(credential: &str, dependent_values: &Value) -> BTreeSet<String> {
    let mut pieces = credential.split(|character: char| !character.is_alphanumeric());
    let is_split = pieces.any(|piece| appears_alone(piece, credential, dependent_values));
    if !is_split {
        return BTreeSet::new();
    }
    credential.chars().filter(|character| !character.is_alphanumeric()).map(String::from).collect()
}

/// Whether a piece of a credential appears in a text without the rest. A short piece does not count, because it may match by chance.
fn appears_alone(piece: &str, credential: &str, dependent_values: &Value) -> bool {
    const MAX_LENGTH_OF_SHORT_PIECE: usize = 3;
    if piece.len() <= MAX_LENGTH_OF_SHORT_PIECE {
        return false;
    }
    strings(dependent_values).any(|text| text.contains(piece) && !text.contains(credential))
}

/// Returns the changes that record the repaired attributes of the custom resource at `address`. `concealed` has these
/// attributes, with a reference in place of each credential.
///
/// The changes also put the references into the properties and attributes of the dependents. For example, a function
/// has the credential in an environment variable, and its recorded properties get the reference.
pub fn with_concealed_attributes(
    before: &Record,
    address: &ResourceAddress,
    concealed: Map<String, Value>,
) -> Vec<Change> {
    let Some(mut state) = before.resource(address) else { return Vec::new() };

    let old_texts = attribute_texts(&state);
    state.set_response_data(concealed);
    let new_attributes = Value::from(state.attributes());

    let mut changes = vec![put(address, state)];
    for dependent in all_recorded(before).into_iter().filter(|other| depends_on(&other.state, address)) {
        let mut properties = dependent.state.properties().clone();
        let mut dependent_attributes = Value::from(dependent.state.attributes());
        replace_old_texts(&mut properties, &old_texts, &new_attributes);
        replace_old_texts(&mut dependent_attributes, &old_texts, &new_attributes);

        let mut repaired = dependent.state.clone();
        repaired.set_properties(properties);
        repaired.set_attributes(dependent_attributes.as_object().cloned().unwrap_or_default());

        changes.extend(dependent.changes_to_store(repaired));
    }

    // A snapshot, such as a Lambda version, records a digest of the function that it has captured. A new reference in
    // the function's properties changes that digest. Without a renewed digest, the version would look outdated.
    let mut after = before.clone();
    for change in &changes {
        change.apply(&mut after);
    }
    // The repair has no template, so it assumes that the template still has every recorded resource.
    let is_in_template = |_: &ResourceAddress| true;
    changes.extend(keep_snapshots_current(before, &after, &is_in_template));
    changes
}

/// A text in the attributes of a resource.
struct AttributeText {
    /// The name by which `Fn::GetAtt` finds it.
    name: String,
    text: String,
}

/// Returns every text in the attributes of a resource, at any depth.
fn attribute_texts(state: &ResourceState) -> Vec<AttributeText> {
    let name_of_root = "";
    let mut texts = Vec::new();
    // `edit_texts` knows the name of each text. It visits a copy of the attributes here, and changes nothing.
    edit_texts(name_of_root, &mut state.attributes().into(), &mut |name, text| {
        texts.push(AttributeText { name: name.to_owned(), text: text.clone() });
    });
    texts
}

/// Replaces each of the old texts in `value` with what the attribute of the same name has now. For a credential, that
/// is its reference. Any other attribute still has its old text, so replacing it changes nothing.
fn replace_old_texts(value: &mut Value, old_texts: &[AttributeText], new_attributes: &Value) {
    // The type only selects aliases for attributes, and custom resources have none.
    let no_type_name = "";
    let mut replace = |text: &mut String| {
        for old in old_texts {
            if let Some(Value::String(new_text)) = schema::attribute(no_type_name, new_attributes, &old.name)
            {
                *text = replace_credential(text, &old.text, new_text);
            }
        }
    };
    edit_strings(value, &mut replace);
}
