//! `AWS::Lambda::Version`, of which most functions in production get a new one with every change.
//!
//! Source: AWS Lambda API Reference.

use serde_json::{Value, json};

use super::lambda_function::describe;
use super::{ALREADY_EXISTS, Calls, NOT_STABILIZED, ServiceType, Step, Stop, items, pick, refused, text};
use crate::resource_types::Service::Lambda;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::Lambda::Version",
    properties: &["CodeSha256", "Description", "FunctionName"],
    create: Some(create),
    update: None,
    delete: Some(delete),
};

/// How often Lambda is asked whether a version can be invoked. With `SnapStart`, it may need a quarter of an hour.
const MAX_POLLS: u32 = 9000;

fn create(calls: &mut Calls<'_>, version: &Value) -> Step<Value> {
    // If the function has not changed, Lambda returns its last version. Versions have no tags, so after a try without a
    // response, that one counts as the result of this try.
    let earlier = if calls.task.again { Vec::new() } else { numbers(calls, &version["FunctionName"])? };
    let made = calls.call(Lambda.action("PublishVersion"), pick(version, TYPE.properties).into())?;
    let (arn, number) = (text(&made, "FunctionArn"), text(&made, "Version"));
    if earlier.iter().any(|it| it == number) {
        let message = format!("the function has not changed since its version {number}");
        return Err(refused(ALREADY_EXISTS, &message));
    }
    calls.made = Some(arn.to_owned());
    if text(&made, "State") == "Pending" {
        let active = calls.repeat(MAX_POLLS, |calls| {
            let found = describe(calls, arn)?;
            match text(&found, "State") {
                "Active" => Ok(Some(())),
                "Failed" => Err(refused(NOT_STABILIZED, text(&found, "StateReason"))),
                _ => Ok(None),
            }
        })?;
        active.ok_or_else(|| refused(NOT_STABILIZED, "the version is still pending"))?;
    }
    Ok(json!({ "FunctionArn": arn, "Version": number }))
}

/// Returns the numbers of the versions that a function has.
fn numbers(calls: &mut Calls<'_>, function: &Value) -> Step<Vec<Value>> {
    let (mut input, mut numbers) = (json!({ "FunctionName": function }), Vec::new());
    loop {
        let page = calls.call(Lambda.idempotent("ListVersionsByFunction"), input.clone())?;
        numbers.extend(items(&page, "Versions").iter().map(|version| version["Version"].clone()));
        match text(&page, "NextMarker") {
            "" => return Ok(numbers),
            marker => input["Marker"] = json!(marker),
        }
    }
}

fn delete(calls: &mut Calls<'_>, arn: &str) -> Step<()> {
    // Without a qualifier, the same action deletes the whole function.
    let (function, number) = arn
        .rsplit_once(':')
        .filter(|(function, number)| function.contains(":function:") && number.parse::<u64>().is_ok())
        .ok_or(Stop::ByCloudControl)?;
    let input = json!({ "FunctionName": function, "Qualifier": number });
    calls.remove(Lambda.idempotent("DeleteFunction"), input, &["ResourceNotFoundException"])
}
