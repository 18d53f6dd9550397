//! Creates and deletes an `AWS::ApiGateway::Deployment`, and points an `AWS::ApiGateway::Stage` at a new deployment, by
//! direct calls to API Gateway, which are faster than Cloud Control. A deployment with a `StageName` goes through Cloud
//! Control, and so does every other call for a stage.
//!
//! Source: Amazon API Gateway API Reference.

use serde_json::{Map, Value, json};

use super::api_gateway::{GONE, MarkedType};
use super::{Calls, Change, NOT_FOUND, OrStop, Refusal, ServiceType, Stop, identifier_parts, refused, text};
use crate::resource_types::Service::ApiGateway;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::ApiGateway::Deployment",
    // `StageName` is left out, so that a deployment with a stage is created through Cloud Control.
    properties: &["Description", "RestApiId"],
    create: Some(|calls, deployment| {
        let id = MARKED.create(calls, deployment, (MARKED.api_parameters)(deployment))?;
        Ok(json!({ "DeploymentId": id }))
    }),
    update: None,
    delete: Some(delete),
};

/// `EVERYDAY_UPDATES` lists this type with `move_stage`.
pub(super) const STAGE: &str = "AWS::ApiGateway::Stage";

/// A deployment has no tags, so a repeated create finds it by the mark in its description.
const MARKED: MarkedType = MarkedType {
    list: ApiGateway.idempotent("GetDeployments"),
    create: ApiGateway.action("CreateDeployment"),
    remove_mark: ApiGateway.idempotent("UpdateDeployment"),
    id_field: "id",
    description_field: "description",
    api_parameters: |deployment| json!({ "restApiId": deployment["RestApiId"] }),
    remove_mark_parameters: |deployment, id| {
        let patch = replacing_patch("/description", text(deployment, "Description"));
        json!({ "restApiId": deployment["RestApiId"], "deploymentId": id, "patchOperations": patch })
    },
    identifier: |deployment, id| format!("{id}|{}", text(deployment, "RestApiId")),
};

fn replacing_patch(path: &str, value: &str) -> Value {
    json!([{ "op": "replace", "path": path, "value": value }])
}

fn delete(calls: &mut Calls<'_>, identifier: &str) -> OrStop<()> {
    if calls.task.before.get("StageName").is_some() {
        return Err(Stop::ByCloudControl);
    }
    let [id, api] = identifier_parts(identifier)?;
    calls.call_tolerating(
        ApiGateway.idempotent("DeleteDeployment"),
        json!({ "restApiId": api, "deploymentId": id }),
        GONE,
    )
}

/// Points a stage at another deployment. If more than its `DeploymentId` changes, the update goes to Cloud Control.
/// Returns the attributes that have changed, which are none.
pub(super) fn move_stage(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<Map<String, Value>> {
    let name_property = "StageName";
    change.must_only_change(STAGE, name_property, &["DeploymentId"])?;
    let deployment = text(change.desired, "DeploymentId");
    // A canary has a deployment of its own, which CloudFormation's handler may change too.
    if deployment.is_empty() || change.desired.get("CanarySetting").is_some() {
        return Err(Stop::ByCloudControl);
    }

    let [api, stage] = identifier_parts(change.identifier)?;
    let patch = replacing_patch("/deploymentId", deployment);
    let input = json!({ "restApiId": api, "stageName": stage, "patchOperations": patch });
    match calls.call_or_refusal(ApiGateway.idempotent("UpdateStage"), input)? {
        Ok(_) => Ok(Map::new()),
        Err(refusal) if is_stage_missing(&refusal) => Err(refused(NOT_FOUND, &refusal.message)),
        Err(refusal) => Err(Stop::Refused(refusal)),
    }
}

/// API Gateway uses the same code for a missing stage and for a missing deployment. Only the message differs.
/// `NOT_FOUND` says that the updated resource is gone, so it must not be reported for a missing deployment.
fn is_stage_missing(refusal: &Refusal) -> bool {
    GONE.contains(&refusal.code.as_str()) && !refusal.message.to_lowercase().contains("deployment")
}
