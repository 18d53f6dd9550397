//! Names the place of a value in the properties of a resource, such as `Tags[team].Value`. Start at
//! [`PropertyLocation`].

use serde_json::Value;

use crate::json::scalar;

/// The location of a value in the properties.
#[derive(Clone, Debug, Default)]
pub(super) struct PropertyLocation {
    /// The location as reports show it, such as `Tags[team].Value`.
    pub name: String,
    /// The names on the way to it, with `*` for the items of a list, such as `["Tags", "*", "Value"]`. The schema and
    /// the facts of the type are consulted with this form.
    pub path: Vec<String>,
    /// Whether it is in a document such as a policy, to which AWS adds nothing.
    pub in_document: bool,
}

impl PropertyLocation {
    /// Returns the name of the top-level property.
    pub fn top(&self) -> &str {
        self.path.first().map_or("", String::as_str)
    }

    pub fn member(&self, name: &str) -> Self {
        let mut member = self.clone();
        if !member.name.is_empty() {
            member.name.push('.');
        }
        member.name.push_str(name);
        member.path.push(name.to_owned());
        member
    }

    pub fn item(&self, key: Option<&str>) -> Self {
        let mut item = self.clone();
        if let Some(key) = key {
            item.name = format!("{}[{key}]", item.name);
        }
        item.path.push("*".to_owned());
        item
    }
}

/// Members that tell the items of a list apart. AWS returns most lists in an order of its own
/// (cloudformation-coverage-roadmap issue 1369).
const ITEM_KEY_MEMBERS: [&str; 12] = [
    "Key",
    "Name",
    "Id",
    "Sid",
    "AttributeName",
    "IndexName",
    "PolicyName",
    "RuleName",
    "PathPattern",
    "ErrorCode",
    "DeviceName",
    "ContainerName",
];

/// Returns the value by which a list item is recognized, from the first of the [`ITEM_KEY_MEMBERS`] that it has.
pub(super) fn key_of(item: &Value) -> Option<String> {
    ITEM_KEY_MEMBERS.iter().find_map(|key| item.get(key).and_then(scalar)).filter(|key| !key.is_empty())
}
