//! Reads the identifier and the properties of a resource, and converts them to the forms that the APIs of services take.

use serde_json::{Map, Value, json};

use crate::direct_calls::{OrStop, Stop};
use crate::json;
use crate::value::MASK;

/// Splits an identifier such as `api|resource` into its `COUNT` parts. Hands the call to Cloud Control in these cases:
///
/// - The identifier has another number of parts.
/// - A part is a secret, of which the identifier has only a mask or a dynamic reference.
/// - A part is empty. A request without the id of a child would name its parent instead.
pub(in crate::direct_calls) fn identifier_parts<const COUNT: usize>(
    identifier: &str,
) -> OrStop<[&str; COUNT]> {
    let parts: Vec<&str> = identifier.split('|').collect();
    if parts.contains(&"") || identifier.contains(MASK) || identifier.contains("{{resolve:") {
        return Err(Stop::ByCloudControl);
    }
    parts.try_into().map_err(|_| Stop::ByCloudControl)
}

/// Returns the keys of an object. Any other value has none.
pub(in crate::direct_calls) fn property_names(properties: &Value) -> impl Iterator<Item = &str> {
    properties.as_object().into_iter().flat_map(Map::keys).map(String::as_str)
}

/// Whether an object has no other properties than the `supported` ones.
pub(in crate::direct_calls) fn has_only(properties: &Value, supported: &[&str]) -> bool {
    property_names(properties).all(|name| supported.contains(&name))
}

/// Returns the items of a list. A missing list has none.
pub(in crate::direct_calls) fn items(properties: &Value, name: &str) -> Vec<Value> {
    properties.get(name).and_then(Value::as_array).cloned().unwrap_or_default()
}

/// Returns a property that is a string. It is empty if the property is missing.
pub(in crate::direct_calls) fn text<'v>(properties: &'v Value, name: &str) -> &'v str {
    properties.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Whether a property is true. Records of other tools may have it as a text.
pub(in crate::direct_calls) fn is_on(properties: &Value, name: &str) -> bool {
    properties[name] == true || properties[name].as_str().and_then(json::boolean) == Some(true)
}

/// Returns the properties with these names, as far as they are set.
pub(in crate::direct_calls) fn pick(properties: &Value, names: &[&str]) -> Map<String, Value> {
    let mut picked = Map::new();
    for &name in names {
        if let Some(value) = properties.get(name) {
            picked.insert(name.to_owned(), value.clone());
        }
    }
    picked
}

/// Returns a policy or another document as a text. Templates may have it as a text already.
pub(in crate::direct_calls) fn document_as_text(value: &Value) -> Value {
    if value.is_string() { value.clone() } else { json!(value.to_string()) }
}

/// Converts a list of tags to an object.
pub(in crate::direct_calls) fn tag_map(tags: &[Value]) -> Map<String, Value> {
    tags.iter().map(|tag| (text(tag, "Key").to_owned(), tag["Value"].clone())).collect()
}

/// Returns an object whose properties begin with small letters at every depth, as in APIs with the JSON
/// protocol.
pub(in crate::direct_calls) fn lower_camel_case(properties: &Map<String, Value>) -> Map<String, Value> {
    fn convert(value: &Value) -> Value {
        match value {
            Value::Object(properties) => Value::Object(lower_camel_case(properties)),
            Value::Array(items) => items.iter().map(convert).collect(),
            other => other.clone(),
        }
    }
    properties.iter().map(|(name, value)| (lower_camel_case_name(name), convert(value))).collect()
}

fn lower_camel_case_name(name: &str) -> String {
    // CodeBuild takes this for one word.
    if name == "BuildSpec" {
        return "buildspec".to_owned();
    }
    let mut name = name.to_owned();
    if let Some(initial) = name.get_mut(..1) {
        initial.make_ascii_lowercase();
    }
    name
}
