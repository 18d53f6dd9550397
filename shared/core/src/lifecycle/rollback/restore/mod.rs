//! The first phase of a rollback: gives the earlier resources the properties that they had before the run, in the order
//! of their earlier dependencies. A replaced resource becomes the current one again, and is created again if it was
//! already deleted.
//!
//! This phase deletes only resources that stand in the way, and leaves the rest to `clean_up`. In this module,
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
//!
//! This file plans and runs the steps. Its parts make the changes:
//!
//! - `in_place` updates a resource back, and restores its recorded state.
//! - `replacement` undoes a replacement, and creates a deleted resource again.

mod in_place;
mod replacement;

use super::Rollback;
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::{affected_identities, return_if_unfinished};
use crate::lifecycle::special_types::stages::served_stage;
use crate::lifecycle::steps::StepEnd;
use crate::protocol::call::End;
use crate::protocol::recorded::RecordedResource;
use crate::run::documents::done::Work;
use crate::run::steps::apply::OtherSteps;
use crate::schema;
use crate::stack_plan::Operation;
use crate::stack_plan::rollback::resources::Earlier;
use crate::stack_plan::rollback::steps::{self, RollbackStep, pending_delete_of};
use crate::state::{Change, Record, ResourceState};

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
            RollbackStep::Delete { address, state } => {
                self.is_imported(address) || self.overrides_earlier(address, state)
            }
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

    fn is_imported(&self, address: &ResourceAddress) -> bool {
        self.plan.step(address).is_ok_and(|step| step.operation == Operation::Adopt)
    }

    /// Whether a new resource has taken an API stage from an earlier resource, or overwritten an attachment such as a
    /// bucket policy. An imported resource does not count, because it is not deleted.
    fn overrides_earlier(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        !self.is_imported(address)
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

        if self.is_imported(id)
            && engine.resource(id).is_some_and(|state| {
                Some(state.type_name()) == self.plan.step(id).ok().map(|step| &step.type_name)
            })
        {
            return_if_unfinished!(Box::pin(engine.restore_as_imported(id)).await?);
        }

        let end = match step {
            RollbackStep::Delete { state, .. } if served_stage(state).is_some() && !self.is_imported(id) => {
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
