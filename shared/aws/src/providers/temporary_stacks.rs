//! Updates or deletes a resource through a [temporary stack](cdkd_core::provider::temporary_stack): cdkd imports the resource into a
//! new CloudFormation stack, lets CloudFormation change it, and deletes the stack again.
//!
//! The core's [`Stage`] decides the next step from the status of the stack, and this module sends the request for it. Each request may
//! be repeated, so another invocation can resume at any point.

use cdkd_core::assembly::stack_policy::ONLY_MODIFY;
use cdkd_core::direct_calls::Operation;
use cdkd_core::protocol::stack_update::{Action, Stage};
use cdkd_core::provider::temporary_stack::{CANNOT_IMPORT, TemporaryStack};
use cdkd_core::provider::{ProviderResult, Refused, refusal};
use cdkd_http::Failure;
use cdkd_http::stacks::{ChangeSetKind, ChangeSetState, StackMessage, StackSettings, UpdateOptions};
use serde_json::Value;

use super::cloud_control::refused;
use super::single_resource_stacks::SingleResourceStacks;

const CHANGE_SET_NAME: &str = "import";

/// One update or delete through CloudFormation.
pub struct StackUpdate<'a> {
    pub stacks: SingleResourceStacks<'a>,
    pub stack: TemporaryStack,
    pub client_token: &'a str,
}

