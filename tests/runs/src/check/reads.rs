//! Checks the guarantees for *readers*, the stacks that use `Fn::GetStackOutput`.
//!
//! Unlike an import, a read never blocks a change that a user has asked for. But the readers in a run have to get their
//! new values before an old resource is deleted, a deploy keeps it for the others, and a scheduled run must not delete a resource that any reader uses.

use std::collections::BTreeSet;

use super::view::View;
use super::{Checked, Checker, Invariant, Scene, ensure};
use crate::app::{STACKS, Source, Stack, StackName};
use crate::aws::cloud::{Change, Operation};
use crate::run::{Command, Run};

impl Checker {
    /// Notes which resources may have got their values through a read.
    pub(super) fn note_readers(&mut self, runs: &[Run], after: &View, changes: &[Change]) {
        for change in changes.iter().filter(|change| change.operation != Operation::Delete) {
            let stack = change.actor.stack.parse().ok().filter(|name| STACKS.contains(name));
            let (Some(stack), Some(live)) = (stack, after.resources.get(&change.id)) else {
                continue;
            };
            let deployed = runs.iter().filter_map(|run| run.intent.versions.get(&stack));
            let mut versions = self.traces(stack).chain(deployed.map(|version| &self.versions[*version]));
            let reads = versions.any(|version| {
                version
                    .resources
                    .values()
                    .any(|resource| live.mark() == Some(resource.mark) && version.is_read(&resource.value))
            });
            drop(versions);
            if reads {
                self.readers.insert(live.serial);
            } else if change.result.is_ok() && self.is_settled(stack) && runs.iter().all(Run::has_succeeded) {
                self.readers.remove(&live.serial);
            }
        }
    }

    /// Returns the stacks whose outputs a stack may have read.
    pub(super) fn producers(&self, stack: StackName) -> BTreeSet<StackName> {
        self.traces(stack).flat_map(Stack::reads).map(|(producer, _)| producer).collect()
    }
}

