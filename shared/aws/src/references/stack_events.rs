//! Finds out why the last operation on a stack of CloudFormation has failed.

use cdkd_core::name::Region;
use cdkd_core::protocol::stack_events::{StackEvent, StackOperation, failures};
use cdkd_core::resource_types::Service;
use cdkd_http::validation::FailedOperation;
use serde_json::json;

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
    let mut events = StackEvent::parse_all(&response);
    if let Some(logical_id) = logical_id {
        events.retain(|event| event.is_about_stack() || event.logical_resource_id == logical_id);
    }

    let reason = failures(&events, StackOperation::Change).first()?.resource_status_reason.clone();
    Some(services.explain(FailedOperation { region, stack, change_set: None }, reason).await)
}
