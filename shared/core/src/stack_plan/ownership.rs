//! Decides whether a resource in AWS belongs to the stack. An identifier alone never proves that, because it may be an echo
//! of a name in the template (requirement P2).

use serde_json::Value;

use super::identity::PhysicalResource;
use crate::name::{PhysicalId, StackName};
use crate::provider::single_resource_stack::is_name;
use crate::provider::{Subject, choose};
use crate::resource_types::facts;
use crate::schema::{self, PropertyPath, TypeSchema};
use crate::services::MARK;
use crate::stack_plan;
pub use crate::state::Remnant;
use crate::state::ResourceState;
use crate::template::DeletionPolicy;

/// Who owns a physical resource on record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ownership {
    Own,
    /// It does not exist.
    Gone,
    /// It is, or may be, somebody else's, for this reason.
    Foreign(String),
}

impl Remnant {
    /// Reads the resource state of a pending delete. Versions of cdkd that noted no proof gave a remnant no attributes, and a
    /// part no properties.
    pub fn of(state: &ResourceState) -> Option<Self> {
        let type_name = state.type_name();
        let is_bare = state.is_by_cloud_control()
            && state.stored_attributes().is_none()
            && !schema::is_expanded(type_name)
            && (state.token().is_some()
                || facts(type_name).is_attachment
                    && *state.properties() == Value::Object(serde_json::Map::new()));
        let noted = &state.own().remnant;
        noted.get().copied().or((!noted.is_absent() || is_bare).then_some(Self::Unproven))
    }

    /// Makes a resource state that of a remnant. No deploy has put it to use, so its deletion policy does not count.
    pub fn note(self, state: &mut ResourceState) {
        state.change_own(|own| own.remnant.set(Some(self)));
        state.set_deletion_policy(Some(DeletionPolicy::Delete));
    }
}

/// Whether AWS has made up a part of an identifier, so that no earlier resource can have had it. `properties` are those of the
/// create.
pub fn is_generated(schema: &TypeSchema, identifier: &PhysicalId, properties: &Value) -> bool {
    let is_random = |part: &str| {
        // ARNs and URLs are made of names, and the settings of an account or region are known by that.
        let is_account = part.split(|letter: char| !letter.is_ascii_digit()).any(|digits| digits.len() == 12);
        let has_random_word = part
            .split('-')
            .any(|word| word.len() >= 6 && word.contains(|letter: char| letter.is_ascii_digit()));
        has_random_word
            && !is_account
            && !part.contains([':', '/'])
            && !echoes(&part.to_lowercase(), properties)
    };
    let mut parts = schema.primary_identifier.iter().zip(schema.split_identifier(identifier));
    parts.any(|(path, part)| schema.is_read_only(path) && is_random(part))
}

/// Whether a text in lower case repeats a value of the properties, or a part of one.
fn echoes(text: &str, properties: &Value) -> bool {
    match properties {
        Value::Array(items) => items.iter().any(|item| echoes(text, item)),
        Value::Object(members) => members.values().any(|member| echoes(text, member)),
        Value::String(value) => {
            let value = value.to_lowercase();
            value.contains(text) || value.len() >= 4 && text.contains(&value)
        }
        _ => false,
    }
}

/// Whether cdkd or AWS has generated the identifier of a resource, so that nobody else would take it.
pub(crate) fn has_generated_id(state: &ResourceState) -> bool {
    let is_random =
        |schema: &TypeSchema| schema.provisionable() && is_generated(schema, state.id(), state.properties());
    state.generated_name().is_some_and(|name| state.id().contains(&name))
        || schema::lookup(state.type_name()).as_deref().is_some_and(is_random)
}

/// Whether a create gives a resource its [marks](stack_plan::mark).
pub(crate) fn can_be_marked(schema: &TypeSchema, properties: &Value) -> bool {
    schema.tagging_with(properties).is_some_and(|tagging| {
        tagging.on_create && tagging.accepts_marks && tagging.property.segments().len() == 1
    })
}

