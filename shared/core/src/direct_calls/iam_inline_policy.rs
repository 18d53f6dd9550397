//! Writes and deletes the inline policies of roles, users and groups by direct calls to IAM. cdkd splits each
//! `AWS::IAM::Policy` into such policies (`AWS::IAM::RolePolicy` and so on). Cloud Control would wait 16 seconds until
//! other services know the policy.
//!
//! Source: AWS IAM API Reference.

use serde_json::{Value, json};

use super::{Calls, Change, ExistenceCheck, OrStop, ServiceType, Stop, document, text};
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
struct Principal {
    name: &'static str,
    get: &'static str,
    put: &'static str,
    delete: &'static str,
}

const ROLE: Principal =
    Principal { name: "RoleName", get: "GetRolePolicy", put: "PutRolePolicy", delete: "DeleteRolePolicy" };
const USER: Principal =
    Principal { name: "UserName", get: "GetUserPolicy", put: "PutUserPolicy", delete: "DeleteUserPolicy" };
const GROUP: Principal = Principal {
    name: "GroupName",
    get: "GetGroupPolicy",
    put: "PutGroupPolicy",
    delete: "DeleteGroupPolicy",
};

fn find(calls: &mut Calls<'_>, policy: &Value, kind: &Principal) -> OrStop<Option<String>> {
    let name = text(policy, "PolicyName");
    let principal = text(policy, kind.name);
    let input = json!({ kind.name: principal, "PolicyName": name });
    let found = calls.try_call(Iam.idempotent(kind.get), input, &["NoSuchEntity"])?;
    Ok(found.map(|_| format!("{name}|{principal}")))
}

/// Puts the policy. IAM silently overwrites one of the same name, so the lifecycle checks with [`find`] first.
fn create(calls: &mut Calls<'_>, policy: &Value, kind: &Principal) -> OrStop<Value> {
    put(calls, kind, text(policy, kind.name), text(policy, "PolicyName"), &policy["PolicyDocument"])?;
    Ok(json!({}))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>, kind: &Principal) -> OrStop<()> {
    let (policy, principal) = parts(change.identifier)?;
    put(calls, kind, principal, policy, &change.desired["PolicyDocument"])
}

fn put(calls: &mut Calls<'_>, kind: &Principal, principal: &str, policy: &str, text: &Value) -> OrStop<()> {
    let input = json!({ kind.name: principal, "PolicyName": policy, "PolicyDocument": document(text) });
    calls.call(Iam.idempotent(kind.put), input).map(drop)
}

fn delete(calls: &mut Calls<'_>, identifier: &str, kind: &Principal) -> OrStop<()> {
    let (policy, principal) = parts(identifier)?;
    let input = json!({ kind.name: principal, "PolicyName": policy });
    calls.call_tolerating(Iam.idempotent(kind.delete), input, &["NoSuchEntity"])
}

/// Returns the names of the policy and of its principal.
fn parts(identifier: &str) -> OrStop<(&str, &str)> {
    identifier.split_once('|').ok_or(Stop::ByCloudControl)
}
