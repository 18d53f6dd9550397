//! The first phase of a rollback: gives the earlier resources the properties that they had before the run, in the order
//! of their earlier dependencies. A replaced resource becomes the current one again, and is created again if it was
//! already deleted.
//!
//! This phase deletes only resources that stand in the way, and leaves the rest to `clean_up`. Throughout this file,
//! `before` is a state from before the run.
//!
//! `restore_where` plans one [`RollbackStep`] per logical id, and `carry_out` runs each. A *pending delete* is an old
//! resource that the record lists beside the current one; `Change::Later` adds one. A resource is *shared* if several
//! entries of the record stand for it, and *doubtful* if it may be gone.
//!
//! | step | the failed run has | the rollback calls |
//! |---|---|---|
//! | `Restore` | updated the resource in place | `restore`, which updates it back |
//! | `UndoReplacement` | replaced it | `roll_back_replacement` |
//! | `Recreate` | deleted it to make room for a replacement | `recreate` |
//! | `RestoreRecordOnly` | changed only its recorded state | `restore_record`, which does not call AWS |
//! | `Delete` | created it | `hand_stage_over` or `roll_back_create`, if it overrides an earlier resource |

use super::clean_up::state_of_retained;
use super::{Rollback, changed_generator, is_reused, pending_delete_before_run};
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::create::Name;
use crate::lifecycle::engine::{affected_identities, return_if_unfinished};
use crate::lifecycle::special_types::stages::served_stage;
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::{Subject, choose};
use crate::run::documents::done::Work;
use crate::run::steps::apply::OtherSteps;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan::rollback::resources::Earlier;
use crate::stack_plan::rollback::steps::{self, RollbackStep, pending_delete_of};
use crate::stack_plan::{self, Operation};
use crate::state::tree::NESTED;
use crate::state::{self, Change, Record, ResourceState, Taint};
use crate::template::DeletionPolicy;

