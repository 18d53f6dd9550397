//! Turns an entry of the state record into the resources that a drift check reads from AWS, each with its expected properties.
//!
//! Most entries give one resource. An `AWS::IAM::Policy` gives one for each role, and some entries, such as custom resources,
//! cannot be read at all.

use std::borrow::Cow;

use serde_json::Value;

use super::compare::deployed;
use crate::address::ResourceAddress;
use crate::direct_calls;
use crate::direct_calls::deletes::is_rule_identifier;
use crate::name::{PhysicalId, ResourceType};
use crate::provider::{self, single_resource_stack};
use crate::resource_types::{facts, fixed_defaults};
use crate::schema::{self, Handler};
use crate::state::ResourceState;
use crate::state::tree::NESTED;

/// A resource of AWS that is to be compared with what was deployed.
#[derive(Clone, Debug, PartialEq)]
pub struct Resource {
    pub address: ResourceAddress,
    /// Which part of the resource it is, if cdkd deploys it as several ones. For example, `RoleName:a` is the part of
    /// an `AWS::IAM::Policy` on the role `a`. It is empty otherwise.
    pub part: String,
    pub type_name: ResourceType,
    pub identifier: PhysicalId,
    /// The properties as they were deployed, without secrets.
    pub deployed: Value,
    /// The names of the properties that the record marks as changed by hand. AWS keeps the changed values until the
    /// next deploy sets them again, so `expected` does not take them for new drift.
    pub accepted: Vec<String>,
}

impl Resource {
    /// Returns a name that no other resource of the stack has.
    pub fn name(&self) -> String {
        if self.part.is_empty() {
            self.address.to_string()
        } else {
            format!("{} {}", self.address, self.part)
        }
    }

    /// Adds the defaults that count as deployed, although the template does not set their properties.
    #[must_use]
    pub fn with_defaults(mut self) -> Self {
        let defaults = fixed_defaults(&self.type_name, &self.deployed);
        if let Some(properties) = self.deployed.as_object_mut() {
            for (name, default) in defaults {
                properties.entry(name).or_insert(default);
            }
        }
        self
    }

    /// Returns the properties that AWS should have. These are the deployed ones, except that an accepted property has
    /// its value from the `earlier` drift check, and is left out if that check has none.
    pub fn expected(&self, earlier: Option<&Value>) -> Cow<'_, Value> {
        if self.accepted.is_empty() {
            return Cow::Borrowed(&self.deployed);
        }
        let mut expected = self.deployed.clone();
        for name in &self.accepted {
            if let Some(value) = earlier.and_then(|earlier| earlier.get(name)) {
                expected[name.as_str()] = value.clone();
            } else if let Some(properties) = expected.as_object_mut() {
                properties.shift_remove(name);
            }
        }
        Cow::Owned(expected)
    }
}

/// Why nothing is read for a resource state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotRead {
    /// The resources of a nested stack have resource states of their own.
    NestedStack,
    NotComparable {
        reason: &'static str,
    },
}

/// Returns what has to be read for a resource state.
pub fn readable_resources(
    address: &ResourceAddress,
    state: &ResourceState,
) -> Result<Vec<Resource>, NotRead> {
    let type_name = state.type_name();
    if type_name == NESTED {
        return Err(NotRead::NestedStack);
    }
    if schema::is_custom(type_name) {
        return Err(NotRead::NotComparable {
            reason: "it is a custom resource, which cannot be checked for drift",
        });
    }
    if state.is_unfinished() {
        return Err(NotRead::NotComparable { reason: "its creation has not finished" });
    }

    let new_resource =
        |part: String, type_name: &ResourceType, identifier: PhysicalId, deployed: Value| Resource {
            address: address.to_owned(),
            part,
            type_name: type_name.to_owned(),
            identifier,
            deployed,
            accepted: state.changed_by_hand().map(str::to_owned).collect(),
        };

    let deployed_properties = deployed(state);
    // Resource attributes such as `CreationPolicy` are recorded among the properties, but AWS does not return them.
    let mut properties = single_resource_stack::without_resource_attributes(type_name, deployed_properties);

    // A policy on several roles is read as one resource for each role.
    if let Some(parts) = schema::expand(type_name, &properties) {
        let parts = parts.into_iter().filter_map(|part| {
            Some(new_resource(part.key, &part.type_name.into(), part.identifier?.into(), part.desired))
        });
        return Ok(parts.collect());
    }

    let has_read_handler =
        schema::lookup(type_name).is_some_and(|schema| schema.handlers.contains(&Handler::Read));
    let is_read_through_service = direct_calls::lacks_cloud_control(type_name);
    if !has_read_handler && !is_read_through_service {
        return Err(NotRead::NotComparable { reason: "AWS does not support reading resources of this type" });
    }

    let identifier = identifier_for_read(state).ok_or(NotRead::NotComparable {
        reason: "cdkd does not know the identifier with which to read it",
    })?;

    // CDK gives most permissions and traffic rules through other resources, so the template often does not set the
    // lists of a role or a security group. The comparison ignores a property that is not deployed. With an empty list,
    // it finds the items that were added by hand.
    if let Some(properties) = properties.as_object_mut() {
        for list in facts(type_name).drift.empty_by_default {
            properties.entry(*list).or_insert(Value::Array(Vec::new()));
        }
    }
    Ok(vec![new_resource(String::new(), type_name, identifier.into(), properties)])
}

