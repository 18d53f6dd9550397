//! Tells which things a template asks for.

use serde_json::{Value, json};

use crate::aws::cloud::text;
use crate::lifecycle::cloud::{Object, schema_of, tags};
use crate::lifecycle::types::{POLICY, ROLE_POLICY, TOPIC_PART, TOPIC_POLICY};

/// Returns the resources whose condition is true.
pub fn resources(template: &Value) -> impl Iterator<Item = (&String, &Value)> {
    template["Resources"]
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, resource)| resource.get("Condition").is_none())
}

/// Returns properties without the tags that no template has set, and without a default that an update has restored.
pub fn plain(properties: &Value) -> Value {
    let mut plain = properties.clone();
    let mut own = tags(properties);
    own.retain(|key, _| key == "team");
    plain["Tags"] = json!(own);
    if let Some(members) = plain.as_object_mut() {
        members.retain(|name, value| name != "FilterPolicyScope" || value != "MessageAttributes");
    }
    plain
}

pub fn is_as(type_name: &str, object: &Object, wanted: &Value) -> bool {
    let mut wanted = plain(wanted);
    if let Some(naming) =
        schema_of(type_name).name.as_ref().filter(|naming| wanted.get(&naming.property).is_none())
    {
        wanted[&naming.property] = object.properties[&naming.property].clone();
    }
    plain(&object.properties) == wanted
}

fn resolved(value: &Value, reference: &impl Fn(&str) -> Value) -> Value {
    match value {
        Value::Object(members) if members.contains_key("Ref") => reference(text(value, "Ref")),
        Value::Object(members) => {
            members.iter().map(|(name, member)| (name.clone(), resolved(member, reference))).collect()
        }
        Value::Array(items) => items.iter().map(|item| resolved(item, reference)).collect(),
        other => other.clone(),
    }
}

/// Returns the things that a first deploy makes of a resource, with their types.
pub fn wanted<'r>(
    id: &str,
    resource: &'r Value,
    reference: &impl Fn(&str) -> Value,
) -> Vec<(&'r str, Value)> {
    let mut properties = resolved(&resource["Properties"], reference);
    let mut list = |name: &str| {
        properties
            .as_object_mut()
            .and_then(|fields| fields.shift_remove(name)?.as_array().cloned())
            .unwrap_or_default()
            .into_iter()
    };
    let with = |mut properties: Value, name: &str, value: Value| {
        properties[name] = value;
        properties
    };
    match text(resource, "Type") {
        POLICY => {
            list("Roles").map(|role| (ROLE_POLICY, with(properties.clone(), "RoleName", role))).collect()
        }
        TOPIC_POLICY => {
            list("Topics").map(|topic| (TOPIC_PART, with(properties.clone(), "TopicArn", topic))).collect()
        }
        type_name => list("Policies")
            .map(|policy| (ROLE_POLICY, with(policy, "RoleName", reference(id))))
            .chain([(type_name, properties)])
            .collect(),
    }
}
