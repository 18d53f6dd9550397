//! Finds the environment variables that become secrets without a dynamic reference, so that a plan can mask their earlier values.
//!
//! For example, a variable of an ECS container moves from `Environment` to `Secrets`. The template then has only the ARN of a
//! secret, and ECS fetches the value itself.

use serde_json::Value;

/// The lists in which ECS, Batch and App Runner name the variables that they fetch.
const LISTS_OF_SECRETS: [&str; 2] = ["Secrets", "RuntimeEnvironmentSecrets"];
/// The types of the variables that CodeBuild fetches.
const FETCHED_TYPES: [&str; 2] = ["SECRETS_MANAGER", "PARAMETER_STORE"];

struct Variable<'v> {
    name: &'v str,
    value: &'v Value,
    is_fetched: bool,
}

/// Returns the plain values in `before` of the variables that are fetched in `after`.
pub(super) fn now_fetched<'v>(before: &'v Value, after: &Value) -> Vec<&'v Value> {
    let mut fetched = variables(after, "");
    fetched.retain(|variable| variable.is_fetched);
    if fetched.is_empty() {
        return Vec::new();
    }
    let mut plain = variables(before, "");
    plain.retain(|old| !old.is_fetched && fetched.iter().any(|new| new.name == old.name));
    plain.into_iter().map(|variable| variable.value).collect()
}

/// Returns the items with a `Name` in all lists within a value. `property` is the name of the member that has this value, and is
/// empty for the root and for a list item.
fn variables<'v>(value: &'v Value, property: &str) -> Vec<Variable<'v>> {
    let mut found = Vec::new();
    for (name, field) in value.as_object().into_iter().flatten() {
        found.extend(variables(field, name));
    }
    for item in value.as_array().into_iter().flatten() {
        if let Some(name) = item["Name"].as_str() {
            let is_fetched = LISTS_OF_SECRETS.contains(&property)
                || FETCHED_TYPES.iter().any(|kind| item["Type"] == *kind);
            found.push(Variable { name, value: &item["Value"], is_fetched });
        }
        found.extend(variables(item, ""));
    }
    found
}
