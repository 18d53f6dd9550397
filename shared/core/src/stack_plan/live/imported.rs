//! Finds the properties that a deploy has to set after it has imported an existing resource.
//!
//! An imported resource was not created from the template, so any property may differ from it. Here `wanted` are the
//! properties of the template, and `found` are those that AWS has returned. `lifecycle/adoption/record/import.rs` marks the
//! differing properties as changed by hand, which makes the next update set them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::compare::{changed_properties, compare};
use crate::resource_types::facts;
use crate::schema::{TypeSchema, is_harmful_to_resend};
use crate::stack_plan::changes::update_route::replacing_paths;
use crate::value::MASK;

/// Returns the properties for which AWS does not confirm the `wanted` value.
///
/// This is stricter than drift detection, which trusts a value that AWS does not return, because a deploy has set it. Write-only
/// properties such as passwords are left as they are, except for code.
pub(crate) fn unconfirmed_properties(schema: &TypeSchema, wanted: &Value, found: &Value) -> BTreeSet<String> {
    let no_earlier_drift_check = None;
    let differences = compare(schema, wanted, no_earlier_drift_check, found);
    let mut names: BTreeSet<String> = changed_properties(&differences.deployed).map(str::to_owned).collect();

    // So far, `names` has the properties that are known to differ. The loop adds those that only may differ, but not if
    // setting them is risky.
    for (name, value) in wanted.as_object().into_iter().flatten() {
        if !is_safe_to_set(schema, name) {
            continue;
        }

        // `sent_only_if_changed` lists write-only properties, such as the code of a function, that an update sends only if
        // they have changed. AWS does not return them, so they are never confirmed.
        let is_sent_only_if_changed =
            facts(&schema.type_name).request.sent_only_if_changed.contains(&name.as_str());
        // Any other write-only value, such as a password, keeps its property from being set on suspicion.
        let is_unseen =
            !has_write_only_part(schema, name, wanted) && escapes_comparison(value, found.get(name));
        if is_sent_only_if_changed || is_unseen {
            names.insert(name.clone());
        }
    }
    names
}

/// Whether an update can set a property without the risk of a replacement or another side effect.
fn is_safe_to_set(schema: &TypeSchema, name: &str) -> bool {
    let may_replace = replacing_paths(schema).any(|path| path.top() == name);
    !may_replace && !is_harmful_to_resend(schema, name)
}

/// Whether the template sets a write-only value within the property `name`.
fn has_write_only_part(schema: &TypeSchema, name: &str, wanted: &Value) -> bool {
    schema.write_only.iter().any(|path| path.top() == name && path.first(wanted).is_some())
}

/// Whether drift detection says nothing about a value, because it contains a secret or AWS has not returned it.
fn escapes_comparison(wanted: &Value, found: Option<&Value>) -> bool {
    if crate::json::strings(wanted).any(|text| text == MASK) {
        return true;
    }

    // AWS often leaves out a value that is empty or switched off.
    let is_empty = [json!(false), json!(""), json!([]), json!({})].contains(wanted);
    found.is_none() && !is_empty
}

/// Whether a value that was set outside of cdkd may be written to the state record. A text may not, because it may be a secret. A
/// list may not, because a later update would remove items that have to stay.
pub(crate) fn can_be_recorded(value: &Value) -> bool {
    value.is_number() || value.is_boolean()
}

/// Returns the `wanted` properties, with the live value for each of `names` that [can be recorded](can_be_recorded).
/// Each other name keeps its `wanted` value if AWS has returned the property, and is removed if not. If the deploy
/// fails, it rolls back to these properties.
pub(crate) fn with_found_values(wanted: &Value, found: &Value, names: &[&String]) -> Value {
    let mut properties = wanted.as_object().cloned().unwrap_or_default();
    for name in names {
        match found.get(name) {
            None => drop(properties.shift_remove(*name)),
            Some(value) if can_be_recorded(value) => drop(properties.insert((*name).clone(), value.clone())),
            Some(_) => {}
        }
    }
    properties.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_aws_does_not_show_is_set_unless_that_does_harm() {
        let stream = json!({ "StreamSpecification": { "StreamViewType": "KEYS_ONLY" } });
        for (type_name, wanted, found, expected) in [
            ("AWS::DynamoDB::Table", stream.clone(), json!({}), vec!["StreamSpecification"]),
            ("AWS::DynamoDB::Table", stream.clone(), stream, vec![]),
            ("AWS::SSM::Parameter", json!({ "Value": MASK }), json!({ "Value": "old" }), vec!["Value"]),
            (
                "AWS::Lambda::Function",
                json!({ "Code": { "ZipFile": "2" } }),
                json!({ "Code": {} }),
                vec!["Code"],
            ),
            (
                "AWS::SecretsManager::Secret",
                json!({ "Description": "d", "SecretString": "s", "Name": "n" }),
                json!({}),
                vec!["Description"],
            ),
        ] {
            let schema = crate::schema::lookup(type_name).unwrap();
            assert_eq!(Vec::from_iter(unconfirmed_properties(&schema, &wanted, &found)), expected);
        }
    }
}
