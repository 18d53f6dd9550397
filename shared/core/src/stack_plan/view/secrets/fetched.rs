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
pub(super) fn plain_values_now_fetched<'v>(before: &'v Value, after: &Value) -> Vec<&'v Value> {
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
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                found.extend(variables(field, name));
            }
        }
        Value::Array(items) => {
            for item in items {
                if let Some(name) = item["Name"].as_str() {
                    found.push(Variable {
                        name,
                        value: &item["Value"],
                        is_fetched: is_fetched(item, property),
                    });
                }
                found.extend(variables(item, ""));
            }
        }
        _ => {}
    }
    found
}

/// Whether the service fetches the value of a variable, which is an item of the list `list_name`.
fn is_fetched(variable: &Value, list_name: &str) -> bool {
    LISTS_OF_SECRETS.contains(&list_name) || FETCHED_TYPES.iter().any(|kind| variable["Type"] == *kind)
}
