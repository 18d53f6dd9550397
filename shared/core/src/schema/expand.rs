//! This module splits resources whose type Cloud Control does not serve into parts of types that it does
//! serve (`docs/contributing/decisions/single-resource-stacks.md`).
//!
//! For example, an `AWS::IAM::Policy` with two `Roles` becomes two parts of the type `AWS::IAM::RolePolicy`. Each role is the *target*
//! of one part.

use serde_json::{Map, Value};

use super::lookup;
use super::name::{NameSeed, plain_name};
use super::reference::identifier;
use crate::json::{items_or_single, scalar};
use crate::resource_types::{Expansion, facts, is_custom};

/// A resource of Cloud Control that is a part of a resource in the template.
#[derive(Clone, Debug, PartialEq)]
pub struct ExpandedPart {
    /// The name of the part within its resource, such as `RoleName:worker`. It stays the same as long as the
    /// part has the same target. If the target is not known yet, the key has its position instead:
    /// `RoleName#0`.
    pub key: String,
    /// The type of the part, such as `AWS::IAM::RolePolicy`.
    pub type_name: &'static str,
    /// The identifier that Cloud Control will return. It is `None` while the target is not known.
    pub identifier: Option<String>,
    /// The properties of the part: its target, and those that all parts share, such as the `PolicyDocument`.
    pub desired: Value,
}

fn expansion(type_name: &str) -> Option<&'static Expansion> {
    facts(type_name).identity.expansion
}

/// Whether an update may give a resource of this type another physical id, which means that the resource was
/// replaced. Only handlers of custom resources do that.
pub(crate) fn may_replace_on_update(type_name: &str) -> bool {
    is_custom(type_name)
}

/// Whether resources of this type are deployed as parts.
pub fn is_expanded(type_name: &str) -> bool {
    expansion(type_name).is_some()
}

/// Splits a resource into its parts. Returns `None` for a type that has no parts. A target that is listed
/// twice makes one part.
pub fn expand(type_name: &str, properties: &Value) -> Option<Vec<ExpandedPart>> {
    let expansion = expansion(type_name)?;
    let mut parts: Vec<ExpandedPart> = Vec::new();

    // An example of an entry is `("Roles", "AWS::IAM::RolePolicy", "RoleName")`.
    for &(list_property, part_type, target_property) in expansion.targets {
        // CloudFormation accepts a single value instead of a list with one item.
        for (position, target) in items_or_single(&properties[list_property]).iter().enumerate() {
            let key = match scalar(target) {
                Some(name) => format!("{target_property}:{name}"),
                None => format!("{target_property}#{position}"),
            };
            if parts.iter().any(|part| part.key == key) {
                continue;
            }

            let mut desired = Map::new();
            for &name in expansion.shared {
                if let Some(value) = properties.get(name) {
                    desired.insert(name.to_owned(), value.clone());
                }
            }
            desired.insert(target_property.to_owned(), target.clone());
            let desired = Value::Object(desired);
            let identifier = lookup(part_type).and_then(|schema| identifier(&schema, &desired));
            parts.push(ExpandedPart { key, type_name: part_type, identifier, desired });
        }
    }
    Some(parts)
}

/// Returns what `Ref` gives for a resource that is deployed as parts. It is also the physical id of the
/// resource. For `AWS::IAM::Policy` it is the name of the policy, and for other types an id like those that
/// CloudFormation generates. Returns `None` for a type without parts, or if the name of the policy is not
/// known yet.
pub(crate) fn expanded_reference(type_name: &str, seed: &NameSeed<'_>, properties: &Value) -> Option<String> {
    if let Some(property) = expansion(type_name)?.reference {
        return properties.get(property).and_then(scalar);
    }
    Some(plain_name(seed))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::name::tests::seed;
    use super::*;

    #[test]
    fn a_resource_has_one_part_for_each_target() {
        let document = json!({"Statement": []});
        let cases = [
            (
                "AWS::IAM::Policy",
                json!({"PolicyName": "p", "PolicyDocument": document, "Roles": ["r1", "r2", "r1"], "Users": ["r1"]}),
                vec![
                    ("RoleName:r1", "AWS::IAM::RolePolicy", Some("p|r1")),
                    ("RoleName:r2", "AWS::IAM::RolePolicy", Some("p|r2")),
                    ("UserName:r1", "AWS::IAM::UserPolicy", Some("p|r1")),
                ],
            ),
            (
                "AWS::IAM::Policy",
                json!({"PolicyName": "p", "PolicyDocument": document, "Groups": [{"Ref": "G"}]}),
                vec![("GroupName#0", "AWS::IAM::GroupPolicy", None)],
            ),
            (
                "AWS::SQS::QueuePolicy",
                json!({"PolicyDocument": document, "Queues": ["https://q"]}),
                vec![("Queue:https://q", "AWS::SQS::QueueInlinePolicy", Some("https://q"))],
            ),
            (
                "AWS::SNS::TopicPolicy",
                json!({"PolicyDocument": document, "Topics": "arn:t"}),
                vec![("TopicArn:arn:t", "AWS::SNS::TopicInlinePolicy", Some("arn:t"))],
            ),
            ("AWS::SNS::TopicPolicy", json!({}), vec![]),
        ];
        for (type_name, properties, want) in cases {
            let parts = expand(type_name, &properties).unwrap_or_default();
            let got: Vec<_> = parts
                .iter()
                .map(|part| (part.key.as_str(), part.type_name, part.identifier.as_deref()))
                .collect();
            assert_eq!(got, want, "{type_name} {properties}");
        }
        assert_eq!(expand("AWS::IAM::Role", &json!({})), None);
    }

    #[test]
    fn a_part_has_only_the_properties_of_its_type() {
        let properties = json!({"PolicyName": "p", "PolicyDocument": {"Statement": []}, "Roles": ["r"]});
        let parts = expand("AWS::IAM::Policy", &properties).unwrap_or_default();
        let desired: Vec<&Value> = parts.iter().map(|part| &part.desired).collect();
        assert_eq!(
            desired,
            [&json!({"PolicyName": "p", "PolicyDocument": {"Statement": []}, "RoleName": "r"})]
        );
    }

    /// Cloud Control has to serve the parts, but not the types that are split.
    #[test]
    fn expansions_agree_with_the_schemas() {
        for facts in crate::resource_types::all() {
            let Some(expansion) = facts.identity.expansion else { continue };
            assert!(lookup(facts.name).is_some_and(|schema| !schema.provisionable()));
            for (_, part, property) in expansion.targets {
                let schema = lookup(part).unwrap_or_default();
                assert!(schema.mutable(), "{part}");
                assert!(schema.primary_identifier.iter().any(|path| path.top() == *property), "{part}");
            }
        }
    }

    #[test]
    fn ref_returns_the_name_of_the_policy_or_a_generated_id() {
        let properties = json!({"PolicyName": "p"});
        seed(|seed| {
            assert_eq!(expanded_reference("AWS::IAM::Policy", seed, &properties).as_deref(), Some("p"));
            assert_eq!(expanded_reference("AWS::IAM::Policy", seed, &json!({})), None);
            let queue = expanded_reference("AWS::SQS::QueuePolicy", seed, &json!({})).unwrap_or_default();
            assert!(queue.starts_with("App-Queue1-"), "{queue}");
            assert_eq!(expanded_reference("AWS::S3::Bucket", seed, &json!({})), None);
        });
    }
}
