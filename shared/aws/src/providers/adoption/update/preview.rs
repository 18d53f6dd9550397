//! Creates a change set, and finds the properties that it would change. Start with `Update::preview`.

use std::collections::BTreeSet;

use aws_sdk_cloudformation::Client;
use aws_sdk_cloudformation::types::{ChangeAction, EvaluationType, ResourceAttribute, ResourceChange};
use cdkd_core::Result;
use cdkd_core::template::for_cloudformation::{is_no_change, probes};
use cdkd_http::stacks::{ChangeSetKind, ChangeSetState};
use cdkd_http::validation::FailedOperation;
use serde_json::Value;

use super::{Preview, Refusal, Update};
use crate::providers::adoption::sdk_error;
use crate::system;

impl Update<'_> {
    /// Creates a change set for `template`, waits for it, and returns whether it would change a resource.
    pub(super) async fn preview(&self, template: &Value) -> Result<Preview> {
        let name = format!("cdkd-adopt-{}", system::now().as_millis());
        let source = self.template_source(template).await?;
        let created = self
            .driver()
            .create_change_set(&name, ChangeSetKind::Update, source, &self.previous_settings(template))
            .await;
        let change_set = match created {
            Ok(id) => id,
            Err(failure) => return self.as_refusal(failure).map(Preview::Refused),
        };

        // This waits without a time limit, so the change set is no longer `Pending` afterwards.
        let has_time = || true;
        let state = self.driver().wait_for_change_set(&change_set, has_time).await;
        let state = state.map_err(|failure| failure.into_error(&self.action_description()))?;
        let resource_changes = match state {
            ChangeSetState::Failed { reason } => {
                return Ok(Preview::Refused(self.explain(&change_set, reason).await));
            }
            ChangeSetState::NoChanges { .. } => Vec::new(),
            ChangeSetState::Created(_) | ChangeSetState::Pending => {
                list_changes(self.client, self.id(), &change_set).await?
            }
        };

        let changed: Vec<String> =
            resource_changes.iter().flat_map(|change| changed_properties(change, template)).collect();
        if changed.is_empty() {
            return Ok(Preview::Harmless { change_set, is_empty: resource_changes.is_empty() });
        }
        // The change set is deleted, so that nobody executes it by mistake.
        self.delete_change_set(&change_set).await?;
        Ok(Preview::Changes(changed))
    }

    /// Adds the findings of CloudFormation's validation to the reason why a change set has failed.
    async fn explain(&self, change_set: &str, reason: String) -> Refusal {
        let operation =
            FailedOperation { region: self.region, stack: self.id(), change_set: Some(change_set) };
        Refusal(self.cloudformation.aws.own_service_apis().explain(operation, reason).await)
    }
}

/// Returns what a change set would change.
async fn list_changes(client: &Client, stack_id: &str, change_set: &str) -> Result<Vec<ResourceChange>> {
    let mut changes = Vec::new();
    let mut next_page_token = None;
    loop {
        let request = client.describe_change_set().stack_name(stack_id).change_set_name(change_set);
        let page = request.set_next_token(next_page_token.clone()).send().await;
        let page =
            page.map_err(|error| sdk_error(&error, &format!("read what an update of `{stack_id}` changes")))?;
        changes
            .extend(page.changes.unwrap_or_default().into_iter().filter_map(|change| change.resource_change));
        next_page_token = page.next_token;
        if next_page_token.is_none() {
            return Ok(changes);
        }
    }
}

/// Returns the properties that a change set certainly changes, or the logical id of a resource that it adds or removes.
///
/// CloudFormation calls a change `Dynamic` if it cannot tell the new value in advance, as for an `Fn::GetAtt`. Such a
/// change is ignored: the value changes only if the other resource does, and the change set then lists that resource.
fn changed_properties(change: &ResourceChange, template: &Value) -> Vec<String> {
    let id = change.logical_resource_id().unwrap_or_default();
    // cdkd itself adds and removes this temporary secret, through which it reads attributes.
    if id == probes::SECRET_LOGICAL_ID {
        return Vec::new();
    }
    if change.action() != Some(&ChangeAction::Modify) {
        return vec![id.to_owned()];
    }

    let mut names = BTreeSet::new();
    for detail in change.details() {
        let Some(target) = detail.target() else { continue };
        let name = target.name().unwrap_or_default();
        let is_certain = detail.evaluation() == Some(&EvaluationType::Static);
        let is_property =
            matches!(target.attribute(), Some(ResourceAttribute::Properties | ResourceAttribute::Tags));

        // A change set also lists a property that only refers to a pin now, although the pin has the deployed value.
        if is_certain && is_property && !is_no_change(template, id, name, detail.causing_entity()) {
            names.insert(name);
        }
    }
    names.into_iter().map(|name| format!("{id}.{name}")).collect()
}

#[cfg(test)]
mod tests {
    use aws_sdk_cloudformation::types::{ResourceChangeDetail, ResourceTargetDefinition};

    use super::*;

    #[test]
    fn what_an_update_changes_besides_the_policies() {
        let detail = |attribute: ResourceAttribute, name: &str, evaluation: EvaluationType| {
            let target = ResourceTargetDefinition::builder().attribute(attribute).name(name).build();
            ResourceChangeDetail::builder().target(target).evaluation(evaluation).build()
        };
        let change = |action: ChangeAction| {
            let policy = detail(ResourceAttribute::DeletionPolicy, "", EvaluationType::Static);
            ResourceChange::builder().action(action).logical_resource_id("A").details(policy)
        };
        let property = |evaluation| detail(ResourceAttribute::Properties, "ImageId", evaluation);
        for (change, expected) in [
            (change(ChangeAction::Modify), None),
            // The template URL of a nested stack, or a reference to another resource.
            (change(ChangeAction::Modify).details(property(EvaluationType::Dynamic)), None),
            (change(ChangeAction::Modify).details(property(EvaluationType::Static)), Some("A.ImageId")),
            (change(ChangeAction::Remove), Some("A")),
        ] {
            assert_eq!(changed_properties(&change.build(), &Value::Null), Vec::from_iter(expected));
        }
    }
}
