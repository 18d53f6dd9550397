//! Says why the last operation on a CloudFormation stack has failed, for the stacks that the client changes itself.

use aws_config::SdkConfig;
use aws_sdk_cloudformation::types as sdk;
use cdkd_core::protocol::stack_events::{StackEvent, StackOperation, failures};
use cdkd_http::validation::{FailedOperation, explain};

/// Returns a line for each failure, the first one first. In `events`, the newest comes first.
pub(crate) async fn failure_reasons(
    config: &SdkConfig,
    stack: FailedOperation<'_>,
    operation: StackOperation,
    events: &[sdk::StackEvent],
) -> Vec<String> {
    let events: Vec<StackEvent> = events.iter().map(from_sdk).collect();
    match failures(&events, operation).as_slice() {
        [event] if event.is_about_stack() => {
            vec![explain(config, stack, event.resource_status_reason.clone()).await]
        }
        resources => resources
            .iter()
            .map(|event| format!("{}: {}", event.logical_resource_id, event.resource_status_reason))
            .collect(),
    }
}

fn from_sdk(event: &sdk::StackEvent) -> StackEvent {
    let text = |field: Option<&str>| field.unwrap_or_default().to_owned();
    StackEvent {
        stack_id: text(event.stack_id()),
        logical_resource_id: text(event.logical_resource_id()),
        physical_resource_id: text(event.physical_resource_id()),
        resource_type: text(event.resource_type()),
        resource_status: text(event.resource_status().map(sdk::ResourceStatus::as_str)),
        resource_status_reason: text(event.resource_status_reason()),
    }
}
