//! Explains from its events why an operation on a CloudFormation stack has failed.
//!
//! `install` and `release` change CloudFormation stacks from the client, and put these reasons into their errors.

use aws_config::SdkConfig;
use aws_sdk_cloudformation::types as sdk;
use cdkd_core::protocol::stack_events::{StackEvent, StackOperation, failures};
use cdkd_http::validation::{FailedOperation, explain};

/// Returns a line for each failure, oldest first. `events` must be sorted newest first, as CloudFormation returns them.
pub(crate) async fn failure_reasons(
    config: &SdkConfig,
    stack: FailedOperation<'_>,
    operation: StackOperation,
    events: &[sdk::StackEvent],
) -> Vec<String> {
    let events: Vec<StackEvent> = events.iter().map(from_sdk).collect();
    match failures(&events, operation).as_slice() {
        // If no resource has failed, the stack's own reason is often vague, so more details are looked up.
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
