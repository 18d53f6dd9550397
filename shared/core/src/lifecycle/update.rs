//! Updates resources in place, for a deploy or a rollback. [`Engine::update`] is the entry point.
//!
//! Most updates are a JSON Patch from the recorded to the desired properties. Tags and list items that others have
//! added in AWS are kept. Custom resources get all properties instead, and some changes, such as several new indexes of
//! a table, take several patches.
//!
//! A patch goes through `send_patches`, `update_once`, `route_update` (which may choose CloudFormation instead) and
//! `send_patch`. Throughout, `state` is the resource on record, `target` is its desired state, and `after` is the state
//! that goes on record if the update succeeds.

use std::time::Duration;

use serde_json::Value;

use super::create::schedule_delete_of_old;
use super::engine::{Engine, return_if_unfinished};
use super::rollback::found_values::restore_found_values;
use super::target::{Target, with_placeholders};
use super::temporary_stack::Update;
use crate::direct_calls::Operation;
use crate::error::{Error, Result};
use crate::protocol::call::{End, Request};
use crate::protocol::recorded::put;
use crate::provider::{ProviderKind, custom};
use crate::resource_types::{IntermediateState, facts};
use crate::safeguard::Safeguard;
use crate::stack_plan::rollback::irreversible;
use crate::state::{Change, ResourceState};
use crate::{schema, stack_plan};

/// The time between two reads of the status of a table's indexes.
const INDEX_POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Target<'_> {
    /// Returns the rule for intermediate states, if a property changes that may need several updates.
    fn intermediate_state_rule(&self, state: &ResourceState) -> Option<IntermediateState> {
        let rule = facts(self.type_name()).update.intermediate_state?;
        let changed = schema::changed(self.type_name(), &self.comparable_properties(state), &self.desired);
        if changed.iter().any(|name| name == rule.property) { Some(rule) } else { None }
    }

    /// Returns the patch for a resource on record, with placeholders for secrets.
    pub(super) fn patch(&self, state: &ResourceState) -> Vec<Value> {
        let mut patch = stack_plan::patch(&self.schema, &self.comparable_properties(state), &self.desired);
        // Unchanged properties with secrets are sent too, as by CloudFormation, because the secrets may have been rotated.
        stack_plan::refresh_secrets(&self.schema, &self.desired_node(), &mut patch);
        // The patch was computed from the stored form, which has dynamic references. A request needs placeholders in
        // their place, so each value is taken from `body`.
        for operation in patch.iter_mut().filter(|operation| operation["op"] == "add") {
            let name = schema::patched_property(operation).unwrap_or_default();
            if let Some(value) = self.body.get(&name) {
                operation["value"] = stack_plan::without_unsendable_parts(&self.schema, &name, value);
            }
        }

        self.drop_repeated_handler_secrets(state, &mut patch);
        restore_found_values(self, state, &mut patch);
        patch
    }

    /// Drops the operations that would send the secret of a custom resource again, although the property is unchanged.
    ///
    /// For example, a handler has generated the password of a database. The password is write-only, so a patch would
    /// repeat it. But cdkd may be unable to read the password again, and the database has it already (requirement S18).
    fn drop_repeated_handler_secrets(&self, state: &ResourceState, patch: &mut Vec<Value>) {
        let changed = schema::changed(self.type_name(), &self.comparable_properties(state), &self.desired);
        patch.retain(|operation| {
            let name = schema::patched_property(operation).unwrap_or_default();
            changed.contains(&name) || !self.has_secret_of_handler(&operation["value"])
        });
    }

    /// Whether a value has a secret that the handler of a custom resource has generated.
    fn has_secret_of_handler(&self, value: &Value) -> bool {
        let node = self.placeholders.node(value);
        for secret in node.secrets() {
            if let Some(generator) = &secret.minted
                && schema::is_custom(&generator.type_name)
            {
                return true;
            }
        }
        false
    }
}

/// Whether `fit_to_model` may have to change a patch for Cloud Control. The *model* is the properties that the resource
/// has in AWS, and reading it costs a call.
fn needs_model(target: &Target<'_>, patch: &[Value]) -> bool {
    if patch.is_empty() {
        return false;
    }

    // The model is needed in these cases:
    // - The patch sets a shared list or the tags as a whole, and has to keep what others have added in AWS.
    // - The service refuses some values that it returns itself, and Cloud Control would send them back (echoes).
    // - The patch sets a value that AWS can only raise, and the value in AWS may be higher already.
    // - `complete_patch` has work to do, such as dropping the removal of a property that AWS does not have.
    stack_plan::changes_shared_list(target.type_name(), patch)
        || stack_plan::changes_tags(&target.schema, patch)
        || stack_plan::has_refused_echoes(target.type_name())
        || irreversible::sets_growing_property(target.type_name(), patch)
        || stack_plan::depends_on_model(&target.schema, patch)
}

