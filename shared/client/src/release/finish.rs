//! The last step of a release: a stack that has imported its resources gets the template of the app.

use cdkd_core::assembly::stack_policy::{self, ALLOW_ALL};
use cdkd_core::release;
use cdkd_core::release::{Deployed, InlinePolicy};
use cdkd_http::stacks::{StackSettings, UpdateOptions};
use serde_json::{Value, json};

use super::change_sets::{change_set_name, deployed_settings, previous_settings, refuse_replacements};
use super::stack::status;
use super::{ReleasedStack, refused};
use crate::error::{Error, Result};

impl ReleasedStack<'_> {
    /// Imports what CloudFormation has in other stacks, and gives the stack the template that was deployed. Its nested stacks have
    /// theirs already.
    pub(super) async fn finish(&self) -> Result<()> {
        let Some(mut template) = self.template().await? else { return Ok(()) };
        let Some(deployed) = Deployed::from_template(&template) else {
            return self.repeat_failed_update(&template).await;
        };
        self.set_policy(ALLOW_ALL).await?;
        let mut resources = Vec::new();
        for moved in deployed.missing(&template.clone()) {
            let other = self.client.released(&self.region, &moved.stack);
            let mut resource = moved.resource.clone();
            let mut definition = moved.definition.clone();
            if moved.is_nested() {
                let found = other.wait_until_idle().await?.and_then(|found| found.stack_id);
                resource.identifier.insert("StackId".to_owned(), found.unwrap_or_default());
                let of_nested = other.template().await?.unwrap_or_default();
                definition["Properties"]["TemplateURL"] = json!(other.upload(&of_nested).await?);
            } else {
                other.give_up().await?;
            }
            template["Resources"][&resource.logical_id] = definition;
            resources.push(resource);
        }
        if !resources.is_empty() {
            self.import(&template, &resources).await?;
        }
        self.set_policy(&release::policy_after_release(&template)?).await?;
        for unused in &deployed.unused {
            let unused = self.client.released(&self.region, unused);
            if unused.wait_until_idle().await?.is_some() {
                unused.delete().await?;
            }
        }
        let template = deployed.template_after(&template);
        // If an update has failed, CloudFormation has some of the policies already.
        let has_failed = self.wait_until_idle().await?.is_some_and(|found| status(&found) == "UPDATE_FAILED");
        let policies = if has_failed { &[] } else { deployed.policies.as_slice() };
        self.send_update(&template, deployed_settings(&deployed), policies).await
    }

    /// Continues if the last update has failed.
    async fn repeat_failed_update(&self, template: &Value) -> Result<()> {
        let Some(found) = self.wait_until_idle().await?.filter(|found| status(found) == "UPDATE_FAILED")
        else {
            self.restore_statements(template).await?;
            return self.delete_copies(template).await;
        };
        self.send_update(template, previous_settings(&found, template), &[]).await
    }

    async fn send_update(
        &self,
        template: &Value,
        settings: StackSettings,
        policies: &[InlinePolicy],
    ) -> Result<()> {
        let change_set = &change_set_name();
        let changes = self.change_set(change_set, template, settings.clone()).await?;
        self.discard(change_set).await?;
        refuse_replacements(self, &changes).map_err(|error| {
            error.hint("CloudFormation manages the stack now: set the current physical names in the app, and run `cdk deploy --no-rollback`")
        })?;

        // A change set cannot know the values of new resources, and takes no stack policy. All that leaves is retained, or is a
        // placeholder of cdkd.
        let options = UpdateOptions {
            policy_during_update: Some(stack_policy::NO_REPLACEMENT),
            // A rollback would delete what the update has created. Among this are policies that have taken the places of others.
            disables_rollback: true,
            ..UpdateOptions::default()
        };
        let source = self.source(template).await?;

        self.set_aside(policies).await?;
        let executed = self.driver().update(source, &settings, options).await;
        executed.map_err(|failure| Error::from_failure(failure, &format!("give {self} its template")))?;
        let found = self.wait_until_idle().await?;
        let reached = found.as_ref().map(status).unwrap_or_default();
        self.restore_statements(template).await?;
        self.delete_copies(template).await?;
        if reached == "UPDATE_COMPLETE" {
            return Ok(());
        }
        let reasons = self.reasons().await;
        let message = format!(
            "CloudFormation imported {self}, but could not update it with the app's template ({reached}): {reasons}"
        );
        let hint = "CloudFormation manages the stack now. Correct the cause, and run the same command again. If the fix is in the \
             app, such as a custom resource that has to accept a second `Create`, run `cdk deploy --no-rollback` instead. Do not \
             roll the stack back in CloudFormation, because that deletes policies that are in use";
        Err(refused(message).hint(hint))
    }
}
