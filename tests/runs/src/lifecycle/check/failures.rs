//! A run without faults succeeds, also after one that has failed, unless CloudFormation would refuse it too.

use serde_json::{Value, json};

use super::template::{resources, wanted};
use super::{Played, SETTINGS};
use crate::aws::cloud::text;
use crate::lifecycle::cloud::{Cloud, Key, Object, schema_of, unique_name};
use crate::lifecycle::types::{GROUP, INVALID, ROLE};

/// Whether the template or another stack explains an error.
pub fn has_reason(cloud: &Cloud, played: &Played, error: &Value) -> bool {
    let error = error["details"]["errors"].get(0).unwrap_or(error);
    let id = error["details"]["logicalId"].as_str().unwrap_or_else(|| text(&error["where"], "logicalId"));
    let resource = &played.template["Resources"][id];
    let is_named = ["TableName", "Path"].iter().any(|name| resource["Properties"].get(name).is_some());
    match (text(error, "code"), text(&error["details"], "awsCode")) {
        ("StackHasActiveImportsError", _) => !played.imported.is_empty(),
        ("CustomNamedResourceReplacement", _) | (_, "NotUpdatable") => is_named,
        ("DataLossRefused", _) => changes_type(cloud, played, id),
        (_, "InvalidRequest") => resource.to_string().contains(INVALID),
        (_, "AlreadyExists") => collides(cloud, played, id),
        _ => false,
    }
}

/// Whether the template gives another type to the logical id of a thing that the stack has.
fn changes_type(cloud: &Cloud, played: &Played, id: &str) -> bool {
    let Some(new_type) = played.template["Resources"][id]["Type"].as_str() else { return false };

    cloud.objects.iter().any(|((type_name, _), object)| {
        object.owner == Some(played.stack)
            && object.origin["Resources"][id]["Type"] == *type_name
            && type_name != new_type
    })
}

/// Whether a name in the template of a resource is that of a thing which it cannot have.
fn collides(cloud: &Cloud, played: &Played, id: &str) -> bool {
    let gone = cloud.deleted.iter().chain(&cloud.taken_along).map(|(key, object)| (key, object));
    let all: Vec<(&Key, &Object)> = cloud.objects.iter().chain(gone).collect();
    // The failed run has no outputs, so a reference may stand for any parent that the stack has.
    let parents = all.iter().filter(|(key, object)| {
        [ROLE, GROUP].contains(&key.0.as_str()) && object.owner == Some(played.stack)
    });
    let parents: Vec<&str> = parents.map(|(key, _)| key.1.as_str()).chain([""]).collect();
    let things = |id: &str, resource: &Value| -> Vec<(String, Value)> {
        let things = parents.iter().flat_map(|parent| wanted(id, resource, &|_| json!(parent)));
        things.map(|(type_name, properties)| (type_name.to_owned(), properties)).collect()
    };
    things(id, &played.template["Resources"][id]).iter().any(|(type_name, properties)| {
        let Some(name) = unique_name(type_name, properties) else { return false };
        let has_name = |other: &str, properties: &Value| {
            other == type_name && unique_name(type_name, properties).as_ref() == Some(&name)
        };
        let is_of_other_resource = |template: &Value| {
            let others = resources(template).filter(|(other, _)| *other != id);
            others
                .flat_map(|(id, resource)| things(id, resource))
                .any(|(other, properties)| has_name(&other, &properties))
        };
        all.iter().filter(|(key, object)| has_name(&key.0, &object.properties)).any(|(_, object)| {
            let is_another = is_of_other_resource(&object.origin)
                || is_of_other_resource(&played.template)
                || schema_of(type_name).may_replace(&object.properties, properties);
            object.owner != Some(played.stack)
                || object.is_named
                || is_another && !SETTINGS.contains(&type_name.as_str())
        })
    })
}
