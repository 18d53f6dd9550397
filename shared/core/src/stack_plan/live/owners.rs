//! Tells to which resource the item of a list belongs. A policy of a role is a resource of its own, and AWS also lists it with
//! the role. An item that belongs to no resource of cdkd was added by hand.

use serde_json::Value;

use super::compare::{Difference, changed_properties, deployed};
use super::resource::{Resource, readable_resources};
use super::same::is_same_scalar;
use crate::name::ResourceType;
use crate::resource_types::{ListedItem, ListedResources, facts, is_listed};
use crate::services::is_same_rule;
use crate::stack_plan::Step;
use crate::state::{Record, ResourceState};
use crate::value::MASK;

/// Returns the resources of a record that AWS may list with others.
pub fn listed_in(record: &Record) -> Vec<Resource> {
    let resources = record.resource_states().flat_map(|(id, state)| {
        // AWS lists some that cannot be read themselves.
        readable_resources(id, state).unwrap_or_else(|_| {
            vec![Resource {
                address: id.to_owned(),
                part: String::new(),
                type_name: state.type_name().to_owned(),
                identifier: state.id().to_owned(),
                deployed: deployed(state),
                accepted: Vec::new(),
            }]
        })
    });
    resources.filter(|resource| is_listed(&resource.type_name)).collect()
}

/// Removes the items that other resources have added from what AWS has for a resource. Those are compared on their own.
pub fn without_other_resources(resource: &Resource, found: &mut Value, all: &[Resource]) {
    for listed in facts(&resource.type_name).drift.listed_resources {
        let Some(items) = found.get_mut(listed.list).and_then(Value::as_array_mut) else { continue };
        let others: Vec<Value> =
            item_resources(resource, listed, all).map(|other| item_of(listed, other)).collect();
        let own = resource.deployed[listed.list].as_array().map(Vec::as_slice).unwrap_or_default();
        let has = |list: &[Value], item: &Value| list.iter().any(|known| is_same_item(listed, known, item));
        items.retain(|item| has(own, item) || !has(&others, item));
    }
}

/// Returns a resource with an empty list in the place of each that only other resources fill. Such a list has no default items:
/// the first outbound rule of a security group takes the place of the one that allows everything.
pub fn with_lists_of_others(resource: &Resource, all: &[Resource]) -> Resource {
    let mut completed = resource.clone();

    for listed in facts(&resource.type_name).drift.listed_resources {
        let is_filled_by_others = item_resources(resource, listed, all).next().is_some();
        if is_filled_by_others && let Some(properties) = completed.deployed.as_object_mut() {
            properties.entry(listed.list).or_insert(Value::Array(Vec::new()));
        }
    }
    completed
}

/// Returns those of `all` resources that stand for items in a list of another one.
fn item_resources<'a>(
    resource: &'a Resource,
    listed: &'a ListedResources,
    all: &'a [Resource],
) -> impl Iterator<Item = &'a Resource> {
    let names_it = |owner: &Value| match owner {
        Value::Array(owners) => owners.iter().any(|owner| *owner == resource.identifier),
        owner => *owner == resource.identifier,
    };
    all.iter()
        .filter(move |other| other.type_name == listed.item_type && names_it(&other.deployed[listed.owner]))
}

/// Whether differences are in a list to which the resources of other stacks may have added.
pub fn concern_lists(type_name: &ResourceType, differences: &[Difference]) -> bool {
    changed_properties(differences).any(|name| is_list_of_resources(type_name, name))
}

/// Whether every item of a list that its resource does not declare is another resource, unless it was added by hand.
pub fn is_list_of_resources(type_name: &ResourceType, property: &str) -> bool {
    facts(type_name).drift.listed_resources.iter().any(|listed| listed.list == property)
}

/// Puts the items on record that were added by hand to lists which have drifted, so that the next deploy removes exactly these.
/// `observed` is what AWS has without the items of other resources.
pub fn accept_items(state: &mut ResourceState, observed: &Value, differences: &[Difference]) {
    let mut properties = state.properties().clone();
    for listed in facts(state.type_name()).drift.listed_resources {
        let has_drifted = changed_properties(differences).any(|name| name == listed.list);
        if !has_drifted {
            continue;
        }
        let Some(fields) = properties.as_object_mut() else { continue };
        let Some(own) = fields.entry(listed.list).or_insert(Value::Array(Vec::new())).as_array_mut() else {
            continue;
        };
        for item in observed[listed.list].as_array().into_iter().flatten() {
            if !own.iter().any(|known| is_same_item(listed, known, item)) {
                own.push(item.clone());
            }
        }
    }
    if properties != *state.properties() {
        state.set_properties(properties);
    }
}

