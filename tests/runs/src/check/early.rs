//! Checks *early creates*: a new stack may create some resources before the stacks that it depends on (its *producers*)
//! are deployed. The checker recognizes them by the order of the changes in the simulated AWS.
//!
//! Only passive resources, here queues, may start early. A stack must wait at a *barrier*: a producer that it depends
//! on without taking a value, or any producer if it looks up a parameter.

use super::{Checked, Invariant, Scene, ensure};
use crate::app::{Stack, StackName};
use crate::aws::cloud::{Change, Operation, QUEUE};
use crate::run::{Command, Run};

/// A create in `stack` that happened before the last create in its `producer`.
struct EarlyCreate<'s> {
    change: &'s Change,
    stack: StackName,
    producer: StackName,
}

impl Scene<'_> {
    /// Checks all early creates, and returns the outcomes of the stacks that have started early.
    pub(super) fn check_early_creates(&self) -> Result<Vec<String>, super::Violation> {
        let mut outcomes = Vec::new();
        for run in self.runs.iter().filter(|run| run.intent.command == Command::Deploy) {
            let mut creates = self.early_creates(run);
            for create in &creates {
                self.check_early_create(run, create)?;
            }
            self.check_order_of_rollback(run)?;

            creates.dedup_by_key(|create| create.stack);
            for create in creates {
                let outcome = if run.is_stopped { "stopped" } else { run.outcome(create.stack) };
                outcomes.push(outcome.to_owned());
            }
        }
        Ok(outcomes)
    }

    /// Returns the template that a run deploys for a stack.
    fn declared(&self, run: &Run, stack: StackName) -> &Stack {
        &self.checker.versions[run.intent.versions[&stack]]
    }

    /// Whether a stack reads an output of `producer`, or imports one of its exports.
    fn takes_values(&self, run: &Run, stack: StackName, producer: StackName) -> bool {
        let own = self.declared(run, stack);
        own.reads().iter().any(|(source, _)| *source == producer)
            || own.imports().iter().any(|name| self.declared(run, producer).exports.contains_key(*name))
    }

    /// Returns the changes that a run has made itself, in their order.
    fn own_changes(&self, run: &Run, operation: Operation) -> Vec<&Change> {
        let is_own = |change: &&Change| {
            change.actor.execution.as_ref() == Some(&run.execution)
                && !change.actor.recovers
                && change.operation == operation
                && change.result.is_ok()
        };
        self.changes.iter().filter(is_own).collect()
    }

    fn early_creates(&self, run: &Run) -> Vec<EarlyCreate<'_>> {
        let creates = self.own_changes(run, Operation::Create);
        let mut early = Vec::new();
        for &stack in run.intent.versions.keys() {
            // Only new producers are considered. An existing one may create resources in its clean-up or rollback,
            // which rightly come after its consumers.
            for &producer in run.intent.versions.keys().filter(|name| !self.before.stack(**name).exists()) {
                if !self.takes_values(run, stack, producer)
                    && !self.declared(run, stack).depends_on.contains(&producer)
                {
                    continue;
                }
                let last = creates.iter().rposition(|change| change.actor.stack.starts_with(producer));
                let before = creates[..last.unwrap_or(0)]
                    .iter()
                    .filter(|change| change.actor.stack.starts_with(stack));
                early.extend(before.map(|change| EarlyCreate { change, stack, producer }));
            }
        }
        early
    }

    fn check_early_create(&self, run: &Run, create: &EarlyCreate<'_>) -> Checked {
        let EarlyCreate { change, stack, producer } = *create;
        let has_lookup =
            self.declared(run, stack).optional.as_ref().is_some_and(|optional| optional.switch.is_some());
        let conditions = [
            (run.intent.input["noEarlyCreates"] != true, "a stack starts early in spite of the option"),
            (change.type_name == QUEUE, "a resource starts early that is not passive"),
            (self.takes_values(run, stack, producer) && !has_lookup, "a stack passes a barrier"),
            (
                self.runs.len() > 1 || !self.before.stack(stack).has_record,
                "a stack starts early that is not new",
            ),
        ];
        for (holds, what) in conditions {
            ensure(holds, (Invariant::GuardsHold, what), || {
                format!("{change:?} comes before the end of {producer}")
            })?;
        }
        Ok(())
    }

    /// A rollback must not delete a new resource while a new resource of another stack refers to it, not even for a
    /// moment.
    fn check_order_of_rollback(&self, run: &Run) -> Checked {
        let creates = self.own_changes(run, Operation::Create);
        for delete in self.own_changes(run, Operation::Delete) {
            if creates.iter().all(|create| create.result != delete.result) {
                continue;
            }
            let user = creates.iter().find(|create| {
                delete.users.contains(&create.id)
                    && create.actor.stack != delete.actor.stack
                    && create.result.is_ok_and(|serial| !self.checker.may_stay.contains(&serial))
            });
            ensure(
                user.is_none(),
                (Invariant::NothingHeldGoes, "a producer is undone before its consumer"),
                || format!("{delete:?} under {user:?}"),
            )?;
        }
        Ok(())
    }
}
