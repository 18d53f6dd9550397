//! Updates the template of a CloudFormation stack during an adoption (for example to add `DeletionPolicy: Retain`), and makes sure
//! that the update changes none of its resources.
//!
//! Sending back the template that CloudFormation returns is not always harmless: it has lost its [non-ASCII characters](texts), and
//! [parameters from Parameter Store](pins) are read again in each update. So a change set must first show that no property changes.
//!
//! Start with `Update::begin`. The part `preview` creates and reads the change set.

mod preview;

use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::{Parameter, Stack, Tag};
use cdkd_core::assembly::stack_policy::{self, ALLOW_ALL, ONLY_MODIFY};
use cdkd_core::name::Region;
use cdkd_core::run::Run;
use cdkd_core::template::for_cloudformation::{pins, retained, texts};
use cdkd_core::{Code, Error, Result};
use cdkd_http::stacks::{StackDriver, StackSettings, TemplateSource, UpdateOptions};
use serde_json::Value;

use super::{
    IN_FLIGHT, describe, list_resources, nested_stacks, read_policy, read_template, ssm_parameter_values,
};
use crate::clients::failure::Failure;
use crate::references::cloudformation::CloudFormation;
use crate::tasks::try_concurrently;

/// An update of one stack.
pub(super) struct Update<'u> {
    pub region: &'u Region,
    pub cloudformation: &'u CloudFormation,
    pub client: &'u Client,
    pub run: &'u Run,
    pub stack: &'u Stack,
    /// The app's strings with non-ASCII characters, which CloudFormation returns with question marks in their place.
    pub texts: &'u [String],
}

/// Why CloudFormation does not accept a template.
pub(super) struct Refusal(pub String);

/// What a change set shows.
enum Preview {
    /// No property changes. The change set still exists, so the caller has to execute or delete it.
    Harmless {
        change_set: String,
        /// Whether the change set lists no resource at all. CloudFormation may refuse to execute such a change set.
        is_empty: bool,
    },
    /// These properties would change, such as `Instance.ImageId`. A resource that would be added or removed is listed
    /// by its logical id alone. The change set has been deleted.
    Changes(Vec<String>),
    Refused(Refusal),
}

