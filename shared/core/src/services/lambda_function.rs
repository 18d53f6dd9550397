//! New code for an `AWS::Lambda::Function`. The handler of CloudFormation needs more than twice as long for it. Every other call
//! goes through Cloud Control.
//!
//! Source: AWS Lambda API Reference, and AWS Lambda Developer Guide, "Lambda function states".

use serde_json::{Map, Value, json};

use super::{Calls, Change, NOT_FOUND, NOT_STABILIZED, Refusal, ServiceRequest, Step, Stop, text};
use crate::resource_types::Service::Lambda;
use crate::schema::{self, PropertyPath};

pub(super) const NAME: &str = "AWS::Lambda::Function";

/// How often Lambda is asked whether the new code is live. The pauses are a quarter of a second.
const LOOKS: usize = 600;

/// The properties with which the handler does more than to replace the code.
const NEED_THE_HANDLER: [&str; 3] =
    ["CapacityProviderConfig", "CodeSigningConfigArn", "PublishToLatestPublished"];

pub(super) fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> Step<()> {
    let mut input = new_archive(change).ok_or(Stop::ByCloudControl)?.clone();
    input.insert("FunctionName".to_owned(), json!(change.identifier));
    input.extend(change.desired.get("Architectures").map(|it| ("Architectures".to_owned(), it.clone())));
    calls.attempt(Lambda, "UpdateFunctionCode", input.into())?.map_err(|refusal| {
        match refusal.code.as_str() {
            "ResourceNotFoundException" => refused(NOT_FOUND, &refusal.message),
            _ => Stop::Refused(refusal),
        }
    })?;
    // `GetFunctionConfiguration` would share a quota of 15 requests a second with all changes of functions.
    let look = || ServiceRequest {
        service: Lambda,
        action: "GetFunction",
        input: json!({ "FunctionName": change.identifier }),
    };
    for _ in 0..LOOKS {
        let function = match calls.answers.next().ok_or_else(|| Stop::AskLater(look()))? {
            Ok(function) => &function["Configuration"],
            Err(refusal) if refusal.code == "Throttling" => continue,
            Err(refusal) => return Err(Stop::Refused(refusal.clone())),
        };
        match text(function, "LastUpdateStatus") {
            "Successful" => return Ok(()),
            "Failed" => return Err(refused(NOT_STABILIZED, text(function, "LastUpdateStatusReason"))),
            _ => {}
        }
    }
    Err(refused(NOT_STABILIZED, "Lambda has not taken the new code into use"))
}

/// Returns the log group of a resource, if it is a function.
pub fn log_group_of_function(type_name: &str, name: &str, properties: &Value) -> Option<String> {
    (type_name == NAME).then(|| {
        let own = properties["LoggingConfig"]["LogGroup"].as_str().map(str::to_owned);
        own.unwrap_or_else(|| format!("/aws/lambda/{name}"))
    })
}

fn refused(code: &str, message: &str) -> Stop {
    Stop::Refused(Refusal { code: code.to_owned(), message: message.to_owned() })
}

/// Returns the place of the new code in S3, if nothing else changes.
fn new_archive<'c>(change: &Change<'c>) -> Option<&'c Map<String, Value>> {
    let in_s3 = |function: &'c Value| {
        let is_place = |name: &String| ["S3Bucket", "S3Key", "S3ObjectVersion"].contains(&name.as_str());
        function["Code"].as_object().filter(|code| code.contains_key("S3Key") && code.keys().all(is_place))
    };
    let schema = schema::lookup(NAME)?;
    // The record has a generated name among the attributes. Another name would be a replacement.
    let is_attribute = |name: &str| name == "FunctionName" || schema.is_read_only(&PropertyPath::new([name]));
    let stays = |name: &String| {
        name == "Code" || !change.of(name) || is_attribute(name) && change.desired.get(name).is_none()
    };
    let is_plain = NEED_THE_HANDLER.iter().all(|name| change.desired.get(name).is_none());
    let only_code = change.before.as_object()?.keys().chain(change.desired.as_object()?.keys()).all(stays);
    in_s3(change.before).and(in_s3(change.desired)).filter(|_| is_plain && only_code)
}
