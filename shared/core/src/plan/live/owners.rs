//! Tells to which resource of a stack the item of a list belongs. A policy of a role is a resource of its own, and AWS also
//! lists it with the role.

use serde_json::Value;

use super::resource::{Resource, of_state};
use super::same::is_same_scalar;
use crate::resource_types::{ListedResources, facts};
use crate::state::{Record, ResourceState};

/// Removes the items that are other resources of the stack from what AWS has for a resource. They are compared on their own.
pub fn without_other_resources(resource: &Resource, found: &mut Value, all: &[Resource]) {
    for &ListedResources { list, item_type, owner } in facts(&resource.type_name).listed_resources {
        let Some(items) = found.get_mut(list).and_then(Value::as_array_mut) else { continue };
        let others: Vec<&Resource> = all.iter().filter(|other| other.type_name == item_type).collect();
        items.retain(|item| !others.iter().any(|other| is_item(other, owner, &resource.identifier, item)));
    }
}

/// Returns what AWS has for a resource on record, without the items that are other resources on record.
pub fn without_recorded(record: &Record, state: &ResourceState, live: &Value) -> Value {
    let mut own = live.clone();
    let resources = |state: &ResourceState| of_state("", state).unwrap_or_default();
    let all: Vec<Resource> = record.resources().flat_map(|(_, state)| resources(state)).collect();
    if let Some(resource) = resources(state).first() {
        without_other_resources(resource, &mut own, &all);
    }
    own
}

fn is_item(other: &Resource, owner: Option<&str>, identifier: &str, item: &Value) -> bool {
    let Some(owner) = owner else { return *item == other.identifier };
    let mut properties = other.deployed.as_object().into_iter().flatten();
    other.deployed[owner] == identifier
        && properties.all(|(name, value)| {
            name == owner
                || value.is_object()
                || item.get(name).is_some_and(|item| is_same_scalar(name, value, item, false))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn resource(type_name: &str, identifier: &str, deployed: Value) -> Resource {
        let (logical_id, part) = ("R".to_owned(), String::new());
        Resource {
            logical_id,
            part,
            type_name: type_name.into(),
            identifier: identifier.into(),
            deployed,
            accepted: Vec::new(),
        }
    }

    #[test]
    fn items_that_are_resources_are_left_to_them() {
        let all = [
            resource(
                "AWS::IAM::RolePolicy",
                "p|web",
                json!({"PolicyName": "p", "RoleName": "web", "PolicyDocument": {}}),
            ),
            resource("AWS::IAM::ManagedPolicy", "arn:m", json!({})),
            resource(
                "AWS::EC2::SecurityGroupIngress",
                "sgr-1",
                json!({"GroupId": "sg-1", "CidrIp": "10.0.0.0/8", "FromPort": "80"}),
            ),
        ];
        for (type_name, identifier, found, left) in [
            (
                "AWS::IAM::Role",
                "web",
                json!({"Policies": [{"PolicyName": "p", "PolicyDocument": {"a": 1}}, {"PolicyName": "new"}], "ManagedPolicyArns": ["arn:m", "arn:n"]}),
                json!({"Policies": [{"PolicyName": "new"}], "ManagedPolicyArns": ["arn:n"]}),
            ),
            (
                "AWS::IAM::Role",
                "other",
                json!({"Policies": [{"PolicyName": "p"}]}),
                json!({"Policies": [{"PolicyName": "p"}]}),
            ),
            (
                "AWS::EC2::SecurityGroup",
                "sg-1",
                json!({"SecurityGroupIngress": [{"CidrIp": "10.0.0.0/8", "FromPort": 80}, {"CidrIp": "0.0.0.0/0", "FromPort": 80}]}),
                json!({"SecurityGroupIngress": [{"CidrIp": "0.0.0.0/0", "FromPort": 80}]}),
            ),
        ] {
            let mut rest = found.clone();
            without_other_resources(&resource(type_name, identifier, json!({})), &mut rest, &all);
            assert_eq!(rest, left, "{found}");
        }
    }
}
