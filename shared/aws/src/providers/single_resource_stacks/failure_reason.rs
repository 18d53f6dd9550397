//! Finds out from the events of a stack why an operation has failed. Start with `SingleResourceStacks::failure_reason`.

use cdkd_core::direct_calls::Operation;
use cdkd_core::protocol::stack_events::{StackEvent, StackOperation, failures};
use cdkd_core::state::tree::NESTED;
use cdkd_http::validation::FailedOperation;
use serde_json::json;

use super::SingleResourceStacks;

impl SingleResourceStacks<'_> {
    /// Returns why the last operation on a stack has failed. If a nested stack is the cause, returns the reason of that stack.
    pub(in crate::providers) async fn failure_reason(&self, stack: &str, operation: Operation) -> String {
        let operation =
            if operation == Operation::Delete { StackOperation::Delete } else { StackOperation::Change };
        let mut stack = stack.to_owned();
        let mut reason = "CloudFormation gives no reason".to_owned();
        loop {
            let events = self.ask("DescribeStackEvents", json!({ "StackName": stack })).await;
            let events = StackEvent::parse_all(&events.unwrap_or_default());
            let Some(&failed_event) = failures(&events, operation).first() else { return reason };
            if !failed_event.resource_status_reason.is_empty() {
                reason.clone_from(&failed_event.resource_status_reason);
            }

            if !is_about_nested_stack(failed_event) {
                return self.explain(&stack, None, reason).await;
            }
            stack.clone_from(&failed_event.physical_resource_id);
        }
    }

    /// Adds the findings of CloudFormation's template validation to `reason`. When that validation fails,
    /// CloudFormation's own reason only refers to `DescribeEvents`.
    pub(in crate::providers) async fn explain(
        &self,
        stack: &str,
        change_set: Option<&str>,
        reason: String,
    ) -> String {
        let operation = FailedOperation { region: &self.key.region, stack, change_set };
        self.invocation.aws.own_service_apis().explain(operation, reason).await
    }
}

/// Whether an event is about a nested stack that has been created. The events about the parent stack itself also have
/// the type `AWS::CloudFormation::Stack`, and do not count.
fn is_about_nested_stack(event: &StackEvent) -> bool {
    event.resource_type == NESTED && !event.physical_resource_id.is_empty() && !event.is_about_stack()
}
