//! Masks the secrets in the deployed properties, and finds their places, which the comparison skips. Start at
//! [`deployed`].

use serde_json::Value;

use super::location::{PropertyLocation, key_of};
use super::{comparable, with_substitutions};
use crate::schema::TypeSchema;
use crate::state::ResourceState;
use crate::value::{MASK, Node};

/// Returns the properties of a resource state, with [`MASK`] in the place of each text that has a secret.
pub fn deployed(state: &ResourceState) -> Value {
    masked(&state.parsed_properties())
}

fn masked(node: &Node) -> Value {
    match node {
        Node::Text(text) if text.secrets().next().is_some() => MASK.into(),
        Node::List(items) => items.iter().map(masked).collect(),
        Node::Map(members) => members.iter().map(|(name, node)| (name.clone(), masked(node))).collect(),
        other => other.stored().unwrap_or_default(),
    }
}

/// Returns the paths within a property that [`compare`](super::compare) skips because they have secrets, although AWS may return them.
/// An example is `Environment.Variables.PASSWORD`. The search for hotfixes lists these paths as not compared.
pub(crate) fn locations_with_secrets(schema: &TypeSchema, deployed: &Value, property: &str) -> Vec<String> {
    let comparable = comparable(schema, &with_substitutions(deployed));
    let mut locations = Vec::new();
    collect_masks(&PropertyLocation::default().member(property), &comparable[property], &mut locations);
    locations.dedup();
    locations
}

fn collect_masks(location: &PropertyLocation, value: &Value, locations: &mut Vec<String>) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                collect_masks(&location.member(name), member, locations);
            }
        }
        Value::Array(items) => {
            for item in items {
                collect_masks(&location.item(key_of(item).as_deref()), item, locations);
            }
        }
        Value::String(text) if text == MASK => locations.push(location.name.clone()),
        _ => {}
    }
}

/// Whether the deployed properties have a secret at a path, or in a parent of it.
pub(super) fn has_secret_at(deployed: &Value, path: &[String]) -> bool {
    if deployed == MASK {
        return true;
    }
    let Some((segment, rest)) = path.split_first() else { return false };
    match deployed {
        Value::Object(members) => members.get(segment).is_some_and(|value| has_secret_at(value, rest)),
        Value::Array(items) => items.iter().any(|item| has_secret_at(item, rest)),
        _ => false,
    }
}