/// Says whose a resource is, if its tags tell. Those of a resource that cdkd has not created may name an earlier owner.
pub(crate) fn by_marks(
    schema: &TypeSchema,
    state: &ResourceState,
    remnant: Option<Remnant>,
    live: &Value,
    stack: &StackName,
) -> Option<Ownership> {
    let token = state.token()?;
    let tag = |key: &str| stack_plan::tag(schema, live, key);
    if tag(MARK) == Some(token) {
        return Some(Ownership::Own);
    }
    let is_unsure = remnant.is_some() || state.is_doubtful();
    let owner = tag("cdkd:stack")
        .filter(|owner| is_unsure || *owner != stack.as_str())
        // A temporary stack leaves its tags, and its update may have dropped those of cdkd.
        .or(tag("aws:cloudformation:stack-name").filter(|owner| is_unsure || !is_name(&(*owner).into())))?;
    Some(Ownership::Foreign(format!("its tags say that another create has made it, in the stack {owner}")))
}

/// Returns the state of a resource whose delete has failed. The resource may be gone, or have lost some settings.
pub(crate) fn after_failed_delete(state: &ResourceState, physical: &PhysicalResource) -> ResourceState {
    let mut after = state.clone();
    after.set_doubtful(true);
    if physical.identity.is_attachment() {
        after.set_stale(&physical.identifier);
        after.set_incomplete(true);
    } else if let Some(schema) = schema::lookup(state.type_name())
        .filter(|schema| schema.mutable() && !choose(Subject::Existing(state)).is_opaque())
    {
        let can_be_set_again = |name: &&str| {
            let path = PropertyPath::new([*name]);
            let mut delicate =
                schema.create_only.iter().chain(&schema.conditional_create_only).chain(&schema.write_only);
            !delicate.any(|delicate| delicate.touches(&path))
        };
        let names = state.properties().as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        after.add_changed_by_hand(names.filter(can_be_set_again));
    }
    after
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn p2_a_remnant_that_was_noted_without_a_proof_needs_its_mark() {
        let mut state = ResourceState::from_value(&json!({
        "physicalId": "orders", "resourceType": "AWS::DynamoDB::Table", "properties": {"TableName": "orders"},
        "provisionedBy": "cc-api", "metadata": {"cdkd": {"generation": 0, "token": "t"}},
    })).unwrap();
        assert_eq!(Remnant::of(&state), Some(Remnant::Unproven));
        let schema = schema::lookup(state.resource_type()).unwrap();
        let owner = |key: &str, value: &str| {
            by_marks(
                &schema,
                &state,
                None,
                &json!({"Tags": [{"Key": key, "Value": value}]}),
                &"Web".parse().unwrap(),
            )
        };
        assert_eq!([owner(MARK, "t"), owner("team", "a")], [Some(Ownership::Own), None]);
        assert!(matches!(owner("cdkd:stack", "Other"), Some(Ownership::Foreign(_))));
        state.set_attributes(state.properties().as_object().cloned().unwrap());
        assert_eq!(Remnant::of(&state), None, "a resource that was replaced");
    }

    #[test]
    fn p2_only_an_id_that_aws_made_up_is_a_proof() {
        for (type_name, identifier, properties, expected) in [
            ("AWS::EC2::VPC", "vpc-0a1b2c3d4e", json!({"CidrBlock": "10.0.0.0/16"}), true),
            ("AWS::ApiGateway::Deployment", "x7k2pq|api123", json!({"RestApiId": "api123"}), true),
            ("AWS::DynamoDB::Table", "orders2026", json!({"TableName": "orders2026"}), false),
            ("AWS::SNS::Topic", "arn:aws:sns:us-east-1:123456789012:a", json!({"TopicName": "a"}), false),
            ("AWS::Budgets::Budget", "year2026", json!({"Budget": {"BudgetName": "Year2026"}}), false),
            ("AWS::EC2::SnapshotBlockPublicAccess", "123456789012", json!({}), false),
            ("AWS::ApiGateway::Account", "ap-southeast-2", json!({}), false),
        ] {
            let schema = schema::lookup(type_name).unwrap();
            assert_eq!(is_generated(&schema, &identifier.into(), &properties), expected, "{type_name}");
        }
    }
}
