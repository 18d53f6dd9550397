//! Creates an `AWS::Lambda::Function`, and updates its code and its common settings, by direct calls to Lambda. Cloud
//! Control needs about twice as long for that. Every other call for a function goes through Cloud Control.
//!
//! Source: AWS Lambda API Reference, and AWS Lambda Developer Guide, "Lambda function states".

use base64::Engine as _;
use cdkd_archive::Archive;
use serde_json::{Map, Value, json};

use super::checkpoint::NO_NOTE;
use super::{
    Calls, Change, NOT_FOUND, NOT_STABILIZED, OrStop, ServiceType, Stop, Timeout, has_only, items,
    made_by_others, pick, refused, tag_map, text,
};
use crate::resource_types::Service::Lambda;

pub(crate) const NAME: &str = "AWS::Lambda::Function";

pub(super) const TYPE: ServiceType = ServiceType {
    name: NAME,
    properties: &[
        "Architectures",
        "Code",
        "DeadLetterConfig",
        "Description",
        "Environment",
        "EphemeralStorage",
        "FunctionName",
        "Handler",
        "ImageConfig",
        "KmsKeyArn",
        "Layers",
        "LoggingConfig",
        "MemorySize",
        "PackageType",
        "Role",
        "Runtime",
        "Tags",
        "Timeout",
        "TracingConfig",
        "VpcConfig",
    ],
    create: Some(create),
    // `update` below handles only some changes, and is registered in `EVERYDAY_UPDATES`.
    update: None,
    delete: None,
};

/// A function in a VPC is pending for minutes.
const CREATE_TIMEOUT: Timeout = Timeout {
    minutes: 180,
    message: "the function is still pending after 3 hours; see its state in the Lambda console",
};

/// The same limit as CloudFormation's handler has. An update with a large image takes minutes.
const UPDATE_TIMEOUT: Timeout = Timeout {
    minutes: 180,
    message: "Lambda has not applied the update after 3 hours; see the function's state in the Lambda \
     console",
};

/// The note in a checkpoint (see `checkpoint.rs`) if Lambda has accepted the update. The polls wait until Lambda has
/// applied it.
const UPDATE_SENT: &str = "sent";
/// The note in a checkpoint if Lambda has refused the update because another update is in progress. The polls wait
/// until the other update has ended.
const UPDATE_BLOCKED: &str = "busy";

/// The properties with which CloudFormation's resource handler does more than replace the code. Cloud Control updates
/// such a function.
const CLOUD_CONTROL_PROPERTIES: [&str; 3] =
    ["CapacityProviderConfig", "CodeSigningConfigArn", "PublishToLatestPublished"];

