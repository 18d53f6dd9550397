//! The basic CloudFormation calls on one stack, such as describe, wait, delete and reading the template.
//!
//! All steps of a release, which returns a stack from cdkd to CloudFormation, build on them. They turn failures into errors that name the
//! stack.

use std::time::Duration;

use aws_sdk_cloudformation::types::{Stack, TemplateStage};
use cdkd_core::protocol::stack_events::StackOperation;
use cdkd_core::protocol::stack_status::is_busy;
use cdkd_core::template::for_cloudformation::{MAX_TEMPLATE_BODY_BYTES, in_ascii};
use cdkd_http::Failure;
use cdkd_http::stacks::{StackDriver, StackMessage, TemplateSource};
use cdkd_http::validation::{FailedOperation, explain};
use serde_json::Value;

use super::{ReleasedStack, refused};
use crate::error::{Error, Result};
use crate::stack_events::failure_reasons;

/// The time between two polls.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

impl ReleasedStack<'_> {
    pub(super) fn driver(&self) -> StackDriver {
        self.client.stack_driver(&self.region, &self.name)
    }

    /// Returns the stack, or `None` if there is no such stack.
    pub(super) async fn describe(&self) -> Result<Option<Stack>> {
        let found = match self.api.describe_stacks().stack_name(&self.name).send().await {
            Ok(response) => response.stacks.unwrap_or_default().into_iter().next(),
            Err(error) => match Failure::from_sdk(&error) {
                failure if failure.stack_message() == StackMessage::NoSuchStack => None,
                failure => return Err(Error::from_failure(failure, &format!("describe the stack {self}"))),
            },
        };
        Ok(found.filter(|stack| status(stack) != "DELETE_COMPLETE"))
    }

    /// Waits until no operation is in progress on the stack. Returns `None` if there is no such stack.
    pub(super) async fn wait_until_idle(&self) -> Result<Option<Stack>> {
        loop {
            let Some(stack) = self.describe().await? else { return Ok(None) };
            if !is_busy(status(&stack)) {
                return Ok(Some(stack));
            }
            let waited = self.driver().wait().await;
            waited.map_err(|failure| Error::from_failure(failure, &format!("describe the stack {self}")))?;
        }
    }

    /// Returns the template as it was written, before any macro has run. `None` means that it is not JSON, for example
    /// because it is YAML. A missing stack is an error.
    pub(super) async fn template(&self) -> Result<Option<Value>> {
        self.template_at(TemplateStage::Original).await
    }

    pub(super) async fn template_at(&self, stage: TemplateStage) -> Result<Option<Value>> {
        let found = self.api.get_template().stack_name(&self.name).template_stage(stage).send().await;
        let found =
            found.map_err(|error| Error::from_sdk(&error, &format!("read the template of {self}")))?;
        Ok(serde_json::from_str(found.template_body().unwrap_or_default()).ok())
    }

    /// Deletes the stack. Callers make sure that its resources are retained or unused.
    pub(super) async fn delete(&self) -> Result<()> {
        let deleted = self.driver().delete().await;
        deleted.map_err(|failure| Error::from_failure(failure, &format!("delete the stack {self}")))?;
        match self.wait_until_idle().await? {
            None => Ok(()),
            Some(remaining_stack) => {
                let message = format!(
                    "the release has stopped, because it could not delete the CloudFormation stack \
                     {self}, which it no longer needs. That stack is {}. Deleting it keeps all \
                     resources that your app uses",
                    status(&remaining_stack)
                );
                let hint = "correct the cause that the stack's events show, and run the same command again";
                Err(refused(message).hint(hint))
            }
        }
    }

    /// Turns the termination protection on.
    pub(super) async fn enable_termination_protection(&self) -> Result<()> {
        let protected = self.driver().set_termination_protection(true).await;
        protected.map_err(|failure| Error::from_failure(failure, &format!("protect {self}")))
    }

    pub(super) async fn set_policy(&self, policy: &str) -> Result<()> {
        let set = self.driver().set_policy(policy).await;
        set.map_err(|failure| Error::from_failure(failure, &format!("set the stack policy of {self}")))
    }

    /// Uploads a template, and returns its URL.
    pub(super) async fn upload(&self, template: &Value) -> Result<String> {
        let client = self.client;
        let bucket = client.bucket("uploads");
        let object_key = format!("released/{}/{}.json", self.region, self.name);
        let put =
            client.s3.put_object().bucket(&bucket).key(&object_key).expected_bucket_owner(&client.account);
        let sent = put.body(in_ascii(template).into_bytes().into()).send().await;
        sent.map_err(|error| client.explain(Failure::from_sdk(&error), &format!("write to `{bucket}`")))?;
        Ok(client.object_url(&bucket, &object_key))
    }

    /// Returns a template in the form for a request: inline if it is small enough, and otherwise as the URL of an upload.
    pub(super) async fn template_source(&self, template: &Value) -> Result<TemplateSource> {
        let text = in_ascii(template);
        if text.len() <= MAX_TEMPLATE_BODY_BYTES {
            return Ok(TemplateSource::Body(text));
        }
        Ok(TemplateSource::Url(self.upload(template).await?))
    }

    /// Returns why the last operation on the stack has failed.
    pub(super) async fn last_failure_reasons(&self) -> String {
        let events = self.api.describe_stack_events().stack_name(&self.name).send().await;
        let events = events.ok().and_then(|events| events.stack_events).unwrap_or_default();

        let failed_operation = FailedOperation { region: &self.region, stack: &self.name, change_set: None };
        let mut reasons =
            failure_reasons(&self.client.config, failed_operation, StackOperation::Change, &events).await;
        reasons.truncate(3);
        reasons.join("; ")
    }

    /// Adds details to a vague failure reason of this stack, with [`explain`].
    pub(super) async fn explain(&self, change_set: Option<&str>, reason: String) -> String {
        let operation = FailedOperation { region: &self.region, stack: &self.name, change_set };
        explain(&self.client.config, operation, reason).await
    }
}

pub(super) fn status(stack: &Stack) -> &str {
    stack.stack_status().map_or("", |status| status.as_str())
}

/// Whether the stack is an empty one that CloudFormation has created for a change set that has not been executed.
pub(super) fn is_in_review(stack: &Stack) -> bool {
    status(stack) == "REVIEW_IN_PROGRESS"
}

/// Whether the status is one with which a successful import can end. An import without resources is a create, or for a
/// proxy stack an update (see `prepare_import`), so those statuses count too.
pub(super) fn has_status_of_successful_import(stack: &Stack) -> bool {
    ["CREATE_COMPLETE", "IMPORT_COMPLETE", "UPDATE_COMPLETE"].contains(&status(stack))
}