impl Update<'_> {
    fn name(&self) -> &str {
        self.stack.stack_name().unwrap_or_default()
    }

    fn id(&self) -> &str {
        self.stack.stack_id().unwrap_or_default()
    }

    fn driver(&self) -> StackDriver {
        self.cloudformation.driver(self.region, self.id())
    }

    /// Returns the words that complete the message "could not …".
    fn action_description(&self) -> String {
        format!("update the CloudFormation stack `{}`", self.name())
    }

    /// Begins the update and returns `None`, or returns why CloudFormation refuses the template.
    ///
    /// A change set always comes first, to show that no property changes. Usually that change set is executed. In three
    /// cases it is deleted, and `update_directly` makes the update:
    ///
    /// - The change set is empty, so CloudFormation may refuse to execute it.
    /// - The stack policy forbids modifying a resource, and a change set cannot override the policy.
    /// - The update is harmless only with the template of `pin_parameters`.
    ///
    /// # Errors
    /// Fails with `CannotAdopt` if this would change a resource, also in nested stacks.
    pub async fn begin(&self, template: &Value) -> Result<Option<Refusal>> {
        self.restore_policies_and_check_nested(template).await?;

        // The usual case is a harmless change set that can be executed.
        let first_preview = self.preview(template).await?;
        if let Preview::Harmless { change_set, is_empty: false } = &first_preview
            && self.policy_allows_modifying(template).await?
        {
            let response = self.driver().execute_change_set(change_set).await;
            response.map_err(|failure| failure.into_error(&self.action_description()))?;
            return Ok(None);
        }

        // If properties would change, the cause may be a new value in Parameter Store, such as the latest AMI.
        // So a second preview uses a template that keeps the deployed values.
        let (template, preview) = if let Preview::Changes(_) = first_preview {
            let pinned = self.pin_parameters(template);
            let pinned_preview = self.preview(&pinned).await?;
            (pinned, pinned_preview)
        } else {
            (template.clone(), first_preview)
        };
        // Unlike `require_harmless`, this returns a refusal to the caller instead of failing.
        match preview {
            Preview::Harmless { change_set, .. } => self.delete_change_set(&change_set).await?,
            Preview::Changes(changed) => return Err(self.would_change_error(&changed)),
            Preview::Refused(refusal) => return Ok(Some(refusal)),
        }
        self.update_directly(&template).await
    }

    /// Whether the stack policy allows modifying every resource of a template.
    async fn policy_allows_modifying(&self, template: &Value) -> Result<bool> {
        let current_policy = read_policy(self.client, self.id()).await?;
        Ok(stack_policy::ids_denied_modify(&current_policy, template).is_empty())
    }

    /// Returns a template in which the parameters from Parameter Store keep their deployed values. For example,
    /// `{"Ref": "Image"}` becomes `{"Ref": "CdkdPinnedImage"}`. That new parameter is a *pin*: its default is the
    /// deployed value of `Image`.
    fn pin_parameters(&self, template: &Value) -> Value {
        let values = ssm_parameter_values(self.stack, template);
        let values =
            values.filter_map(|(parameter, value)| Some((parameter.parameter_key.clone()?, value))).collect();
        pins::pinned(template, &values)
    }

    /// Returns the template of the stack, with the non-ASCII characters that CloudFormation does not return.
    async fn restored_template(&self) -> Result<Value> {
        let mut template = read_template(self.client, self.id()).await?;
        texts::restore(&mut template, self.texts);
        Ok(template)
    }

    /// Fails if the update to `DeletionPolicy: Retain` would change a resource of this root stack, even with pinned
    /// parameters, or if CloudFormation refuses the template. It changes nothing, and does not check nested stacks.
    pub(crate) async fn check_as_root(&self) -> Result<()> {
        let template = retained(&self.restored_template().await?);
        let mut preview = self.preview(&template).await?;
        if let Preview::Changes(_) = preview {
            preview = self.preview(&self.pin_parameters(&template)).await?;
        }
        self.require_harmless(preview).await
    }

    /// Fails if an update of the parent would change a resource of this nested stack. That update applies the template
    /// that the nested stack had before the adoption, which has no pins. So unlike `check_as_root`, this cannot avoid a
    /// change by pinning parameters.
    pub(crate) async fn check_as_nested(&self) -> Result<()> {
        let template = retained(&pins::unpinned(&self.restored_template().await?));
        self.require_harmless(self.preview(&template).await?).await
    }

    /// Fails unless the preview shows no change. Deletes its change set.
    async fn require_harmless(&self, preview: Preview) -> Result<()> {
        match preview {
            Preview::Harmless { change_set, .. } => self.delete_change_set(&change_set).await,
            Preview::Changes(changed) => Err(self.would_change_error(&changed)),
            Preview::Refused(refusal) => Err(self.refusal_error(&refusal)),
        }
    }

    /// Gives each nested stack, at any depth, back the stack policy that the user has set, in case an interrupted
    /// adoption has replaced it (see `restore_policy`). Then fails if an update of this stack would change a resource
    /// of a nested stack.
    async fn restore_policies_and_check_nested(&self, parent_template: &Value) -> Result<()> {
        let mut parents_to_visit = vec![(self.id().to_owned(), parent_template.clone())];
        let mut children = Vec::new();
        while let Some((parent_id, parent_template)) = parents_to_visit.pop() {
            let resources = list_resources(self.client, &parent_id, &parent_template).await?;
            for (_, child_id) in nested_stacks(&resources) {
                let Some(child) = describe(self.client, child_id).await? else { continue };
                let template = read_template(self.client, child_id).await?;
                self.restore_policy(child_id, &template).await?;
                parents_to_visit.push((child_id.to_owned(), template));
                children.push(child);
            }
        }

        let checks =
            children.iter().map(|stack| async move { Update { stack, ..*self }.check_as_nested().await });
        try_concurrently(IN_FLIGHT, checks).await.map(drop)
    }

    /// Begins the update with `UpdateStack` instead of a change set. Returns the refusal, if there is one.
    ///
    /// The user's stack policy may forbid modifying a resource, which even new `Metadata` does. Only `UpdateStack` can
    /// override the policy for one update. The overriding policy still forbids replacements.
    async fn update_directly(&self, template: &Value) -> Result<Option<Refusal>> {
        let options = UpdateOptions { policy_during_update: Some(ONLY_MODIFY), ..UpdateOptions::default() };
        let response = self
            .driver()
            .update(self.template_source(template).await?, &self.previous_settings(template), options)
            .await;
        match response {
            Ok(_) => Ok(None),
            Err(failure) => self.as_refusal(failure).map(Some),
        }
    }

    /// Returns the refusal if a request has failed because of its template. CloudFormation shows that only in the
    /// message, such as `Template format error: ...`. Any other failure is an error.
    fn as_refusal(&self, failure: Failure) -> Result<Refusal> {
        if failure.message.starts_with("Template") {
            return Ok(Refusal(failure.message));
        }
        Err(failure.into_error(&self.action_description()))
    }

    async fn delete_change_set(&self, change_set: &str) -> Result<()> {
        self.driver()
            .delete_change_set(change_set)
            .await
            .map_err(|failure| failure.into_error(&self.action_description()))
    }

    /// Returns the template in the form for a request: inline, or as a URL in S3 if it is too long.
    async fn template_source(&self, template: &Value) -> Result<TemplateSource> {
        let key = self.run.document_key(&format!("retained/{}.json", self.name()));
        self.cloudformation.runs.template_source(&key, template).await
    }

    /// Returns settings that keep the stack's tags, and the previous values of the parameters that `template`
    /// declares.
    fn previous_settings(&self, template: &Value) -> StackSettings {
        let names = self.stack.parameters().iter().filter_map(Parameter::parameter_key);
        let declared = names.filter(|name| template["Parameters"].get(name).is_some());
        let tags = self.stack.tags.as_deref().map(|tags| tags.iter().filter_map(key_and_value).collect());
        StackSettings {
            // `None` keeps the previous value of a parameter.
            parameters: declared.map(|name| (name.to_owned(), None)).collect(),
            tags,
            topics: Vec::new(),
        }
    }

    pub fn refusal_error(&self, Refusal(reason): &Refusal) -> Error {
        let message = format!(
            "the adoption has to set `DeletionPolicy` to `Retain`, but CloudFormation cannot update the stack `{}`: {reason}",
            self.id()
        );
        Error::new(Code::CannotAdopt, message)
            .hint("correct that cause, check that `cdk deploy` succeeds, and start the adoption again")
    }

    fn would_change_error(&self, changed: &[String]) -> Error {
        let message = format!(
            "the adoption has stopped. It first updates the stack to set `DeletionPolicy` to `Retain`, and in that update \
             CloudFormation would change resources of `{}` too: {}",
            self.name(),
            changed.join(", ")
        );
        Error::new(Code::CannotAdopt, message).hint(
            "run `cdk deploy` first, so that CloudFormation applies these changes. Then adopt the stack \
             from the folder of its app. The usual causes are a changed value in Parameter Store, and \
             non-ASCII characters in the template",
        )
    }

    /// Restores the user's stack policy on a nested stack.
    ///
    /// An interrupted adoption may have set a policy that denies all updates, and saved the user's policy in the
    /// metadata of the nested template. An update of the parent removes that metadata, so this has to happen before.
    async fn restore_policy(&self, stack_id: &str, template: &Value) -> Result<()> {
        let current_policy = read_policy(self.client, stack_id).await?;
        let original = stack_policy::set_by_owner(&current_policy, template);
        if original == current_policy {
            return Ok(());
        }
        // CloudFormation cannot remove a stack policy, so one that allows everything stands for none.
        let restored = if original.is_empty() { ALLOW_ALL } else { &original };
        self.cloudformation.set_policy(self.region, stack_id, restored).await
    }
}

fn key_and_value(tag: &Tag) -> Option<(String, String)> {
    Some((tag.key.clone()?, tag.value.clone()?))
}