/// Returns the settings that a direct update can change, each with the value that it gets if the template lacks it.
fn settings_with_defaults() -> [(&'static str, Value); 5] {
    [
        ("Description", json!("")),
        ("Environment", json!({ "Variables": {} })),
        ("Layers", json!([])),
        ("MemorySize", json!(128)),
        ("Timeout", json!(3)),
    ]
}

fn create(calls: &mut Calls<'_>, function: &Value) -> OrStop<Value> {
    let name = text(function, "FunctionName");
    let mut input = pick(function, TYPE.properties);
    input.insert("Code".to_owned(), code_parameters(function).ok_or(Stop::ByCloudControl)?.into());
    input.insert("Tags".to_owned(), tag_map(&items(function, "Tags")).into());
    if let Some(key) = input.shift_remove("KmsKeyArn") {
        input.insert("KMSKeyArn".to_owned(), key);
    }

    let attributes = json!({
        "Arn": calls.arn("lambda", &format!("function:{name}")),
        "SnapStartResponse": { "ApplyOn": "None", "OptimizationStatus": "Off" },
    });

    calls.begin_and_wait(
        CREATE_TIMEOUT,
        |calls| {
            send_create(calls, name, input)?;
            Ok(NO_NOTE)
        },
        |calls, _| {
            // Polls skip the closure above, so these two are set here. A failure then reports the function, so that it
            // can be cleaned up, and the attributes are known while the function is still pending.
            calls.created_id = Some(name.to_owned());
            calls.early_attributes = Some(attributes.clone());
            is_ready(calls, name)
        },
    )?;
    Ok(attributes)
}

fn send_create(calls: &mut Calls<'_>, name: &str, input: Map<String, Value>) -> OrStop<()> {
    let Err(refusal) = calls.call_or_refusal(Lambda.action("CreateFunction"), input.into())? else {
        return Ok(());
    };
    let is_name_taken =
        refusal.code == "ResourceConflictException" && refusal.message.contains("already exist");
    if is_name_taken { check_owner_of_existing(calls, name) } else { Err(Stop::Refused(refusal)) }
}

/// Whether a new function can be used. Fails if Lambda has given up on it.
fn is_ready(calls: &mut Calls<'_>, name: &str) -> OrStop<bool> {
    let configuration = read_configuration(calls, name)?;
    match text(&configuration, "State") {
        "Failed" => {
            let reason = format!(
                "{} ({})",
                text(&configuration, "StateReason"),
                text(&configuration, "StateReasonCode")
            );
            Err(refused(NOT_STABILIZED, &reason))
        }
        // Lambda makes a function `Inactive` after it has been idle for long. A run that resumes after weeks may find
        // the new function in that state.
        "Active" | "Inactive" => Ok(text(&configuration, "LastUpdateStatus") != "InProgress"),
        _ => Ok(false),
    }
}

/// Whether a resource is a function in a VPC, which may have to be deleted and created again.
///
/// Lambda needs the function's role to create the network interfaces. If the role is new, the function may fail while
/// it is pending (terraform-provider-aws issue 29828). The function is then deleted and created again, and loses what
/// other resources have added to it, such as a permission. So other resources must not use the function before it is
/// active.
pub(crate) fn may_have_to_be_made_again(type_name: &str, properties: &Value) -> bool {
    type_name == NAME && properties.get("VpcConfig").is_some()
}

/// Fails unless the function that exists with this name was made by an earlier try of this create.
fn check_owner_of_existing(calls: &mut Calls<'_>, name: &str) -> OrStop<()> {
    if !calls.task.is_repeat {
        return Err(made_by_others());
    }

    let existing = calls.call(Lambda.idempotent("GetFunction"), json!({ "FunctionName": name }))?;
    // Lambda leaves the tags out if the caller may not list them.
    if !existing["TagsError"].is_null() {
        return Err(refused(
            "AccessDeniedException",
            "a function with this name exists, and cdkd needs `lambda:ListTags` to check whether this \
             deploy created it",
        ));
    }
    calls.must_be_from_earlier_try(&existing["Tags"])
}

/// Updates the code and the settings in [`settings_with_defaults`], and hands any other change to Cloud Control.
/// Returns the attributes that have changed, which are none.
pub(super) fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<Map<String, Value>> {
    let supported: Vec<&str> =
        settings_with_defaults().iter().map(|(name, _)| *name).chain(["Code"]).collect();
    change.must_only_change(NAME, "FunctionName", &supported)?;
    if CLOUD_CONTROL_PROPERTIES.iter().any(|name| change.desired.get(name).is_some()) {
        return Err(Stop::ByCloudControl);
    }

    let code = if change.affects("Code") {
        Some(code_update_parameters(change).ok_or(Stop::ByCloudControl)?)
    } else {
        None
    };
    let settings = changed_settings(change);

    // The settings come first, because the new code may need them.
    if !settings.is_empty() {
        send_and_wait(calls, change, "UpdateFunctionConfiguration", settings)?;
    }
    if let Some(mut code) = code {
        code.extend(pick(change.desired, &["Architectures"]));
        send_and_wait(calls, change, "UpdateFunctionCode", code)?;
    }
    Ok(Map::new())
}

/// Returns the settings that the update changes. A setting that the template lacks, or has as `{}`, gets its default.
fn changed_settings(change: &Change<'_>) -> Map<String, Value> {
    let mut settings = Map::new();
    for (name, default) in settings_with_defaults() {
        if change.affects(name) {
            let value = match change.desired.get(name) {
                Some(value) if *value != json!({}) => value.clone(),
                _ => default,
            };
            settings.insert(name.to_owned(), value);
        }
    }
    settings
}

/// Sends an update, and waits until Lambda has applied it.
///
/// Lambda refuses an update while another update is in progress. For example, an invocation has died after it sent this
/// same update, and before the response was stored. So there are two waits:
///
/// - The first wait sends the update. It lasts until this update has ended, or else the update that blocks it.
/// - The second wait sends the update again if it was blocked, and lasts until it has ended.
fn send_and_wait(
    calls: &mut Calls<'_>,
    change: &Change<'_>,
    action: &'static str,
    mut input: Map<String, Value>,
) -> OrStop<()> {
    input.insert("FunctionName".to_owned(), json!(change.identifier));
    let input = Value::Object(input);

    let first_note = calls.begin_and_wait(
        UPDATE_TIMEOUT,
        |calls| match change_existing(calls, action, input.clone()) {
            Ok(_) => Ok(UPDATE_SENT.to_owned()),
            Err(Stop::Refused(refusal)) if refusal.code == "ResourceConflictException" => {
                Ok(UPDATE_BLOCKED.to_owned())
            }
            Err(stop) => Err(stop),
        },
        |calls, note| has_update_ended(calls, change.identifier, note),
    )?;

    // Only a blocked update needs the second wait, but an `if` must not skip it. Each poll finds its checkpoint by
    // counting the waits, and `first_note` is empty once a poll has stopped at a later wait. So the second wait is
    // always entered, and ends at once if there is nothing to send.
    calls.begin_and_wait(
        UPDATE_TIMEOUT,
        |calls| {
            if first_note != UPDATE_BLOCKED {
                // The first wait has sent the update and seen it end.
                return Ok(NO_NOTE);
            }
            change_existing(calls, action, input)?;
            Ok(UPDATE_SENT.to_owned())
        },
        |calls, note| has_update_ended(calls, change.identifier, note),
    )?;
    Ok(())
}

/// Whether the update that `note` stands for has ended. The note is [`UPDATE_SENT`], [`UPDATE_BLOCKED`], or empty if
/// there was nothing to send. Fails if Lambda could not apply an update that cdkd has sent.
fn has_update_ended(calls: &mut Calls<'_>, name: &str, note: &str) -> OrStop<bool> {
    if note.is_empty() {
        return Ok(true);
    }

    let configuration = read_configuration(calls, name)?;
    let status = text(&configuration, "LastUpdateStatus");
    if note == UPDATE_BLOCKED {
        // It does not matter whether the other update has succeeded.
        return Ok(status != "InProgress");
    }
    if status == "Failed" {
        return Err(refused(NOT_STABILIZED, text(&configuration, "LastUpdateStatusReason")));
    }
    Ok(status == "Successful")
}

/// Calls an action that changes a function or an alias. If the function or alias does not exist, the task fails with
/// `NotFound`.
pub(super) fn change_existing(calls: &mut Calls<'_>, action: &'static str, input: Value) -> OrStop<Value> {
    calls.call_or_refusal(Lambda.idempotent(action), input)?.map_err(|refusal| match refusal.code.as_str() {
        "ResourceNotFoundException" => refused(NOT_FOUND, &refusal.message),
        _ => Stop::Refused(refusal),
    })
}

/// Returns the configuration of a function or of a version, or null if the request is throttled. A caller that waits
/// for a certain state does not find it in null, and polls again.
pub(super) fn read_configuration(calls: &mut Calls<'_>, name: &str) -> OrStop<Value> {
    // `GetFunctionConfiguration` would share a quota of 15 requests a second with all changes of functions.
    let input = json!({ "FunctionName": name });
    let found = calls.try_call(Lambda.idempotent("GetFunction"), input, &["Throttling"])?;
    Ok(found.map_or_default(|function| function["Configuration"].clone()))
}

/// Returns the log group of a resource, if it is a function.
pub fn log_group_of_function(type_name: &str, name: &str, properties: &Value) -> Option<String> {
    if type_name != NAME {
        return None;
    }
    match properties["LoggingConfig"]["LogGroup"].as_str() {
        Some(configured) => Some(configured.to_owned()),
        None => Some(format!("/aws/lambda/{name}")),
    }
}

/// Returns the parameters that give a function its new code, or `None` if the old or the new code has to be left to Cloud Control.
fn code_update_parameters(change: &Change<'_>) -> Option<Map<String, Value>> {
    // The old code is not sent, but it has to be supported too.
    supported_code_property(change.before)?;
    code_parameters(change.desired)
}

/// Returns the property `Code` in the form of the API, where inline code is a zip. Returns `None` if the code has to be
/// left to Cloud Control.
fn code_parameters(function: &Value) -> Option<Map<String, Value>> {
    let mut code = supported_code_property(function)?.clone();
    if let Some(inline) = code.get_mut("ZipFile") {
        *inline = json!(zip_inline_code(inline.as_str()?, text(function, "Runtime"))?);
    }
    Some(code)
}

/// Returns the property `Code` of a function, unless it has a member other than the location or the text of the code.
fn supported_code_property(function: &Value) -> Option<&Map<String, Value>> {
    let supported_members = ["ImageUri", "S3Bucket", "S3Key", "S3ObjectVersion", "ZipFile"];
    let code = &function["Code"];
    if has_only(code, &supported_members) { code.as_object() } else { None }
}

/// Returns the archive that CloudFormation makes of inline code, in Base64. Returns `None` for a runtime other than
/// Node.js and Python, and if the code uses the module that CloudFormation adds for custom resources (AWS
/// CloudFormation User Guide, "cfn-response module").
fn zip_inline_code(code: &str, runtime: &str) -> Option<String> {
    let file_name_by_language = [("nodejs", "index.js"), ("python", "index.py")];
    let (_, file_name) =
        file_name_by_language.into_iter().find(|(language, _)| runtime.starts_with(language))?;
    if code.contains("cfnresponse") || code.contains("cfn-response") {
        return None;
    }
    let fastest_compression = 1;
    let zip = Archive::default().file(file_name, code.into()).zip(fastest_compression).ok()?;
    Some(base64::engine::general_purpose::STANDARD.encode(zip))
}
