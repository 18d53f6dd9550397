//! It equals a first deploy of the same app, apart from generated names, and nothing is left over.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_test_support::picture::{Id, differences, without_empty};
use serde_json::Value;

use crate::Result;
use crate::account::{Account, Snapshot};

/// The resources of an account, with addresses in the place of generated names.
pub type Description = BTreeMap<Id, Value>;

pub fn describe(account: &Account, snapshot: &Snapshot) -> Description {
    // The URL of a queue has the port of its emulator, or of the fault proxy.
    let replace_names = snapshot.names.replacer();
    let replace = |text: &str| {
        account.endpoints.iter().fold(replace_names(text), |text, endpoint| text.replace(endpoint, ""))
    };
    let resources = snapshot.picture.resources.iter();
    resources
        .map(|(id, description)| {
            (Id::new(&id.r#type, &replace(&id.name)), without_empty(normalized(description, &replace)))
        })
        .collect()
}

/// The members and tags that tell how a resource came about. cdkd marks each resource with the create that has made it, and a
/// move leaves these tags as they are. API Gateway repeats the generated id of a path.
const OF_CREATION: [&str; 4] = ["cdkd:stack", "cdkd:logical-id", "cdkd:token", "cacheNamespace"];

/// The tags that CloudFormation gives to a resource that it updates. They stay when it gives the resource up, and only AWS can
/// remove them (cloudformation-coverage-roadmap, 1049).
const OF_CLOUDFORMATION: [&str; 3] =
    [STACK_NAME, "aws:cloudformation:stack-id", "aws:cloudformation:logical-id"];
const STACK_NAME: &str = "aws:cloudformation:stack-name";

/// Returns the keys that do not count among the tags of one resource. `stack_name` is the value of its tag [`STACK_NAME`].
/// The tags of CloudFormation count unless they name a temporary stack.
fn ignored_keys(stack_name: Option<&Value>) -> Vec<&'static str> {
    let mut keys = OF_CREATION.to_vec();
    if stack_name.and_then(Value::as_str).is_some_and(|name| name.starts_with("cdkd-resource-")) {
        keys.extend(OF_CLOUDFORMATION);
    }
    keys
}

/// Returns the key and the value of an item in a list of tags. Services differ in how they spell these members.
fn as_tag(item: &Value) -> Option<(&str, &Value)> {
    match item["Key"].as_str() {
        Some(key) => Some((key, &item["Value"])),
        None => Some((item["key"].as_str()?, &item["value"])),
    }
}

/// Replaces names, and sorts members and lists. No list in a description has an order that matters to this app.
fn normalized(value: &Value, replace: &impl Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => replace(text).into(),
        Value::Array(items) => {
            let stack_tag = items.iter().filter_map(as_tag).find(|(key, _)| *key == STACK_NAME);
            let ignored = ignored_keys(stack_tag.map(|(_, name)| name));
            let counts = |item: &&Value| as_tag(item).is_none_or(|(key, _)| !ignored.contains(&key));

            let mut items: Vec<Value> =
                items.iter().filter(counts).map(|item| normalized(item, replace)).collect();
            items.sort_by_cached_key(Value::to_string);
            items.into()
        }
        Value::Object(members) => {
            let ignored = ignored_keys(members.get(STACK_NAME));
            let sorted: BTreeMap<_, _> = members
                .iter()
                .filter(|(name, _)| !ignored.contains(&name.as_str()))
                .map(|(name, value)| (name, normalized(value, replace)))
                .collect();
            sorted.into_iter().collect()
        }
        other => other.clone(),
    }
}

/// Says how the resources of an earlier snapshot have changed. The URL of a queue may have any of the `endpoints`.
pub fn differences_of(before: &Snapshot, after: &Snapshot, endpoints: &[String]) -> Vec<String> {
    let without_endpoints = |description: &Value| -> Value {
        let text =
            endpoints.iter().fold(description.to_string(), |text, endpoint| text.replace(endpoint, ""));
        serde_json::from_str(&text).unwrap_or_else(|_| description.clone())
    };

    let mut found = Vec::new();
    for (id, was) in &before.picture.resources {
        let is = after.picture.resources.get(id).unwrap_or(&Value::Null);
        found.extend(differences(&id.to_string(), &without_endpoints(is), &without_endpoints(was)));
    }
    found
}

pub fn check(found: &Description, first: &Description) -> Result<()> {
    let mut faults = Vec::new();
    for id in found.keys().chain(first.keys()).collect::<BTreeSet<_>>() {
        match (found.get(id), first.get(id)) {
            (Some(found), Some(first)) => faults.extend(differences(&id.to_string(), found, first)),
            (Some(_), None) => faults.push(format!("{id} is left over")),
            (None, _) => faults.push(format!("{id} is missing")),
        }
    }
    super::none("the account differs from a first deploy", &faults)
}
