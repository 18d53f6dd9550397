//! Preserves the statements that AWS has added to the policy of an ECR repository, when a stack is released from cdkd
//! to CloudFormation. One example is the statement that lets Lambda pull an image.
//!
//! Every update of a repository resets its policy to the one in the template. If the statements were in the
//! repository's properties in the final template, the next `cdk deploy` would see a change and delete them. So only the
//! import template has them as properties. The final update removes them from the repository, and the release then puts
//! them back. It finds them in the metadata of the final template.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::json::items_or_single;
use crate::resource_types::REPOSITORY;
use crate::schema::TypeSchema;
use crate::stack_plan::live::compare::compare;
use crate::stack_plan::live::same::parse_embedded_json;
use crate::state::ResourceState;

/// The key of the [`AddedStatements`] in the metadata of the template for the final update. Its value is a list:
///
/// ```text
/// [{"repository": "images", "policy": {"Version": "2012-10-17", "Statement": [{"Sid": "Pull", …}]}}]
/// ```
const STATEMENTS_KEY: &str = "cdkd:statements";
const POLICY_PROPERTY: &str = "RepositoryPolicyText";

/// The statements for AWS services that the live policy of a repository has, but the app does not declare.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AddedStatements {
    /// The name of the repository.
    pub repository: String,
    /// A policy with only these statements.
    policy: Value,
}

impl AddedStatements {
    /// Reads the statements of all repositories from the final template of a release.
    pub fn from_template(template: &Value) -> Vec<Self> {
        Vec::deserialize(&template["Metadata"][STATEMENTS_KEY]).unwrap_or_default()
    }

    /// Stores the statements in the metadata of a template. If there are none, the key is removed, because an adopted
    /// template may still have the statements of an earlier release.
    pub(super) fn write(all: &[Self], template: &mut Value) {
        if !all.is_empty() {
            template["Metadata"][STATEMENTS_KEY] = json!(all);
        } else if let Some(Value::Object(metadata)) = template.get_mut("Metadata") {
            metadata.shift_remove(STATEMENTS_KEY);
        }
    }

    /// Removes the added statements from `model`, the live properties of a repository, and returns them. Returns `None`
    /// and leaves `model` unchanged if the resource is no repository, or if AWS has added nothing.
    pub(super) fn take(schema: &TypeSchema, state: &ResourceState, model: &mut Value) -> Option<Self> {
        if state.type_name() != REPOSITORY {
            return None;
        }

        let declared_policy = parse_embedded_json(&state.properties()[POLICY_PROPERTY]);
        let mut policy = parse_embedded_json(model.get(POLICY_PROPERTY)?).into_owned();
        let is_added = |statement: &Value| is_added_by_aws(schema, statement, &declared_policy);
        let (added, other_statements): (Vec<Value>, Vec<Value>) =
            items_or_single(&policy["Statement"]).iter().cloned().partition(is_added);
        if added.is_empty() {
            return None;
        }

        if other_statements.is_empty() {
            model.as_object_mut()?.shift_remove(POLICY_PROPERTY);
        } else {
            policy["Statement"] = other_statements.into();
            model[POLICY_PROPERTY] = policy.clone();
        }
        policy["Statement"] = added.into();
        Some(Self { repository: state.id().to_string(), policy })
    }

    /// Returns the `present` policy with the missing statements added, or `None` if no statement is missing. `present`
    /// is `None` if the repository has no policy.
    pub fn policy_with_missing_statements(&self, present: Option<Value>) -> Option<Value> {
        let Some(mut policy) = present.filter(Value::is_object) else { return Some(self.policy.clone()) };

        let mut statements = items_or_single(&policy["Statement"]).to_vec();
        let count_before = statements.len();
        for added in items_or_single(&self.policy["Statement"]) {
            if !statements.iter().any(|statement| statement == added || has_same_sid(statement, added)) {
                statements.push(added.clone());
            }
        }
        if statements.len() == count_before {
            return None;
        }
        policy["Statement"] = statements.into();
        Some(policy)
    }
}

/// Whether a statement of the live policy is for an AWS service, and is not in the policy that the app declares.
fn is_added_by_aws(schema: &TypeSchema, statement: &Value, declared_policy: &Value) -> bool {
    if statement["Principal"].get("Service").is_none() {
        return false;
    }
    let declared_statements = items_or_single(&declared_policy["Statement"]);
    !declared_statements.iter().any(|declared| is_same_statement(schema, declared, statement))
}

/// Whether two statements have the same `Sid`, or drift detection finds no difference between them.
fn is_same_statement(schema: &TypeSchema, declared: &Value, live: &Value) -> bool {
    // `compare` takes the properties of a resource, so each statement is passed in the place of the whole policy. There
    // is no baseline of an earlier drift check.
    let baseline = None;
    let differences =
        compare(schema, &json!({ POLICY_PROPERTY: declared }), baseline, &json!({ POLICY_PROPERTY: live }));
    has_same_sid(declared, live) || differences.deployed.is_empty()
}

fn has_same_sid(one: &Value, other: &Value) -> bool {
    one["Sid"].is_string() && one["Sid"] == other["Sid"]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::lookup;

    #[test]
    fn only_the_statements_of_services_are_put_back_beside_those_of_the_app() {
        let policy = |statements: &[&Value]| json!({ "Version": "2012-10-17", "Statement": statements });
        let own = json!({ "Effect": "Allow", "Principal": { "Service": "codebuild.amazonaws.com" }, "Action": "ecr:*" });
        let by_hand =
            json!({ "Effect": "Allow", "Principal": { "AWS": "arn:aws:iam::1:root" }, "Action": "ecr:*" });
        let of_lambda =
            json!({ "Sid": "Pull", "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" } });

        let mut state = ResourceState::new(REPOSITORY, "images");
        state.set_properties(json!({ POLICY_PROPERTY: policy(&[&own]) }));
        let mut model = json!({ POLICY_PROPERTY: policy(&[&own, &by_hand, &of_lambda]) });
        let added = AddedStatements::take(&lookup(REPOSITORY).unwrap(), &state, &mut model).unwrap();

        assert_eq!(model[POLICY_PROPERTY], policy(&[&own, &by_hand]));
        assert_eq!(added.policy_with_missing_statements(None), Some(policy(&[&of_lambda])));
        assert_eq!(
            added.policy_with_missing_statements(Some(policy(&[&own]))),
            Some(policy(&[&own, &of_lambda]))
        );
        assert_eq!(added.policy_with_missing_statements(Some(policy(&[&of_lambda, &own]))), None);
    }
}
