//! Uses change sets to preview what CloudFormation would do during a release, which returns a stack from cdkd to CloudFormation.
//!
//! The main purpose is [`refuse_replacements`]: a release must never make CloudFormation replace, and so delete, a live resource.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_sdk_cloudformation::types::{
    ChangeAction, EvaluationType, Parameter, RequiresRecreation, ResourceChange, ResourceChangeDetail, Stack,
};
use cdkd_core::release::Deployed;
use cdkd_http::stacks::{ChangeSetKind, ChangeSetState, StackSettings};
use serde_json::Value;

use super::{ReleasedStack, refused};
use crate::error::{Error, Result};

/// Returns the parameters, tags and notification topics with which cdkd has deployed a stack.
pub(super) fn deployed_settings(deployed: &Deployed) -> StackSettings {
    let tags =
        deployed.tags.iter().filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
    StackSettings {
        parameters: deployed.parameter_texts().into_iter().map(|(name, value)| (name, Some(value))).collect(),
        tags: Some(tags.collect()),
        topics: deployed.notification_arns.clone(),
    }
}

/// Returns settings that keep a stack's current tags, and the current values of the parameters that the template declares.
pub(super) fn previous_settings(stack: &Stack, template: &Value) -> StackSettings {
    let names = stack.parameters().iter().filter_map(Parameter::parameter_key);
    let declared = names.filter(|name| template["Parameters"].get(name).is_some());
    let tags =
        stack.tags.clone().map(|tags| tags.into_iter().filter_map(|tag| tag.key.zip(tag.value)).collect());
    // A parameter with the value `None` keeps its previous value.
    StackSettings {
        parameters: declared.map(|name| (name.to_owned(), None)).collect(),
        tags,
        topics: Vec::new(),
    }
}

impl ReleasedStack<'_> {
    /// Creates a change set that gives the stack a template, and returns what it would change.
    pub(super) async fn preview_update(
        &self,
        change_set: &str,
        template: &Value,
        settings: StackSettings,
    ) -> Result<Vec<ResourceChange>> {
        let source = self.template_source(template).await?;
        let doing = format!("update {self} with the app's template");
        let created =
            self.driver().create_change_set(change_set, ChangeSetKind::Update, source, &settings).await;
        created.map_err(|failure| Error::from_failure(failure, &doing))?;

        let changes = self.wait_for_changes(change_set, &doing).await?;
        changes.map_err(|reason| refused(format!("CloudFormation cannot {doing}: {reason}")))
    }

    /// Waits for a change set. The inner result has its changes, or the reason why it cannot be executed. `doing` completes the
    /// sentence "could not …" in an error.
    pub(super) async fn wait_for_changes(
        &self,
        change_set: &str,
        doing: &str,
    ) -> Result<std::result::Result<Vec<ResourceChange>, String>> {
        // Unlike a Lambda function, the client has no deadline.
        let has_time_left = || true;
        let state = self.driver().wait_for_change_set(change_set, has_time_left).await;
        let why_not_executable = match state.map_err(|failure| Error::from_failure(failure, doing))? {
            ChangeSetState::Created(description) if description["ExecutionStatus"] == "AVAILABLE" => None,
            ChangeSetState::Created(description) => {
                Some(description["StatusReason"].as_str().unwrap_or_default().to_owned())
            }
            ChangeSetState::NoChanges { reason } | ChangeSetState::Failed { reason } => Some(reason),
            ChangeSetState::Pending => Some("the change set is not complete".to_owned()),
        };
        if let Some(reason) = why_not_executable {
            // `explain` adds the details of a failed validation, which the reason itself lacks.
            return Ok(Err(self.explain(Some(change_set), reason).await));
        }
        Ok(Ok(self.list_changes(change_set, doing).await?))
    }

    /// Reads all pages of a change set, with the values of the properties before and after each change.
    async fn list_changes(&self, change_set: &str, doing: &str) -> Result<Vec<ResourceChange>> {
        let mut changes = Vec::new();
        let mut next_token = None;
        loop {
            let page = self.api.describe_change_set().stack_name(&self.name).change_set_name(change_set);
            let page = page.include_property_values(true).set_next_token(next_token.clone()).send().await;
            let page = page.map_err(|error| Error::from_sdk(&error, doing))?;
            changes.extend(
                page.changes.unwrap_or_default().into_iter().filter_map(|change| change.resource_change),
            );
            next_token = page.next_token;
            if next_token.is_none() {
                return Ok(changes);
            }
        }
    }

    pub(super) async fn delete_change_set(&self, change_set: &str) -> Result<()> {
        let deleted = self.driver().delete_change_set(change_set).await;
        deleted.map_err(|failure| Error::from_failure(failure, &format!("delete the change set of {self}")))
    }
}

/// Returns a unique name for a change set, because an earlier attempt may have left others behind.
pub(super) fn change_set_name() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("cdkd-release-{}", now.as_millis())
}

/// Whether a change set gives a property another value that replaces the resource. CloudFormation also lists properties that are only
/// written in another way, such as a reference instead of its value (cloudformation-coverage-roadmap issue 290).
fn replaces_resource(detail: &ResourceChangeDetail) -> bool {
    let Some(target) = detail.target() else { return false };
    let before = target.before_value();
    let after = target.after_value();
    // If CloudFormation reports a definite change without any values, the property is assumed to differ.
    let lacks_values = before.is_none() && detail.evaluation() == Some(&EvaluationType::Static);
    let differs = before != after || lacks_values;
    let requires_replacement = target.requires_recreation() == Some(&RequiresRecreation::Always);
    let is_known_only_after_update = after.is_some_and(|after| after.contains("KNOWN_AFTER_APPLY"));

    requires_replacement && differs && !is_known_only_after_update
}

/// Fails if an update would replace resources, because CloudFormation would delete the old ones.
pub(super) fn refuse_replacements(stack: &ReleasedStack<'_>, changes: &[ResourceChange]) -> Result<()> {
    let mut replaced: Vec<&str> = Vec::new();
    for change in changes {
        let is_modification = change.action() == Some(&ChangeAction::Modify);
        if is_modification && change.details().iter().any(replaces_resource) {
            replaced.extend(change.logical_resource_id());
        }
    }
    if replaced.is_empty() {
        return Ok(());
    }
    let message = format!(
        "CloudFormation would replace resources of {stack} when it gets the template of the app: {}",
        replaced.join(", ")
    );
    let hint = "nothing was replaced, and cdkd still manages the stack. Write the current physical names of these \
     resources into the app, deploy it with cdkd, and release the stack again";
    Err(refused(message).hint(hint))
}

#[cfg(test)]
mod tests {
    use aws_sdk_cloudformation::types::ResourceTargetDefinition;

    use super::*;

    #[test]
    fn only_another_value_replaces_a_resource() {
        let unknown = "{{changeSet:KNOWN_AFTER_APPLY}}";
        for (recreation, before, after, expected) in [
            (RequiresRecreation::Always, "subnet-1", "subnet-2", true),
            // The template refers to the subnet, and the import had its id.
            (RequiresRecreation::Always, "subnet-1", "subnet-1", false),
            (RequiresRecreation::Always, "subnet-1", unknown, false),
            (RequiresRecreation::Never, "a", "b", false),
        ] {
            let target = ResourceTargetDefinition::builder().requires_recreation(recreation);
            let target = target.before_value(before).after_value(after).build();
            assert_eq!(
                replaces_resource(&ResourceChangeDetail::builder().target(target).build()),
                expected,
                "{after}"
            );
        }
    }
}
