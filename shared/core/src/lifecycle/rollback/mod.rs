//! Rolls a failed deploy back, in the same two phases as CloudFormation. [`restore`] gives the earlier resources their
//! earlier properties, and [`clean_up`] deletes the resources that the run has created. Last, [`comparison`] reports
//! any remaining difference.
//! Before the first phase, [`open_calls`] finds out the outcome of the calls that are still open.
//!
//! `phases` calls [`Rollback::run`]. A rollback needs no template: each step of the plan has the state of its resource
//! before the run.
//!
//! For example, a deploy creates a queue, points an existing function at it, and then fails. The first phase gives the
//! function its earlier properties. Only then does the second phase delete the queue.
//!
//! A *pending delete* is an old resource that the record lists beside the current one of its logical id. An error that
//! `ends_invocation` (a lost lock or an internal error) ends the whole invocation. After any other error, the rollback
//! goes on with the other resources.

mod clean_up;
mod comparison;
mod open_calls;
mod restore;
mod reuse;

use std::cell::RefCell;
use std::collections::BTreeMap;

pub(super) use self::clean_up::state_of_retained;
use super::engine::{Engine, return_if_unfinished};
use crate::address::ResourceAddress;
use crate::error::{Error, Result};
use crate::protocol::call::End;
use crate::protocol::recorded::{RecordedResource, all_recorded};
use crate::run::steps::apply::ends_invocation;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::stack_plan::{self, Operation, Plan, Step};
use crate::state::ResourceState;

/// If a create typically takes this many seconds or more, the restore does not wait for it.
const SLOW_CREATE_SECONDS: u64 = 30;

/// How far a rollback goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackExtent {
    /// Both phases.
    Whole,
    /// Only the first phase, because other stacks have yet to restore too.
    Restore,
    /// Both phases, but nothing is deleted, because a later stack was not fully rolled back and may still use the new
    /// resources. The second phase fails if it has something to delete.
    WithoutDeletes,
}

/// The rollback of a plan within one invocation.
pub(super) struct Rollback<'r> {
    engine: &'r Engine<'r>,
    plan: &'r Plan,
    /// If the failed run is itself a rollback to an earlier deploy, the resources of that deploy which it has planned
    /// to reuse.
    earlier_resources: Option<&'r RollbackResources>,
    extent: RollbackExtent,
    /// The errors of the rollback's own calls that an earlier invocation has begun, and that have failed.
    /// `recover_open_calls` stores an error here. `fail_if_rollback_call_failed` later fails the resource's step with
    /// that error, so that the call is not repeated.
    failed_calls: RefCell<BTreeMap<ResourceAddress, Error>>,
    /// The errors of the resources that the latest pass of the restore could not bring back.
    /// `may_have_freed_needed_name` decides from them whether a second pass may help.
    unrestored: RefCell<BTreeMap<ResourceAddress, Error>>,
}

/// Whether a step creates a new resource that takes long, such as a database. No earlier resource needs the new
/// resource, so the restore does not wait for the create.
pub(super) fn is_slow_create(step: &Step) -> bool {
    step.operation == Operation::Create && stack_plan::typical_seconds(&step.type_name) >= SLOW_CREATE_SECONDS
}

/// Moves an error to `errors` and returns `End::Done`, because a rollback does as much as it can. An error that ends
/// the invocation is returned instead.
fn set_failure_aside(end: Result<End>, errors: &mut Vec<Error>) -> Result<End> {
    match end {
        Err(error) if !ends_invocation(&error) => {
            errors.push(error);
            Ok(End::Done)
        }
        end => end,
    }
}

impl<'r> Rollback<'r> {
    pub fn new(
        engine: &'r Engine<'r>,
        plan: &'r Plan,
        earlier_resources: Option<&'r RollbackResources>,
        extent: RollbackExtent,
    ) -> Self {
        Self {
            engine,
            plan,
            earlier_resources,
            extent,
            failed_calls: RefCell::default(),
            unrestored: RefCell::default(),
        }
    }

