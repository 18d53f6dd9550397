//! Creates and deletes the `AWS::ApiGatewayV2::Route` and `AWS::ApiGatewayV2::Integration` of HTTP and WebSocket APIs
//! by direct calls, which are faster than Cloud Control. Neither type has tags. So a repeated create recognizes a route
//! by its key, and an integration by a *mark* in its description, which identifies the create.
//!
//! Source: Amazon API Gateway Version 2 API Reference.

use serde_json::{Value, json};

use super::api_gateway::{GONE, MarkedType, create_in_place, list};
use super::{Calls, ExistenceCheck, OrStop, ServiceType, identifier_parts, pick, text};
use crate::resource_types::Service::ApiGatewayV2;

pub(super) const ROUTE: ServiceType = ServiceType {
    name: "AWS::ApiGatewayV2::Route",
    properties: &[
        "ApiId",
        "ApiKeyRequired",
        "AuthorizationScopes",
        "AuthorizationType",
        "AuthorizerId",
        "OperationName",
        "RouteKey",
        "RouteResponseSelectionExpression",
        "Target",
    ],
    create: Some(create_route),
    update: None,
    delete: Some(|calls, identifier| {
        let [api, id] = identifier_parts(identifier)?;
        calls.call_tolerating(
            ApiGatewayV2.idempotent("DeleteRoute"),
            json!({ "ApiId": api, "RouteId": id }),
            GONE,
        )
    }),
};

/// Finds an existing route with the same key. A direct create is sent only if there is none.
pub(super) const VACANCY_CHECK: ExistenceCheck = ExistenceCheck {
    name: ROUTE.name,
    find: |calls, route| {
        let found = find_route(calls, route)?;
        Ok(found.map(|found| identifier(route, text(&found, "RouteId"))))
    },
};

pub(super) const INTEGRATION: ServiceType = ServiceType {
    name: "AWS::ApiGatewayV2::Integration",
    properties: &[
        "ApiId",
        "ConnectionId",
        "ConnectionType",
        "ContentHandlingStrategy",
        "CredentialsArn",
        "Description",
        "IntegrationMethod",
        "IntegrationSubtype",
        "IntegrationType",
        "IntegrationUri",
        "PassthroughBehavior",
        "PayloadFormatVersion",
        "RequestParameters",
        "RequestTemplates",
        "TemplateSelectionExpression",
        "TimeoutInMillis",
    ],
    create: Some(|calls, integration| {
        let id = MARKED_INTEGRATION.create(calls, integration, integration_parameters(integration))?;
        Ok(json!({ "IntegrationId": id }))
    }),
    update: None,
    delete: Some(|calls, identifier| {
        let [api, id] = identifier_parts(identifier)?;
        let input = json!({ "ApiId": api, "IntegrationId": id });
        calls.call_tolerating(ApiGatewayV2.idempotent("DeleteIntegration"), input, GONE)
    }),
};

/// An integration is created with the mark in its description. Once the journal has its id, an update removes the mark.
const MARKED_INTEGRATION: MarkedType = MarkedType {
    list: ApiGatewayV2.idempotent("GetIntegrations"),
    create: ApiGatewayV2.action("CreateIntegration"),
    remove_mark: ApiGatewayV2.idempotent("UpdateIntegration"),
    id_field: "IntegrationId",
    description_field: "Description",
    api_parameters,
    remove_mark_parameters: description_update,
    identifier,
};

/// Returns the parameters of the update that gives an integration the description of its template.
fn description_update(integration: &Value, id: &str) -> Value {
    // An integration with a subtype is refused unless each update repeats the subtype and what it needs.
    let mut input = if integration.get("IntegrationSubtype").is_some() {
        integration_parameters(integration)
    } else {
        pick(integration, &["ApiId", "IntegrationType"]).into()
    };
    input["IntegrationId"] = json!(id);
    input["Description"] = json!(text(integration, "Description"));
    input
}

/// Returns the parameters for an integration. CDK gives a mock integration an empty URI, which the API refuses.
fn integration_parameters(integration: &Value) -> Value {
    let mut input = pick(integration, INTEGRATION.properties);
    if integration["IntegrationUri"] == "" {
        input.shift_remove("IntegrationUri");
    }
    input.into()
}

/// Returns the parameters that name the API of a route or an integration.
fn api_parameters(properties: &Value) -> Value {
    json!({ "ApiId": properties["ApiId"] })
}

fn identifier(properties: &Value, id: &str) -> String {
    format!("{}|{id}", text(properties, "ApiId"))
}

fn create_route(calls: &mut Calls<'_>, route: &Value) -> OrStop<Value> {
    let input = pick(route, ROUTE.properties).into();
    let created = create_in_place(calls, ApiGatewayV2.action("CreateRoute"), input, |calls| {
        Ok(find_route(calls, route)?.filter(|found| matches_template(found, route)))
    })?;
    Ok(json!({ "RouteId": created["RouteId"] }))
}

fn find_route(calls: &mut Calls<'_>, route: &Value) -> OrStop<Option<Value>> {
    let routes = list(calls, ApiGatewayV2.idempotent("GetRoutes"), api_parameters(route))?;
    Ok(routes.into_iter().find(|live_route| live_route["RouteKey"] == route["RouteKey"]))
}

/// Whether a route in AWS has the target, the authorization type and the authorizer of the template, so that an earlier
/// try of this create can have made it.
fn matches_template(live: &Value, route: &Value) -> bool {
    let authorization = route["AuthorizationType"].as_str().unwrap_or("NONE");
    live["AuthorizationType"] == authorization
        && ["AuthorizerId", "Target"].iter().all(|name| text(live, name) == text(route, name))
}
