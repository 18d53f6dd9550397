//! Finds out the outcome of the open calls before a rollback, because it decides what there is to roll back. Start with
//! `recover_before_restore`.

use std::time::Duration;

use super::{Rollback, is_slow_create, set_failure_aside};
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::return_if_unfinished;
use crate::lifecycle::steps::StepEnd;
use crate::protocol::call::End;
use crate::protocol::recorded::RecordedResource;
use crate::provider::Intent;
use crate::run::steps::apply::{OtherSteps, ends_invocation};
use crate::stack_plan::{self, Step};
use crate::state::Change;

/// How long the restores of a cancelled deploy wait for the calls of other resources.
const WAIT_FOR_OPEN_CALLS: Duration = Duration::from_secs(2);

impl Rollback<'_> {
    /// Finds out the outcome of the open calls (calls without a recorded outcome), which decides what there is to
    /// restore. After a cancellation, some calls may run for a long time. The resources without such a call are
    /// restored in the meantime.
    pub(super) async fn recover_before_restore(&self, is_resumed: bool) -> Result<End> {
        let engine = self.engine;
        let is_awaited = |step: &Step| !is_slow_create(step);
        // Without a cancellation, no calls are given up, and the rollback simply waits for them.
        if !engine.giving_up.is_giving_up_calls() {
            return self.recover_open_calls(is_resumed, is_awaited).await;
        }

        let end_of_budget = engine.waits_until.get();
        let mut previous_open_calls = None;
        loop {
            // The time budget is shortened for a moment, so that the recovery returns while calls are still open.
            engine.waits_until.set(end_of_budget.min(engine.host.now() + WAIT_FOR_OPEN_CALLS));
            let end = self.recover_open_calls(is_resumed, is_awaited).await;
            engine.waits_until.set(end_of_budget);

            let end = end?;
            if end == End::Done || engine.is_out_of_time() {
                return Ok(end);
            }

            let open_calls = Some(
                engine.open_calls.borrow().iter().map(|open| open.intent.id.clone()).collect::<Vec<_>>(),
            );
            // After the first restore, another restore is of use only if the open calls have changed.
            if open_calls != previous_open_calls {
                // Errors are dropped here. Once all calls have ended, `run` restores everything again, and reports what
                // still fails.
                let mut dropped_errors = Vec::new();
                let restored = Box::pin(self.restore_without_open_calls()).await;
                return_if_unfinished!(set_failure_aside(restored, &mut dropped_errors)?);
                previous_open_calls = open_calls;
            }
        }
    }

    /// Recovers the open calls of the selected steps, because their outcomes decide what there is to roll back.
    pub(super) async fn recover_open_calls(
        &self,
        is_resumed: bool,
        is_selected: fn(&Step) -> bool,
    ) -> Result<End> {
        let engine = self.engine;
        // The recoveries do not depend on each other, and all have the same weight in the schedule.
        let steps = self.plan.applies.iter().filter(|step| is_selected(step)).map(|step| {
            let (no_needs, weight) = (Vec::new(), 1);
            (step.id.clone(), no_needs, weight)
        });

        let recovered = engine.run_steps(OtherSteps::Stop, steps, async |id| {
            // An open call comes from the apply, or from an earlier invocation of this rollback. If a call of the apply
            // has failed, that is only recorded. If a call of the rollback has failed, its error goes to
            // `failed_calls`, because each invocation would otherwise send that call again.
            let is_rollback_call = is_resumed && self.has_open_rollback_call(self.plan.step(id)?);
            match engine.recover_calls(id, is_rollback_call).await {
                Err(error) if is_rollback_call && !ends_invocation(&error) => {
                    self.failed_calls.borrow_mut().insert(id.to_owned(), error);
                }
                end => {
                    return_if_unfinished!(end?);
                    return_if_unfinished!(self.check_doubtful_and_retained(id).await?);
                }
            }
            Ok(StepEnd::Unchanged)
        });
        recovered.await
    }

    /// Fails if an earlier invocation has begun a rollback call for this resource, and that call has failed.
    pub(super) fn fail_if_rollback_call_failed(&self, address: &ResourceAddress) -> Result<()> {
        match self.failed_calls.borrow_mut().remove(address) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Whether an open call deletes the resource of a step, or makes it what it was before the run.
    fn has_open_rollback_call(&self, step: &Step) -> bool {
        let open_calls = self.engine.open_calls.borrow();
        open_calls.iter().any(|call| call.intent.address == step.address && undoes_step(&call.intent, step))
    }

    /// Reads the *doubtful* resources of a logical id, which may be gone (as after a failed delete), and removes the
    /// missing ones from the record. Also warns of each replacement that the rollback has retained.
    async fn check_doubtful_and_retained(&self, address: &ResourceAddress) -> Result<End> {
        let engine = self.engine;
        let Some(_locked) = engine.lock_and_recover(&engine.identities_of(address)).await? else {
            return Ok(End::Unfinished);
        };
        engine.recheck_all_doubtful(address).await?;

        // An earlier invocation may have retained a replacement, and died before it said so.
        let before = self.plan.step(address)?.before.as_ref();
        // Such a replacement is not the remains of a failed create, its policy keeps it, and it is not the old
        // resource.
        let is_retained_replacement = |added: &&RecordedResource| {
            added.taint().is_none()
                && !stack_plan::is_deleted_by_policy(&added.state)
                && before.is_some_and(|old| !old.is_same_resource(&added.state))
        };
        for added in self.added_deletes(address).iter().filter(is_retained_replacement) {
            for physical in engine.physical_resources(address, &added.state) {
                engine.warn_that_it_stays(added, &physical, "its removal policy retains it");
            }
        }
        Ok(End::Done)
    }
}

/// Whether a call deletes the resource of a step, or gives it the properties that it had before the run.
fn undoes_step(intent: &Intent, step: &Step) -> bool {
    if intent.operation == crate::direct_calls::Operation::Delete {
        return true;
    }

    let Some(before) = &step.before else { return false };
    let is_create = intent.operation == crate::direct_calls::Operation::Create;

    // `then` has the changes of the record that follow a successful call.
    for change in &intent.then {
        let Change::Put { state, .. } = change else { continue };

        // The old properties alone do not prove an undo: a new Lambda version has the same properties as the version
        // that it replaces. But a replacement belongs to the next generation, whereas a resource that the rollback
        // creates again keeps its generation.
        let creates_replacement = is_create && state.generation() != before.generation();
        if state.properties() == before.properties() && !creates_replacement {
            return true;
        }
    }
    false
}
