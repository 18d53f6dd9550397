//! Tells which properties an update changes, and which it must not repeat.

use serde_json::{Map, Value};

use super::{PropertyPath, TypeSchema, ValueType};
use crate::resource_types::facts;

/// Returns the top-level properties that differ: first those in `desired`, in their order, then those that are removed.
/// `60` and `"60"` differ, unless CloudFormation converts both to the same type at that place.
pub fn changed(type_name: &str, before: &Value, desired: &Value) -> Vec<String> {
    let value_type = ValueType::for_resource(type_name);
    let nothing = Map::new();
    let before = before.as_object().unwrap_or(&nothing);
    let desired = desired.as_object().unwrap_or(&nothing);

    let mut names = Vec::new();
    for (name, value) in desired {
        let is_unchanged = before.get(name).is_some_and(|old| value_type.member(name).is_same(old, value));
        if !is_unchanged {
            names.push(name.clone());
        }
    }
    for name in before.keys() {
        if !desired.contains_key(name) {
            names.push(name.clone());
        }
    }
    names
}

/// Whether an update does harm if it sends a property again, because AWS cannot tell that the value is the same. For example, a
/// database would be replaced by one from its old snapshot.
pub(crate) fn is_harmful_to_resend(schema: &TypeSchema, name: &str) -> bool {
    let request = &facts(&schema.type_name).request;
    // Such a property takes effect each time it is sent. `GenerateSecretString`, for example, makes a new password.
    if request.harmful_if_resent.contains(&name) {
        return true;
    }
    // The updates of such a type need the write-only properties again, even those that the rule below would hold back.
    if request.needs_write_only_again {
        return false;
    }

    // AWS cannot compare a write-only property with its old value. If a change of it may replace the resource, so may the repetition.
    let path = PropertyPath::new([name]);
    let may_replace = schema.conditional_create_only.iter().any(|create_only| create_only.covers(&path));
    may_replace && schema.is_write_only(&path)
}

/// Returns the property that an operation of a JSON Patch changes. Its path has `~1` for `/`, and `~0` for `~`.
pub fn patched_property(operation: &Value) -> Option<String> {
    let name = operation["path"].as_str()?.strip_prefix('/')?;
    Some(name.replace("~1", "/").replace("~0", "~"))
}
