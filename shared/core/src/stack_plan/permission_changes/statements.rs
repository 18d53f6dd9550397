//! Finds IAM policy statements in the properties of a resource (its *model*), and compares them. The plan uses this to show which
//! permissions are new.
//!
//! The comparison is textual. An old statement covers a principal, an action or a resource only if it lists the same text, or `*`
//! for an action or a resource. So `s3:Get*` does not cover `s3:GetObject`.

use indexmap::IndexSet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::value::strictly_equal;

/// Returns the names of the properties that either of two models has.
pub(super) fn properties<'v>(before: &'v Value, after: &'v Value) -> IndexSet<&'v str> {
    let models = [after, before].into_iter().filter_map(Value::as_object);
    models.flat_map(|model| model.keys().map(String::as_str)).collect()
}

/// Returns the statements in one property of a model.
pub(super) fn in_property(model: &Value, property: &str) -> Vec<Value> {
    let mut statements = Vec::new();
    collect(property, &model[property], &mut statements);
    statements
}

/// Finds the statements in the member of an object. A policy may be an object or its JSON as text.
fn collect(name: &str, value: &Value, statements: &mut Vec<Value>) {
    // The rules of a firewall have statements too, but no effect.
    let is_statement = |item: &&Value| item.get("Effect").is_some() || item.is_string();
    match value {
        _ if name == "Statement" => statements.extend(list(value).into_iter().filter(is_statement).cloned()),
        Value::Object(fields) => fields.iter().for_each(|(name, field)| collect(name, field, statements)),
        Value::Array(items) => items.iter().for_each(|item| collect("", item, statements)),
        Value::String(text) if text.contains("\"Statement\"") => {
            if let Ok(policy) = serde_json::from_str::<Value>(text) {
                collect("", &policy, statements);
            }
        }
        _ => {}
    }
}

pub(super) fn denies(statement: &Value) -> bool {
    statement["Effect"] == "Deny"
}

/// Whether a model has a statement that denies something.
pub(super) fn has_denials(model: &Value) -> bool {
    properties(model, model).into_iter().any(|property| in_property(model, property).iter().any(denies))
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

/// Returns the statements that an update removes, and those that it adds.
pub(crate) fn changed_statements(before: &Value, after: &Value) -> Vec<StatementChange> {
    let mut changes = Vec::new();
    for property in properties(before, after) {
        let old = in_property(before, property);
        let new = in_property(after, property);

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
pub(super) fn uncovered(statement: &Value, others: &[Value]) -> Option<Value> {
    if contains_statement(others, statement) {
        return None;
    }
    if !lists_its_items(statement) {
        return Some(statement.clone());
    }

    let comparable: Vec<&Value> = others.iter().filter(|other| is_comparable(other, statement)).collect();

    // One of the other statements has to cover each combination of a principal, an action and a resource.
    let mut uncovered_actions = IndexSet::new();
    let mut uncovered_resources = IndexSet::new();
    for principal in items(statement, "Principal") {
        for action in items(statement, "Action") {
            let mut candidates = comparable.clone();
            candidates
                .retain(|other| covers(other, "Principal", &principal) && covers(other, "Action", &action));

            for resource in items(statement, "Resource") {
                if !candidates.iter().any(|other| covers(other, "Resource", &resource)) {
                    uncovered_actions.insert(action.clone());
                    uncovered_resources.insert(resource);
                }
            }
        }
    }
    if uncovered_actions.is_empty() {
        return None;
    }

    let mut uncovered_part = statement.clone();
    for (field, uncovered_items) in [("Action", &uncovered_actions), ("Resource", &uncovered_resources)] {
        if let Some(field_items) = uncovered_part.get_mut(field).and_then(Value::as_array_mut) {
            field_items.retain(|item| uncovered_items.contains(item));
        }
    }
    Some(uncovered_part)
}

/// Whether a statement lists what it applies to. One that lists exceptions cannot be compared item by item.
fn lists_its_items(statement: &Value) -> bool {
    let has_exceptions =
        ["NotAction", "NotResource", "NotPrincipal"].iter().any(|field| !statement[*field].is_null());
    !has_exceptions && !statement["Action"].is_null()
}

fn is_comparable(other: &Value, statement: &Value) -> bool {
    lists_its_items(other)
        && other["Effect"] == statement["Effect"]
        && strictly_equal(&other["Condition"], &statement["Condition"])
}

/// Whether a field of a statement has an item. A `*` stands for every action and resource, but not for every principal.
fn covers(statement: &Value, field: &str, wanted: &Value) -> bool {
    let items = items(statement, field);
    let has_wildcard = field != "Principal" && items.iter().any(|item| item == "*");
    has_wildcard || items.iter().any(|item| strictly_equal(item, wanted))
}

/// Returns the items of a field of a statement, or a single null if the field is missing. A principal is returned as a pair, such
/// as `["Service", "lambda.amazonaws.com"]`.
fn items(statement: &Value, field: &str) -> Vec<Value> {
    match &statement[field] {
        Value::Object(kinds) => {
            let principals_of_kind =
                |(kind, names)| list(names).into_iter().map(move |name| json!([kind, name]));
            kinds.iter().flat_map(principals_of_kind).collect()
        }
        Value::Array(items) => items.clone(),
        one => vec![one.clone()],
    }
}

/// Returns the items of a list. Policies may have a single item in place of a list.
pub(super) fn list(value: &Value) -> Vec<&Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().collect(),
        one => vec![one],
    }
}
