//! Finds the operations in the JSON patch of an update that AWS would refuse, because the property can only grow. An
//! example is the engine version of a database.
//!
//! `lifecycle/update/patch.rs` skips such an operation in a rollback, as CloudFormation does. The state record still gets the
//! earlier value, so that the earlier version of the app can be deployed. Any other update skips it only if the record
//! already has the lower value.

use serde_json::Value;

use crate::name::ResourceType;
use crate::resource_types::facts;
use crate::{json, schema};

/// Whether a patch sets a property that AWS never lowers.
pub(crate) fn sets_growing_property(type_name: &ResourceType, patch: &[Value]) -> bool {
    patch.iter().any(|operation| growing_property(type_name, operation).is_some())
}

/// Returns the property that an operation of a patch would set below its value in the `live` properties, although AWS
/// refuses that. Returns `None` for any other operation.
pub(crate) fn lowered(type_name: &ResourceType, live: &Value, operation: &Value) -> Option<String> {
    let name = growing_property(type_name, operation)?;
    is_lower(&operation["value"], &live[&name]).then_some(name)
}

/// Returns the property that an operation of a patch sets, if that property can only grow.
fn growing_property(type_name: &ResourceType, operation: &Value) -> Option<String> {
    let name = schema::patched_property(operation)?;
    facts(type_name).update.only_grows.contains(&name.as_str()).then_some(name)
}

/// Compares two versions number by number. The first pair that differs decides. An object is lower if a member is.
fn is_lower(new: &Value, old: &Value) -> bool {
    if let Some(members) = new.as_object() {
        return members.iter().any(|(name, value)| is_lower(value, &old[name]));
    }
    for (new_number, old_number) in numbers(new).into_iter().zip(numbers(old)) {
        if new_number != old_number {
            return new_number < old_number;
        }
    }
    false
}

/// Returns the numbers in a value: `8.0.35` gives `[8, 0, 35]`.
fn numbers(value: &Value) -> Vec<u64> {
    let text = json::scalar(value).unwrap_or_default();
    text.split(|letter: char| !letter.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for (live, wanted, is_lowered) in [
            ("16.10", "16.9", true),
            ("16.9", "16.10", false),
            ("8.0.35", "8.0", false),
            ("8.0.mysql_aurora.3.08.0", "8.0.mysql_aurora.3.04.1", true),
        ] {
            let operation = json!({ "op": "add", "path": "/EngineVersion", "value": wanted });
            let found =
                lowered(&"AWS::RDS::DBInstance".into(), &json!({ "EngineVersion": live }), &operation);
            assert_eq!(found.is_some(), is_lowered, "{live} to {wanted}");
        }
    }
}
