//! Sends requests to the REST API of Lambda, and keeps only those fields of a response that have no secrets. Start with
//! `send_to_lambda`.

use aws_config::SdkConfig;
use cdkd_core::direct_calls::{MARK, ServiceRequest};
use cdkd_core::name::Region;
use cdkd_core::provider::diagnosis::secret_arns;
use cdkd_http as http;
use cdkd_http::Request;
use serde_json::{Map, Value, json};

use super::{config_for, unknown_action};
use crate::clients::failure::Failure;

/// Sends a request about a function, with the protocol REST-JSON.
pub(super) async fn send_to_lambda(
    config: &SdkConfig,
    region: &Region,
    request: &ServiceRequest,
) -> Result<Value, Failure> {
    let mut input = request.input.as_object().cloned().unwrap_or_default();
    let (method, path) = route_of_lambda(request.action, &mut input)?;

    let config = config_for(request, config, region);
    let http_request = Request {
        method,
        endpoint: http::endpoint(&config, "lambda", region),
        path,
        headers: vec![("content-type", "application/json".to_owned())],
        body: if matches!(method, "POST" | "PUT") { Value::Object(input).to_string() } else { String::new() },
    };
    let response = http::send(&config, Some("lambda"), http_request, http::json_error).await?;
    let response = if method == "DELETE" { Value::Null } else { response.json()? };
    Ok(safe_lambda_fields(&response))
}

/// Returns the HTTP method and the path of an action on a function. Removes the parameters that are part of the path from `input`.
fn route_of_lambda(action: &str, input: &mut Map<String, Value>) -> Result<(&'static str, String), Failure> {
    // Removes a parameter from the body, and returns it encoded for the URL. A parameter that is absent gives an empty text.
    let mut take_encoded = |name: &str| -> String {
        let value = input.shift_remove(name).unwrap_or_default();
        form_urlencoded::byte_serialize(value.as_str().unwrap_or_default().as_bytes()).collect()
    };

    // Only a create has the name of its function in the body.
    let function_path =
        if action == "CreateFunction" { String::new() } else { format!("/{}", take_encoded("FunctionName")) };
    let marker = take_encoded("Marker");
    let version = take_encoded("Qualifier");
    let (method, path_suffix) = match action {
        "AddPermission" => ("POST", "/policy".to_owned()),
        "CreateFunction" => ("POST", String::new()),
        // Only a version can be deleted here. Without a `Qualifier`, Lambda would delete the whole function.
        "DeleteFunction" if !version.is_empty() => ("DELETE", format!("?Qualifier={version}")),
        "GetFunction" => ("GET", String::new()),
        "ListVersionsByFunction" if marker.is_empty() => ("GET", "/versions".to_owned()),
        "ListVersionsByFunction" => ("GET", format!("/versions?Marker={marker}")),
        "PublishVersion" => ("POST", "/versions".to_owned()),
        "RemovePermission" => ("DELETE", format!("/policy/{}", take_encoded("StatementId"))),
        "UpdateAlias" => ("PUT", format!("/aliases/{}", take_encoded("Name"))),
        "UpdateFunctionCode" => ("PUT", "/code".to_owned()),
        "UpdateFunctionConfiguration" => ("PUT", "/configuration".to_owned()),
        _ => return Err(unknown_action(action, "Lambda")),
    };
    Ok((method, format!("/2015-03-31/functions{function_path}{path_suffix}")))
}

/// Returns the few fields of a response of Lambda that cdkd needs. The rest is dropped, because the response also has
/// the environment variables, which may be secrets.
///
/// The result has the same fields for every action, and a field that the response lacks is null or empty. Of the tags,
/// only `cdkd:token` is kept, by which a create finds its own function again.
///
/// Two fields are not Lambda's, and help to diagnose a failed custom resource:
///
/// - `Secrets` has the ARNs of the secrets and SSM parameters that the environment variables name.
/// - `OnEventFunction` is the user's handler, if the function belongs to CDK's provider framework.
fn safe_lambda_fields(response: &Value) -> Value {
    let configuration = &response["Configuration"];
    let versions = response["Versions"].as_array().into_iter().flatten();
    json!({
        "Configuration": {
            "LastUpdateStatus": configuration["LastUpdateStatus"],
            "LastUpdateStatusReason": configuration["LastUpdateStatusReason"],
            "State": configuration["State"],
            "StateReason": configuration["StateReason"],
            "StateReasonCode": configuration["StateReasonCode"],
            "LogGroup": configuration["LoggingConfig"]["LogGroup"],
            "Secrets": Vec::from_iter(secret_arns(&configuration["Environment"])),
            "OnEventFunction": configuration["Environment"]["Variables"]["USER_ON_EVENT_FUNCTION_ARN"],
        },
        "FunctionArn": response["FunctionArn"],
        "Tags": { MARK: response["Tags"][MARK] },
        "TagsError": response["TagsError"]["ErrorCode"],
        "Version": response["Version"],
        "State": response["State"],
        "Versions": versions.map(|version| json!({ "FunctionArn": version["FunctionArn"] })).collect::<Value>(),
        "NextMarker": response["NextMarker"],
    })
}
