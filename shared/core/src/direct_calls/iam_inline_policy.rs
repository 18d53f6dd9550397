//! Writes and deletes the inline policies of roles, users and groups by direct calls to IAM. cdkd splits each
//! `AWS::IAM::Policy` into such policies (`AWS::IAM::RolePolicy` and so on). Cloud Control would wait 16 seconds until
//! other services know the policy.
//!
//! Source: AWS IAM API Reference.

use serde_json::{Value, json};

use super::{Calls, Change, ExistenceCheck, OrStop, ServiceType, Stop, document_as_text, text};
use crate::resource_types::Service::Iam;

pub(super) const OF_ROLE: ServiceType = ServiceType {
    name: "AWS::IAM::RolePolicy",
    properties: &["PolicyDocument", "PolicyName", "RoleName"],
    create: Some(|calls, policy| create(calls, policy, &ROLE)),
    update: Some(|calls, change| update(calls, change, &ROLE)),
    delete: Some(|calls, identifier| delete(calls, identifier, &ROLE)),
};

pub(super) const OF_USER: ServiceType = ServiceType {
    name: "AWS::IAM::UserPolicy",
    properties: &["PolicyDocument", "PolicyName", "UserName"],
    create: Some(|calls, policy| create(calls, policy, &USER)),
    update: Some(|calls, change| update(calls, change, &USER)),
    delete: Some(|calls, identifier| delete(calls, identifier, &USER)),
};

pub(super) const OF_GROUP: ServiceType = ServiceType {
    name: "AWS::IAM::GroupPolicy",
    properties: &["GroupName", "PolicyDocument", "PolicyName"],
    create: Some(|calls, policy| create(calls, policy, &GROUP)),
    update: Some(|calls, change| update(calls, change, &GROUP)),
    delete: Some(|calls, identifier| delete(calls, identifier, &GROUP)),
};

pub(super) const EXISTS_ON_ROLE: ExistenceCheck =
    ExistenceCheck { name: OF_ROLE.name, find: |calls, policy| find(calls, policy, &ROLE) };
pub(super) const EXISTS_ON_USER: ExistenceCheck =
    ExistenceCheck { name: OF_USER.name, find: |calls, policy| find(calls, policy, &USER) };
pub(super) const EXISTS_ON_GROUP: ExistenceCheck =
    ExistenceCheck { name: OF_GROUP.name, find: |calls, policy| find(calls, policy, &GROUP) };

/// The names of parameters and actions for one kind of principal.
struct PrincipalKind {
    /// The property and the parameter with the name of the principal.
    name_parameter: &'static str,
    get: &'static str,
    put: &'static str,
    delete: &'static str,
}

const ROLE: PrincipalKind = PrincipalKind {
    name_parameter: "RoleName",
    get: "GetRolePolicy",
    put: "PutRolePolicy",
    delete: "DeleteRolePolicy",
};
const USER: PrincipalKind = PrincipalKind {
    name_parameter: "UserName",
    get: "GetUserPolicy",
    put: "PutUserPolicy",
    delete: "DeleteUserPolicy",
};
const GROUP: PrincipalKind = PrincipalKind {
    name_parameter: "GroupName",
    get: "GetGroupPolicy",
    put: "PutGroupPolicy",
    delete: "DeleteGroupPolicy",
};

/// Returns the identifier of the policy if the principal already has one of that name.
fn find(calls: &mut Calls<'_>, policy: &Value, kind: &PrincipalKind) -> OrStop<Option<String>> {
    let name = text(policy, "PolicyName");
    let principal = text(policy, kind.name_parameter);
    let input = json!({ kind.name_parameter: principal, "PolicyName": name });
    let found = calls.try_call(Iam.idempotent(kind.get), input, &["NoSuchEntity"])?;
    Ok(found.map(|_| format!("{name}|{principal}")))
}

/// Puts the policy. IAM silently overwrites one of the same name, so the lifecycle checks with [`find`] first.
fn create(calls: &mut Calls<'_>, policy: &Value, kind: &PrincipalKind) -> OrStop<Value> {
    let principal = text(policy, kind.name_parameter);
    put(calls, kind, principal, text(policy, "PolicyName"), &policy["PolicyDocument"])?;
    Ok(json!({}))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>, kind: &PrincipalKind) -> OrStop<()> {
    let (policy_name, principal) = policy_and_principal(change.identifier)?;
    put(calls, kind, principal, policy_name, &change.desired["PolicyDocument"])
}

fn put(
    calls: &mut Calls<'_>,
    kind: &PrincipalKind,
    principal: &str,
    policy_name: &str,
    content: &Value,
) -> OrStop<()> {
    let input = json!({ kind.name_parameter: principal, "PolicyName": policy_name, "PolicyDocument": document_as_text(content) });
    calls.call(Iam.idempotent(kind.put), input).map(drop)
}

fn delete(calls: &mut Calls<'_>, identifier: &str, kind: &PrincipalKind) -> OrStop<()> {
    let (policy_name, principal) = policy_and_principal(identifier)?;
    let input = json!({ kind.name_parameter: principal, "PolicyName": policy_name });
    calls.call_tolerating(Iam.idempotent(kind.delete), input, &["NoSuchEntity"])
}

/// Splits a Cloud Control identifier, such as `MyPolicy|MyRole`, into the names of the policy and of its principal.
fn policy_and_principal(identifier: &str) -> OrStop<(&str, &str)> {
    identifier.split_once('|').ok_or(Stop::ByCloudControl)
}