impl Rollback<'_> {
    /// Restores all resources of the plan.
    pub(super) async fn restore_all(&self) -> Result<End> {
        self.restore_where(|_| true).await
    }

    /// Restores the resources that no open call may change. The rollback calls this while it waits for the calls that
    /// the failed run has begun, and `restore_all` afterwards.
    pub(super) async fn restore_without_open_calls(&self) -> Result<End> {
        self.restore_where(|address| self.engine.is_unaffected_by_open_calls(address)).await
    }

    /// Plans and runs the steps that restore the selected resources.
    async fn restore_where(&self, is_selected: impl Fn(&ResourceAddress) -> bool) -> Result<End> {
        let engine = self.engine;
        for step in self.plan.applies.iter().filter(|step| is_selected(&step.id)) {
            // If CloudFormation has replaced a custom resource in an adopted stack, the resource has to leave that
            // stack first, because CloudFormation no longer knows its old physical id.
            return_if_unfinished!(Box::pin(engine.take_out_replacement(step)).await?);
        }

        // The failures of an earlier pass are forgotten, because this pass tries again.
        self.unrestored.take();
        // `to_delete` only lists the resources that the rollback is going to delete. For example, `hand_stage_over`
        // looks there, so that it hands no API stage to a deployment that is about to go.
        engine.to_delete.replace(
            self.plan.applies.iter().filter_map(|step| self.created_resource_to_delete(step)).collect(),
        );

        let record_before = self.record_to_restore();
        let ids: Vec<ResourceAddress> = self.plan.applies.iter().map(|step| step.id.clone()).collect();
        let mut steps = steps::rollback_steps(&record_before, &engine.record(), &ids);
        // The clean-up deletes the new resources. This phase deals with a new resource only if it overrides an earlier
        // resource, as a second policy for the same bucket does.
        steps.retain(|step| match step {
            _ if !is_selected(step.address()) => false,
            RollbackStep::Delete { address, state } => self.overrides_earlier(address, state),
            _ => true,
        });

        let needs = steps::awaited_steps_by_address(&steps, &record_before, &engine.record());
        engine.log.set_planned_steps(steps.iter().map(|step| (step.address().to_owned(), step)));
        let equal_weight = 1;
        let schedule = needs.into_iter().map(|(id, needs)| (id, needs, equal_weight));
        let restored = engine.run_steps(OtherSteps::GoOnRegardless, schedule, async |id| {
            let Some(step) = steps.iter().find(|step| step.address() == id) else {
                return Ok(StepEnd::Unchanged);
            };
            self.carry_out(step, &record_before).await.inspect_err(|error| {
                self.unrestored.borrow_mut().insert(id.to_owned(), error.clone());
            })
        });
        restored.await
    }

    /// Returns the states to which the resources of the plan go back.
    fn record_to_restore(&self) -> Record {
        let mut record_before = Record::new(&self.plan.key);

        for step in &self.plan.applies {
            let Some(before) = &step.before else { continue };
            let state = self.state_to_restore(&step.id, before);
            self.engine.index_state(&step.id, &state);
            record_before.put_resource(&step.id, state);
        }
        record_before
    }

    /// Returns the state to which one resource goes back. That is `before`, unless the resource has to keep a newer id.
    fn state_to_restore(&self, address: &ResourceAddress, before: &ResourceState) -> ResourceState {
        let mut state = before.clone();
        let Some(current) = self.engine.resource(address) else { return state };
        let is_replaced_by_cdkd =
            current.type_name() != state.type_name() || current.generation() != state.generation();
        // After a replacement, `current` is another resource than `before`, so none of its values apply.
        if is_replaced_by_cdkd {
            return state;
        }
        keep_cloudformation_stack(&mut state, &current);

        // An earlier invocation of the rollback may have restored the resource under another id. That id has to stay:
        // - `recreate` has created the resource again. It has the same generation, but another tag `cdkd:token`.
        // - The handler of a custom resource has answered the rollback with a new id. `restore_record` has then put the
        //   nonce of this run into `undone_by`.
        let is_created_again = current.token() != state.token() && !schema::is_expanded(state.type_name());
        let has_new_id_from_handler = current.cdkd_metadata().undone_by.as_str() == Some(self.nonce());
        if is_created_again || has_new_id_from_handler { current } else { state }
    }

    /// Whether a new resource has taken an API stage from an earlier resource, or overwritten an attachment such as a
    /// bucket policy. An imported resource does not count, because its rollback only takes it off the record.
    fn overrides_earlier(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        let is_imported = self.plan.step(address).is_ok_and(|step| step.operation == Operation::Adopt);
        !is_imported
            && (served_stage(state).is_some() || self.is_shared(&RecordedResource::live(address, state)))
    }

    /// Carries out one step. `record_before` has the states to which the resources go back.
    async fn carry_out(&self, step: &RollbackStep, record_before: &Record) -> Result<StepEnd> {
        let engine = self.engine;
        let id = step.address();
        // The step fails if an earlier invocation has begun its call, and that call has failed. A `RestoreRecordOnly`
        // ignores such a failure. Its resource is as it was before this run, so the failed call can only have tried to
        // undo the failed update of an earlier run.
        if !matches!(step, RollbackStep::RestoreRecordOnly { .. }) {
            self.fail_if_rollback_call_failed(id)?;
        }

        let mut identities = engine.identities_of(id);
        identities
            .extend(record_before.view(id).into_iter().flat_map(|state| affected_identities(id, state)));
        let Some(_locked) = engine.lock_and_recover(&identities).await? else {
            return Ok(StepEnd::Unfinished);
        };

        let end = match step {
            RollbackStep::Delete { state, .. } if served_stage(state).is_some() => {
                let no_returning_deployment = None;
                Box::pin(engine.hand_stage_over(id, state, no_returning_deployment)).await?.into()
            }
            RollbackStep::Delete { state, .. } if self.overrides_earlier(id, state) => {
                self.roll_back_create(id, state).await?
            }
            RollbackStep::Restore { before, .. } => {
                self.restore(id, &self.with_current_responses(before)).await?
            }
            RollbackStep::UndoReplacement { before, replacement, .. } => {
                self.roll_back_replacement(id, before, replacement).await?
            }
            RollbackStep::RestoreRecordOnly { before, .. } => self.restore_record(id, before).await?.into(),
            // The clean-up makes the other deletes, and the code below handles a `Recreate`.
            RollbackStep::Delete { .. } | RollbackStep::Recreate { .. } => StepEnd::Unchanged,
        };
        return_if_unfinished!(end.end());

        // If the resource existed before the run and is not on record now, it was deleted to make room for its
        // replacement. That is so for a `Recreate`, and for an `UndoReplacement` whose old resource is gone. A resource
        // that was doubtful before the run may have been gone already, and is not created again.
        if let Some(before) = record_before.view(id)
            && !before.is_doubtful()
            && engine.resource(id).is_none()
        {
            return Box::pin(self.recreate(id, before)).await;
        }
        Ok(end)
    }

    /// Returns an earlier state whose secret values come from the current responses of custom resource handlers.
    ///
    /// For example, a custom resource returns a password with `NoEcho`, and a database uses it. The database's state
    /// refers to the password by the id of the handler's response. The rollback of the custom resource has led to a new
    /// response, so the reference is redirected to that response.
    fn with_current_responses(&self, before: &ResourceState) -> ResourceState {
        let mut state = before.clone();
        let is_unadopted_custom_resource = before.stack().is_some() && schema::is_custom(before.type_name());

        // Any resource of the plan may be the source of such a value.
        for step in &self.plan.applies {
            let Some(source_before) = &step.before else { continue };

            // Equal properties show that the source is as it was before the run, so its current response applies.
            if let Some(earlier_response) = source_before.response_id()
                && let Some(source_now) = self.engine.resource(&step.id)
                && source_now.properties() == source_before.properties()
                && let Some(current_response) = source_now.response_id()
            {
                state.redirect_response(earlier_response, current_response);
            }

            // The restored resource may itself be a custom resource that has stayed in its CloudFormation stack.
            // CloudFormation then passes it the current attributes of the source, so its state has to name these.
            if is_unadopted_custom_resource && let Some(source_now) = self.engine.resource(&step.id) {
                state.update_secret_attribute_references(source_before, &source_now);
            }
        }
        state
    }

    /// Rolls back the reuse of a pending delete: the resource gets its `earlier` properties, and becomes a pending
    /// delete again. `changes` are stored together with that, and have to take the resource off its logical id.
    pub(super) async fn roll_back_reuse(
        &self,
        address: &ResourceAddress,
        earlier: &ResourceState,
        mut changes: Vec<Change>,
    ) -> Result<StepEnd> {
        return_if_unfinished!(self.restore(address, earlier).await?.end());
        changes.extend(
            self.engine.resource(address).map(|state| Change::Later(pending_delete_of(address, &state))),
        );
        Ok(self.engine.change_record(changes).await?.did(Work::Restore))
    }

    /// If the run has reused a retained resource, gives it back the properties with which it was retained. For example,
    /// the run has reused a log group and shortened its retention, which would go on deleting logs.
    pub(super) async fn restore_retained(&self, address: &ResourceAddress) -> Result<End> {
        let Some(current) = self.engine.resource(address) else { return Ok(End::Done) };
        let retained =
            self.plan.reused.get(address).or_else(|| self.earlier_resources?.retained.get(address));
        let Some(retained) = retained else { return Ok(End::Done) };

        let are_properties_known =
            retained.has_same_id(&current) && Earlier::Retained(retained).has_properties();
        let may_differ = retained.properties() != current.properties() || current.may_deviate();
        if are_properties_known && may_differ {
            return Ok(Box::pin(self.restore(address, retained)).await?.end());
        }
        Ok(End::Done)
    }

    /// Makes the old resource the current one of its logical id again, and retains the replacement or leaves it to the
    /// clean-up.
    async fn roll_back_replacement(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
        replacement: &ResourceState,
    ) -> Result<StepEnd> {
        return_if_unfinished!(self.restore_retained(address).await?);
        let replacement = &self.engine.resource(address).unwrap_or_else(|| replacement.clone());

        // The old resource normally waits as a pending delete. It is gone if it had to be deleted to make room.
        let old_pending = self.engine.latest_entry(&RecordedResource::pending(address, before));
        let is_old_gone = old_pending.is_none() && was_deleted_to_make_room(before, replacement);
        let is_old_overwritten = old_pending.is_none() && !is_old_gone && state::is_same(before, replacement);
        if is_old_overwritten {
            // Both states stand for the same resource in AWS, as when a create has only overwritten a setting. So an
            // update undoes the replacement (requirement P8).
            return self.restore(address, before).await;
        }

        let changes = match &old_pending {
            Some(old) => {
                // The state comes from the pending delete, because an update may have failed half way before the
                // replacement.
                let state = Target::from_state(address, before)?.state_with_new_policies(&old.state);
                [old.changes_to_remove(), vec![put(address, state)]].concat()
            }
            // `recreate` creates the old resource again if it was deleted to make room.
            None if is_old_gone => RecordedResource::live(address, replacement).changes_to_remove(),
            // The old resource neither waits for a delete nor has had to make room, so it goes back on record as it
            // was.
            None => vec![put(address, before.clone())],
        };

        return_if_unfinished!(
            Box::pin(self.engine.hand_stage_over(address, replacement, Some(before))).await?
        );

        let end = self.set_replacement_aside(address, replacement, is_old_gone, changes).await?;
        return_if_unfinished!(end.end());

        // The old resource is the current one again, but a failed update may have changed it.
        if self
            .engine
            .resource(address)
            .is_some_and(|current| steps::may_have_changed_in_aws(before, &current))
        {
            return_if_unfinished!(self.restore(address, before).await?.end());
        }
        Ok(end)
    }

    /// Decides what becomes of a replacement that is rolled back, and stores that together with `changes`. It becomes a
    /// pending delete again if it was one before the run. Otherwise it is retained, or left to the clean-up.
    async fn set_replacement_aside(
        &self,
        address: &ResourceAddress,
        replacement: &ResourceState,
        is_old_gone: bool,
        mut changes: Vec<Change>,
    ) -> Result<StepEnd> {
        if let Some(state_as_pending_delete) = pending_delete_before_run(self.plan, address, replacement) {
            return self.roll_back_reuse(address, state_as_pending_delete, changes).await;
        }

        let new_resource = RecordedResource::live(address, replacement);
        let stays_in_aws =
            is_reused(self.plan, address, replacement) || self.is_replacement_retained(&new_resource);
        if !stays_in_aws {
            return self.discard_replacement(new_resource, is_old_gone, changes).await;
        }

        // The next deploy reuses the replacement, or reports it and removes it from the record.
        let mut state = state_of_retained(address, replacement);
        state.set_deletion_policy(Some(DeletionPolicy::Retain));
        changes.push(Change::Later(pending_delete_of(address, &state)));
        if is_old_gone {
            for physical in self.engine.physical_resources(address, &state) {
                self.engine.warn_that_it_stays(&new_resource, &physical, "its removal policy retains it");
            }
        }
        Ok(self.engine.change_record(changes).await?.did(Work::Retain))
    }

    /// Whether the `UpdateReplacePolicy` or the `DeletionPolicy` of a replacement keeps it in AWS. The policies do not
    /// apply to a shared resource, such as a bucket policy that another logical id sets too.
    fn is_replacement_retained(&self, replacement: &RecordedResource) -> bool {
        let policies = [replacement.state.update_replace_policy(), replacement.state.deletion_policy()];
        policies.contains(&Some(DeletionPolicy::Retain))
            && !self.is_shared(replacement)
            && Safeguard::RetainOnRollback.is_on()
    }

    /// Makes a replacement a pending delete, and stores that together with `changes`. A shared replacement is disposed
    /// of at once, so that a bucket policy, for example, gets its earlier content back.
    ///
    /// `is_in_the_way` says that the old resource is gone, and cannot be created again while the replacement exists.
    async fn discard_replacement(
        &self,
        replacement: RecordedResource,
        is_in_the_way: bool,
        mut changes: Vec<Change>,
    ) -> Result<StepEnd> {
        let is_shared = self.is_shared(&replacement);
        let RecordedResource { address: logical_id, mut state, .. } = replacement;
        // The replacement is marked as tainted, like the remains of a failed create. `Proven` says that this stack has
        // certainly created it. A shared replacement then no longer counts as a user of its physical resource. And a
        // replacement that is in the way is deleted by `recreate`.
        if is_shared || is_in_the_way {
            Taint::Proven.record_in(&mut state);
        }

        let needs_final_snapshot = state.update_replace_policy() == Some(DeletionPolicy::Snapshot);
        let policy = if needs_final_snapshot { DeletionPolicy::Snapshot } else { DeletionPolicy::Delete };
        state.set_deletion_policy(Some(policy));
        state.change_cdkd_metadata(|metadata| metadata.undone_by.set(Some(self.nonce().to_owned())));
        changes.push(Change::Later(pending_delete_of(&logical_id, &state)));
        self.engine.change_record(changes).await?;

        if is_shared {
            let pending_replacement = RecordedResource::pending(&logical_id, &state);
            return_if_unfinished!(
                self.engine.dispose(&pending_replacement, stack_plan::policy_of(&state)).await?.end()
            );
        }
        Ok(StepEnd::Did(Work::Restore))
    }

    /// Updates a resource to what its state said before the run. There is nothing to update if the resource is not on
    /// record, or if it was doubtful and turns out to be gone or to belong to somebody else.
    async fn restore(&self, address: &ResourceAddress, before: &ResourceState) -> Result<StepEnd> {
        let Some(current) = self.engine.resource(address) else { return Ok(StepEnd::Unchanged) };
        let before = &with_current_generator(before, &current);
        // A nested stack needs no update, only its earlier state. Its resources have been rolled back by now, so its
        // outputs are what they were.
        if before.type_name() != NESTED {
            let Some(current) =
                self.engine.recheck_if_doubtful(&RecordedResource::live(address, &current)).await?
            else {
                return Ok(StepEnd::Unchanged);
            };
            return_if_unfinished!(self.engine.update(&Target::from_state(address, before)?, &current).await?);
        }
        self.restore_record(address, before).await?;

        if let Some(current) =
            self.engine.resource(address).filter(|current| schema::is_custom(current.type_name()))
        {
            self.warn_of_changed_response(address, before, &current);
        }
        Ok(StepEnd::Did(Work::Restore))
    }

    /// Writes the state from before the run to the record. Values that AWS decides, such as the attributes, stay as
    /// they are now.
    async fn restore_record(&self, address: &ResourceAddress, before: &ResourceState) -> Result<End> {
        let mut state = before.clone();
        if let Some(current) = self.engine.resource(address).filter(|current| current.type_name() != NESTED) {
            if !current.may_deviate() {
                state.clear_deviations();
            }

            keep_current_attributes(&mut state, &current);
            keep_current_metadata(&mut state, &current);

            if choose(Subject::Existing(&current)).is_opaque() {
                // The handler or CloudFormation may have returned another physical id during the rollback.
                state.set_physical_id(current.id());
            }
            if schema::is_custom(current.type_name()) && before.id() != current.id() {
                state.change_cdkd_metadata(|metadata| metadata.undone_by.set(Some(self.nonce().to_owned())));
            }
        }
        self.engine.change_record(vec![put(address, state)]).await
    }

    /// Creates a resource again that was deleted to make room for its replacement. The replacement is deleted first.
    async fn recreate(&self, address: &ResourceAddress, before: &ResourceState) -> Result<StepEnd> {
        let engine = self.engine;
        for added in self.added_deletes(address) {
            // `discard_replacement` has tainted the replacement. If its delete has failed already, it is not retried.
            if added.taint().is_some() && added.state.failed_delete().is_none() {
                return_if_unfinished!(engine.delete_tainted_or_warn(&added).await?.unwrap_or(End::Done));
            }
        }

        let target = Target::from_state(address, before)?;
        let no_id_yet = "";
        let mut state = target.state_after(&ResourceState::new(before.type_name(), no_id_yet));
        state.set_generation(before.generation());
        state.set_origin(before.origin().cloned());

        let warning = format!(
            "`{address}` was deleted to make room for its replacement. The rollback creates it again \
             with its earlier properties, but cannot restore any data"
        );
        engine.log.warn(address, warning);
        let name = before.generated_name().map(Name::Former);
        // The replacement has left the logical id already, so the create changes nothing else in the record.
        let no_further_changes = Vec::new();
        Ok(engine.create(&target, state, name, no_further_changes).await?.did(Work::Restore))
    }

    /// Warns if the handler of a custom resource has answered the rollback with new values, and names the resources
    /// that still use the old ones.
    fn warn_of_changed_response(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
        current: &ResourceState,
    ) {
        let attributes = current.attributes();
        let changed =
            before.attributes().into_iter().filter(|(name, value)| attributes.get(name) != Some(value));
        let mut changed_names: Vec<String> = changed.map(|(name, _)| name).collect();
        if !before.has_same_id(current) {
            changed_names.push("the physical id".to_owned());
        }
        if changed_names.is_empty() {
            return;
        }

        let mut users = Vec::new();
        for (user, state) in self.engine.record().resource_states() {
            // A resource without a step is as it was before the run.
            let state_before_run = match self.plan.step(user) {
                Ok(step) => step.before.as_ref(),
                Err(_) => Some(state),
            };
            if let Some(earlier) = state_before_run
                && earlier.depends_on().any(|dependency| dependency == address)
            {
                users.push(format!("`{user}`"));
            }
        }
        users.push("the outputs of the stack".to_owned());

        let warning = format!(
            "the custom resource `{address}` returned different values for {} during the rollback. The \
             earlier values are still used in {}. Deploy again to pass the new values on",
            changed_names.join(" and "),
            users.join(" and ")
        );
        self.engine.log.warn(address, warning);
    }
}

