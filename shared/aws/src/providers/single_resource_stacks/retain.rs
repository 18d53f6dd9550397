//! Deletes a single-resource stack, and leaves its resource in AWS. Start with
//! `SingleResourceStacks::delete_stack_retaining_resource`.

use std::time::Duration;

use cdkd_core::direct_calls::Operation;
use cdkd_core::provider::ProviderResult;
use cdkd_core::template::cloudformation_only::find_resource_with_macro;
use cdkd_core::template::for_cloudformation::{is_retained, retained};
use cdkd_http::stacks::StackState;
use serde_json::{Value, json};

use super::SingleResourceStacks;
use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::{settings, system};

impl SingleResourceStacks<'_> {
    /// Deletes a stack but retains its resource, as for `RemovalPolicy.RETAIN`. The stack must not be left behind,
    /// because whoever deleted it later would delete the resource too.
    ///
    /// Returns `false` if the time has run out, and the next invocation has to continue.
    pub async fn delete_stack_retaining_resource(&self, stack: &str) -> ProviderResult<bool> {
        let doing =
            format!("retain the resource that cdkd provisions through the CloudFormation stack `{stack}`");
        let mut has_sent_retaining_update = false;

        // Each round decides from the stack's status and template what to send, so the next invocation can continue at
        // any point.
        while self.has_time() {
            let stack_state = self.driver(stack).wait_while(|| self.has_time()).await;
            let description = match stack_state.map_err(|failure| refused(&failure, &doing))? {
                StackState::Idle(description) => description,
                StackState::Gone => return Ok(true),
                StackState::Busy => break,
            };
            let status = description["StackStatus"].as_str().unwrap_or_default();

            let template =
                self.original_template(stack).await.map_err(|failure| refused(&failure, &doing))?;
            if find_resource_with_macro(&template).is_some() {
                let message = "to retain the resource, cdkd has to delete that stack, which would also delete a \
                 Lambda function that a transform created for the resource. So the resource stays in \
                 that stack. Do not delete the stack while you need the resource";
                return Err(refused(&Failure::new(400, "MadeByMacro", message), &doing));
            }

            let has_delete_failed = status == "DELETE_FAILED";
            let sent = if is_retained(&template) && !has_delete_failed {
                // The template retains the resource, so the stack can be deleted.
                self.driver(stack).delete().await
            } else if has_sent_retaining_update {
                // The stack still cannot be deleted, so the update has failed.
                Err(Failure::new(400, status, self.failure_reason(stack, Operation::Update).await))
            } else if has_delete_failed {
                Err(Failure::new(400, status, self.failure_reason(stack, Operation::Delete).await))
            } else {
                // This update sets `DeletionPolicy: Retain`, and the next round deletes the stack.
                has_sent_retaining_update = true;
                self.driver_with_role(stack)
                    .update_template(self.template_source(stack, &retained(&template)).await?)
                    .await
            };
            sent.map_err(|failure| refused(&failure, &doing))?;
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
        }
        Ok(false)
    }

    /// Reads the template of a stack as it was before its macros ran, because the result of a macro could not be deployed again.
    async fn original_template(&self, stack: &str) -> Result<Value, Failure> {
        let input = json!({ "StackName": stack, "TemplateStage": "Original" });
        let response = self.ask("GetTemplate", input).await?;
        let text = response["TemplateBody"].as_str().unwrap_or_default();
        serde_json::from_str(text).map_err(|_| Failure::unreadable())
    }
}
