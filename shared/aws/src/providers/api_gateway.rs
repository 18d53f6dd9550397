//! Sends requests to both versions of API Gateway (REST APIs and HTTP APIs), without their large SDK crates.
//!
//! The core describes a request by its action and its parameters, with the names of the service's API model. This module turns that
//! into the REST-JSON wire format, such as `DELETE /v2/apis/{apiId}/routes/{routeId}`, and converts the response back.

use aws_config::SdkConfig;
use cdkd_core::direct_calls::ServiceRequest;
use cdkd_core::name::Region;
use cdkd_core::resource_types::Service;
use cdkd_http::{self as http, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};

use crate::clients::failure::Failure;

/// Each action, with its HTTP method and its path below its API. A part in braces stands for a parameter.
const ACTIONS: &[(&str, &str, &str)] = &[
    ("CreateDeployment", "POST", "deployments"),
    ("CreateIntegration", "POST", "integrations"),
    ("CreateResource", "POST", "resources/{parentId}"),
    ("CreateRoute", "POST", "routes"),
    ("DeleteDeployment", "DELETE", "deployments/{deploymentId}"),
    ("DeleteIntegration", "DELETE", "integrations/{integrationId}"),
    ("DeleteMethod", "DELETE", "resources/{resourceId}/methods/{httpMethod}"),
    ("DeleteResource", "DELETE", "resources/{resourceId}"),
    ("DeleteRoute", "DELETE", "routes/{routeId}"),
    ("GetDeployments", "GET", "deployments"),
    ("GetIntegrations", "GET", "integrations"),
    ("GetMethod", "GET", "resources/{resourceId}/methods/{httpMethod}"),
    ("GetResources", "GET", "resources"),
    ("GetRoutes", "GET", "routes"),
    ("PutIntegration", "PUT", "resources/{resourceId}/methods/{httpMethod}/integration"),
    (
        "PutIntegrationResponse",
        "PUT",
        "resources/{resourceId}/methods/{httpMethod}/integration/responses/{statusCode}",
    ),
    ("PutMethod", "PUT", "resources/{resourceId}/methods/{httpMethod}"),
    ("PutMethodResponse", "PUT", "resources/{resourceId}/methods/{httpMethod}/responses/{statusCode}"),
    ("UpdateDeployment", "PATCH", "deployments/{deploymentId}"),
    ("UpdateIntegration", "PATCH", "integrations/{integrationId}"),
    ("UpdateStage", "PATCH", "stages/{stageName}"),
];

const CHARACTERS_TO_ESCAPE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub(super) async fn send(
    config: &SdkConfig,
    region: &Region,
    request: &ServiceRequest,
) -> Result<Value, Failure> {
    let http_request = serialize(request, http::endpoint(config, "apigateway", region))?;
    let is_delete = http_request.method == "DELETE";

    match http::send(config, Some("apigateway"), http_request, http::json_error).await {
        Ok(_) if is_delete => Ok(Value::Null),
        Ok(response) => Ok(with_model_names(request.service, response.json()?)),
        // An exceeded quota has the same HTTP status as throttling, but retrying does not help. So it gets the status
        // 400, which does not count as throttling.
        Err(failure) if failure.code == "LimitExceededException" && failure.status == Some(429) => {
            Err(Failure::new(400, &failure.code, failure.message))
        }
        Err(failure) => Err(failure),
    }
}

/// Builds the HTTP request. Parameters go into the path, and the remaining ones into the query string or the body.
fn serialize(request: &ServiceRequest, endpoint: String) -> Result<Request, Failure> {
    let Some((_, method, path_template)) = ACTIONS.iter().find(|(action, ..)| *action == request.action)
    else {
        return Err(bad_request(format!(
            "cdkd does not know how to send `{}` to API Gateway. This is a fault in cdkd, not in your app; \
             report it as a bug",
            request.action
        )));
    };
    let api_path =
        if request.service == Service::ApiGateway { "restapis/{restApiId}" } else { "v2/apis/{apiId}" };

    // The API model of version 2 capitalizes the parameters, but its requests do not.
    let mut parameters = with_first_letters_converted(&request.input, str::make_ascii_lowercase);
    let mut path = fill_path(&format!("{api_path}/{path_template}"), &mut parameters)?;

    // In the body of an integration, its method is called `httpMethod`. Until here, that name was taken by the path parameter.
    if let Some(integration_method) = parameters.shift_remove("integrationHttpMethod") {
        parameters.insert("httpMethod".to_owned(), integration_method);
    }

    let mut body = String::new();
    match *method {
        "GET" | "DELETE" => path.push_str(&query(&parameters)),
        _ => body = Value::Object(parameters).to_string(),
    }

    // Without `accept`, version 1 responds in the format HAL.
    let headers = ["accept", "content-type"].map(|name| (name, "application/json".to_owned())).to_vec();
    Ok(Request { method, endpoint, path, headers, body })
}