/// Whether the old resource was, or may have been, deleted before the create of its replacement. The caller has checked
/// that the old resource is not a pending delete.
fn was_deleted_to_make_room(before: &ResourceState, replacement: &ResourceState) -> bool {
    before.is_doubtful()
        || stack_plan::is_deleted_first(replacement.update_replace_policy(), before, replacement.type_name())
}

/// Gives the state from before the run the attributes that the resource has now.
fn keep_current_attributes(state: &mut ResourceState, current: &ResourceState) {
    let mut attributes = current.attributes();
    if schema::is_custom(current.type_name()) {
        // Many handlers return their data only for a create, and the earlier template still needs it.
        for (name, value) in state.attributes() {
            attributes.entry(name).or_insert(value);
        }
    }
    state.set_attributes(attributes);

    if !current.attributes().is_empty() {
        // The id of the handler's response has to match the attributes, which are the current ones.
        state.copy_response_id_from(current);
    }
}

/// Copies the metadata that describes what AWS has now into the state from before the run.
fn keep_current_metadata(state: &mut ResourceState, current: &ResourceState) {
    state.change_cdkd_metadata(|metadata| {
        metadata.parts.clone_from(&current.cdkd_metadata().parts);
        // `residue` lists the properties that the rollback could not remove.
        metadata.residue.clone_from(&current.cdkd_metadata().residue);
        metadata.attribute_store.clone_from(&current.cdkd_metadata().attribute_store);
        metadata.stack.clone_from(&current.cdkd_metadata().stack);
        // `attempted` lists the properties that a failed update may have changed. Once a later call has succeeded
        // (`failed_call` is `None`), the current list replaces the list from before the run.
        if current.failed_call().is_none() {
            metadata.attempted.clone_from(&current.cdkd_metadata().attempted);
        }
    });
}

/// Returns the earlier state of a secret, but with its current settings for generating the value. Restoring the earlier
/// settings would generate a third value, and push the first one out of the versions that AWS keeps.
fn with_current_generator(before: &ResourceState, current: &ResourceState) -> ResourceState {
    let mut state = before.clone();
    if let Some(name) = changed_generator(before, current) {
        let mut properties = before.properties().as_object().cloned().unwrap_or_default();
        properties.shift_remove(name);
        if let Some(current_value) = current.properties().get(name) {
            properties.insert(name.to_owned(), current_value.clone());
        }
        state.set_properties(properties.into());
    }
    state
}

/// Copies the CloudFormation stack through which cdkd manages a resource into the state that a rollback restores. The
/// failed run may have imported the resource into that stack, and the rollback leaves it there. CloudFormation may also
/// have replaced the resource, so the physical id and the attributes are copied too.
fn keep_cloudformation_stack(state: &mut ResourceState, current: &ResourceState) {
    if let Some(stack) = current.stack()
        && !schema::is_custom(current.type_name())
    {
        state.set_stack(stack);
        state.set_physical_id(current.id());
        state.set_attributes(current.attributes());
    }
}
