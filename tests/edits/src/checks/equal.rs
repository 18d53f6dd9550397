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

fn is_mark(tag: &Value) -> bool {
    OF_CREATION.iter().any(|mark| tag["Key"] == *mark || tag["key"] == *mark)
}

/// Replaces names, and sorts members and lists. No list in a description has an order that matters to this app.
fn normalized(value: &Value, replace: &impl Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => replace(text).into(),
        Value::Array(items) => {
            let mut items: Vec<Value> =
                items.iter().filter(|item| !is_mark(item)).map(|item| normalized(item, replace)).collect();
            items.sort_by_cached_key(Value::to_string);
            items.into()
        }
        Value::Object(members) => {
            let sorted: BTreeMap<_, _> = members
                .iter()
                .filter(|(name, _)| !OF_CREATION.contains(&name.as_str()))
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
