//! The second phase of a rollback: deletes the resources that the failed run has created, after `restore` has brought
//! back the earlier ones.
//!
//! It plans ordinary delete steps for new resources, for undone replacements, and for *tainted* resources (the remains
//! of failed creates). Resources that the run has only imported or reused are never deleted.
//!
//! `delete_created` plans the steps with `plan_deletes`, and carries out each with `delete`. The id of a step is its
//! address, except that a *pending delete* (an old resource beside the current one of its logical id) has a number
//! added.
//!
//! `Engine::dispose` removes a resource from the record, and deletes or retains it in AWS as the given policy says.

use super::{Rollback, RollbackExtent, is_reused, pending_delete_before_run};
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::graph::reachable;
use crate::lifecycle::engine::return_if_unfinished;
use crate::lifecycle::phases::Worked;
use crate::lifecycle::special_types::stages::served_stage;
use crate::lifecycle::steps::StepEnd;
use crate::protocol::call::End;
use crate::protocol::recorded::RecordedResource;
use crate::provider::{Subject, choose};
use crate::resource_types::holds_data;
use crate::run::documents::done::Work;
use crate::stack_plan::removal::companions::deleted_target;
use crate::stack_plan::rollback::steps::pending_delete_of;
use crate::stack_plan::{self, Operation, Step};
use crate::state::tree::NESTED;
use crate::state::{Record, ResourceState, Taint};
use crate::template::DeletionPolicy;

