//! `AWS::Logs::LogGroup`. The handler of CloudFormation waits ten seconds after a create.
//!
//! Source: Amazon CloudWatch Logs API Reference.

use serde_json::{Value, json};

use super::{Calls, Change, ServiceType, Step, Stop, items, tag_map, text};
use crate::resource_types::Service::Logs;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::Logs::LogGroup",
    properties: &["KmsKeyId", "LogGroupClass", "LogGroupName", "RetentionInDays", "Tags"],
    create: Some(create),
    update: Some(update),
    delete: Some(|calls, name| {
        let input = json!({ "logGroupName": name });
        calls.remove(Logs.idempotent("DeleteLogGroup"), input, &["ResourceNotFoundException"])
    }),
};

fn create(calls: &mut Calls<'_>, group: &Value) -> Step<Value> {
    let name = text(group, "LogGroupName");
    let arn = calls.arn("logs", &format!("log-group:{name}"));
    let mut input = json!({ "logGroupName": name, "tags": tag_map(&items(group, "Tags")) });
    for (property, parameter) in [("KmsKeyId", "kmsKeyId"), ("LogGroupClass", "logGroupClass")] {
        if let Some(value) = group.get(property) {
            input[parameter] = value.clone();
        }
    }
    let created =
        calls.try_call(Logs.action("CreateLogGroup"), input, &["ResourceAlreadyExistsException"])?;
    if created.is_none() {
        let there = calls.call(Logs.idempotent("ListTagsForResource"), json!({ "resourceArn": arn }))?;
        calls.must_be_ours(&there["tags"])?;
    }
    calls.made = Some(name.to_owned());
    keep_for(calls, name, group.get("RetentionInDays"))?;
    Ok(json!({ "Arn": format!("{arn}:*") }))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> Step<()> {
    if change.affects_any(&["KmsKeyId", "LogGroupClass", "Tags"]) {
        return Err(Stop::ByCloudControl);
    }
    let name = change.identifier;
    match change.desired.get("RetentionInDays") {
        None => {
            calls.call(Logs.idempotent("DeleteRetentionPolicy"), json!({ "logGroupName": name })).map(drop)
        }
        days => keep_for(calls, name, days),
    }
}

fn keep_for(calls: &mut Calls<'_>, name: &str, days: Option<&Value>) -> Step<()> {
    let Some(days) = days else { return Ok(()) };
    let input = json!({ "logGroupName": name, "retentionInDays": days });
    calls.call(Logs.idempotent("PutRetentionPolicy"), input).map(drop)
}
