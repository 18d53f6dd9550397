//! The last step of a release, which returns a stack from cdkd to CloudFormation.
//!
//! By now, CloudFormation has imported the resources under a temporary template, the *import template*, and cdkd has
//! deleted its state record. This step updates the stack to the app's real template. It can be repeated after a
//! failure. `Client::finish_release` calls `finish` for each nested stack, and then for the root stack.
//!
//! The metadata of the temporary template has all that this step needs (`Deployed`). A *helper stack* is a CloudFormation stack through
//! which cdkd has provisioned a single resource.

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
    /// Moves nested stacks and the resources of cdkd's helper stacks into this stack, and then updates it to the app's template. The nested
    /// stacks must have been finished before.
    pub(super) async fn finish(&self) -> Result<()> {
        let Some(mut template) = self.template().await? else { return Ok(()) };
        // Only the temporary template has metadata on what cdkd has deployed. Without it, the stack has the app's
        // template already, as after an earlier attempt.
        let Some(deployed) = Deployed::from_template(&template) else {
            return self.resume_after_update(&template).await;
        };

        // `Target::import` has left a stack policy that denies all updates. It is lifted for the remaining imports, and
        // then replaced by one that guards only the resources that the release has listed as protected, if any.
        self.set_policy(ALLOW_ALL).await?;
        self.import_from_other_stacks(&deployed, &mut template).await?;
        self.set_policy(&release::policy_after_release(&template)?).await?;
        self.delete_unused_helper_stacks(&deployed).await?;

        // In this form of the app's template, nested stacks keep the `TemplateURL` with which they were imported. Its
        // metadata names the inline policies whose temporary copies have to be deleted after the update.
        let app_template = deployed.final_template(&template);
        // After a failed update, CloudFormation has already created some of the inline policies, so they are not set aside again.
        let has_failed = self.wait_until_idle().await?.is_some_and(|found| status(&found) == "UPDATE_FAILED");
        let policies_to_set_aside = if has_failed { &[] } else { deployed.policies.as_slice() };
        self.send_update(&app_template, deployed_settings(&deployed), policies_to_set_aside).await
    }

    /// Imports what is still in stacks of its own, and adds it to the temporary `template`. That is each nested stack as a whole, and the
    /// one resource of each helper stack.
    async fn import_from_other_stacks(&self, deployed: &Deployed, template: &mut Value) -> Result<()> {
        let mut resources_to_import = Vec::new();
        // `moved_not_yet_imported` leaves out what an earlier attempt has already imported.
        for moved in deployed.moved_not_yet_imported(template) {
            let source_stack = self.client.released_stack(&self.region, &moved.stack);
            let mut resource = moved.resource.clone();
            let mut definition = moved.definition.clone();
            if moved.is_nested() {
                let nested_stack_id =
                    source_stack.wait_until_idle().await?.and_then(|nested| nested.stack_id);
                resource.identifier.insert("StackId".to_owned(), nested_stack_id.unwrap_or_default());
                let nested_template = source_stack.template().await?.unwrap_or_default();
                definition["Properties"]["TemplateURL"] = json!(source_stack.upload(&nested_template).await?);
            } else {
                // A resource can belong to only one stack, so the helper stack has to give it up before the import.
                source_stack.delete_retaining_resources().await?;
            }
            template["Resources"][&resource.logical_id] = definition;
            resources_to_import.push(resource);
        }

        if !resources_to_import.is_empty() {
            self.import(template, &resources_to_import).await?;
        }
        Ok(())
    }

    /// Deletes the helper stacks whose resources are not moved, because the update creates those resources again.
    async fn delete_unused_helper_stacks(&self, deployed: &Deployed) -> Result<()> {
        for helper_name in &deployed.unused {
            let helper_stack = self.client.released_stack(&self.region, helper_name);
            if helper_stack.wait_until_idle().await?.is_some() {
                helper_stack.delete().await?;
            }
        }
        Ok(())
    }

    /// Handles a stack that already has the app's template, and repeats the update if it failed. Otherwise it only does what follows an
    /// update: it restores lost statements of ECR repository policies, and deletes the temporary copies of inline policies.
    async fn resume_after_update(&self, template: &Value) -> Result<()> {
        let description = self.wait_until_idle().await?;
        let Some(failed_stack) = description.filter(|found| status(found) == "UPDATE_FAILED") else {
            self.restore_repository_statements(template).await?;
            return self.delete_policy_copies(template).await;
        };
        self.send_update(template, previous_settings(&failed_stack, template), &[]).await
    }

    /// Updates the stack with a template, unless that would replace a resource. `policies` are the IAM inline policies that the update
    /// creates again. They are first *set aside*: moved to temporary names, so that their own names are free.
    async fn send_update(
        &self,
        template: &Value,
        settings: StackSettings,
        policies: &[InlinePolicy],
    ) -> Result<()> {
        // The change set is only a preview, and is never executed.
        let change_set = &change_set_name();
        let changes = self.preview_update(change_set, template, settings.clone()).await?;
        self.delete_change_set(change_set).await?;
        refuse_replacements(self, &changes).map_err(|error| {
            error.hint(
                "nothing was replaced, and CloudFormation manages the stack now. To avoid the replacement, \
             set the current physical names of these resources in the app, and run `cdk deploy \
             --no-rollback`",
            )
        })?;

        // This is a direct update, because a change set cannot know the values of new resources, and accepts no stack policy. Every
        // resource that leaves the template is retained, or is a placeholder of cdkd.
        let options = UpdateOptions {
            policy_during_update: Some(stack_policy::NO_REPLACEMENT),
            // A rollback would delete what the update has created, including policies that have replaced the original ones.
            disables_rollback: true,
            ..UpdateOptions::default()
        };
        let source = self.template_source(template).await?;

        self.set_policies_aside(policies).await?;
        let sent = self.driver().update(source, &settings, options).await;
        sent.map_err(|failure| Error::from_failure(failure, &format!("give {self} its template")))?;

        let found = self.wait_until_idle().await?;
        let final_status = found.as_ref().map_or_default(status);
        self.restore_repository_statements(template).await?;
        self.delete_policy_copies(template).await?;
        if final_status == "UPDATE_COMPLETE" {
            return Ok(());
        }

        let reasons = self.last_failure_reasons().await;
        let message = format!(
            "CloudFormation imported {self}, but could not update it with the app's template ({final_status}): {reasons}"
        );
        let hint = "CloudFormation manages the stack now. Correct the cause, and run the same command again. If the fix is in the \
             app, such as a custom resource that has to accept a second `Create`, run `cdk deploy --no-rollback` instead. Do not \
             roll the stack back in CloudFormation, because that deletes policies that are in use";
        Err(refused(message).hint(hint))
    }
}
