//! Reads the status and the template of a proxy stack, and waits until the stack can be changed. Start with
//! `changeable_stack_with_resource`.

use cdkd_core::provider::ProviderResult;
use cdkd_core::references::unadopted::UnadoptedResources;
use cdkd_http::stacks::StackState;
use serde_json::{Value, json};

use super::{CurrentStack, UnadoptedResource};
use crate::providers::cloud_control::refused;
use crate::references::cloudformation::is_missing;

impl UnadoptedResource<'_> {
    /// Waits until the stack can be changed. Returns `None` if it does not exist, or no longer has the resource.
    pub(super) async fn changeable_stack_with_resource(&self) -> ProviderResult<Option<CurrentStack>> {
        let stack = self.wait_until_changeable().await?;
        Ok(stack.filter(|stack| stack.unadopted.has(self.address.logical_id)))
    }

    /// Like [`Self::wait_until_idle`], but refuses a stack that cdkd may not change, and continues a failed rollback.
    async fn wait_until_changeable(&self) -> ProviderResult<Option<CurrentStack>> {
        let prefix = self.stacks.invocation.settings.prefix.as_str();
        match self.wait_until_idle().await? {
            Some(stack) if !stack.is_proxy_of(prefix) => {
                let message = "the stack's move from CloudFormation to cdkd (adopt) or back (release) is \
                     unfinished; run that command again to finish it, and then repeat this one";
                self.refuse(400, "DeployedByCloudFormation", message)
            }
            Some(stack) if stack.has_failed_rollback() => self.continue_rollback().await,
            stack => Ok(stack),
        }
    }

    /// Continues a failed rollback, because CloudFormation refuses all updates until it has succeeded. A rollback fails, for example, if a
    /// broken handler also rejects the earlier properties.
    async fn continue_rollback(&self) -> ProviderResult<Option<CurrentStack>> {
        self.with_context(self.driver().continue_rollback().await)?;

        let stack = self.wait_until_idle().await?;
        if !stack.as_ref().is_some_and(CurrentStack::has_failed_rollback) {
            return Ok(stack);
        }

        let stack_name = self.address.stack;
        let region = &self.stacks.key.region;
        let message = format!(
            "cdkd changes this resource through the CloudFormation stack `{stack_name}`, and \
             CloudFormation cannot roll back the last update of that stack. Correct the cause that its \
             events in CloudFormation show, and deploy again; to skip the failing resource instead, run \
             `aws cloudformation continue-update-rollback --stack-name {stack_name} --region {region} \
             --resources-to-skip LOGICAL_ID`"
        );
        self.refuse(400, "InvalidRequest", &message)
    }

    /// Waits until no operation on the stack is in progress. Returns `None` if the stack does not exist.
    pub(super) async fn wait_until_idle(&self) -> ProviderResult<Option<CurrentStack>> {
        let stack_state = self.driver().wait_while(|| self.stacks.has_time()).await;
        match self.with_context(stack_state)? {
            StackState::Idle(description) => self.read_template(description).await,
            StackState::Gone => Ok(None),
            StackState::Busy => self.still_busy(),
        }
    }

    /// Reads the stack without waiting for it. Returns `None` if it does not exist.
    pub(super) async fn describe(&self) -> ProviderResult<Option<CurrentStack>> {
        let description = self.with_context(self.driver().describe().await)?;
        if description.is_null() || description["StackStatus"] == "DELETE_COMPLETE" {
            return Ok(None);
        }
        self.read_template(description).await
    }

    /// Reads the template of a described stack. Returns `None` if the stack is gone. A template that is not JSON
    /// becomes null, so its stack counts as no proxy stack and as having no resources.
    async fn read_template(&self, description: Value) -> ProviderResult<Option<CurrentStack>> {
        let response = match self.ask("GetTemplate", json!({ "TemplateStage": "Original" })).await {
            Ok(response) => response,
            Err(failure) if is_missing(&failure) => return Ok(None),
            Err(failure) => return Err(refused(&failure, &self.action_description())),
        };
        let template: Value =
            response["TemplateBody"].as_str().and_then(|body| body.parse().ok()).unwrap_or_default();
        Ok(Some(CurrentStack {
            description,
            unadopted: UnadoptedResources::from_template(&template),
            template,
        }))
    }
}
