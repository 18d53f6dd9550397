//! Finds IAM policy statements in the properties of a resource (its *model*), and compares them. The plan uses this to show which
//! permissions are new.
//!
//! A statement covers an action or a resource if one of its patterns matches all that the item does. So `s3:Get*` covers
//! `s3:GetObject` and `s3:GetBucket*`. What this comparison cannot prove counts as not covered.

use std::collections::BTreeSet;

use indexmap::IndexSet;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::value::strictly_equal;

/// Returns the names of the properties of a model. There are none if the model is null.
pub(super) fn property_names(model: &Value) -> impl Iterator<Item = &str> {
    model.as_object().into_iter().flat_map(Map::keys).map(String::as_str)
}

/// Returns the names of the properties that either of two models has.
pub(super) fn property_names_of_either<'v>(before: &'v Value, after: &'v Value) -> IndexSet<&'v str> {
    property_names(after).chain(property_names(before)).collect()
}

/// Returns the statements in one property of a model.
pub(super) fn statements_in(model: &Value, property: &str) -> Vec<Value> {
    let mut statements = Vec::new();
    collect_statements(property, &model[property], &mut statements);
    statements
}

/// Adds the statements at any depth of `value`. `key` is the key under which an object has the value, or else empty. A policy may
/// be an object or its JSON as text.
fn collect_statements(key: &str, value: &Value, statements: &mut Vec<Value>) {
    if key == "Statement" {
        statements.extend(list_items(value).into_iter().filter(|item| is_iam_statement(item)).cloned());
        return;
    }

    match value {
        Value::Object(fields) => {
            for (field_key, field) in fields {
                collect_statements(field_key, field, statements);
            }
        }
        Value::Array(items) => {
            for item in items {
                collect_statements("", item, statements);
            }
        }
        Value::String(text) if text.contains("\"Statement\"") => {
            if let Ok(policy) = serde_json::from_str::<Value>(text) {
                collect_statements("", &policy, statements);
            }
        }
        _ => {}
    }
}

/// The rules of a firewall have a `Statement` too, but it has no `Effect`. A text may stand for a statement that is not known yet.
fn is_iam_statement(item: &Value) -> bool {
    item.get("Effect").is_some() || item.is_string()
}

pub(super) fn denies(statement: &Value) -> bool {
    statement["Effect"] == "Deny"
}

/// Whether a model has a statement that denies something.
pub(super) fn has_denials(model: &Value) -> bool {
    property_names(model).any(|property| statements_in(model, property).iter().any(denies))
}

/// A statement that an update removes or adds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatementChange {
    /// The property that has the policy.
    pub property: String,
    /// The statement, if it is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The statement, if it is added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

/// Returns the statements that an update removes, and those that it adds. Unlike `uncovered_part`, this compares whole
/// statements, so an edited statement is both removed and added.
pub(crate) fn changed_statements(before: &Value, after: &Value) -> Vec<StatementChange> {
    let mut changes = Vec::new();
    for property in property_names_of_either(before, after) {
        let old = statements_in(before, property);
        let new = statements_in(after, property);

        for removed in old.iter().filter(|statement| !contains_statement(&new, statement)) {
            let before = Some(removed.clone());
            changes.push(StatementChange { property: property.to_owned(), before, after: None });
        }
        for added in new.iter().filter(|statement| !contains_statement(&old, statement)) {
            let after = Some(added.clone());
            changes.push(StatementChange { property: property.to_owned(), before: None, after });
        }
    }
    changes
}

fn contains_statement(statements: &[Value], statement: &Value) -> bool {
    statements.iter().any(|other| strictly_equal(other, statement))
}

/// Reduces a statement to the actions and resources that the `others` do not cover. Returns `None` if they cover all of it.
///
/// For example, a statement allows `s3:GetObject` and `s3:PutObject` on a bucket, and another allows `s3:GetObject` on
/// it. The result has only `s3:PutObject`. An action or a resource stays if any of its combinations is not covered, so
/// the result may still include combinations that are. The principals are never reduced.
pub(super) fn uncovered_part(statement: &Value, others: &[Value]) -> Option<Value> {
    if contains_statement(others, statement) {
        return None;
    }
    if !lists_its_items(statement) {
        return Some(statement.clone());
    }

    let Uncovered { actions, resources } = uncovered_items(statement, others);
    if actions.is_empty() {
        return None;
    }

    let mut part = statement.clone();
    keep_only(&mut part, "Action", &actions);
    keep_only(&mut part, "Resource", &resources);
    Some(part)
}

/// The actions and resources of a statement that other statements do not cover.
#[derive(Default)]
struct Uncovered {
    actions: IndexSet<Value>,
    resources: IndexSet<Value>,
}

/// Checks each combination of a principal, an action and a resource. A single one of the `others` has to cover all three.
fn uncovered_items(statement: &Value, others: &[Value]) -> Uncovered {
    let comparable: Vec<&Value> = others.iter().filter(|other| is_comparable(other, statement)).collect();

    let mut uncovered = Uncovered::default();
    for principal in items(statement, "Principal") {
        for action in items(statement, "Action") {
            let mut candidates = comparable.clone();
            candidates
                .retain(|other| covers(other, "Principal", &principal) && covers(other, "Action", &action));

            for resource in items(statement, "Resource") {
                if !candidates.iter().any(|other| covers(other, "Resource", &resource)) {
                    uncovered.actions.insert(action.clone());
                    uncovered.resources.insert(resource);
                }
            }
        }
    }
    uncovered
}

