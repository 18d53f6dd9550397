//! Creates and deletes an `AWS::Logs::LogGroup`, and changes its retention, by direct calls to CloudWatch Logs. Cloud
//! Control would wait ten seconds after a create.
//!
//! Source: Amazon CloudWatch Logs API Reference.

use serde_json::{Value, json};

use super::{Calls, Change, OrStop, ServiceType, Stop, items, tag_map, text};
use crate::resource_types::Service::Logs;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::Logs::LogGroup",
    properties: &["KmsKeyId", "LogGroupClass", "LogGroupName", "RetentionInDays", "Tags"],
    create: Some(create),
    update: Some(update),
    delete: Some(|calls, name| {
        let input = json!({ "logGroupName": name });
        calls.call_tolerating(Logs.idempotent("DeleteLogGroup"), input, &["ResourceNotFoundException"])
    }),
};

fn create(calls: &mut Calls<'_>, group: &Value) -> OrStop<Value> {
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
    // If the log group exists already, its tags have to show that an earlier try of this create has made it.
    if created.is_none() {
        let existing = calls.call(Logs.idempotent("ListTagsForResource"), json!({ "resourceArn": arn }))?;
        calls.must_be_from_earlier_try(&existing["tags"])?;
    }

    calls.created_id = Some(name.to_owned());
    if let Some(days) = group.get("RetentionInDays") {
        set_retention(calls, name, days)?;
    }
    Ok(json!({ "Arn": format!("{arn}:*") }))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    if change.affects_any(&["KmsKeyId", "LogGroupClass", "Tags"]) {
        return Err(Stop::ByCloudControl);
    }
    let name = change.identifier;
    match change.desired.get("RetentionInDays") {
        None => {
            calls.call(Logs.idempotent("DeleteRetentionPolicy"), json!({ "logGroupName": name })).map(drop)
        }
        Some(days) => set_retention(calls, name, days),
    }
}

fn set_retention(calls: &mut Calls<'_>, name: &str, days: &Value) -> OrStop<()> {
    let input = json!({ "logGroupName": name, "retentionInDays": days });
    calls.call(Logs.idempotent("PutRetentionPolicy"), input).map(drop)
}