/// Replaces each `{name}` in a path with the value of that parameter, and removes the parameter from `parameters`.
fn fill_path(path_template: &str, parameters: &mut Map<String, Value>) -> Result<String, Failure> {
    let mut path = String::new();
    for part in path_template.split('/') {
        path.push('/');
        let Some(name) = part.strip_prefix('{').and_then(|name| name.strip_suffix('}')) else {
            path.push_str(part);
            continue;
        };
        let parameter = parameters.shift_remove(name).unwrap_or_default();
        let segment = parameter.as_str().unwrap_or_default();
        // With an empty segment, the path would refer to another resource.
        if segment.is_empty() {
            return Err(bad_request(format!("`{name}` is missing")));
        }
        path.push_str(&escape(segment));
    }
    Ok(path)
}

fn bad_request(message: String) -> Failure {
    Failure::new(400, "BadRequestException", message)
}

fn query(parameters: &Map<String, Value>) -> String {
    let mut query = String::new();
    for (name, value) in parameters {
        query.push(if query.is_empty() { '?' } else { '&' });
        query.push_str(name);
        query.push('=');
        query.push_str(&escape(&cdkd_core::json::scalar(value).unwrap_or_default()));
    }
    query
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, CHARACTERS_TO_ESCAPE).to_string()
}

/// Renames the fields of a response to their names in the API model. Version 1 (`Service::ApiGateway`) differs only in
/// that it sends the list `items` as `item`. The model of version 2 capitalizes the fields, also those of the items.
fn with_model_names(service: Service, mut response: Value) -> Value {
    if service == Service::ApiGateway {
        if let Some(items) = response.get_mut("item").map(Value::take) {
            response["items"] = items;
        }
        return response;
    }

    let mut response = with_first_letters_converted(&response, str::make_ascii_uppercase);
    if let Some(Value::Array(items)) = response.get_mut("Items") {
        for item in items {
            *item = with_first_letters_converted(item, str::make_ascii_uppercase).into();
        }
    }
    response.into()
}

/// Returns the fields of an object, with the first letter of each name converted.
fn with_first_letters_converted(object: &Value, convert: fn(&mut str)) -> Map<String, Value> {
    let mut converted = Map::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        let mut name = name.clone();
        if let Some(initial) = name.get_mut(..1) {
            convert(initial);
        }
        converted.insert(name, value.clone());
    }
    converted
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parameters_go_into_the_path_the_query_or_the_body() {
        let integration = json!({
            "restApiId": "a", "resourceId": "r", "httpMethod": "GET", "integrationHttpMethod": "POST",
            "requestTemplates": { "Text/Plain": "" },
        });
        let table = [
            (
                Service::ApiGateway.action("PutIntegration").with(integration),
                r#"PUT /restapis/a/resources/r/methods/GET/integration {"requestTemplates":{"Text/Plain":""},"httpMethod":"POST"}"#,
            ),
            (
                Service::ApiGatewayV2.action("GetRoutes").with(json!({ "ApiId": "a", "NextToken": "b= c" })),
                "GET /v2/apis/a/routes?nextToken=b%3D%20c ",
            ),
        ];
        for (request, expected) in table {
            let Request { method, path, body, .. } = serialize(&request, String::new()).unwrap();
            assert_eq!(format!("{method} {path} {body}"), expected);
        }

        let of_whole_resource = json!({ "restApiId": "a", "resourceId": "r", "httpMethod": "" });
        assert!(
            serialize(&Service::ApiGateway.action("DeleteMethod").with(of_whole_resource), String::new())
                .is_err()
        );
    }
}