impl Scene<'_> {
    pub(super) fn check_reads(&self) -> Checked {
        let [run] = self.runs else { return Ok(()) };
        let deletes = self
            .changes
            .iter()
            .filter(|change| change.operation == Operation::Delete && change.result.is_ok());
        for delete in deletes.filter(|change| !change.actor.recovers && run.intent.changes_resources()) {
            for reader in STACKS {
                self.check_delete(run, delete, reader)?;
            }
        }
        if run.intent.follows() && run.has_succeeded() && run.intent.changes_resources() {
            STACKS.into_iter().try_for_each(|reader| self.check_follows(run, reader))?;
        }
        Ok(())
    }

    /// Checks that a delete has not broken a resource of `reader` (the victim) that should have been protected.
    fn check_delete(&self, run: &Run, delete: &Change, reader: StackName) -> Checked {
        let Ok(owner) = delete.actor.stack.parse::<StackName>() else { return Ok(()) };
        let is_victim = |id: &&String| {
            let Some(serial) = self.before.resources.get(*id).map(|resource| resource.serial) else {
                return false;
            };
            // If the deleted resource is new and the run has not touched the reader, the reader refers to an earlier
            // resource of the same name.
            let may_have_it = self.before.resources.contains_key(&delete.id)
                || self.changes.iter().any(|change| change.id == **id);
            may_have_it
                && self.checker.readers.contains(&serial)
                && !self.checker.may_stay.contains(&serial)
                && !self.checker.adopted.contains(&serial)
                && self.before.stack(reader).has_resource(id)
                && (self.after.stack(reader).has_resource(id) || run.intent.command == Command::Destroy)
        };

        let Some(victim) = delete.users.iter().find(is_victim) else { return Ok(()) };
        let detail = || format!("{owner} deletes {}, which {victim} of {reader} has", delete.id);

        // The reader may have got the value before the resource has moved.
        let former = delete.result.ok().and_then(|serial| self.checker.former_owners.get(&serial));
        let reads = |through: &BTreeSet<StackName>| {
            self.reads_from(reader, owner, through)
                || former
                    .into_iter()
                    .flatten()
                    .any(|earlier| self.reads_from(reader, *earlier, &BTreeSet::new()))
        };

        if run.intent.is_scheduled() {
            let what = (Invariant::NothingHeldGoes, "a scheduled run deletes under a reader");
            return ensure(!reads(&STACKS.into()), what, detail);
        }

        let takes_part =
            |stack: &StackName| run.intent.stacks.contains(stack) || self.has_to_follow(run, *stack);
        let members: BTreeSet<_> = STACKS.into_iter().filter(takes_part).collect();

        // A stack outside of the run still outputs the old value, so its readers cannot get a new one.
        let passes_it_on =
            |stack: &StackName| *stack != owner && self.after.stack(*stack).has_output_naming(&delete.id);
        if STACKS.iter().filter(|name| !members.contains(name)).any(passes_it_on) {
            return Ok(());
        }

        // The user has asked to remove a stack that the new templates still read, so there is no new value.
        let mut planned =
            run.intent.versions.values().flat_map(|version| self.checker.versions[*version].reads());
        if run.intent.removes(owner) && planned.any(|(producer, _)| producer == owner) {
            return Ok(());
        }

        // A replacement under the same name cannot keep the old resource.
        let can_keep = run.intent.command == Command::Deploy
            && run.has_succeeded()
            && !run.intent.removes(owner)
            && self.before.resources.contains_key(&delete.id)
            && !self.after.resources.contains_key(&delete.id);
        if can_keep && !members.contains(&reader) && self.checker.is_plain(reader) {
            let what = (Invariant::NothingHeldGoes, "a deploy deletes under a reader outside of the run");
            return ensure(!self.reads_from(reader, owner, &BTreeSet::new()), what, detail);
        }

        let what = (Invariant::NothingHeldGoes, "a resource is deleted under a reader in the same run");
        ensure(!members.contains(&reader) || !reads(&members), what, detail)
    }

    /// Whether a stack has published a read of another one, directly or through some of these stacks.
    fn reads_from(&self, reader: StackName, producer: StackName, through: &BTreeSet<StackName>) -> bool {
        let Some(stack) = self.checker.published(reader) else { return false };
        let exporters = stack.imports().into_iter().filter_map(|import| Some(self.before.export(import)?.0));
        let mut next = stack.reads().into_iter().map(|(stack, _)| stack).chain(exporters);
        next.any(|other| {
            other == producer
                || other < reader && through.contains(&other) && self.reads_from(other, producer, through)
        })
    }

    /// Whether a run has to redeploy a stack with new values. A stack that reads an output which is gone is left alone.
    fn has_to_follow(&self, run: &Run, name: StackName) -> bool {
        let Some(stack) = self.checker.published(name) else { return false };
        let is_there = |(producer, number): &(StackName, u8)| {
            let planned = run.intent.versions.get(producer).map(|version| &self.checker.versions[*version]);
            self.after.output(*producer, *number).is_some()
                && !self.after.stack(*producer).is_being_destroyed
                && !run.intent.removes(*producer)
                && planned.is_none_or(|version| version.outputs.contains_key(number))
        };
        run.intent.follows()
            && !run.intent.removes(name)
            && self.checker.members(run).contains(&name)
            && self.checker.can_follow(name)
            && self.checker.is_plain(name)
            && !self.before.stack(name).is_of_newer_tool
            && stack.reads().iter().all(is_there)
    }

    fn check_follows(&self, run: &Run, reader: StackName) -> Checked {
        let is_reached = |producer: &StackName| {
            run.intent.stacks.contains(producer) || run.outcome(*producer) == "deployed"
        };
        let stale = self.outdated_reads(self.after, reader).into_iter().find(is_reached);
        ensure(
            stale.is_none() || run.intent.stacks.contains(&reader) || !self.has_to_follow(run, reader),
            (Invariant::SuccessMeansTheTemplate, "a reader does not follow"),
            || format!("{reader} has an old value of {stale:?}"),
        )
    }

    /// Returns the producers whose outputs after the runs differ from the values that `reader` has in `view`.
    pub(super) fn outdated_reads(&self, view: &View, reader: StackName) -> BTreeSet<StackName> {
        let Some(stack) = self.checker.published(reader) else { return BTreeSet::new() };
        let seen = view.stack(reader);
        let of_resources = stack.resources.iter().filter_map(|(slot, resource)| {
            let live = view.resources.get(seen.ids.get(&resource.path(*slot))?)?;
            let is_known = !self.checker.adopted.contains(&live.serial);
            is_known.then(|| (&resource.value, live.value()))
        });
        let of_outputs =
            stack.outputs.iter().filter_map(|(number, source)| Some((source, view.output(reader, *number)?)));
        let outdated = |(source, value): (&Source, &str)| match source {
            Source::Read(producer, number) if self.after.output(*producer, *number) != Some(value) => {
                Some(*producer)
            }
            _ => None,
        };
        of_resources.chain(of_outputs).filter_map(outdated).collect()
    }
}
