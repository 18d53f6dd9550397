//! Removes an unadopted resource from its proxy stack, and deletes the stack once it is empty. Start with
//! `remove_from_template`.

use std::time::Duration;

use cdkd_core::provider::ProviderResult;
use cdkd_core::references::proxy;

use super::UnadoptedResource;
use crate::system;

impl UnadoptedResource<'_> {
    /// Removes the resource from the template, and returns when the last update has begun. `deletion_policy` is
    /// `Delete` or `Retain`.
    ///
    /// CloudFormation applies the `DeletionPolicy` of the previous template, in which cdkd normally has `Retain`. So a
    /// delete takes two updates: the first sets the policy to `Delete`, and the second removes the resource.
    pub(super) async fn remove_from_template(&self, deletion_policy: &str) -> ProviderResult<()> {
        let logical_id = self.address.logical_id;
        let mut last_sent_resources = None;
        while let Some(mut stack) = self.changeable_stack_with_resource().await? {
            // This sets the policy, or removes the resource if the resource has that policy already.
            stack.unadopted.advance_removal(logical_id, deletion_policy);

            // If the edit gives the same resources as in the last round, CloudFormation has rolled that update back.
            if last_sent_resources.as_ref() == Some(&stack.unadopted) {
                return self.refuse(400, "GeneralServiceException", &self.failure_reason().await);
            }
            // Neither edit changes a property, so no stack policy has to prevent a replacement.
            let denies_replacement = false;
            self.begin_update(&stack, denies_replacement).await?;
            // The update that removes the resource has begun, and no other has to follow.
            if !stack.unadopted.has(logical_id) {
                break;
            }
            last_sent_resources = Some(stack.unadopted);
            system::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Removes the resource from the stack, and retains it in AWS. This does nothing if the stack is no proxy stack, as
    /// when it is being released to CloudFormation.
    pub async fn remove_and_retain(&self) -> ProviderResult<()> {
        let _template_guard = self.template_lock.lock().await;
        let Some(stack) = self.wait_until_idle().await? else { return Ok(()) };
        if !proxy::is_proxy(&stack.template) {
            return Ok(());
        }
        if stack.unadopted.has_macro_for(self.address.logical_id) {
            return self.refuse(
                400,
                "MadeByMacro",
                "the resource cannot be retained, because CloudFormation would delete a Lambda function \
                 that a transform created for it; remove `RemovalPolicy.RETAIN`, or keep the resource \
                 in the app",
            );
        }
        self.remove_from_template("Retain").await?;
        self.delete_if_empty().await
    }

    /// Locks `template_lock`, and deletes the stack if nothing is left in it. A caller that holds `template_lock` already has to use
    /// `delete_if_empty`.
    pub async fn lock_and_delete_if_empty(&self) -> ProviderResult<()> {
        let _template_guard = self.template_lock.lock().await;
        self.delete_if_empty().await
    }

    /// Deletes the stack if nothing is left in it. The caller must hold `template_lock`.
    async fn delete_if_empty(&self) -> ProviderResult<()> {
        if self.wait_until_idle().await?.is_some_and(|stack| stack.is_empty()) {
            self.with_context(self.driver().delete().await)?;
        }
        Ok(())
    }
}