/// Returns the identifier with which a resource can be read from AWS, if cdkd knows it.
fn identifier_for_read(state: &ResourceState) -> Option<String> {
    let type_name = state.type_name();

    let is_in_own_stack = state.stack().is_some();
    let identifier = if is_in_own_stack {
        // In a CloudFormation stack, the physical id is the `Ref`. For all such types that Cloud Control supports, that is also the
        // identifier. `identifier_without_cloud_control` derives it for the types that only their service API supports.
        direct_calls::identifier_without_cloud_control(type_name, state.id(), state.properties())
            .unwrap_or_else(|| state.id().to_string())
    } else {
        let (_, identifier) = provider::identifiers(state).into_iter().next()?;
        String::from(identifier)
    };

    // A security group rule without a recorded id has a made-up identifier, which serves only its delete.
    if is_rule_identifier(type_name, &identifier) { None } else { Some(identifier) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_read_for_a_row() {
        let read = |type_name: &str, properties: Value| {
            let mut state = ResourceState::new(type_name, "id");
            state.set_properties(properties);
            let resources = readable_resources(&"R".into(), &state)?;
            Ok(resources
                .iter()
                .map(|resource| format!("{} {} {}", resource.name(), resource.type_name, resource.identifier))
                .collect::<Vec<_>>())
        };
        assert_eq!(read("AWS::SQS::Queue", json!({})), Ok(vec!["R AWS::SQS::Queue id".to_owned()]));
        assert_eq!(
            read("AWS::IAM::Policy", json!({"PolicyName": "p", "PolicyDocument": {}, "Roles": ["a", "b"]})),
            Ok(vec![
                "R RoleName:a AWS::IAM::RolePolicy p|a".to_owned(),
                "R RoleName:b AWS::IAM::RolePolicy p|b".to_owned(),
            ])
        );
        let mut group = ResourceState::new("AWS::AutoScaling::AutoScalingGroup", "group");
        group.set_properties(json!({"MinSize": 1, "UpdatePolicy": {}}));
        group.set_stack("cdkd-resource-Web-Group");
        let [group] = readable_resources(&"R".into(), &group).unwrap().try_into().unwrap();
        assert_eq!((group.identifier.as_str(), group.deployed), ("group", json!({"MinSize": 1})));
        let mut queue = ResourceState::new("AWS::SQS::Queue", "q");
        queue.set_properties(json!({"DelaySeconds": 1, "VisibilityTimeout": 30}));
        queue.add_changed_by_hand(["VisibilityTimeout"]);
        let [queue] = readable_resources(&"Q".into(), &queue).unwrap().try_into().unwrap();
        let earlier = json!({"DelaySeconds": 5, "VisibilityTimeout": 60});
        assert_eq!(*queue.expected(Some(&earlier)), json!({"DelaySeconds": 1, "VisibilityTimeout": 60}));
        assert_eq!(*queue.expected(None), json!({"DelaySeconds": 1}));
        assert_eq!(read(NESTED, json!({})), Err(NotRead::NestedStack));
        for (type_name, expected) in
            [("Custom::Thing", "custom resource"), ("AWS::IAM::AccessKey", "does not support")]
        {
            let not_read = read(type_name, json!({})).unwrap_err();
            assert!(matches!(not_read, NotRead::NotComparable { reason } if reason.contains(expected)));
        }
    }
}
