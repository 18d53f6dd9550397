//! Finds out why the last operation on a stack of CloudFormation has failed.

use cdkd_core::name::Region;
use cdkd_core::protocol::stack_status::has_failed_rollback;
use cdkd_core::resource_types::Service;
use cdkd_http::validation::FailedOperation;
use serde_json::{Value, json};

use crate::Aws;

/// Returns the reason, unless CloudFormation gives none. With a `logical_id`, the failures of other resources do not count.
pub(crate) async fn last_failure(
    aws: &Aws,
    region: &Region,
    stack: &str,
    logical_id: Option<&str>,
) -> Option<String> {
    let services = aws.acting_service_apis();
    let request =
        Service::CloudFormation.idempotent("DescribeStackEvents").with(json!({ "StackName": stack }));
    let response = services.ask(&request, region).await.ok()?;
    let reason = reason(response["StackEvents"].as_array()?, logical_id)?;
    Some(services.explain(FailedOperation { region, stack, change_set: None }, reason.to_owned()).await)
}

/// The newest event comes first. A failure says more than the rollback that follows it.
fn reason<'e>(events: &'e [Value], logical_id: Option<&str>) -> Option<&'e str> {
    let status = |event: &'e Value| event["ResourceStatus"].as_str().unwrap_or_default();
    let is_of_stack = |event: &Value| event["PhysicalResourceId"] == event["StackId"];
    let is_start = |event: &'e Value| {
        is_of_stack(event) && ["CREATE_IN_PROGRESS", "UPDATE_IN_PROGRESS"].contains(&status(event))
    };
    let counts =
        |event: &Value| is_of_stack(event) || logical_id.is_none_or(|id| event["LogicalResourceId"] == id);
    let reason_of =
        |event: &'e Value| event["ResourceStatusReason"].as_str().filter(|reason| !reason.is_empty());
    let mut recent = events.iter().take_while(|event| !is_start(event)).filter(|event| counts(event));
    let mut failures = recent
        .clone()
        .filter(|event| status(event).ends_with("_FAILED") && !has_failed_rollback(status(event)));
    failures.find_map(reason_of).or_else(|| recent.find_map(reason_of))
}
