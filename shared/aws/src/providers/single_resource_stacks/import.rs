//! Imports an existing resource into a single-resource stack with a change set. Start with
//! `SingleResourceStacks::import`.

use std::time::Duration;

use cdkd_core::digest::Digest;
use cdkd_core::direct_calls::Operation;
use cdkd_core::name::ResourceType;
use cdkd_core::provider::single_resource_stack::{self, import_of, template_of_import};
use cdkd_core::provider::{Intent, ProviderResult};
use cdkd_core::stack_plan::import_template::properties_with_placeholders;
use cdkd_core::state::ResourceState;
use cdkd_http::stacks::{ChangeSetKind, ChangeSetState, StackSettings};
use serde_json::Value;

use super::SingleResourceStacks;
use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::{settings, system};

/// The name of the change set that imports a resource into its stack.
const IMPORT_CHANGE_SET: &str = "import";

impl SingleResourceStacks<'_> {
    /// Imports an existing resource into a single-resource stack, so that CloudFormation can update it. Does nothing if it is imported
    /// already. `state` is the current state of the resource. Returns the name of the stack.
    pub async fn import(
        &self,
        intent: &Intent,
        desired: &Value,
        state: &ResourceState,
    ) -> ProviderResult<String> {
        let type_name = &intent.type_name;
        let name = &self.stack_name_for_import(intent, desired, state);

        // Each round takes the next step that the stack's status calls for: create the change set, execute it, or wait.
        while self.has_time() {
            let description = self.describe(name).await?;
            // A stack that does not exist counts as deleted.
            match description["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE") {
                "DELETE_COMPLETE" => self.create_import_change_set(name, intent, desired, state).await?,
                "REVIEW_IN_PROGRESS" => self.execute_import_change_set(name, type_name).await?,
                "IMPORT_IN_PROGRESS" | "IMPORT_ROLLBACK_IN_PROGRESS" | "DELETE_IN_PROGRESS" => {}
                "IMPORT_ROLLBACK_COMPLETE" | "ROLLBACK_COMPLETE" => {
                    let reason = self.failure_reason(name, Operation::Create).await;
                    self.delete_empty_stack(name).await;
                    return cannot_import(type_name, reason);
                }
                // Any other status, such as `IMPORT_COMPLETE`, means that the stack has the resource.
                _ => return Ok(name.clone()),
            }
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
        }

        // The status 500 makes the error retryable, so the next invocation goes on from here.
        let message = "CloudFormation is still working on the import. The next attempt continues from there";
        Err(refused(&Failure::new(500, "CannotImport", message), &import_action_text(type_name)))
    }

    /// Returns the name of the stack into which a resource is imported. It depends only on the resource, so that a retry finds the same
    /// stack.
    fn stack_name_for_import(&self, intent: &Intent, desired: &Value, state: &ResourceState) -> String {
        if let Some(fixed_name) = single_resource_stack::fixed_stack_name(&intent.type_name, desired) {
            return fixed_name.to_owned();
        }
        let identifier_digest: String =
            Digest::compute(state.id().as_bytes()).to_string().chars().take(8).collect();
        single_resource_stack::name(&self.key.stack, &intent.address, &identifier_digest)
    }

    async fn create_import_change_set(
        &self,
        name: &str,
        intent: &Intent,
        desired: &Value,
        state: &ResourceState,
    ) -> ProviderResult<()> {
        let Intent { type_name, address: logical_id, .. } = intent;
        let Some(resource) = import_of(logical_id, state) else {
            let message = format!(
                "to update this type, cdkd has to import the resource into a \
                 CloudFormation stack, but the identifier of `{logical_id}` is not \
                 known. To replace the resource with a new, empty one instead, add \
                 `--recreate`"
            );
            return cannot_import(type_name, message);
        };
        // The import may apply the template to the resource, so the template must not have placeholders for secrets.
        if let Some(property) = properties_with_placeholders(state, desired).first() {
            let message = format!(
                "{property} of `{logical_id}` contains a secret that a CloudFormation \
                 template cannot refer to, and cdkd can update this type only through \
                 CloudFormation. To replace the resource with a new, empty one instead, add \
                 `--recreate`"
            );
            return cannot_import(type_name, message);
        }

        let template = self.template_source(name, &template_of_import(logical_id, state)).await?;
        let kind = ChangeSetKind::Import(&[resource]);
        let created = self
            .driver_with_role(name)
            .create_change_set(IMPORT_CHANGE_SET, kind, template, &StackSettings::default())
            .await;
        created.map(drop).map_err(|failure| refused(&failure, &import_action_text(type_name)))
    }

    /// Waits for the change set of an import, and executes it if it is ready. If it has failed, the empty stack is deleted.
    async fn execute_import_change_set(&self, name: &str, type_name: &ResourceType) -> ProviderResult<()> {
        let doing = import_action_text(type_name);
        let change_set_state =
            self.driver(name).wait_for_change_set(IMPORT_CHANGE_SET, || self.has_time()).await;
        match change_set_state.map_err(|failure| refused(&failure, &doing))? {
            ChangeSetState::Created(description) if description["ExecutionStatus"] == "AVAILABLE" => {
                let begun = self.driver(name).execute_change_set(IMPORT_CHANGE_SET).await;
                begun.map_err(|failure| refused(&failure, &doing))
            }
            ChangeSetState::NoChanges { reason } | ChangeSetState::Failed { reason } => {
                let reason = self.explain(name, Some(IMPORT_CHANGE_SET), reason).await;
                self.delete_empty_stack(name).await;
                cannot_import(type_name, reason)
            }
            ChangeSetState::Created(_) | ChangeSetState::Pending => Ok(()),
        }
    }

    /// Deletes an empty stack. A failure is only logged, because it merely leaves the name of the stack in use.
    async fn delete_empty_stack(&self, name: &str) {
        if let Err(failure) = self.driver(name).delete().await {
            tracing::warn!(
                name,
                error = failure.message,
                "an empty CloudFormation stack that cdkd created could not be deleted; you \
                can delete it yourself"
            );
        }
    }
}

/// Returns the words that complete the message "could not …" of a failed import.
fn import_action_text(type_name: &ResourceType) -> String {
    format!("import a resource of type {type_name} into CloudFormation, through which cdkd changes it")
}

/// Fails an import with an error that is not retried.
fn cannot_import<T>(type_name: &ResourceType, message: String) -> ProviderResult<T> {
    Err(refused(&Failure::new(400, "CannotImport", message), &import_action_text(type_name)))
}
