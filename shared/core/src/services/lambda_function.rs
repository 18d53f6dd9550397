//! New code and everyday settings for an `AWS::Lambda::Function`. The handler of CloudFormation needs more than twice as long for
//! them. Every other call goes through Cloud Control.
//!
//! Source: AWS Lambda API Reference, and AWS Lambda Developer Guide, "Lambda function states".

use serde_json::{Map, Value, json};

use super::{Calls, Change, NOT_FOUND, NOT_STABILIZED, Step, Stop, refused, text};
use crate::resource_types::Service::Lambda;
use crate::schema::{self, PropertyPath};

pub(super) const NAME: &str = "AWS::Lambda::Function";

/// How often Lambda is asked whether an update is live. The pauses are a tenth of a second.
const MAX_POLLS: usize = 1500;

/// The properties with which the handler does more than to replace the code.
const NEED_THE_HANDLER: [&str; 3] =
    ["CapacityProviderConfig", "CodeSigningConfigArn", "PublishToLatestPublished"];

/// The settings that Lambda gets directly, each with the value that it has if the template lacks it.
fn settings() -> [(&'static str, Value); 4] {
    [
        ("Description", json!("")),
        ("Environment", json!({ "Variables": {} })),
        ("MemorySize", json!(128)),
        ("Timeout", json!(3)),
    ]
}

pub(super) fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> Step<()> {
    let code = change.of("Code").then(|| new_archive(change).ok_or(Stop::ByCloudControl)).transpose()?;
    let changed = settings().into_iter().filter(|(name, _)| change.of(name));
    let changed: Map<String, Value> = changed
        .map(|(name, default)| {
            let value = change.desired.get(name).filter(|value| **value != json!({}));
            (name.to_owned(), value.cloned().unwrap_or(default))
        })
        .collect();
    if !is_everyday(change) || code.is_none() && changed.is_empty() {
        return Err(Stop::ByCloudControl);
    }
    // The settings come first, because the new code may need them.
    if !changed.is_empty() {
        send(calls, change, "UpdateFunctionConfiguration", changed)?;
    }
    let Some(mut code) = code.cloned() else { return Ok(()) };
    code.extend(change.desired.get("Architectures").map(|it| ("Architectures".to_owned(), it.clone())));
    send(calls, change, "UpdateFunctionCode", code)
}

/// Sends an update, and waits until it is live.
fn send(
    calls: &mut Calls<'_>,
    change: &Change<'_>,
    action: &'static str,
    mut input: Map<String, Value>,
) -> Step<()> {
    input.insert("FunctionName".to_owned(), json!(change.identifier));
    calls.attempt(Lambda.idempotent(action), input.into())?.map_err(|refusal| {
        match refusal.code.as_str() {
            "ResourceNotFoundException" => refused(NOT_FOUND, &refusal.message),
            _ => Stop::Refused(refusal),
        }
    })?;
    // `GetFunctionConfiguration` would share a quota of 15 requests a second with all changes of functions.
    let poll_request = || Lambda.idempotent("GetFunction").with(json!({ "FunctionName": change.identifier }));
    for _ in 0..MAX_POLLS {
        let function = match calls.responses.next().ok_or_else(|| Stop::AskLater(poll_request()))? {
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
    Err(refused(NOT_STABILIZED, "Lambda has not applied the update"))
}

/// Returns the log group of a resource, if it is a function.
pub fn log_group_of_function(type_name: &str, name: &str, properties: &Value) -> Option<String> {
    (type_name == NAME).then(|| {
        let own = properties["LoggingConfig"]["LogGroup"].as_str().map(str::to_owned);
        own.unwrap_or_else(|| format!("/aws/lambda/{name}"))
    })
}

/// Returns the place of the new code in S3, if the old code is in S3 too.
fn new_archive<'c>(change: &Change<'c>) -> Option<&'c Map<String, Value>> {
    let in_s3 = |function: &'c Value| {
        let is_place = |name: &String| ["S3Bucket", "S3Key", "S3ObjectVersion"].contains(&name.as_str());
        function["Code"].as_object().filter(|code| code.contains_key("S3Key") && code.keys().all(is_place))
    };
    in_s3(change.before).and(in_s3(change.desired))
}

/// Whether nothing changes but the code and the [`settings`].
fn is_everyday(change: &Change<'_>) -> bool {
    let is_read_only = |name: &str| {
        schema::lookup(NAME).is_some_and(|schema| schema.is_read_only(&PropertyPath::new([name])))
    };
    // The record has a generated name among the attributes. Another name would be a replacement.
    let is_attribute =
        |name: &str| (name == "FunctionName" || is_read_only(name)) && change.desired.get(name).is_none();
    let is_sent = |name: &str| name == "Code" || settings().iter().any(|(setting, _)| *setting == name);
    let mut names =
        [change.before, change.desired].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
    NEED_THE_HANDLER.iter().all(|name| change.desired.get(name).is_none())
        && names.all(|name| is_sent(name) || !change.of(name) || is_attribute(name))
}
