//! Finds out from the stack events why the last operation on a CloudFormation stack has failed. cdkd puts the reason
//! into its own error, for example when it cannot update a proxy stack.

use cdkd_core::name::Region;
use cdkd_core::protocol::stack_events::{StackEvent, StackOperation, failures};
use cdkd_core::resource_types::Service;
use cdkd_http::validation::FailedOperation;
use serde_json::json;

use crate::Aws;

/// Returns the reason for the failure, or `None` if CloudFormation gives none. With a `logical_id`, failures of other
/// resources are ignored.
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
