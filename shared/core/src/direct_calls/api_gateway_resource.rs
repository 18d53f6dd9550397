//! Creates and deletes an `AWS::ApiGateway::Resource` (one segment of a path in a REST API) by direct calls to API
//! Gateway, which are faster than Cloud Control. The type has no tags, so a repeated create recognizes the resource of
//! its first try by its parent and its path.
//!
//! Source: Amazon API Gateway API Reference.

use serde_json::{Value, json};

use super::api_gateway::{GONE, create_in_place, list, parameters};
use super::{Calls, ExistenceCheck, OrStop, ServiceType, identifier_parts, pick, text};
use crate::resource_types::Service::ApiGateway;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::ApiGateway::Resource",
    properties: &["ParentId", "PathPart", "RestApiId"],
    create: Some(create),
    update: None,
    delete: Some(|calls, identifier| {
        let [api, id] = identifier_parts(identifier)?;
        calls.call_tolerating(
            ApiGateway.idempotent("DeleteResource"),
            json!({ "restApiId": api, "resourceId": id }),
            GONE,
        )
    }),
};

/// Finds an existing resource with the same parent and path. A direct create is sent only if there is none.
pub(super) const VACANCY_CHECK: ExistenceCheck = ExistenceCheck {
    name: TYPE.name,
    find: |calls, resource| {
        let all = list_resources_of_api(calls, resource)?;
        let found = all.iter().find(|listed| has_same_path(listed, resource));
        Ok(found.map(|found| format!("{}|{}", text(resource, "RestApiId"), text(found, "id"))))
    },
};

fn create(calls: &mut Calls<'_>, resource: &Value) -> OrStop<Value> {
    let input = parameters(pick(resource, TYPE.properties)).into();
    let made = create_in_place(calls, ApiGateway.action("CreateResource"), input, |calls| {
        find_own(calls, resource)
    })?;
    Ok(json!({ "ResourceId": made["id"] }))
}

/// Returns the resource in AWS, if an earlier try of this create can have made it.
fn find_own(calls: &mut Calls<'_>, resource: &Value) -> OrStop<Option<Value>> {
    let all = list_resources_of_api(calls, resource)?;
    match all.iter().find(|listed| has_same_path(listed, resource)) {
        Some(found) if is_unused(found, &all) => Ok(Some(found.clone())),
        _ => Ok(None),
    }
}

fn list_resources_of_api(calls: &mut Calls<'_>, resource: &Value) -> OrStop<Vec<Value>> {
    list(calls, ApiGateway.idempotent("GetResources"), json!({ "restApiId": resource["RestApiId"] }))
}

fn has_same_path(listed: &Value, resource: &Value) -> bool {
    listed["parentId"] == resource["ParentId"] && listed["pathPart"] == resource["PathPart"]
}

/// Whether a resource has neither methods nor children. The stack adds those only after the create has ended.
fn is_unused(listed: &Value, all: &[Value]) -> bool {
    let has_methods = listed["resourceMethods"].as_object().is_some_and(|methods| !methods.is_empty());
    !has_methods && all.iter().all(|other| other["parentId"] != listed["id"])
}
