//! The direct calls of Lambda for the functions of the apps, their versions and their aliases.
//!
//! Source: AWS Lambda API Reference, and AWS Lambda Developer Guide, "Lambda function states".

use base64::Engine as _;
use cdkd_archive::Archive;
use cdkd_http::Failure;
use serde_json::{Value, json};

use super::cloud::{Actor, Cloud, FUNCTION, Refusal, VERSION, function_arn, text};
use super::faults::failure;
use super::services::{denial, unknown};
use crate::runtime;

/// How long the update of a large function takes, in milliseconds. No invocation of cdkd lasts as long.
const SLOW_UPDATE: i64 = 400_000;

/// How long a large function is pending after its create, in milliseconds.
const SLOW_CREATE: i64 = 20_000;

/// `path` is what follows `/functions/` in the address, with the query.
pub fn answer(
    cloud: &mut Cloud,
    actor: &Actor,
    method: &str,
    path: &str,
    input: &Value,
) -> Result<Value, Failure> {
    let (name, rest) = path.split_at(path.find(['/', '?']).unwrap_or(path.len()));
    let name = name.rsplit(":function:").next().unwrap_or(name);
    let arn = function_arn(name);
    let is_updating = cloud.is_updating(name);
    let is_pending = cloud.is_pending(name);
    let done = match (method, rest) {
        ("POST", "") => create(cloud, actor, input),
        _ if !cloud.resources.contains_key(name) => Err(Refusal::NotFound),
        ("GET", "") => {
            let status = if is_updating { "InProgress" } else { "Successful" };
            let tags = cloud.resources[name].tags();
            let state = if is_pending { "Pending" } else { "Active" };
            Ok(json!({ "Configuration": { "LastUpdateStatus": status, "State": state }, "Tags": tags }))
        }
        ("POST", "/versions") | ("PUT", "/configuration") if is_pending => {
            return Err(failure(409, "ResourceConflictException", "The function is pending."));
        }
        ("POST", "/versions") | ("PUT", "/configuration") if is_updating => {
            return Err(failure(409, "ResourceConflictException", "An update is in progress."));
        }
        ("GET", "/versions") => {
            let versions = cloud.versions_of(name).map(|(id, _)| json!({ "FunctionArn": id }));
            Ok(json!({ "Versions": versions.collect::<Value>() }))
        }
        ("POST", "/versions") => publish(cloud, actor, name),
        ("PUT", "/configuration") => configure(cloud, actor, name, input),
        ("PUT", "/aliases/live") => {
            let point = |alias: &mut Value| alias["FunctionVersion"] = input["FunctionVersion"].clone();
            cloud.update(actor, &format!("{arn}:live"), point).map(|()| json!({}))
        }
        ("DELETE", _) if rest.starts_with("?Qualifier=") => {
            cloud.delete(actor, &rest.replace("?Qualifier=", &format!("{arn}:"))).map(|()| json!({}))
        }
        _ => unknown(&format!("{method} {path}")),
    };
    done.map_err(|refusal| match refusal {
        Refusal::AccessDenied => failure(403, "AccessDeniedException", &denial(actor)),
        Refusal::NotFound => failure(404, "ResourceNotFoundException", "Function not found"),
        Refusal::AlreadyExists => failure(409, "ResourceConflictException", "Function already exist"),
        Refusal::InUse => failure(409, "ResourceConflictException", "An alias references this version."),
        other => failure(400, "InvalidParameterValueException", &format!("{other:?}")),
    })
}

/// Sets the properties that a request has, and leaves the others.
pub fn set(resource: &mut Value, input: &Value) {
    for (name, value) in input.as_object().into_iter().flatten() {
        resource[name] = value.clone();
    }
}

/// Creates a function with the model that Cloud Control would give it. Every third one is pending for a while.
fn create(cloud: &mut Cloud, actor: &Actor, input: &Value) -> Result<Value, Refusal> {
    let mut function = input.clone();
    let tags = input["Tags"].as_object().into_iter().flatten();
    function["Tags"] = tags.map(|(key, value)| json!({ "Key": key, "Value": value })).collect();
    if let Some(archive) = input["Code"]["ZipFile"].as_str() {
        function["Code"]["ZipFile"] = json!(inline_code(archive).ok_or(Refusal::ValidationException)?);
    }

    let name = cloud.create(actor, FUNCTION, function)?;
    let serial = cloud.resources[&name].serial;
    if serial.is_multiple_of(3) {
        cloud.pending_until.insert(serial, runtime::now() + SLOW_CREATE);
    }
    Ok(json!({}))
}

/// Returns the text of the only file in an archive, which is how a later update through Cloud Control sends it.
fn inline_code(archive: &str) -> Option<String> {
    let zip = base64::engine::general_purpose::STANDARD.decode(archive).ok()?;
    let archive = Archive::from_zip(&zip).ok()?;
    let (_, code) = archive.files().next()?;
    String::from_utf8(code.to_vec()).ok()
}

/// Begins an update. Every third function is a large one, whose updates are slow.
fn configure(cloud: &mut Cloud, actor: &Actor, function: &str, input: &Value) -> Result<Value, Refusal> {
    cloud.update(actor, function, |model| set(model, input))?;
    let serial = cloud.resources[function].serial;
    if serial.is_multiple_of(3) {
        cloud.updating_until.insert(serial, runtime::now() + SLOW_UPDATE);
    }
    Ok(json!({}))
}

/// If the function has not changed since its last version, Lambda returns that.
fn publish(cloud: &mut Cloud, actor: &Actor, function: &str) -> Result<Value, Refusal> {
    let id = match cloud.current_version(function) {
        Some(id) => id.clone(),
        None => cloud.create(actor, VERSION, json!({ "FunctionName": function }))?,
    };
    let number = cloud.resources[&id].attribute(&id.as_str().into(), "Version");
    Ok(json!({ "FunctionArn": id, "Version": number, "State": "Active" }))
}

/// Returns the ARN of the version that an alias names.
pub fn target_of(alias: &Value) -> String {
    format!("{}:{}", function_arn(text(alias, "FunctionName")), text(alias, "FunctionVersion"))
}