/// Removes all other items from a field of a statement, if the field is a list.
fn keep_only(statement: &mut Value, field: &str, kept: &IndexSet<Value>) {
    if let Some(field_items) = statement.get_mut(field).and_then(Value::as_array_mut) {
        field_items.retain(|item| kept.contains(item));
    }
}

/// Whether a statement lists what it applies to. One that lists exceptions cannot be compared item by item.
fn lists_its_items(statement: &Value) -> bool {
    let has_exceptions =
        ["NotAction", "NotResource", "NotPrincipal"].iter().any(|field| !statement[*field].is_null());
    !has_exceptions && !statement["Action"].is_null()
}

/// Whether `other` can cover items of `statement`: it lists its items, and has the same effect and no further condition.
fn is_comparable(other: &Value, statement: &Value) -> bool {
    lists_its_items(other)
        && other["Effect"] == statement["Effect"]
        && is_implied(&other["Condition"], &statement["Condition"])
}

/// Whether a condition holds whenever `stricter` does. All keys of a condition must match, and any value of a key may.
fn is_implied(condition: &Value, stricter: &Value) -> bool {
    let Some(operators) = condition.as_object() else {
        return condition.is_null() || strictly_equal(condition, stricter);
    };
    operators.iter().all(|(operator, keys)| {
        let Some(keys) = keys.as_object() else { return strictly_equal(keys, &stricter[operator]) };
        keys.iter().all(|(key, values)| {
            let (values, stricter_values) = (list_items(values), list_items(&stricter[operator][key]));
            // With a negated operator, each further value excludes more.
            let (fewer, more) =
                if operator.contains("Not") { (values, stricter_values) } else { (stricter_values, values) };
            !fewer.is_empty()
                && fewer.iter().all(|value| more.iter().any(|other| strictly_equal(other, value)))
        })
    })
}

/// Whether a field of a statement covers an item.
fn covers(statement: &Value, field: &str, wanted: &Value) -> bool {
    items(statement, field).iter().any(|item| match (field, item.as_str(), wanted.as_str()) {
        ("Action", Some(pattern), Some(action)) => includes(&pattern.to_lowercase(), &action.to_lowercase()),
        ("Resource", Some(pattern), Some(resource)) => includes(pattern, resource),
        ("Principal", ..) if *item == json!(["AWS", "*"]) => wanted[0] == "AWS",
        (_, Some("*"), _) => true,
        _ => strictly_equal(item, wanted),
    })
}

/// Whether a pattern matches all that the pattern `narrower` does. In IAM, a `*` goes beyond a colon only if it ends its
/// segment of an ARN.
fn includes(pattern: &str, narrower: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = narrower.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    // These are the ends of `narrower` that can remain after the parts so far.
    let mut rests = BTreeSet::from([rest]);
    for part in parts {
        let spans_colons = part.is_empty() || part.starts_with(':');
        let mut next_rests = BTreeSet::new();
        for rest in rests {
            let reach = if spans_colons { rest.len() } else { rest.find(':').unwrap_or(rest.len()) };
            next_rests.extend((0..=reach).filter_map(|skipped| rest.get(skipped..)?.strip_prefix(part)));
        }
        rests = next_rests;
    }
    rests.contains("")
}

/// Returns the items of a field of a statement, or a single null if the field is missing. A principal is returned as a pair, such
/// as `["Service", "lambda.amazonaws.com"]`. The null lets `uncovered_items` compare statements that have no
/// `Principal` or no `Resource`.
fn items(statement: &Value, field: &str) -> Vec<Value> {
    match &statement[field] {
        Value::Object(kinds) => {
            let mut principals = Vec::new();
            for (kind, names) in kinds {
                principals.extend(list_items(names).into_iter().map(|name| json!([kind, name])));
            }
            principals
        }
        Value::Array(items) => items.clone(),
        one => vec![one.clone()],
    }
}

/// Returns the items of a list. Policies may have a single item in place of a list. Unlike `items`, this returns
/// nothing for a missing value.
pub(super) fn list_items(value: &Value) -> Vec<&Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().collect(),
        one => vec![one],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrower_statement_is_covered_and_a_wider_one_is_not() {
        let vpcs = |operator: &str, ids: &[&str]| json!({ operator: { "aws:SourceVpc": ids } });
        for (field, wider, narrower) in [
            ("Action", json!("s3:*"), json!(["s3:Get*", "S3:PutObject"])),
            ("Action", json!("s3:Get*"), json!("s3:GetObject*")),
            ("Resource", json!("arn:aws:s3:::files/*"), json!("arn:aws:s3:::files/public/*")),
            ("Resource", json!("arn:aws:sqs:*:1:jobs-*"), json!("arn:aws:sqs:eu-west-1:1:jobs-a")),
            ("Principal", json!({"AWS": "*"}), json!({"AWS": "arn:aws:iam::1:root"})),
            ("Principal", json!("*"), json!({"Service": "sns.amazonaws.com"})),
            ("Condition", Value::Null, vpcs("StringEquals", &["a"])),
            ("Condition", vpcs("StringEquals", &["a", "b"]), vpcs("StringEquals", &["a"])),
            ("Condition", vpcs("StringNotEquals", &["a"]), vpcs("StringNotEquals", &["a", "b"])),
        ] {
            let [wider, narrower] = [wider, narrower].map(|value| {
                let mut statement = json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"});
                statement[field] = value;
                statement
            });
            assert_eq!(uncovered_part(&narrower, std::slice::from_ref(&wider)), None, "{narrower}");
            assert!(uncovered_part(&wider, &[narrower]).is_some(), "{wider}");
        }
        assert!(!includes("arn:aws:logs:*-1:1:log-group", "arn:aws:logs:a:b-1:1:log-group"));
    }
}
