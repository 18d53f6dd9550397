//! Describes how templates use an attribute that cannot be read from AWS, because only the handler of a custom resource or
//! CloudFormation knows it.
//!
//! cdkd has to store such an attribute, although it may be a secret. Its use decides whether it goes into the state record in
//! plain text or into an [attribute store](super::attribute_store), and at which delimiters it is split there.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::chance::names_credential;
use crate::json::is_function_call;
use crate::name::LogicalId;
use serde_json::Value;

/// An attribute that a template uses, and that cannot be read from its resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsedAttribute {
    pub logical_id: LogicalId,
    pub name: String,
    #[serde(default)]
    pub visibility: Visibility,
    /// The delimiters at which templates split it.
    #[serde(default)]
    pub delimiters: BTreeSet<String>,
    /// Whether it was a list when it was last known.
    #[serde(default)]
    pub is_list: bool,
}

/// Whether an attribute goes on record in plain text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Visibility {
    /// Its type says that it is no secret, or it is used where AWS shows it to everybody, as in a name.
    Plain,
    /// Only the parts that are visible elsewhere anyway are recorded in plain text.
    #[default]
    IfVisible,
    /// AWS has generated it as a secret, or the app uses it as one.
    Secret,
}

/// Returns the properties that take a secret, at any depth: `SecretString`, the variable `DB_PASSWORD`, or the `Value`
/// of a list item with such a `Name`. It works on the expressions of a template, and on recorded properties.
pub(crate) fn secret_properties(properties: &Value) -> Vec<&Value> {
    let mut found = Vec::new();
    let mut to_visit = vec![properties];
    while let Some(value) = to_visit.pop() {
        match value {
            Value::Array(items) => to_visit.extend(items),
            Value::Object(members) => {
                let is_secret_item = value["Name"].as_str().is_some_and(names_credential);
                for (key, member) in members {
                    // An object such as `Credentials` also has settings, so its members are judged by their own keys.
                    let is_text = member.is_string() || member.as_object().is_some_and(is_function_call);
                    let takes_secret = names_credential(key) || (is_secret_item && key == "Value");
                    if takes_secret && is_text { found.push(member) } else { to_visit.push(member) }
                }
            }
            _ => {}
        }
    }
    found
}
