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

use super::{Rollback, RollbackExtent, earlier_delete, is_reused};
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
use crate::stack_plan::rollback::steps::pending;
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
            return Err(self.add_that_restore_succeeded(error));
        }

        self.spare_unrestored_and_their_dependencies(&mut deletes);

        match self.engine.delete_all(deletes, async |step| self.delete(step).await).await {
            Ok(Worked::Done { .. }) => Ok(End::Done),
            // The only other result of `delete_all` is `Worked::Unfinished`.
            Ok(_) => Ok(End::Unfinished),
            Err(error) => Err(self.add_that_restore_succeeded(error)),
        }
    }

    /// Drops the deletes of the resources that could not be restored, and of their dependencies. Such a resource still
    /// has its new properties, which may name new resources.
    fn spare_unrestored_and_their_dependencies(&self, deletes: &mut Vec<Step>) {
        let unrestored: Vec<ResourceAddress> = self.unrestored.borrow().keys().cloned().collect();
        let dependencies_of = |address: &ResourceAddress| {
            self.plan.step(address).map(|step| step.needs.clone()).unwrap_or_default()
        };

        let unrestored_on_record =
            unrestored.iter().filter(|address| self.engine.resource(address).is_some());
        let still_needed = reachable(unrestored_on_record.flat_map(dependencies_of), dependencies_of);
        deletes.retain(|step| !still_needed.contains(&step.address) && !unrestored.contains(&step.id));
    }

    /// Adds to an error of the clean-up that the earlier resources were restored, if that is true.
    fn add_that_restore_succeeded(&self, error: Error) -> Error {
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
        for step in &mut deletes {
            let is_deleted = match &step.before {
                Some(state) if step.is_pending_delete() => stack_plan::is_deleted_by_policy(state),
                _ => self.created_resource_to_delete(self.plan.step(&step.id)?).is_some(),
            };
            step.operation = if is_deleted { Operation::Delete } else { Operation::Retain };
        }
        Ok(deletes)
    }

    /// Returns a temporary record with only what the run has added.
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
                    record_of_created.add_pending_delete(&pending(&step.id, &state));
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

    /// Whether the deletion policy of a new resource, or of its nested stack, retains it. `RetainExceptOnCreate` does not
    /// keep what a failed deploy has created (requirement P12).
    fn is_retained(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        state.deletion_policy() == Some(DeletionPolicy::Retain) || self.is_in_retained_stack(address)
    }

    /// Carries out one delete. A permanent failure is recorded, so that the next deploy can continue without the
    /// resource.
    async fn delete(&self, step: &Step) -> Result<StepEnd> {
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
        let id = &step.address;
        self.check_earlier_call(id)?;

        let Some(_locked) = engine.lock_and_recover(&engine.identities_of(id)).await? else {
            return Ok(StepEnd::Unfinished);
        };
        let Some(mut recorded) =
            RecordedResource::from_delete_step(step).and_then(|planned| engine.latest_entry(&planned))
        else {
            return Ok(StepEnd::Unchanged);
        };

        // `failed_delete` has the nonce of the run in which the delete has first failed. If that is this run, the
        // failure is reported again without another try.
        if recorded.state.failed_delete() == Some(self.nonce()) {
            let message = format!("`{id}` ({}) left `{}` in AWS", step.type_name, recorded.state.id());
            return Err(Error::new(Code::ProvisioningFailed, message).detail("logicalId", id));
        }

        // The resource is the current one of its logical id, which had none before the run.
        if !recorded.is_pending {
            return self.roll_back_create(id, &recorded.state).await;
        }

        // A failed create has left the resource. It is deleted only if something proves that this stack has made it.
        if recorded.taint().is_some() {
            return Ok(engine.delete_tainted_if_owned(&recorded).await?.into());
        }

        // The remaining case is a replacement that the rollback has undone. It is marked as tainted, so that a later
        // create of the same name may delete it if this delete fails. A resource that can hold data gets no such mark,
        // because it may have received data by now. A later deploy reuses it.
        if !holds_data(&step.type_name) {
            // The field `remnant` stores the taint. `Proven` says that cdkd has certainly created the resource.
            recorded.state.change_cdkd_metadata(|fields| fields.remnant.set(Some(Taint::Proven)));
            engine.change_record(recorded.changes_to_store(recorded.state.clone())).await?;
        }
        engine.dispose(&recorded, stack_plan::policy_of(&recorded.state)).await
    }

    /// Rolls back a step whose logical id had no resource before the run. The resource is deleted only if the run has
    /// created it, and no policy retains it.
    pub(super) async fn roll_back_create(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
    ) -> Result<StepEnd> {
        let recorded = RecordedResource::live(address, state);

        if self.plan.step(address)?.operation == Operation::Adopt {
            // The run has only imported the resource. All that it has created is the store of the secret attributes.
            self.engine.delete_attribute_store(state).await?;
            return Ok(self.engine.change_record(recorded.changes_to_remove()).await?.did(Work::Retain));
        }

        // The run has reused a resource that was waiting for its delete. The resource becomes a pending delete again.
        if let Some(earlier) = earlier_delete(self.plan, address, state) {
            return self.roll_back_reuse(address, earlier, recorded.changes_to_remove()).await;
        }

        // The run has reused a resource that an earlier deploy had retained. It leaves the record again, and stays in
        // AWS.
        if is_reused(self.plan, address, state) {
            return_if_unfinished!(self.restore_retained(address).await?);
            return Ok(self.engine.change_record(recorded.changes_to_remove()).await?.did(Work::Retain));
        }

        if self.engine.has_resources_inside(address) {
            // Some resources in the nested stack stay, and they are found through this resource state.
            return Ok(StepEnd::Unchanged);
        }

        let is_retained = self.is_retained(address, state);

        // Some custom resources only delete another resource, such as a log group, when they are deleted themselves. Their handler
        // is not called, because it does not tell whether that other resource has existed before the run.
        if deleted_target(state).is_some() {
            return self.engine.dispose(&recorded, DeletionPolicy::Retain).await;
        }

        // The create of an API deployment has pointed a stage at it. The stage goes back to a deployment that stays, and this one
        // leaves the record, because no update could give it the stage again.
        if is_retained && served_stage(state).is_some() {
            return_if_unfinished!(Box::pin(self.engine.hand_stage_over(address, state, None)).await?);
            return self.engine.dispose(&recorded, DeletionPolicy::Retain).await;
        }

        if is_retained && !state.is_unfinished() && !self.is_shared(&recorded) {
            // The resource state stays too, so that the next deploy continues with it.
            let changes = recorded.changes_to_store(state_of_retained(address, state));
            return Ok(self.engine.change_record(changes).await?.did(Work::Retain));
        }

        // A resource with a retaining policy gets here too if its create has not finished, or if another entry of the
        // record stands for the same physical resource.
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

/// Gives a state the dependencies of its step. They order the deletes, because they include what a handler needs
/// indirectly. A nested stack is exempt, because its step depends on its own contents.
fn with_dependencies_of(step: &Step, mut state: ResourceState) -> ResourceState {
    if state.type_name() != NESTED {
        state.set_dependencies(&step.needs);
    }
    state
}

/// Returns the state to record for a retained resource. AWS may delete the resource together with its dependencies, so
/// the state is marked as doubtful, and the next run reads the resource before it plans.
pub(in crate::lifecycle) fn state_of_retained(
    address: &ResourceAddress,
    state: &ResourceState,
) -> ResourceState {
    // The parameters of a nested stack may name anything.
    let is_built_on_others = state.depends_on().next().is_some() || address.ancestors().next().is_some();
    let can_be_read = !choose(Subject::Existing(state)).is_opaque() && state.type_name() != NESTED;

    let mut state = state.clone();
    if is_built_on_others && can_be_read {
        state.set_doubtful(true);
    }
    state
}
