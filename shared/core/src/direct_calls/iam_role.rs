//! Creates, updates and deletes an `AWS::IAM::Role` and its policies by direct calls to IAM. Cloud Control would wait
//! 16 seconds until other services know the role. cdkd retries the calls that need the role instead (requirement P18).
//!
//! Source: AWS IAM API Reference.

use serde_json::{Value, json};

use super::{Calls, Change, OrStop, ServiceType, document, items, pick, text};
use crate::resource_types::Service::Iam;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::IAM::Role",
    properties: &[
        "AssumeRolePolicyDocument",
        "Description",
        "ManagedPolicyArns",
        "MaxSessionDuration",
        "Path",
        "PermissionsBoundary",
        "Policies",
        "RoleName",
        "Tags",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(delete),
};

/// The properties that `UpdateRole` sets together.
pub(super) const SETTINGS: &[&str] = &["Description", "MaxSessionDuration"];

/// How many seconds a session may last if the template does not say it.
const DEFAULT_SESSION: u32 = 3600;

fn create(calls: &mut Calls<'_>, role: &Value) -> OrStop<Value> {
    let name = text(role, "RoleName");
    let mut input =
        pick(role, &["RoleName", "Path", "Description", "MaxSessionDuration", "PermissionsBoundary", "Tags"]);
    input.insert("AssumeRolePolicyDocument".into(), document(&role["AssumeRolePolicyDocument"]));
    let created = calls.try_call(Iam.action("CreateRole"), Value::Object(input), &["EntityAlreadyExists"])?;
    // If the role exists already, its tags have to show that an earlier try of this create has made it.
    let made = if let Some(made) = created {
        made
    } else {
        let existing = calls.call(Iam.idempotent("GetRole"), json!({ "RoleName": name }))?;
        calls.must_be_from_earlier_try(&existing["Role"]["Tags"])?;
        existing
    };

    calls.created_id = Some(name.to_owned());
    attach(calls, name, &items(role, "ManagedPolicyArns"))?;
    put_inline_policies(calls, name, &items(role, "Policies"))?;
    Ok(json!({ "Arn": made["Role"]["Arn"], "RoleId": made["Role"]["RoleId"] }))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let name = change.identifier;
    let role = change.desired;
    if change.affects("AssumeRolePolicyDocument") {
        let document = document(&role["AssumeRolePolicyDocument"]);
        let input = json!({ "RoleName": name, "PolicyDocument": document });
        calls.call(Iam.idempotent("UpdateAssumeRolePolicy"), input)?;
    }

    if change.affects_any(SETTINGS) {
        // `UpdateRole` keeps what a request does not mention.
        let mut input = pick(role, &["MaxSessionDuration"]);
        input.entry("MaxSessionDuration").or_insert(json!(DEFAULT_SESSION));
        input.insert("RoleName".into(), json!(name));
        input.insert("Description".into(), json!(text(role, "Description")));
        calls.call(Iam.idempotent("UpdateRole"), Value::Object(input))?;
    }

    if change.affects("PermissionsBoundary") {
        if let Some(boundary) = role.get("PermissionsBoundary") {
            let input = json!({ "RoleName": name, "PermissionsBoundary": boundary });
            calls.call(Iam.idempotent("PutRolePermissionsBoundary"), input)?;
        } else {
            let input = json!({ "RoleName": name });
            calls.call_tolerating(
                Iam.idempotent("DeleteRolePermissionsBoundary"),
                input,
                &["NoSuchEntity"],
            )?;
        }
    }

    // New permissions come before old ones go, because the role may be in use.
    let (attached, detached) = change.added_and_removed_items("ManagedPolicyArns");
    let (changed, old) = change.added_and_removed_items("Policies");
    attach(calls, name, &attached)?;
    put_inline_policies(calls, name, &changed)?;
    detach(calls, name, &detached)?;
    let kept = items(role, "Policies");
    // A changed policy is in `old` too, but was overwritten under its name and stays.
    for policy in old.iter().filter(|old| kept.iter().all(|kept| kept["PolicyName"] != old["PolicyName"])) {
        delete_policy(calls, name, &policy["PolicyName"])?;
    }

    let (tags, keys) = change.tags_to_set_and_remove();
    if !tags.is_empty() {
        calls.call(Iam.idempotent("TagRole"), json!({ "RoleName": name, "Tags": tags }))?;
    }
    if !keys.is_empty() {
        calls.call(Iam.idempotent("UntagRole"), json!({ "RoleName": name, "TagKeys": keys }))?;
    }
    Ok(())
}

/// Deletes a role with its inline policies. IAM refuses to delete a role that has any, or attached ones.
fn delete(calls: &mut Calls<'_>, name: &str) -> OrStop<()> {
    let role = || json!({ "RoleName": name });
    let attached = calls.try_call(Iam.idempotent("ListAttachedRolePolicies"), role(), &["NoSuchEntity"])?;
    let Some(attached) = attached else { return Ok(()) };
    let attached: Vec<Value> =
        items(&attached, "AttachedPolicies").iter().map(|policy| policy["PolicyArn"].clone()).collect();
    detach(calls, name, &attached)?;

    let inline = calls.call(Iam.idempotent("ListRolePolicies"), role())?;
    for policy in items(&inline, "PolicyNames") {
        delete_policy(calls, name, &policy)?;
    }
    calls.call_tolerating(Iam.idempotent("DeleteRole"), role(), &["NoSuchEntity"])
}

fn attach(calls: &mut Calls<'_>, name: &str, arns: &[Value]) -> OrStop<()> {
    for arn in arns {
        calls.call(Iam.idempotent("AttachRolePolicy"), json!({ "RoleName": name, "PolicyArn": arn }))?;
    }
    Ok(())
}

fn detach(calls: &mut Calls<'_>, name: &str, arns: &[Value]) -> OrStop<()> {
    for arn in arns {
        let input = json!({ "RoleName": name, "PolicyArn": arn });
        calls.call_tolerating(Iam.idempotent("DetachRolePolicy"), input, &["NoSuchEntity"])?;
    }
    Ok(())
}

fn put_inline_policies(calls: &mut Calls<'_>, name: &str, policies: &[Value]) -> OrStop<()> {
    for policy in policies {
        let document = document(&policy["PolicyDocument"]);
        let input =
            json!({ "RoleName": name, "PolicyName": policy["PolicyName"], "PolicyDocument": document });
        calls.call(Iam.idempotent("PutRolePolicy"), input)?;
    }
    Ok(())
}

fn delete_policy(calls: &mut Calls<'_>, name: &str, policy: &Value) -> OrStop<()> {
    let input = json!({ "RoleName": name, "PolicyName": policy });
    calls.call_tolerating(Iam.idempotent("DeleteRolePolicy"), input, &["NoSuchEntity"])
}
