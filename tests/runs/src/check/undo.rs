//! Checks the automatic rollback of a failed deploy (`FailedDeployIsRolledBack`).
//!
//! Each old resource has to have its old properties again, and each new one has to be gone, unless it is retained. The
//! only excuse is a *setback* during the rollback itself: a request that AWS has refused or failed. A failed delete
//! never excuses an old resource that is not restored.

use std::collections::BTreeMap;

use super::things::is_about_thing;
use super::view::View;
use super::{Checked, Checker, Invariant, Scene, ensure};
use crate::app::{STACKS, StackName};
use crate::aws::cloud::{Change, Operation, QUEUE, Resource};
use crate::aws::faults::{Incident, Target};
use crate::run::{Command, Run};

/// A request that AWS has refused or failed.
struct Setback<'a> {
    /// This text contains the physical id of the resource, if it has one.
    request: &'a str,
    is_delete: bool,
}

/// An update that took effect although AWS reported a failure. If its run leaves the resource like that, the next
/// rollback returns to the last values that AWS confirmed, as CloudFormation does.
pub struct FailedUpdate {
    confirmed: Resource,
    left: Resource,
}

impl Checker {
    pub(super) fn note_updated_imports(&mut self, runs: &[Run], after: &View, changes: &[Change]) {
        for id in runs.iter().flat_map(|run| run.intent.adopted.keys()) {
            if let Some(resource) = after.resources.get(id) {
                self.updated_since_import.remove(&resource.serial);
            }
        }

        let updates = changes.iter().filter(|change| change.operation == Operation::Update);
        let serials = updates.filter_map(|change| change.result.ok());
        self.updated_since_import.extend(serials.filter(|serial| self.adopted.contains(serial)));
    }
}

