//! Finds the values that differ between the state record and the template only because a secret is hidden (requirement S25).
//!
//! The record may have `user:***` or a dynamic reference where the template has `user:abc`. A plan reads no secrets, so it cannot
//! decide whether such a value changes. It shows an update, and the deploy compares the real values before it calls AWS.

use serde_json::Value;

use crate::json;
use crate::secrets::attribute_store;
use crate::secrets::pattern::Pattern;
use crate::value::MASK;

/// Returns the JSON pointers of the texts whose stored forms differ, although they may stand for the same value.
pub(crate) fn undecided_pointers(before: &Value, desired: &Value) -> Vec<String> {
    let mut pointers = Vec::new();
    collect_undecided(before, desired, "", &mut pointers);
    pointers
}

fn collect_undecided(before: &Value, desired: &Value, pointer: &str, pointers: &mut Vec<String>) {
    match (before, desired) {
        (Value::Object(before), Value::Object(desired)) => {
            for (key, new) in desired {
                if let Some(old) = before.get(key).filter(|old| *old != new) {
                    collect_undecided(old, new, &json::member_pointer(pointer, key), pointers);
                }
            }
        }
        (Value::Array(before), Value::Array(desired)) => {
            for (index, (old, new)) in before.iter().zip(desired).enumerate() {
                collect_undecided(old, new, &format!("{pointer}/{index}"), pointers);
            }
        }
        _ => {
            if let (Some(old), Some(new)) = (json::scalar(before), json::scalar(desired))
                && old != new
                && may_be_same(&old, &new)
            {
                pointers.push(pointer.to_owned());
            }
        }
    }
}

/// Whether two different texts may be equal once their masks and dynamic references are filled in.
fn may_be_same(old: &str, new: &str) -> bool {
    // A pattern is a text with a gap for each mask and each dynamic reference. Two patterns overlap if some text fits
    // both.
    let old_pattern = Pattern::new(old);
    let new_pattern = Pattern::new(new);

    // If the user replaces one dynamic reference with another, that is a change, as it is for CloudFormation. A reference to the
    // attribute store is not the user's: cdkd keeps secret attributes of custom resources there.
    let is_hidden_by_cdkd =
        |text: &str| text.contains(MASK) || attribute_store::store_named_in(text).is_some();
    let has_same_gap_count = old_pattern.gap_count() == new_pattern.gap_count();
    let is_change_by_user = has_same_gap_count && !is_hidden_by_cdkd(old) && !is_hidden_by_cdkd(new);
    if is_change_by_user {
        return false;
    }
    old_pattern.overlaps(&new_pattern)
}

/// Returns a copy of `before` that has the desired values at `pointers`. A comparison of the copy with `desired` shows
/// what changes if these values turn out to be the same.
pub(crate) fn assume_same(before: &Value, desired: &Value, pointers: &[String]) -> Value {
    let mut assumed = before.clone();
    for pointer in pointers {
        if let (Some(old), Some(new)) = (assumed.pointer_mut(pointer), desired.pointer(pointer)) {
            old.clone_from(new);
        }
    }
    assumed
}

/// Formats JSON pointers for a message: `/Environment/Key` becomes `Environment.Key`.
pub(crate) fn format_pointers(pointers: &[String]) -> String {
    let names: Vec<String> = pointers
        .iter()
        .map(|pointer| json::pointer_segments(pointer).collect::<Vec<_>>().join("."))
        .collect();
    names.join(", ")
}

/// Whether a text has a mask of cdkd. Where AWS hides a value itself, it writes more asterisks.
pub(crate) fn has_mask(text: &str) -> bool {
    text.contains(MASK) && !text.contains("****")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn s25_only_values_that_may_be_equal_are_undecided() {
        let table = [
            ("arn:kms:us-east-1:key/a", "arn:kms:***:key/a", true),
            ("arn:kms:{{resolve:secretsmanager:s}}:key/a", "arn:kms:***:key/a", true),
            ("{{resolve:secretsmanager:s}}ucts", "products", true),
            ("arn:kms:us-east-1:key/a", "arn:kms:***:key/b", false),
            ("{{resolve:secretsmanager:s}}", "{{resolve:secretsmanager:t}}", false),
            ("one", "two", false),
            ("***", "***", false),
        ];
        for (one, other, is_undecided) in table {
            let [one, other] = [one, other].map(|text| json!({ "A/B": [{ "C": text }] }));
            for (before, desired) in [(&one, &other), (&other, &one)] {
                let pointers = undecided_pointers(before, desired);
                assert_eq!(pointers == ["/A~1B/0/C"], is_undecided, "{before} {desired}");
                assert_eq!(
                    &assume_same(before, desired, &pointers),
                    if is_undecided { desired } else { before }
                );
            }
        }
    }
}
