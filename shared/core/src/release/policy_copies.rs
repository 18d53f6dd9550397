//! Finds the inline policies that need a temporary copy while a stack is released from cdkd to CloudFormation.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::provider::identifiers;
use crate::resource_types::facts;
use crate::schema;
use crate::state::ResourceState;

/// An inline policy. CloudFormation cannot import it, and refuses to create one that exists. The role, group or user
/// must not lose its permissions meanwhile, so the release takes three steps:
///
/// 1. It copies the policy under another name, and deletes the original.
/// 2. The final update creates the policy again.
/// 3. The release deletes the copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InlinePolicy {
    /// The kind of the owner: `Group`, `Role` or `User`.
    pub of: String,
    /// The name of that group, role or user.
    pub owner: String,
    pub name: String,
    pub document: Value,
}

impl InlinePolicy {
    /// Returns the name of the copy that stands in for the policy until CloudFormation has created it.
    pub fn name_of_copy(&self) -> String {
        // A policy name has at most 128 characters.
        format!("cdkd-{}", self.name.chars().take(120).collect::<String>())
    }
}

/// The key in the metadata of the final template that lists the [`InlinePolicy`]s whose copies have to be deleted.
pub(super) const COPIES: &str = "cdkd:copies";

/// Returns the inline policies that have a copy, from the template of the final update. Their documents are empty.
pub fn copied_policies(template: &Value) -> Vec<InlinePolicy> {
    serde_json::from_value(template["Metadata"][COPIES].clone()).unwrap_or_default()
}

/// Returns the inline policies of a resource that cdkd deploys in parts (an *expanded* one). An `AWS::IAM::Policy` has one for each of
/// its roles, users and groups.
pub(super) fn inline_policies(state: &ResourceState) -> Vec<InlinePolicy> {
    if !schema::is_expanded(state.type_name()) {
        return Vec::new();
    }

    let mut policies = Vec::new();
    for (type_name, identifier) in identifiers(state) {
        // Other kinds of parts are skipped. The identifier of an inline policy is `PolicyName|RoleName`, or the same
        // with a user or a group.
        let Some(kind_of_owner) = facts(&type_name).migration.inline_policy_of else { continue };
        let Some((name, owner)) = identifier.split_once('|') else { continue };
        policies.push(InlinePolicy {
            of: kind_of_owner.to_owned(),
            owner: owner.to_owned(),
            name: name.to_owned(),
            document: state.properties()["PolicyDocument"].clone(),
        });
    }
    policies
}