impl StackUpdate<'_> {
    /// Refuses the call if cdkd may not describe the stack, because it could then not follow the progress.
    pub async fn check_access(&self) -> ProviderResult<()> {
        match self.stacks.describe(&self.stack.name).await {
            Err(error) if !error.is_retryable() => Err(refusal(CANNOT_IMPORT, &error.message)),
            result => result.map(drop),
        }
    }

    /// Takes the next step. Returns the stage after it, or `None` if the call has ended. The caller stores that stage
    /// in the journal and calls this again.
    ///
    /// Most steps do not change the stage. For example, an update is in `Stage::Changing` from the import until
    /// `UPDATE_COMPLETE`, and only the status of the stack shows how far it is.
    pub async fn advance(&self, stage: &Stage) -> ProviderResult<Option<Stage>> {
        let stack_name = &self.stack.name;
        let description = self.stacks.describe(stack_name).await?;
        let status = status_of(&description);

        let request_result = match stage.next(status) {
            Action::End => return Ok(None),
            // The `Note…` actions change nothing in AWS, and only advance the stage.
            // For a delete, the import is complete, and deleting the stack will now delete the resource.
            Action::NoteImport => return Ok(Some(Stage::Deleting)),
            Action::NoteSuccess => return Ok(Some(Stage::Changed)),
            Action::NoteFailure => {
                // In any stage but `Deleting`, the import or the update has failed.
                let operation = if *stage == Stage::Deleting { Operation::Delete } else { Operation::Update };
                let reason = self.stacks.failure_reason(stack_name, operation).await;
                return Ok(Some(Stage::failed(status, reason)));
            }
            // A refusal of this request is an error, and does not lead to `Stage::Failed`. So the call stays open in
            // the journal, and the next run deletes the stack.
            Action::DeleteStack => {
                self.delete(status).await?;
                return Ok(Some(stage.clone()));
            }
            Action::Wait => Ok(()),
            Action::CreateChangeSet => self.create_change_set().await,
            Action::ExecuteChangeSet => self.execute_change_set().await,
            Action::Update => self.update().await,
        };

        match request_result {
            Ok(()) => Ok(Some(stage.clone())),
            Err(error) if error.is_retryable() => Err(error),
            Err(error) => self.stage_after_refusal(stage, &description, &error).await.map(Some),
        }
    }

    /// Returns the stage after CloudFormation has refused a request. `description_before` shows the stack before that
    /// request. A refusal because there is nothing to update counts as a successful update.
    async fn stage_after_refusal(
        &self,
        stage: &Stage,
        description_before: &Value,
        error: &Refused,
    ) -> ProviderResult<Stage> {
        if StackMessage::parse(&error.message) == StackMessage::NoUpdates {
            return Ok(Stage::Changed);
        }
        // If the status has changed, an earlier try of the same request has probably arrived. For example, the stack is
        // `UPDATE_IN_PROGRESS` now, and CloudFormation has refused a second update. The call then goes on.
        let description_now = self.stacks.describe(&self.stack.name).await?;
        if description_now["StackStatus"] != description_before["StackStatus"] {
            return Ok(stage.clone());
        }
        Ok(Stage::failed(status_of(description_before), error.message.clone()))
    }

    async fn create_change_set(&self) -> ProviderResult<()> {
        let TemporaryStack { name, resource, old_template, .. } = &self.stack;
        let template = self.stacks.template_source(name, old_template).await?;
        let kind = ChangeSetKind::Import(std::slice::from_ref(resource));

        let created = self
            .stacks
            .driver_with_role(name)
            .create_change_set(CHANGE_SET_NAME, kind, template, &StackSettings::default())
            .await;
        self.with_context(created, "create").map(drop)
    }

    /// Executes the change set of the import if it is ready, and otherwise does nothing. Fails if the change set has
    /// failed.
    async fn execute_change_set(&self) -> ProviderResult<()> {
        let name = &self.stack.name;
        let driver = self.stacks.driver(name);

        // Without time, `wait_for_change_set` does not wait. The caller polls again after it has stored the stage.
        let has_time = || false;
        let change_set_state = driver.wait_for_change_set(CHANGE_SET_NAME, has_time).await;
        match self.with_context(change_set_state, "describe")? {
            ChangeSetState::Created(description) if description["ExecutionStatus"] == "AVAILABLE" => {
                self.with_context(driver.execute_change_set(CHANGE_SET_NAME).await, "import into")
            }
            ChangeSetState::Created(_) | ChangeSetState::Pending => Ok(()),
            ChangeSetState::NoChanges { reason } | ChangeSetState::Failed { reason } => {
                Err(refusal(CANNOT_IMPORT, &self.stacks.explain(name, Some(CHANGE_SET_NAME), reason).await))
            }
        }
    }

    /// Begins the update of the imported resource. The stack policy keeps CloudFormation from replacing the resource.
    async fn update(&self) -> ProviderResult<()> {
        let TemporaryStack { name, new_template, may_roll_back, .. } = &self.stack;
        let template = self.stacks.template_source(name, new_template).await?;
        let options = UpdateOptions {
            policy_during_update: Some(ONLY_MODIFY),
            disables_rollback: !may_roll_back,
            ..UpdateOptions::default()
        };

        let driver = self.stacks.driver_with_role(name).with_client_token(self.client_token);
        self.with_context(driver.update(template, &StackSettings::default(), options).await, "update")
            .map(drop)
    }

    /// Begins to delete the stack. The `DeletionPolicy` in the template decides about the resource: it is `Retain` for
    /// an update, and `Delete` for a delete. If an earlier delete of the stack has failed, the resource is retained in
    /// any case, so that the stack can still be deleted.
    async fn delete(&self, status: &str) -> ProviderResult<()> {
        let retained_logical_id =
            (status == "DELETE_FAILED").then_some(self.stack.resource.logical_id.as_str());
        let deleted = self.stacks.driver(&self.stack.name).delete_retaining(retained_logical_id).await;
        self.with_context(deleted, "delete")
    }

    /// Converts a failed request into an error that says what cdkd tried to do.
    fn with_context<T>(&self, response: Result<T, Failure>, verb: &str) -> ProviderResult<T> {
        response.map_err(|failure| {
            refused(&failure, &format!("{verb} the temporary CloudFormation stack `{}`", self.stack.name))
        })
    }
}

/// Returns the status in the description of a stack. A stack that does not exist has no status, and counts as deleted.
fn status_of(description: &Value) -> &str {
    description["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE")
}
