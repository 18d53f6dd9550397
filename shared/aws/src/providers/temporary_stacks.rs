//! The requests of a call in a [temporary stack](cdkd_core::provider::temporary_stack). Each of them may be repeated.

use cdkd_core::assembly::stack_policy::ONLY_MODIFY;
use cdkd_core::protocol::stack_update::{Action, Stage};
use cdkd_core::provider::temporary_stack::{CANNOT_IMPORT, TemporaryStack};
use cdkd_core::provider::{ProviderResult, refusal};
use cdkd_core::services::Operation;
use serde_json::{Value, json};

use super::cloud_control::refused;
use super::single_resource_stacks::SingleResourceStacks;
use crate::references::cloudformation::CAPABILITIES;

const CHANGE_SET: &str = "import";

/// One update or delete through CloudFormation.
pub struct StackUpdate<'a> {
    pub stacks: SingleResourceStacks<'a>,
    pub stack: TemporaryStack,
    pub client_token: &'a str,
}

impl StackUpdate<'_> {
    /// Refuses the call if nobody could follow it.
    pub async fn check_access(&self) -> ProviderResult<()> {
        match self.stacks.find(&self.stack.name).await {
            Err(refused) if !refused.may_pass() => Err(refusal(CANNOT_IMPORT, &refused.message)),
            found => found.map(drop),
        }
    }

    /// Makes the next request. Returns the stage after it, or `None` if the call has ended.
    pub async fn advance(&self, stage: &Stage) -> ProviderResult<Option<Stage>> {
        let name = &self.stack.name;
        let found = self.stacks.find(name).await?;
        let status = found["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE");

        let sent = match stage.next(status) {
            Action::End => return Ok(None),
            Action::NoteImport => return Ok(Some(Stage::Deleting)),
            Action::NoteSuccess => return Ok(Some(Stage::Changed)),
            Action::NoteFailure => {
                let operation = if *stage == Stage::Deleting { Operation::Delete } else { Operation::Update };
                return Ok(Some(Stage::failed(status, self.stacks.reason(name, operation).await)));
            }
            // If this fails, the call stays open, so that the next run deletes the stack.
            Action::DeleteStack => return self.delete(status).await.map(|()| Some(stage.clone())),
            Action::Wait => Ok(()),
            Action::CreateChangeSet => self.create_change_set().await,
            Action::ExecuteChangeSet => self.execute_change_set().await,
            Action::Update => self.update().await,
        };

        let Err(refused) = sent else { return Ok(Some(stage.clone())) };
        if refused.may_pass() {
            return Err(refused);
        }
        if refused.message.contains("No updates are to be performed") {
            return Ok(Some(Stage::Changed));
        }
        // An earlier try of the same request may have arrived.
        if self.stacks.find(name).await?["StackStatus"] != found["StackStatus"] {
            return Ok(Some(stage.clone()));
        }
        Ok(Some(Stage::failed(status, refused.message)))
    }

    async fn create_change_set(&self) -> ProviderResult<()> {
        let input = json!({
            "ChangeSetName": CHANGE_SET, "ChangeSetType": "IMPORT", "ResourcesToImport": [self.stack.resource],
        });
        self.send_template("CreateChangeSet", &self.stack.old_template, input).await
    }

    async fn execute_change_set(&self) -> ProviderResult<()> {
        let change_set = json!({ "ChangeSetName": CHANGE_SET });
        let found = self.ask("DescribeChangeSet", change_set.clone()).await?;

        if found["Status"] == "FAILED" {
            let reason = found["StatusReason"].as_str().unwrap_or_default().to_owned();
            let reason = self.stacks.explain(&self.stack.name, Some(CHANGE_SET), reason).await;
            return Err(refusal(CANNOT_IMPORT, &reason));
        }
        if found["ExecutionStatus"] == "AVAILABLE" {
            self.ask("ExecuteChangeSet", change_set).await?;
        }
        Ok(())
    }

    async fn update(&self) -> ProviderResult<()> {
        let input = json!({
            "ClientRequestToken": self.client_token, "StackPolicyDuringUpdateBody": ONLY_MODIFY,
            "DisableRollback": !self.stack.may_roll_back,
        });
        self.send_template("UpdateStack", &self.stack.new_template, input).await
    }

    async fn delete(&self, status: &str) -> ProviderResult<()> {
        let mut input = json!({});
        if status == "DELETE_FAILED" {
            input["RetainResources"] = json!([self.stack.resource["LogicalResourceId"]]);
        }
        self.ask("DeleteStack", input).await.map(drop)
    }

    async fn send_template(
        &self,
        action: &'static str,
        template: &Value,
        mut input: Value,
    ) -> ProviderResult<()> {
        let (parameter, source) = self.stacks.source(&self.stack.name, template).await?;

        input[parameter] = json!(source);
        input["Capabilities"] = json!(CAPABILITIES);
        input["RoleARN"] = json!(self.stacks.invocation.settings.exec_role);
        self.ask(action, input).await.map(drop)
    }

    async fn ask(&self, action: &'static str, mut input: Value) -> ProviderResult<Value> {
        let name = &self.stack.name;
        input["StackName"] = json!(name);

        let response = self.stacks.ask(action, input).await;
        response
            .map_err(|failure| refused(&failure, &format!("call {action} for the temporary stack `{name}`")))
    }
}
