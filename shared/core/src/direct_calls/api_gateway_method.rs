//! Creates and deletes an `AWS::ApiGateway::Method` by direct calls to API Gateway, which are faster than Cloud
//! Control. A create takes several requests: the method, its responses, its integration, and the integration's
//! responses.
//!
//! A half-created method cannot go live: it gets its authorizer in the first request, and API Gateway refuses a
//! deployment while a method has no integration.
//!
//! Source: Amazon API Gateway API Reference.

use serde_json::{Map, Value, json};

use super::api_gateway::{BUSY_TIMEOUT, GONE, create_in_place, is_busy, is_taken, parameters};
use super::checkpoint::NO_NOTE;
use super::{Action, Calls, ExistenceCheck, OrStop, ServiceType, Stop, identifier_parts, items, pick, text};
use crate::json::{boolean, scalar};
use crate::resource_types::Service::ApiGateway;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::ApiGateway::Method",
    properties: &[
        "ApiKeyRequired",
        "AuthorizationScopes",
        "AuthorizationType",
        "AuthorizerId",
        "HttpMethod",
        "Integration",
        "MethodResponses",
        "OperationName",
        "RequestModels",
        "RequestParameters",
        "RequestValidatorId",
        "ResourceId",
        "RestApiId",
    ],
    create: Some(create),
    update: None,
    delete: Some(|calls, identifier| {
        let [api, resource, verb] = identifier_parts(identifier)?;
        let input = json!({ "restApiId": api, "resourceId": resource, "httpMethod": verb });
        calls.call_tolerating(ApiGateway.idempotent("DeleteMethod"), input, GONE)
    }),
};

/// Finds an existing method with the same verb and path. A direct create is sent only if there is none.
pub(super) const VACANCY_CHECK: ExistenceCheck = ExistenceCheck {
    name: TYPE.name,
    find: |calls, method| Ok(read(calls, method)?.map(|_| identifier(method))),
};

/// The properties that name a method, in the order of its identifier.
const IDENTIFYING_PROPERTIES: [&str; 3] = ["RestApiId", "ResourceId", "HttpMethod"];

/// The properties of an integration that this file can send. The next two lists are the same for the responses.
const INTEGRATION_PROPERTIES: &[&str] = &[
    "CacheKeyParameters",
    "CacheNamespace",
    "ConnectionId",
    "ConnectionType",
    "ContentHandling",
    "Credentials",
    "IntegrationHttpMethod",
    "IntegrationResponses",
    "PassthroughBehavior",
    "RequestParameters",
    "RequestTemplates",
    "TimeoutInMillis",
    "Type",
    "Uri",
];
const INTEGRATION_RESPONSE_PROPERTIES: &[&str] =
    &["ContentHandling", "ResponseParameters", "ResponseTemplates", "SelectionPattern", "StatusCode"];
const METHOD_RESPONSE_PROPERTIES: &[&str] = &["ResponseModels", "ResponseParameters", "StatusCode"];

/// Creates a method with its integration and its responses. The result is empty, because a method has no attributes.
fn create(calls: &mut Calls<'_>, method: &Value) -> OrStop<Value> {
    // The API requires this property, and only CloudFormation's handler knows its default.
    if !method["AuthorizationType"].is_string() {
        return Err(Stop::ByCloudControl);
    }
    // `PutMethod` gets the method's own properties. The integration and the responses have requests of their own.
    let mut input = parameters_of_part(method, method, TYPE.properties)?;
    input.shift_remove("integration");
    input.shift_remove("methodResponses");
    convert_flags(&mut input, "requestParameters")?;
    let requests_after_method = further_requests(method)?;

    // If API Gateway is busy half way, the method stays. Each poll then runs this function again, skips
    // `PutMethod`, and sends all further requests again.
    calls.begin_and_wait(
        BUSY_TIMEOUT,
        |calls| {
            create_in_place(calls, ApiGateway.action("PutMethod"), input.into(), |calls| {
                find_own(calls, method)
            })?;
            Ok(NO_NOTE)
        },
        |calls, _| {
            calls.created_id = Some(identifier(method));
            try_send_all(calls, requests_after_method)
        },
    )?;
    Ok(json!({}))
}

/// Returns the method in AWS, if an earlier try of this create can have made it.
fn find_own(calls: &mut Calls<'_>, method: &Value) -> OrStop<Option<Value>> {
    let live = read(calls, method)?;
    Ok(live.filter(|live| matches_template(live, method)))
}