/// Whether a step removes items that were added by hand. Another resource may have come to stand for one since.
pub(crate) fn removes_accepted_items(step: &Step) -> bool {
    step.before.as_ref().is_some_and(|state| accepted_lists(state).next().is_some())
}

/// Lets a step keep the items that were added by hand, and that one of `all` resources stands for by now.
pub(crate) fn leave_to_others(step: &mut Step, all: &[Resource]) {
    let Some(state) = &mut step.before else { return };
    let Some(mut resource) =
        readable_resources(&step.address, state).ok().and_then(|parts| parts.into_iter().next())
    else {
        return;
    };
    resource.deployed = step.desired.clone();
    let mut rest = state.properties().clone();
    let mut properties = state.properties().clone();
    without_other_resources(&resource, &mut rest, all);
    for listed in accepted_lists(state) {
        if let Some(items) = properties.get_mut(listed.list) {
            *items = rest[listed.list].take();
        }
    }
    state.set_properties(properties);
}

/// Returns a resource state without the items that its step [leaves to others](leave_to_others).
pub(crate) fn as_planned(mut state: ResourceState, step: &Step) -> ResourceState {
    let lists: Vec<&ListedResources> = accepted_lists(&state).collect();
    let Some(planned) =
        step.before.as_ref().filter(|before| !lists.is_empty() && before.is_same_resource(&state))
    else {
        return state;
    };
    let mut properties = state.properties().clone();
    for listed in lists {
        if let Some(items) = properties.get_mut(listed.list) {
            *items = planned.properties()[listed.list].clone();
        }
    }
    state.set_properties(properties);
    state
}

fn accepted_lists(state: &ResourceState) -> impl Iterator<Item = &'static ListedResources> {
    let lists = facts(state.type_name()).drift.listed_resources.iter();
    lists.filter(|listed| state.changed_by_hand().any(|name| name == listed.list))
}

fn item_of(listed: &ListedResources, resource: &Resource) -> Value {
    match listed.item {
        ListedItem::Identifier => resource.identifier.as_str().into(),
        ListedItem::Property(name) => resource.deployed[name].clone(),
        ListedItem::Rule => {
            let mut rule = resource.deployed.clone();
            rule.as_object_mut().map(|rule| rule.shift_remove(listed.owner));
            rule
        }
    }
}

/// `one` is the item as it was deployed, and `other` as AWS has it.
fn is_same_item(listed: &ListedResources, one: &Value, other: &Value) -> bool {
    match listed.item {
        ListedItem::Identifier => one == other,
        ListedItem::Property(name) => one.get(name).unwrap_or(one) == other.get(name).unwrap_or(other),
        ListedItem::Rule => {
            let mut fields = one.as_object().into_iter().flatten();
            let is_same_field = |(name, value): (&String, &Value)| {
                // A secret, such as an address that a handler has returned, may have any value.
                *value == MASK && other.get(name).is_some()
                    || is_same_scalar(name, value, &other[name], false)
            };
            is_same_rule(one, other) || fields.all(is_same_field)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn resource(type_name: &str, identifier: &str, deployed: Value) -> Resource {
        let logical_id = "R".to_owned();
        let part = String::new();
        Resource {
            address: logical_id.into(),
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
            resource("AWS::IAM::ManagedPolicy", "arn:m", json!({"Roles": ["web"]})),
            resource("AWS::IAM::ManagedPolicy", "arn:n", json!({"Roles": ["other"]})),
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
        let own = json!({"ManagedPolicyArns": ["arn:m"]});
        let mut found = own.clone();
        without_other_resources(&resource("AWS::IAM::Role", "web", own.clone()), &mut found, &all);
        assert_eq!(found, own, "what its own template attaches stays");
    }

    #[test]
    fn a_rule_with_a_secret_is_not_taken_for_one_that_was_added_by_hand() {
        let rules = &facts("AWS::EC2::SecurityGroup").drift.listed_resources[0];
        let rule = |port: u32, addresses: &str| json!({ "IpProtocol": "tcp", "FromPort": port, "CidrIp": addresses });

        assert!(is_same_item(rules, &rule(80, MASK), &rule(80, "10.0.0.0/8")));
        assert!(!is_same_item(rules, &rule(80, MASK), &rule(22, "10.0.0.0/8")));
    }
}
