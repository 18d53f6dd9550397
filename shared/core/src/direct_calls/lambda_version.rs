//! Publishes and deletes an `AWS::Lambda::Version` by direct calls to Lambda. Most functions in production get a new
//! version with every change, so the speed matters. If a function is unchanged, Lambda returns its last version instead
//! of a new one. The create detects that, and fails as Cloud Control does.
//!
//! Source: AWS Lambda API Reference.

use std::cell::Cell;

use serde_json::{Value, json};

use super::lambda_function::read_configuration;
use super::{
    ALREADY_EXISTS, Calls, ExistenceCheck, NOT_STABILIZED, OrStop, ServiceType, Stop, Timeout, items, pick,
    refused, text,
};
use crate::resource_types::Service::Lambda;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::Lambda::Version",
    properties: &["CodeSha256", "Description", "FunctionName"],
    create: Some(create),
    update: None,
    delete: Some(delete),
};

/// Finds the latest version before the first try of a create. The journal keeps the result, and each try gets it as
/// `Task::latest_version_before`. `publish` compares with it to tell whether Lambda has made a new version.
pub(super) const LATEST_VERSION_CHECK: ExistenceCheck =
    ExistenceCheck { name: TYPE.name, find: find_latest_version };

/// The same limit as CloudFormation's handler has. With `SnapStart`, a version may be pending for a quarter of an hour.
const CREATE_TIMEOUT: Timeout = Timeout {
    minutes: 180,
    message: "the version is still pending after 3 hours; see its state in the Lambda console",
};

/// The text before the version number in the error for an unchanged function, from cdkd and from Cloud Control.
const UNCHANGED_PREFIX_OF_CDKD: &str = "the function has not changed since its version ";
const UNCHANGED_PREFIX_OF_CLOUD_CONTROL: &str = "A version for this Lambda function exists ( ";

/// Returns the version number in the error for an unchanged function, such as 7 for "the function has not changed since
/// its version 7". Returns `None` for any other error.
pub(crate) fn version_in_unchanged_error(message: &str) -> Option<u64> {
    [UNCHANGED_PREFIX_OF_CDKD, UNCHANGED_PREFIX_OF_CLOUD_CONTROL].into_iter().find_map(|prefix| {
        let (_, rest) = message.split_once(prefix)?;
        rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
    })
}

/// Whether the error for an unchanged function names another version than `arn` does. For example, the message names
/// version 7, and `arn` ends with `:6`.
pub(crate) fn names_other_version(message: &str, arn: &str) -> bool {
    match (version_in_unchanged_error(message), number_of(arn)) {
        (Some(number_in_message), Some(number_in_arn)) => number_in_message != number_in_arn,
        _ => false,
    }
}

fn create(calls: &mut Calls<'_>, version: &Value) -> OrStop<Value> {
    // Most versions are active at once, as the response to `PublishVersion` shows. The first closure tells the second
    // with this flag, which saves a read. It is a `Cell` because both closures borrow it. A poll skips the first
    // closure, so the flag then stays false and the state is read.
    let is_active_at_once = Cell::new(false);
    let arn = calls.begin_and_wait(
        CREATE_TIMEOUT,
        |calls| {
            let published = publish(calls, version)?;
            is_active_at_once.set(text(&published, "State") != "Pending");
            Ok(text(&published, "FunctionArn").to_owned())
        },
        |calls, arn| {
            calls.created_id = Some(arn.to_owned());
            Ok(is_active_at_once.get() || is_active(calls, arn)?)
        },
    )?;
    Ok(json!({ "FunctionArn": arn, "Version": arn.rsplit(':').next() }))
}

/// Publishes a new version, and returns its configuration.
fn publish(calls: &mut Calls<'_>, version: &Value) -> OrStop<Value> {
    let published = calls.call(Lambda.action("PublishVersion"), pick(version, TYPE.properties).into())?;

    // If the function has not changed, Lambda returns its latest version, which somebody else may have published. A
    // version from this try or an earlier try of the create has a higher number than the latest version before. If the
    // function had no version, the number before is `None`, which is lower than every number.
    let published_number = number_of(text(&published, "FunctionArn"));
    let latest_number_before = calls.task.latest_version_before.and_then(number_of);
    let existed_before_create = published_number <= latest_number_before;
    if existed_before_create {
        let message = format!("{UNCHANGED_PREFIX_OF_CDKD}{}", text(&published, "Version"));
        return Err(refused(ALREADY_EXISTS, &message));
    }
    Ok(published)
}

fn is_active(calls: &mut Calls<'_>, arn: &str) -> OrStop<bool> {
    let configuration = read_configuration(calls, arn)?;
    match text(&configuration, "State") {
        "Failed" => Err(refused(NOT_STABILIZED, text(&configuration, "StateReason"))),
        state => Ok(state == "Active"),
    }
}

/// Returns the ARN of the latest version of a function. Lambda never uses a number twice.
fn find_latest_version(calls: &mut Calls<'_>, version: &Value) -> OrStop<Option<String>> {
    let mut input = json!({ "FunctionName": version["FunctionName"] });
    let mut arns = Vec::new();
    loop {
        let list_versions = Lambda.idempotent("ListVersionsByFunction");
        // A missing function counts as one without versions. `PublishVersion` reports it later, and is retried if the
        // function is new.
        let page =
            calls.try_call(list_versions, input.clone(), &["ResourceNotFoundException"])?.unwrap_or_default();
        arns.extend(items(&page, "Versions").iter().map(|version| text(version, "FunctionArn").to_owned()));
        match text(&page, "NextMarker") {
            "" => break,
            marker => input["Marker"] = json!(marker),
        }
    }
    // The list also has `$LATEST`, which has no number.
    Ok(arns.into_iter().filter(|arn| number_of(arn).is_some()).max_by_key(|arn| number_of(arn)))
}

/// Returns the version number at the end of an ARN.
pub(crate) fn number_of(arn: &str) -> Option<u64> {
    let (_, qualifier) = arn.rsplit_once(':')?;
    qualifier.parse().ok()
}

fn delete(calls: &mut Calls<'_>, arn: &str) -> OrStop<()> {
    let (function, number) = arn.rsplit_once(':').ok_or(Stop::ByCloudControl)?;
    // Without a qualifier, the same action deletes the whole function.
    let is_version_arn = function.contains(":function:") && number.parse::<u64>().is_ok();
    if !is_version_arn {
        return Err(Stop::ByCloudControl);
    }

    let input = json!({ "FunctionName": function, "Qualifier": number });
    calls.call_tolerating(Lambda.idempotent("DeleteFunction"), input, &["ResourceNotFoundException"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p36_a_version_is_not_current_because_another_one_equals_the_function() {
        let table = [
            ("could not create `V`: the function has not changed since its version 2", false),
            ("could not create `V`: the function has not changed since its version 21", true),
            ("A version for this Lambda function exists ( 2 ). Modify the function.", false),
            ("A version for this Lambda function exists ( 3 ). Modify the function.", true),
            ("it exists already", false),
        ];
        for (refusal, expected) in table {
            assert_eq!(names_other_version(refusal, "arn:function:f:2"), expected, "{refusal}");
        }
    }
}