/// Sends the requests in their order. Returns false as soon as API Gateway is busy.
fn try_send_all(calls: &mut Calls<'_>, requests: Vec<(Action, Value)>) -> OrStop<bool> {
    for (action, input) in requests {
        match calls.call_or_refusal(action, input)? {
            Err(refusal) if is_busy(&refusal) => return Ok(false),
            Err(refusal) if !is_taken(&refusal) => return Err(Stop::Refused(refusal)),
            // The request has succeeded, or what it creates exists already.
            _ => {}
        }
    }
    Ok(true)
}

/// Returns the requests that follow `PutMethod`. The method's responses come first, because an integration response can
/// set only the headers that they declare.
fn further_requests(method: &Value) -> OrStop<Vec<(Action, Value)>> {
    let mut requests = Vec::new();
    for response in items(method, "MethodResponses") {
        let mut input = parameters_of_response(method, &response, METHOD_RESPONSE_PROPERTIES)?;
        convert_flags(&mut input, "responseParameters")?;
        requests.push((ApiGateway.idempotent("PutMethodResponse"), input.into()));
    }

    let Some(integration) = method.get("Integration") else { return Ok(requests) };
    let mut input = parameters_of_part(method, integration, INTEGRATION_PROPERTIES)?;
    input.shift_remove("integrationResponses");
    requests.push((ApiGateway.idempotent("PutIntegration"), input.into()));

    for response in items(integration, "IntegrationResponses") {
        let input = parameters_of_response(method, &response, INTEGRATION_RESPONSE_PROPERTIES)?;
        requests.push((ApiGateway.idempotent("PutIntegrationResponse"), input.into()));
    }
    Ok(requests)
}

/// Returns the parameters that name `method`, and those of `part`: the method itself, its integration or a response.
/// If `part` has a property that is not `supported`, the create goes to Cloud Control.
fn parameters_of_part(method: &Value, part: &Value, supported: &[&str]) -> OrStop<Map<String, Value>> {
    let properties = part.as_object().ok_or(Stop::ByCloudControl)?;
    if properties.keys().any(|name| !supported.contains(&name.as_str())) {
        return Err(Stop::ByCloudControl);
    }

    let mut with_identifying_properties = pick(method, &IDENTIFYING_PROPERTIES);
    with_identifying_properties.extend(properties.clone());
    Ok(parameters(with_identifying_properties))
}

/// Returns the parameters for a method response or an integration response. A template may have the status code as a
/// number, and the API wants a text.
fn parameters_of_response(
    method: &Value,
    response: &Value,
    supported: &[&str],
) -> OrStop<Map<String, Value>> {
    let mut input = parameters_of_part(method, response, supported)?;
    let status = scalar(&response["StatusCode"]).ok_or(Stop::ByCloudControl)?;
    input.insert("statusCode".to_owned(), json!(status));
    Ok(input)
}

/// Converts the values of the map `input[name]` to booleans. A template may have them as texts.
fn convert_flags(input: &mut Map<String, Value>, name: &str) -> OrStop<()> {
    let Some(flags) = input.get_mut(name) else { return Ok(()) };
    for flag in flags.as_object_mut().ok_or(Stop::ByCloudControl)?.values_mut() {
        let value = flag.as_bool().or_else(|| flag.as_str().and_then(boolean));
        *flag = json!(value.ok_or(Stop::ByCloudControl)?);
    }
    Ok(())
}

fn identifier(method: &Value) -> String {
    IDENTIFYING_PROPERTIES.map(|name| text(method, name)).join("|")
}

fn read(calls: &mut Calls<'_>, method: &Value) -> OrStop<Option<Value>> {
    calls.try_call(
        ApiGateway.idempotent("GetMethod"),
        parameters(pick(method, &IDENTIFYING_PROPERTIES)).into(),
        GONE,
    )
}

/// Whether a method in AWS has the access control of the template, and either its integration or none yet.
fn matches_template(live: &Value, method: &Value) -> bool {
    let integration = &live["methodIntegration"];
    let has_same_integration = text(integration, "type") == text(&method["Integration"], "Type")
        && text(integration, "uri") == text(&method["Integration"], "Uri");

    let has_same_authorization = text(live, "authorizationType") == text(method, "AuthorizationType")
        && text(live, "authorizerId") == text(method, "AuthorizerId");
    let requires_api_key = live["apiKeyRequired"] == true;
    let should_require_api_key = method["ApiKeyRequired"] == true;
    let has_same_access_control = has_same_authorization && requires_api_key == should_require_api_key;

    has_same_access_control && (integration.is_null() || has_same_integration)
}