    /// Brings the stack back to its state before this run. `is_resumed` says whether an earlier invocation has begun
    /// the rollback.
    pub async fn run(&self, is_resumed: bool) -> Result<End> {
        let engine = self.engine;
        // This ends the calls that only wait for a signal, such as wait conditions.
        engine.stop_waiting().await;
        engine.set_deadline_for_in_use_retries(&self.plan.applies).await?;

        // This collects the resources on record before and after the recovery of open calls. If one of these resources
        // has left the record after the deletes, its name may be free for a restore.
        let mut seen_resources = all_recorded(&engine.record());
        let mut errors = Vec::new();
        return_if_unfinished!(Box::pin(self.recover_before_restore(is_resumed)).await?);
        seen_resources.extend(all_recorded(&engine.record()));
        return_if_unfinished!(set_failure_aside(Box::pin(self.restore_all()).await, &mut errors)?);
        if self.extent == RollbackExtent::Restore {
            // `Engine::roll_back` does not report these errors, because a later call tries the restore again.
            return Error::all(errors).map(|()| End::Done);
        }

        // The restore has not waited for slow creates, but their deletes have to.
        return_if_unfinished!(self.recover_open_calls(is_resumed, is_slow_create).await?);
        return_if_unfinished!(set_failure_aside(Box::pin(self.delete_created()).await, &mut errors)?);

        // For example, a new resource has taken the name of a deleted resource that the restore has to create again.
        // The deletes may have freed that name, so both phases get a second try.
        if self.may_have_freed_needed_name(&seen_resources) {
            errors.clear();
            return_if_unfinished!(set_failure_aside(Box::pin(self.restore_all()).await, &mut errors)?);
            return_if_unfinished!(set_failure_aside(Box::pin(self.delete_created()).await, &mut errors)?);
        }

        // The delete of a `Custom::S3BucketNotifications` also removes what other resources of that type have set on
        // the same bucket. So these resources write their settings again.
        return_if_unfinished!(Box::pin(engine.write_shared_settings()).await?);

        // AWS may have deleted a retained resource together with its parent. After an error, such a resource stays
        // doubtful instead, and the next run reads it before it plans.
        if errors.is_empty() {
            for step in &self.plan.applies {
                engine.recheck_all_doubtful(&step.id).await?;
            }
        }
        // This drops the kept values from the record that AWS has reset after all.
        for step in &self.plan.applies {
            if let Some(before) = &step.before {
                engine.values_kept_since(&step.id, before).await?;
            }
        }
        errors.extend(self.differences(&errors));
        Error::all(errors).map(|()| End::Done)
    }

    /// Whether a restore may have failed because its name was taken, and one of the `seen_resources` has left the
    /// record since.
    fn may_have_freed_needed_name(&self, seen_resources: &[RecordedResource]) -> bool {
        let has_collision = self
            .unrestored
            .borrow()
            .iter()
            .any(|(address, error)| self.may_be_name_collision(address, error));
        has_collision && seen_resources.iter().any(|seen| !self.is_still_on_record(seen))
    }

    /// Whether a restore may have failed because a name was taken: its error sounds like that, or the logical id has no
    /// resource, as after a failed attempt to create the old resource again.
    fn may_be_name_collision(&self, address: &ResourceAddress, error: &Error) -> bool {
        let message = error.message().to_lowercase();
        self.engine.resource(address).is_none()
            || ["already", "conflict", "in use"].iter().any(|sign| message.contains(sign))
    }

    fn is_still_on_record(&self, resource: &RecordedResource) -> bool {
        let entries = self.engine.resources_of(&resource.address);
        entries.iter().any(|entry| entry.state.is_same_resource(&resource.state))
    }
}

/// The child modules share these helpers, and the functions after them.
impl Rollback<'_> {
    /// Returns the pending deletes that this run has added for a logical id, such as a replaced resource or the remains
    /// of a failed create. A pending delete from before the run is known to the plan, either as one of its deletes or
    /// as one of its `spared_leftovers`, which it does not try to delete.
    fn added_deletes(&self, address: &ResourceAddress) -> Vec<RecordedResource> {
        let is_added = |recorded: &RecordedResource| {
            recorded.is_pending
                && pending_delete_before_run(self.plan, address, &recorded.state).is_none()
                && !self.plan.spared_leftovers.has(address, &recorded.state)
        };
        self.engine.resources_of(address).into_iter().filter(is_added).collect()
    }

    /// Whether another entry of the record stands for one of the same physical resources.
    fn is_shared(&self, recorded: &RecordedResource) -> bool {
        let physical_resources = self.engine.physical_resources(&recorded.address, &recorded.state);
        physical_resources
            .iter()
            .any(|physical| !self.engine.other_entries_for(&physical.identity, recorded).is_empty())
    }

    /// Returns the unique id of this run.
    fn nonce(&self) -> &str {
        self.engine.nonce_of_run()
    }
}

/// Returns the property that generates a secret's value, if the rollback changes it back. The rollback leads from
/// `current` to `before`, so `before` has the desired properties.
fn changed_generator(before: &ResourceState, current: &ResourceState) -> Option<&'static str> {
    stack_plan::changed_generator(current.type_name(), current.properties(), before.properties())
}

/// If a resource was a pending delete before the run, returns the state that it had then.
fn pending_delete_before_run<'p>(
    plan: &'p Plan,
    address: &ResourceAddress,
    state: &ResourceState,
) -> Option<&'p ResourceState> {
    // A run that is itself a rollback may reuse a pending delete of another logical id. So for a reused resource, the
    // deletes of all logical ids are searched.
    let steps = plan.deletes.iter().filter(|step| step.address == address || is_reused(plan, address, state));
    steps.filter_map(|step| step.before.as_ref()).find(|earlier| earlier.is_same_resource(state))
}

/// Whether the run has reused a resource of an earlier deploy, and so has not created it.
fn is_reused(plan: &Plan, address: &ResourceAddress, state: &ResourceState) -> bool {
    let is_reused_by_rollback =
        plan.step(address).is_ok_and(|step| step.restores.as_ref() == Some(state.id()));
    if is_reused_by_rollback {
        return true;
    }

    // A later resource may have the same name as the retained resource. Their tags `cdkd:token` then differ.
    let Some(retained) = plan.reused.get(address) else { return false };
    retained.has_same_id(state) && retained.token() == state.token()
}