impl Rollback<'_> {
    /// Deletes or retains the resources that the run has created. If a resource could not be restored, its dependencies
    /// stay.
    pub(super) async fn delete_created(&self) -> Result<End> {
        let mut deletes = self.plan_deletes()?;
        if self.extent == RollbackExtent::WithoutDeletes
            && deletes.iter().any(|step| step.operation == Operation::Delete)
        {
            let message = "the rollback did not delete the resources that the deploy added to this stack. A later \
                 stack was not fully rolled back, and may still use them";
            let error = Error::new(Code::StackHasActiveImportsError, message).hint(
                "deploy a working version of the app. That deploy deletes the added resources if the app \
                 does not need them",
            );
            return Err(self.with_note_of_successful_restore(error));
        }

        self.spare_unrestored_and_their_dependencies(&mut deletes);

        match self.engine.delete_all(deletes, async |step| self.delete(step).await).await {
            Ok(Worked::Done { .. }) => Ok(End::Done),
            // The only other result of `delete_all` is `Worked::Unfinished`.
            Ok(_) => Ok(End::Unfinished),
            Err(error) => Err(self.with_note_of_successful_restore(error)),
        }
    }

    /// Drops the deletes of the resources that could not be restored, and of their dependencies. For example, a
    /// function that could not be restored still sends to a new queue, so the queue has to stay.
    fn spare_unrestored_and_their_dependencies(&self, deletes: &mut Vec<Step>) {
        let unrestored: Vec<ResourceAddress> = self.unrestored.borrow().keys().cloned().collect();
        let dependencies_of =
            |address: &ResourceAddress| self.plan.step(address).map_or_default(|step| step.needs.clone());

        let unrestored_on_record =
            unrestored.iter().filter(|address| self.engine.resource(address).is_some());
        let still_needed = reachable(unrestored_on_record.flat_map(dependencies_of), dependencies_of);
        // A dependency is matched by its address, so its pending deletes stay too. An unrestored resource is matched by
        // the id of the step, so its pending deletes, whose ids have a number added, are still carried out.
        deletes.retain(|step| !still_needed.contains(&step.address) && !unrestored.contains(&step.id));
    }

    /// Adds to an error of the clean-up that the earlier resources were restored, if that is true.
    fn with_note_of_successful_restore(&self, error: Error) -> Error {
        let has_restore_failed = !self.unrestored.borrow().is_empty();
        let are_all_resources_new = self.plan.applies.iter().all(|step| step.before.is_none());
        if has_restore_failed || are_all_resources_new {
            return error;
        }
        let message =
            format!("{}. The resources that existed before the deploy are restored", error.message());
        error.with_message(message)
    }

    /// Plans the steps for the new resources, for the replacements, and for what failed creates have left.
    fn plan_deletes(&self) -> Result<Vec<Step>> {
        let record_of_created = self.record_of_created();

        // Planning the delete of everything in that record gives the right order.
        let nothing_is_wanted = |_: &ResourceAddress| false;
        let mut deletes = stack_plan::deletes(&self.plan.key, &record_of_created, nothing_is_wanted)?;

        // Those steps follow the policies of an ordinary delete, but a rollback has rules of its own. For example, it
        // keeps an imported resource whatever its policy says. So each operation is chosen again. `delete_created` sees
        // from it whether anything would be deleted in AWS.
        for step in &mut deletes {
            let is_deleted = match &step.before {
                Some(state) if step.is_pending_delete() => stack_plan::is_deleted_by_policy(state),
                _ => self.created_resource_to_delete(self.plan.step(&step.id)?).is_some(),
            };
            step.operation = if is_deleted { Operation::Delete } else { Operation::Retain };
        }
        Ok(deletes)
    }

    /// Returns a temporary record with only what the run has added: the resources of new logical ids, the remains of
    /// failed creates, and the replacements that `restore` has undone.
    fn record_of_created(&self) -> Record {
        let mut record_of_created = Record::new(&self.plan.key);
        for step in &self.plan.applies {
            if step.before.is_none()
                && let Some(state) = self.engine.resource(&step.id)
            {
                record_of_created.put_resource(&step.id, with_dependencies_of(step, state));
            }

            for added in self.added_deletes(&step.id) {
                // When `restore` undoes a replacement, it stores the nonce of the run in `undone_by`.
                let is_undone_replacement =
                    added.state.cdkd_metadata().undone_by.as_str() == Some(self.nonce());
                if added.taint().is_some() || is_undone_replacement {
                    let state = with_dependencies_of(step, added.state);
                    record_of_created.add_pending_delete(&pending_delete_of(&step.id, &state));
                }
            }
        }

        record_of_created
    }

    /// Returns the resource of a step if the run has created it, and no policy retains it.
    pub(super) fn created_resource_to_delete(&self, step: &Step) -> Option<RecordedResource> {
        let state = self.engine.resource(&step.id)?;
        if self.has_existed_before_run(step, &state) || self.is_retained(&step.id, &state) {
            return None;
        }

        let is_replacement = step.before.is_some();
        if is_replacement && state.update_replace_policy() == Some(DeletionPolicy::Retain) {
            return None;
        }
        Some(RecordedResource::live(&step.id, &state))
    }

    /// Whether the run has imported or reused the resource of a step, or any logical id had it before the run.
    fn has_existed_before_run(&self, step: &Step, state: &ResourceState) -> bool {
        if step.operation == Operation::Adopt || is_reused(self.plan, &step.id, state) {
            return true;
        }
        self.plan.steps().filter_map(|step| step.before.as_ref()).any(|old| old.has_same_id(state))
    }

    /// Whether the deletion policy of a new resource, or of its nested stack, retains it. `RetainExceptOnCreate` does
    /// not keep what a failed deploy has created (requirement P12).
    fn is_retained(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        state.deletion_policy() == Some(DeletionPolicy::Retain) || self.is_in_retained_stack(address)
    }

    /// Carries out one delete. If AWS refuses it, the resource is recorded as a leftover, so that a second refusal does
    /// not fail the next deploy.
    async fn delete(&self, step: &Step) -> Result<StepEnd> {
        if Box::pin(self.engine.is_held_by_kept_value(step)).await? {
            return Ok(StepEnd::Postponed);
        }

        let error = match self.try_delete(step).await {
            Err(error) => error,
            end => return end,
        };
        if step.operation != Operation::Delete {
            return Err(error);
        }
        let Some(leftover) = self.engine.undeleted_resource(step, &error) else { return Err(error) };

        self.engine.record_failed_delete(&leftover).await?;
        Err(error.hint(self.engine.hint_of_leftover(&leftover)))
    }

    /// Deletes or retains the resource of a step, depending on how the run has got it.
    async fn try_delete(&self, step: &Step) -> Result<StepEnd> {
        let engine = self.engine;
        let address = &step.address;
        self.fail_if_rollback_call_failed(address)?;

        let Some(_locked) = engine.lock_and_recover(&engine.identities_of(address)).await? else {
            return Ok(StepEnd::Unfinished);
        };
        let Some(mut recorded) =
            RecordedResource::from_delete_step(step).and_then(|planned| engine.latest_entry(&planned))
        else {
            // The resource has already left the record.
            return Ok(StepEnd::Unchanged);
        };

        // `failed_delete` has the nonce of the run in which the delete has first failed. If that is this run, the
        // failure is reported again without another try.
        if recorded.state.failed_delete() == Some(self.nonce()) {
            let message = format!("`{address}` ({}) left `{}` in AWS", step.type_name, recorded.state.id());
            return Err(Error::new(Code::ProvisioningFailed, message).detail("logicalId", address));
        }

        // The resource is the current one of its logical id, which had none before the run.
        if !recorded.is_pending {
            return self.roll_back_create(address, &recorded.state).await;
        }

        // A failed create has left the resource. It is deleted only if something proves that this stack has made it.
        if recorded.taint().is_some() {
            return Ok(engine.delete_tainted_if_owned(&recorded).await?.into());
        }

        // The remaining case is a replacement that the rollback has undone. It is marked as tainted. If this delete
        // fails, a later create that needs the same name may then delete it. A resource that can hold data, such as a
        // table, is not marked, because the app may have written to it by now. A later deploy reuses that resource.
        if !holds_data(&step.type_name) {
            // The field `remnant` stores the taint. `Proven` says that cdkd has certainly created the resource.
            recorded.state.change_cdkd_metadata(|fields| fields.remnant.set(Some(Taint::Proven)));
            engine.change_record(recorded.changes_to_store(recorded.state.clone())).await?;
        }
        engine.dispose(&recorded, stack_plan::policy_of(&recorded.state)).await
    }

    /// Rolls back a step whose logical id had no resource before the run. The resource is deleted only if the run has
    /// created it, and no policy retains it. `restore` calls this too, for a resource that overrides an earlier one.
    pub(super) async fn roll_back_create(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
    ) -> Result<StepEnd> {
        let recorded = RecordedResource::live(address, state);

        if self.plan.step(address)?.operation == Operation::Adopt {
            // The run has only imported the resource, so it stays in AWS. Only the Secrets Manager secret in which cdkd
            // has stored its secret attributes is deleted.
            self.engine.delete_attribute_store(state).await?;
            return Ok(self.engine.change_record(recorded.changes_to_remove()).await?.did(Work::Retain));
        }

        // The run has reused a resource that was waiting for its delete. The resource becomes a pending delete again.
        if let Some(earlier) = pending_delete_before_run(self.plan, address, state) {
            return self.roll_back_reuse(address, earlier, recorded.changes_to_remove()).await;
        }

        // The run has reused a resource that an earlier deploy had retained. It leaves the record again, and stays in
        // AWS.
        if is_reused(self.plan, address, state) {
            return_if_unfinished!(self.restore_retained(address).await?);
            return Ok(self.engine.change_record(recorded.changes_to_remove()).await?.did(Work::Retain));
        }

        if self.engine.has_resources_inside(address) {
            // This is a nested stack, and some of its resources stay. They are found through its state, so the state
            // stays too.
            return Ok(StepEnd::Unchanged);
        }

        let is_retained = self.is_retained(address, state);

        // The handler of some custom resources deletes another resource, such as a log group, when it gets a `Delete`.
        // That log group may have existed before the run, and the handler does not tell. So the custom resource leaves
        // the record without a call.
        if deleted_target(state).is_some() {
            return self.engine.dispose(&recorded, DeletionPolicy::Retain).await;
        }

        // The create of a retained API deployment has pointed a stage at it. The stage goes back to a deployment that
        // stays. The retained deployment leaves the record, because only a create gives a deployment its stage, so the
        // next deploy could not continue with it.
        if is_retained && served_stage(state).is_some() {
            let no_returning_deployment = None;
            return_if_unfinished!(
                Box::pin(self.engine.hand_stage_over(address, state, no_returning_deployment)).await?
            );
            return self.engine.dispose(&recorded, DeletionPolicy::Retain).await;
        }

        if is_retained && !state.is_unfinished() && !self.is_shared(&recorded) {
            // The resource state stays too, so that the next deploy continues with it.
            let changes = recorded.changes_to_store(state_of_retained(address, state));
            return Ok(self.engine.change_record(changes).await?.did(Work::Retain));
        }

        // A resource with a retaining policy gets here too if its create has not finished, or if another entry of the
        // record stands for the same physical resource. `dispose` leaves such a shared resource in AWS for that entry.
        self.engine.dispose(&recorded, DeletionPolicy::Delete).await
    }

    /// Whether a resource is in a nested stack that has the policy `Retain`, and that this run has created completely.
    fn is_in_retained_stack(&self, address: &ResourceAddress) -> bool {
        for stack in address.ancestors() {
            let is_new = self.plan.step(&stack).is_ok_and(|step| step.operation == Operation::Create);
            let Some(state) = self.engine.resource(&stack) else { continue };

            if is_new && !state.is_unfinished() && state.deletion_policy() == Some(DeletionPolicy::Retain) {
                return true;
            }
        }
        false
    }
}

/// Gives a state the dependencies of its step, which then order the deletes. Unlike the recorded dependencies, they
/// include what the handler of a custom resource needs indirectly. A nested stack keeps its recorded dependencies,
/// because its step also depends on the resources inside it.
fn with_dependencies_of(step: &Step, mut state: ResourceState) -> ResourceState {
    if state.type_name() != NESTED {
        state.set_dependencies(&step.needs);
    }
    state
}

/// Returns the state to record for a retained resource. AWS may delete the resource together with one of its
/// dependencies, as it deletes an alias with its function. So a resource that has dependencies and can be read is
/// marked as doubtful, and the next run reads it before it plans.
pub(in crate::lifecycle) fn state_of_retained(
    address: &ResourceAddress,
    state: &ResourceState,
) -> ResourceState {
    // A resource in a nested stack may depend on anything through the parameters of that stack.
    let is_built_on_others = state.depends_on().next().is_some() || address.ancestors().next().is_some();
    let can_be_read = !choose(Subject::Existing(state)).is_opaque() && state.type_name() != NESTED;

    let mut state = state.clone();
    if is_built_on_others && can_be_read {
        state.set_doubtful(true);
    }
    state
}
