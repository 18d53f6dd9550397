//! Creates, updates and deletes an `AWS::IAM::InstanceProfile` by direct calls to IAM. Cloud Control would wait one to
//! two minutes until EC2 knows the profile. cdkd retries the calls that need the profile instead (requirement P18).
//!
//! Source: AWS IAM API Reference.

use serde_json::{Value, json};

use super::{Calls, Change, MARK, OrStop, ServiceType, Stop, items, pick, text};
use crate::resource_types::Service::Iam;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::IAM::InstanceProfile",
    properties: &["InstanceProfileName", "Path", "Roles"],
    create: Some(create),
    update: Some(update),
    delete: Some(delete),
};

fn create(calls: &mut Calls<'_>, profile: &Value) -> OrStop<Value> {
    let name = text(profile, "InstanceProfileName");
    let mut input = pick(profile, &["InstanceProfileName", "Path"]);
    // CloudFormation has no tags for this type, but IAM has.
    input.insert("Tags".into(), json!([{ "Key": MARK, "Value": calls.task.mark }]));
    let action = Iam.action("CreateInstanceProfile");
    // If the profile exists already, its tags have to show that an earlier try of this create has made it.
    let made = if let Some(made) = calls.try_call(action, Value::Object(input), &["EntityAlreadyExists"])? {
        made
    } else {
        let existing = read(calls, name)?;
        calls.must_be_from_earlier_try(&existing["InstanceProfile"]["Tags"])?;
        existing
    };
    calls.created_id = Some(name.to_owned());

    let present_roles = roles(&made);
    for role in items(profile, "Roles").iter().filter(|role| !present_roles.contains(role)) {
        add_role(calls, name, role)?;
    }
    Ok(json!({ "Arn": made["InstanceProfile"]["Arn"] }))
}

/// Changes the role. A profile can have only one, so the old one goes first.
fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let (new, old) = change.added_and_removed_items("Roles");
    for role in &old {
        remove_role(calls, change.identifier, role)?;
    }
    for role in &new {
        add_role(calls, change.identifier, role)?;
    }
    Ok(())
}

fn delete(calls: &mut Calls<'_>, name: &str) -> OrStop<()> {
    let input = json!({ "InstanceProfileName": name });
    let existing = calls.try_call(Iam.idempotent("GetInstanceProfile"), input.clone(), &["NoSuchEntity"])?;
    let Some(existing) = existing else { return Ok(()) };
    for role in roles(&existing) {
        remove_role(calls, name, &role)?;
    }
    calls.call_tolerating(Iam.idempotent("DeleteInstanceProfile"), input, &["NoSuchEntity"])
}

fn read(calls: &mut Calls<'_>, name: &str) -> OrStop<Value> {
    calls.call(Iam.idempotent("GetInstanceProfile"), json!({ "InstanceProfileName": name }))
}

/// Returns the names of the roles in a response that describes a profile.
fn roles(response: &Value) -> Vec<Value> {
    items(&response["InstanceProfile"], "Roles").iter().map(|role| role["RoleName"].clone()).collect()
}

fn add_role(calls: &mut Calls<'_>, name: &str, role: &Value) -> OrStop<()> {
    let input = json!({ "InstanceProfileName": name, "RoleName": role });
    match calls.call_or_refusal(Iam.idempotent("AddRoleToInstanceProfile"), input)? {
        // A profile can have only one role, so IAM also reports the limit if an earlier try has added this same role.
        Err(refusal) if refusal.code == "LimitExceeded" && roles(&read(calls, name)?).contains(role) => {
            Ok(())
        }
        response => response.map(drop).map_err(Stop::Refused),
    }
}

fn remove_role(calls: &mut Calls<'_>, name: &str, role: &Value) -> OrStop<()> {
    let input = json!({ "InstanceProfileName": name, "RoleName": role });
    calls.call_tolerating(Iam.idempotent("RemoveRoleFromInstanceProfile"), input, &["NoSuchEntity"])
}