/// Whether the update of a custom resource needs a call, and not only a change of the record.
fn needs_handler(target: &Target<'_>, state: &ResourceState) -> bool {
    let changed = schema::changed(target.type_name(), &target.comparable_properties(state), &target.desired);

    // If an adoption has left the resource in a CloudFormation stack, the template of that stack gets every change.
    // With an outdated template, CloudFormation would call the handler when `cdkdctl release` returns the stack.
    if state.stack().is_some() {
        return !changed.is_empty();
    }

    // A change of only `ServiceToken` or `ServiceTimeout` is recorded without a call. Some handlers would answer the
    // call with another physical id, and then delete the resource that is still in use.
    changed.iter().any(|name| !["ServiceTimeout", "ServiceToken"].contains(&name.as_str()))
}

impl Engine<'_> {
    /// Brings a resource on record to the desired state.
    pub(super) async fn update(&self, target: &Target<'_>, state: &ResourceState) -> Result<End> {
        return_if_unfinished!(Box::pin(self.wait_for_earlier_changes(target, state)).await?);
        // An adoption may have left the resource in its CloudFormation stack. A custom resource is taken out of that
        // stack if CloudFormation cannot make the update, as when its `ServiceToken` changes.
        return_if_unfinished!(Box::pin(self.take_out_for_update(target, state)).await?);
        // If the stack turns out not to have the resource any more, cdkd manages the resource directly from now on.
        let state_without_stack = Box::pin(self.state_if_stack_has_lost_it(state, Operation::Update)).await?;
        if let Some(state) = &state_without_stack {
            return_if_unfinished!(self.change_record(vec![put(target.address, state.clone())]).await?);
        }

        let state = state_without_stack.as_ref().unwrap_or(state);
        // An update passes no further changes of the record, such as the delete of a replaced resource.
        let no_further_changes = Vec::new();

        // The four cases are a resource of several parts (`AWS::IAM::Policy`), a custom resource, a setting that
        // several logical ids share (a bucket policy), and any other resource.
        if target.provider_of_type.has_parts() {
            Box::pin(self.write_parts(target, state, no_further_changes)).await
        } else if target.provider_of_type.takes_all_properties() {
            self.update_custom(target, state).await
        } else if let Some(shared_attachment) = self.shared_attachment(target, state) {
            Box::pin(self.write_shared_attachment(target, state, &shared_attachment, no_further_changes))
                .await
        } else {
            Box::pin(self.send_patches(target, state)).await
        }
    }

    /// Sends one patch, or several if AWS accepts only a part of the change at once. For example, DynamoDB creates one
    /// index of a table at a time. Each intermediate state goes on record, so that a rollback or the next run goes on
    /// from there.
    async fn send_patches(&self, target: &Target<'_>, state: &ResourceState) -> Result<End> {
        // If the update sets a property for the first time, its present value in AWS is recorded for a rollback.
        let mut state = self.record_found_values(target, state).await?;

        while let Some(rule) = target.intermediate_state_rule(&state) {
            return_if_unfinished!(self.wait_for_indexes(target, &state).await);
            let Some(intermediate) = self.intermediate_target(target, &state, rule).await? else { break };

            return_if_unfinished!(self.update_once(&intermediate, &state).await?);
            state = self.resource(target.address).unwrap_or(state);
        }
        self.update_once(target, &state).await
    }

    /// Waits until a table has finished the changes of its indexes.
    async fn wait_for_indexes(&self, target: &Target<'_>, state: &ResourceState) -> End {
        let service = self.host.provider(ProviderKind::Service);
        let table = self.identifier(state);

        while service.has_changing_indexes(&table, &target.desired).await {
            self.interrupt.cut_short(self.pause(INDEX_POLL_INTERVAL)).await;
            if self.is_out_of_time() || self.interrupt.has_come() {
                return End::Unfinished;
            }
        }
        End::Done
    }

    /// Returns the next intermediate state on the way to `target`. Returns `None` if one more update is enough, if the
    /// resource cannot be found, or if the intermediate state would change nothing.
    async fn intermediate_target<'a>(
        &self,
        target: &Target<'a>,
        state: &ResourceState,
        rule: IntermediateState,
    ) -> Result<Option<Target<'a>>> {
        // A failed update may have changed more than the record says.
        let Some(live) = self.live_model(state, &self.identifier(state)).await? else { return Ok(None) };
        let Some(body) = (rule.next)(&live, state.properties(), &target.body) else { return Ok(None) };
        let next = Target { desired: target.placeholders.stored(&body), body, ..target.clone() };
        // If AWS does not show the last update yet, the same one would follow again and again.
        let is_progress = !next.patch(state).is_empty();
        Ok(if is_progress { Some(next) } else { None })
    }

    /// Builds the request for a patch. `then` are the changes of the record if the call succeeds.
    fn patch_request(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        patch: &[Value],
        then: &[Change],
    ) -> Request {
        // An update that goes through CloudFormation may replace the resource. The request denies that if the
        // replacement needs consent, as when other stacks may import the id of the resource. But if the failed run has
        // replaced the resource, its rollback may replace it again. The importing stacks were checked before the first
        // replacement.
        let undoes_replacement = target.state_to_restore.is_some_and(|before| !before.has_same_id(state));

        Request {
            identifier: Some(self.identifier(state)),
            denies_replacement: target.replacement_needs_consent && !undoes_replacement,
            ..target.request(Operation::Update, patch.into(), then.to_vec())
        }
    }

    /// Returns the provider that applies a patch.
    pub(super) fn provider_for_patch(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        patch: &[Value],
    ) -> ProviderKind {
        // This request is never sent, so it needs no changes of the record.
        let no_changes = &[];
        self.provider_for(&self.patch_request(target, state, patch, no_changes), Some(state))
    }

    /// Brings a resource to the target with a single update.
    async fn update_once(&self, target: &Target<'_>, state: &ResourceState) -> Result<End> {
        // Other logical ids may share items of a list, such as the policies of a role. `merge_shared_items` then
        // adjusts all three copies, so the properties that are sent can differ from the target. The patch leads from
        // `state` to `sent`, and `after` goes on record.
        let mut sent = target.clone();
        let mut after = target.state_after(state);
        let mut state = state.clone();
        self.merge_shared_items(&mut sent, &mut state, &mut after).await?;

        let patch = sent.patch(&state);
        Box::pin(self.route_update(&Update { target: &sent, state: &state, after, patch })).await
    }

    /// Sends the patch of an update. `has_fallback` says that a temporary stack may get the update if Cloud Control refuses the patch.
    pub(super) async fn send_patch(&self, update: &Update<'_>, has_fallback: bool) -> Result<End> {
        let Update { target, state, .. } = update;
        let mut patch = update.patch.clone();
        let mut after = update.after.clone();

        let provider = self.provider_for_patch(target, state, &patch);
        if provider.patches_live_model()
            && needs_model(target, &patch)
            && let Some(live) = self.live_model(state, &self.identifier(state)).await?
        {
            self.fit_to_model(target, state, &live, &mut patch)?;
        }
        if patch.is_empty() {
            return self.change_record(vec![put(target.address, after)]).await;
        }

        // An earlier run may have marked the resource as stabilizing: usable, but AWS still works on it. This call ends
        // only when AWS has finished, so the state after it does not have the mark.
        after.set_stabilizing(None);
        let request = self.patch_request(target, state, &patch, &[put(target.address, after)]);
        let request = Request { has_fallback: has_fallback && provider.patches_live_model(), ..request };
        match self.call_provider(provider, request.clone(), Some(state)).await {
            // The role is not allowed to make the direct call, so `provider_for_patch` now chooses Cloud Control. This
            // function starts over, because a patch for Cloud Control may have to be fitted to the model.
            Err(error) if self.goes_to_cloud_control(provider, &request, Some(state), &error) => {
                Box::pin(self.send_patch(update, has_fallback)).await
            }
            end => end,
        }
    }

    /// Keeps in a patch the tags and list items that the template has not set, and drops the values that AWS would refuse.
    fn fit_to_model(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        live: &Value,
        patch: &mut Vec<Value>,
    ) -> Result<()> {
        self.drop_irreversible(target, state, live, patch);
        stack_plan::complete_patch(&target.schema, live, &target.body, patch);
        // `Target::patch` has done this already, but `complete_patch` may have added operations since.
        target.drop_repeated_handler_secrets(state, patch);
        // The remaining steps only adjust a patch that is sent, and must not fill an empty one.
        if patch.is_empty() {
            return Ok(());
        }

        stack_plan::drop_refused_echoes(target.type_name(), live, &target.body, patch);

        let add_resource_to_message = |error: Error| {
            let message = format!(
                "could not update `{}` ({}): {}",
                target.address,
                target.type_name(),
                error.message()
            );
            error.with_message(message)
        };
        if Safeguard::KeepForeignTags.is_on() {
            stack_plan::keep_tags_of_others(&target.schema, &self.record(), state, live, patch)
                .map_err(add_resource_to_message)?;
        }
        stack_plan::keep_items_of_others(state, live, patch).map_err(add_resource_to_message)
    }

    /// Drops each operation that would lower a value which AWS can only raise, and warns of it.
    ///
    /// For example, a deploy has enlarged the storage of an RDS database, and the rollback cannot shrink it again. But
    /// if a new template changes the value to a lower one, the operation stays in the patch, and AWS decides.
    pub(super) fn drop_irreversible(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        live: &Value,
        patch: &mut Vec<Value>,
    ) {
        let id = target.address;

        patch.retain(|operation| {
            let Some(name) = irreversible::lowered(target.type_name(), live, operation) else { return true };
            // `was_deployed_before` is about the template: it is true in a rollback, or if the last deploy is repeated.
            let is_newly_requested = !target.was_deployed_before
                && !schema::loosely_equal(&state.properties()[&name], &target.desired[&name]);
            if is_newly_requested {
                return true;
            }

            self.log.warn(
                id,
                format!(
                    "`{id}` keeps the {name} {}, although the template has a lower value, because AWS \
                     cannot lower it; set the current value in the app, so that the app matches AWS",
                    live[&name]
                ),
            );
            false
        });
    }

    /// Updates a custom resource by calling its handler, directly or through CloudFormation.
    async fn update_custom(&self, target: &Target<'_>, state: &ResourceState) -> Result<End> {
        let after = target.state_after(state);
        if !needs_handler(target, state) {
            return self.change_record(vec![put(target.address, after)]).await;
        }

        // If the handler returns another physical id, the clean-up deletes the old resource.
        // That delete must not go through a CloudFormation stack, which then has the new resource.
        let mut old = state.clone();
        old.leave_stack();
        let delete_of_old = schedule_delete_of_old(target, &old);
        if state.stack().is_none() {
            return self.ask_handler(target, Some(state), after, vec![delete_of_old]).await;
        }

        // The resource remains with CloudFormation, which asks the handler. The wait is the same as in `ask_handler`.
        if target.has_new_permissions {
            self.wait_for_permissions().await;
        }
        let request = self.patch_request(
            target,
            state,
            &target.patch(state),
            &[put(target.address, after), delete_of_old],
        );
        // Only the handler decides whether it returns another physical id, so the request cannot deny a replacement.
        self.call(Request { denies_replacement: false, ..request }, Some(state)).await
    }

    /// Waits until all of AWS knows the roles and policies that this run has changed.
    pub(super) async fn wait_for_permissions(&self) {
        let visible_at = self.permissions_changed_at.get() + self.settings.permission_delay;
        self.pause(visible_at.since(self.host.now())).await;
    }

    /// Asks the handler of a custom resource to create it, or to update it if there is a resource state `before`.
    pub(super) async fn ask_handler(
        &self,
        target: &Target<'_>,
        before: Option<&ResourceState>,
        after: ResourceState,
        further_changes: Vec<Change>,
    ) -> Result<End> {
        if target.has_new_permissions {
            // A handler may fail if it is called before all services know its permissions, and cdkd cannot tell whether
            // a second call is safe (requirement P25).
            self.wait_for_permissions().await;
        }

        // These are the `OldResourceProperties` of the event: what the last call has sent, even if it has failed,
        // without the properties whose secrets can no longer be read.
        let old_properties = match before {
            Some(before) => Some(self.host.readable(custom::in_handler_form(&before.last_sent())).await?),
            None => None,
        };
        let (body, placeholders) =
            with_placeholders(&custom::body(&target.desired_node(), old_properties.as_ref()))?;

        let then = [vec![put(target.address, after)], further_changes].concat();
        let operation = if before.is_some() { Operation::Update } else { Operation::Create };
        let identifier = before.map(|before| before.id().to_owned());
        self.call(Request { identifier, placeholders, ..target.request(operation, body, then) }, before).await
    }
}
