//! Reverts manual changes of a resource in a single-resource stack, which an update of that stack leaves alone. Start
//! at `revert_manual_changes`.

use cdkd_core::Result;
use cdkd_core::direct_calls::{self, Operation};
use cdkd_core::provider::single_resource_stack::{self, is_made_by_cloudformation};
use cdkd_core::provider::{Intent, Progress, ProviderResult, Status};
use cdkd_core::schema;
use cdkd_core::state::ResourceState;
use cdkd_core::template::cloudformation_only::TRANSFORM;

use super::StackProvider;

impl StackProvider<'_> {
    /// Reverts manual changes (drift) through Cloud Control.
    ///
    /// For example, somebody has changed a property in the console, and the update is to set it back. The template of
    /// the single-resource stack stays the same, so CloudFormation does nothing. `progress` is CloudFormation's
    /// response to the update, and is returned unchanged if there is nothing to revert.
    pub(super) async fn revert_manual_changes(
        &self,
        intent: &Intent,
        progress: Progress,
    ) -> Result<ProviderResult<Progress>> {
        let type_name = &intent.type_name;
        let recorded_state = self.context.record.borrow().resource(&intent.address);
        let Some(state) = recorded_state else { return Ok(Ok(progress)) };
        if !needs_revert(intent, &state, &progress) {
            return Ok(Ok(progress));
        }

        let identifier = state.id();
        let live_model = match self.context.cloud.read(type_name, identifier).await {
            Ok(live_model) => live_model,
            Err(refused) => return Ok(Err(refused)),
        };
        let schema = schema::lookup(type_name).unwrap_or_default();

        // The body is a JSON patch that sets the resource back. If somebody has deleted the resource, the body has the
        // properties with which it is created again.
        let body = if let Some(live) = &live_model {
            single_resource_stack::drift_revert_patch(&intent.body, live)
        } else {
            let desired = direct_calls::patched(state.properties(), &intent.body);
            single_resource_stack::properties_to_recreate(&schema, desired, identifier)
        };

        let is_empty_patch = body.as_array().is_some_and(Vec::is_empty);
        if is_empty_patch {
            return Ok(Ok(progress));
        }
        let plaintext = self.context.secrets.body_with_plaintexts(&Intent { body, ..intent.clone() })?;
        let token = &intent.client_token;
        let response = match live_model {
            Some(_) => self.context.cloud.update(type_name, identifier, &plaintext, token).await,
            None => self.context.cloud.create(type_name, &plaintext, token).await,
        };

        let revert_result = match response {
            Ok(revert_progress) => {
                self.context
                    .single_resource_stacks()
                    .wait_for_revert(&self.context.cloud, revert_progress)
                    .await
            }
            Err(refused) => Err(refused),
        };

        // The result is the status of the revert. But after a successful revert, CloudFormation's own update may still
        // be running. Its progress is then returned, so that the engine goes on polling the update.
        let is_stack_update_done = progress.status == Status::Success;
        Ok(revert_result.map(|revert_status| match revert_status {
            Status::Success if !is_stack_update_done => progress,
            status => Progress { status, ..progress },
        }))
    }
}

/// Whether a resource may have manual changes that Cloud Control has to revert. `progress` is CloudFormation's response
/// to the request.
fn needs_revert(intent: &Intent, state: &ResourceState, progress: &Progress) -> bool {
    // Only an update reverts anything, and Cloud Control cannot change a type that only CloudFormation supports.
    if intent.operation != Operation::Update || is_made_by_cloudformation(&intent.type_name) {
        return false;
    }
    // An update that has ended at once is one in which CloudFormation found nothing to do.
    if progress.status == Status::Success {
        return true;
    }
    // If the template of the stack has a macro, CloudFormation never reports that there is nothing to do. So the record
    // decides instead: it lists the properties that somebody has changed in AWS.
    let has_macro = state.properties().get(TRANSFORM).is_some();
    has_macro && state.changed_by_hand().next().is_some()
}
