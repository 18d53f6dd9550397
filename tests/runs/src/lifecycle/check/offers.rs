//! Decides which things of nobody may become those of a stack.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::plan::Operation;
use serde_json::{Value, json};

use super::Played;
use super::template::{is_as, resources, wanted};
use crate::app::StackName;
use crate::aws::cloud::text;
use crate::lifecycle::cloud::{Cloud, Key, Object, key, parent};
use crate::lifecycle::types::{ALIAS, ROLE, ROLE_POLICY, TABLE};

/// Returns the things that a user would let a run take over, by their logical ids: those of nobody that are as the template says.
pub fn adoptable(cloud: &Cloud, template: &Value) -> BTreeMap<String, Key> {
    let mut taken = BTreeSet::new();
    let found = resources(template).filter_map(|(id, resource)| {
        let type_name = text(resource, "Type");
        let properties = &resource["Properties"];
        if ![TABLE, ALIAS, ROLE_POLICY].contains(&type_name) {
            return None;
        }
        let key = cloud.namesake(type_name, properties)?;
        let is_free =
            cloud.objects[&key].owner.is_none() && is_as(type_name, &cloud.objects[&key], properties);
        (is_free && taken.insert(key.clone())).then(|| (id.clone(), key))
    });
    found.collect()
}

/// Offers a stack what its user tells it to adopt. A run with faults also gets each retained thing that is just what its unanswered
/// create would have made, because nothing tells the two apart.
pub fn make(
    cloud: &mut Cloud,
    stack: StackName,
    template: &Value,
    adopted: &BTreeMap<String, Key>,
    has_faults: bool,
) {
    let mut offered: Vec<Key> = adopted.values().cloned().collect();
    offered.extend(retained_by(cloud, stack, template));
    if has_faults {
        for (id, resource) in resources(template) {
            for (type_name, properties) in wanted(id, resource, &|_| Value::Null) {
                let is_twin = |object: &Object| {
                    object.owner.is_none() && object.is_named && is_as(type_name, object, &properties)
                };
                offered.extend(
                    cloud.namesake(type_name, &properties).filter(|key| is_twin(&cloud.objects[key])),
                );
            }
        }
    }
    cloud.offered.extend(offered.into_iter().map(|key| (stack, key)));
}

/// Returns the things that a stack has left in AWS, and whose names its template gives to retained resources again. Their parts come
/// back with them.
fn retained_by(cloud: &Cloud, stack: StackName, template: &Value) -> Vec<Key> {
    // The run has no outputs yet, so a reference may stand for any role that the stack has.
    let roles = cloud.objects.iter().filter(|(key, object)| key.0 == ROLE && object.owner == Some(stack));
    let references: Vec<Value> = roles.map(|(key, _)| json!(key.1)).chain([Value::Null]).collect();

    let mut wanted_again = Vec::new();
    for (id, resource) in resources(template).filter(|(_, resource)| resource["DeletionPolicy"] == "Retain") {
        for reference in &references {
            for (type_name, properties) in wanted(id, resource, &|_| reference.clone()) {
                wanted_again.extend(cloud.namesake(type_name, &properties));
            }
        }
    }

    let mut retained = Vec::new();
    for (key, object) in cloud.objects.iter().filter(|(_, object)| object.former_owner == Some(stack)) {
        let is_part = parent(&key.0, &object.properties).is_some_and(|parent| wanted_again.contains(&parent));
        if is_part || wanted_again.contains(key) {
            retained.push(key.clone());
        }
    }
    retained
}

/// Gives the stack what its plan adopts. That stays in AWS if the run does not get that far.
pub fn settle(cloud: &mut Cloud, played: &Played) {
    for step in played.plan.steps().filter(|step| step.operation == Operation::Adopt) {
        let key = key(&step.type_name, step.identifier.as_deref().unwrap_or_default());
        cloud.take_offer(Some(played.stack), &key);
        cloud.objects.entry(key).and_modify(|object| object.is_named = true);
    }
    cloud.offered.retain(|(_, key)| !played.adopted.values().any(|adopted| adopted == key));
}