impl Scene<'_> {
    /// Whether an imported resource differs only in properties with text values, and the run says that its stack is not as before.
    /// The values from before the import may be secrets, so cdkd has not stored them.
    pub(super) fn lacks_only_imported_texts(&self, run: &Run, current: &Resource, was: &Resource) -> bool {
        let checker = self.checker;
        let is_first_update =
            checker.adopted.contains(&was.serial) && !checker.updated_since_import.contains(&was.serial);
        let is_admitted =
            STACKS.iter().any(|stack| checker.owns(*stack, was.serial) && run.outcome(*stack) == "failed");

        let mut restored = current.clone();
        for (name, value) in was.properties.as_object().into_iter().flatten() {
            if value.is_string() {
                restored.properties[name] = value.clone();
            }
        }
        is_first_update && is_admitted && looks_like(&restored, was)
    }

    pub(super) fn failed_updates(&self) -> Vec<FailedUpdate> {
        let has_failed = |change: &&Change| {
            change.operation == Operation::Update
                && self.faults.iter().any(|fault| fault.is_lasting() && fault.request.contains(&change.id))
        };
        let failed = |change: &Change| {
            let left = self.after.resources.get(&change.id)?.clone();
            Some(FailedUpdate { confirmed: change.found.clone()?, left })
        };

        self.changes.iter().filter(has_failed).filter_map(failed).collect()
    }

    fn is_as_before(&self, current: &Resource, was: &Resource) -> bool {
        let is_rolled_back =
            |update: &FailedUpdate| looks_like(&update.left, was) && looks_like(current, &update.confirmed);

        looks_like(current, was) || self.checker.failed_updates.iter().any(is_rolled_back)
    }

    pub(super) fn check_automatic_rollback(&self) -> Checked {
        for stack in STACKS {
            let &[run] = self.runs_of(stack).as_slice() else { continue };
            let intent = &run.intent;
            let is_deploy = matches!(intent.command, Command::Deploy | Command::Redeploy);
            // Without its storage, cdkd can make no call. A stopped run is left as it is.
            let is_denied =
                self.faults.iter().any(|fault| fault.is_lasting() && fault.target != Target::Resource);

            let has_failed = is_deploy && intent.options.rollback && run.failure.is_some() && !is_denied;

            if has_failed && !has_published(run, stack) || claims_rollback(run, stack) {
                self.check_stack_is_rolled_back(run, stack)?;
            }
        }
        Ok(())
    }

    fn check_stack_is_rolled_back(&self, run: &Run, stack: StackName) -> Checked {
        let law = |what| (Invariant::FailedDeployIsRolledBack, what);
        let setbacks = self.setbacks();
        // One setback is the cause of the failure. Only another one can have hit the rollback.
        let is_called_off = run.intent.has_alarm || self.faults.iter().any(Incident::is_cancellation);
        let is_disturbed = setbacks.len() + usize::from(is_called_off) > 1 && !claims_rollback(run, stack);

        for (id, first) in self.first_calls(run, stack) {
            let current = self.after.resources.get(id);
            let detail = || format!("{stack}: {id} was {:?}, and is {current:?}", first.found);
            let Some(was) = &first.found else {
                let may_stay = current.is_none_or(|new| self.checker.may_stay.contains(&new.serial));
                ensure(may_stay || is_disturbed, law("a new resource stays"), detail)?;
                continue;
            };

            let cannot_be_restored = is_disturbed
                && setbacks.iter().any(|setback| !setback.is_delete && setback.request.contains(id));
            let is_as_before = current.is_some_and(|current| {
                self.is_as_before(current, was) || self.lacks_only_imported_texts(run, current, was)
            });
            let is_cleared = current.is_none() && self.clears_unfinished_first_deploy(stack, first, was);
            ensure(
                is_as_before || cannot_be_restored || is_cleared,
                law("an old resource is not as before"),
                detail,
            )?;
        }
        Ok(())
    }

    /// Whether the `first` call for a resource deletes what an unfinished first deploy of the stack has left. Before it
    /// deploys such a stack again, `cdk deploy` deletes all of it. A queue has data, so it is not excused.
    fn clears_unfinished_first_deploy(&self, stack: StackName, first: &Change, was: &Resource) -> bool {
        let before = self.before.stack(stack);
        let is_unfinished = before.has_record && !before.was_deployed;

        is_unfinished
            && first.operation == Operation::Delete
            && was.type_name != QUEUE
            && !self.checker.adopted.contains(&was.serial)
    }

    /// Returns the first call of a stack for each resource that it has changed. Those of an earlier run do not count.
    fn first_calls(&self, run: &Run, stack: StackName) -> BTreeMap<&str, &Change> {
        let own = |change: &&Change| {
            let actor = &change.actor;
            actor.stack.starts_with(stack)
                && !actor.recovers
                && !is_about_thing(change)
                && actor.execution.as_ref() == Some(&run.execution)
        };

        let mut first = BTreeMap::new();
        for change in self.changes.iter().filter(own).filter(|change| change.result.is_ok()) {
            first.entry(change.id.as_str()).or_insert(change);
        }
        first
    }

    fn setbacks(&self) -> Vec<Setback<'_>> {
        let mut setbacks = Vec::new();
        for change in self.changes.iter().filter(|change| change.result.is_err()) {
            setbacks.push(Setback { request: &change.id, is_delete: change.operation == Operation::Delete });
        }
        for fault in self.faults.iter().filter(|fault| fault.is_lasting()) {
            setbacks.push(Setback { request: &fault.request, is_delete: fault.is_delete() });
        }
        setbacks
    }
}

fn has_published(run: &Run, stack: StackName) -> bool {
    ["deployed", "unchanged", "deletesPending", "destroyed"].contains(&run.outcome(stack))
}

/// Whether a run says that a stack is as before. Then no setback is an excuse.
fn claims_rollback(run: &Run, stack: StackName) -> bool {
    ["rolledBack", "notStarted"].contains(&run.outcome(stack))
}

fn looks_like(current: &Resource, was: &Resource) -> bool {
    current.serial == was.serial && current.comparable_properties() == was.comparable_properties()
}
