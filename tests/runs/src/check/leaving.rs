//! Checks the runs that remove stacks or move resources out of them:
//!
//! A stack is destroyed only after the stacks that depend on it, and does not expire while another stack needs it. A
//! prune removes every stack that has left the app. Automatic moves keep each queue that they can keep.

use super::{Checked, Invariant, Scene, ensure};
use crate::app::{Kind, Resource, STACKS, Source, StackName, app_of};
use crate::aws::cloud::{Change, Operation};
use crate::aws::region_of;
use crate::run::{Command, Run};

impl Scene<'_> {
    pub(super) fn check_leaving(&self) -> Checked {
        let [run] = self.runs else { return Ok(()) };
        if !run.intent.changes_resources() {
            return Ok(());
        }
        for stack in STACKS {
            if run.intent.removes(stack) {
                STACKS.into_iter().try_for_each(|other| self.check_order(run, stack, other))?;
            }
            if self.is_calm() && run.has_succeeded() {
                self.check_pruned(run, stack)?;
                self.check_moved(run, stack)?;
            }
        }
        Ok(())
    }

    /// Whether cdkd has been told that a stack depends on another one, or reads from it.
    fn needs(&self, dependent: StackName, stack: StackName) -> bool {
        let seen = self.before.stack(dependent);
        let Some(published) = self.checker.published(dependent) else {
            return false;
        };
        if !seen.has_record {
            return false;
        }
        published.reads().iter().any(|(producer, _)| *producer == stack) && self.checker.is_plain(dependent)
            || published.depends_on.contains(&stack)
                && self.checker.known(dependent).has_dependencies_on_record
    }

    /// If `dependent` needs `stack`, the run must not begin to delete `stack` before `dependent` is gone.
    fn check_order(&self, run: &Run, stack: StackName, dependent: StackName) -> Checked {
        let is_delete_of = |change: &Change, stack: StackName| {
            change.operation == Operation::Delete
                && !change.actor.recovers
                && change.actor.stack.parse() == Ok(stack)
        };
        let Some(first) = self.changes.iter().position(|change| is_delete_of(change, stack)) else {
            return Ok(());
        };
        if !self.needs(dependent, stack) {
            return Ok(());
        }

        let detail = || format!("{dependent} needs {stack}");
        if !run.intent.removes(dependent) {
            let expires = run.intent.is_scheduled() && run.intent.command == Command::Destroy;
            return ensure(
                !expires,
                (Invariant::NothingHeldGoes, "a stack expires that another needs"),
                detail,
            );
        }
        // If `stack` also imports a resource of `dependent`, the two form a cycle, and the import decides the order.
        // That happens if a retired export refers to a resource that has moved.
        if self.checker.known(stack).holds.iter().any(|id| self.before.stack(dependent).has_resource(id)) {
            return Ok(());
        }

        let deletes_later = self.changes[first..].iter().any(|change| is_delete_of(change, dependent));
        let keeps_resources = self.after.stack(dependent).ids.values().any(|id| {
            self.after
                .resources
                .get(id)
                .is_some_and(|resource| !self.checker.may_stay.contains(&resource.serial))
        });
        // A stack may stay for a retired export.
        let is_due = self.after.stack(dependent).retired.is_empty();
        let what = (Invariant::NothingHeldGoes, "a stack goes before one that depends on it");
        ensure(!(deletes_later || keeps_resources && is_due), what, detail)
    }

    /// A prune has to remove each stack of its app that the app no longer has.
    fn check_pruned(&self, run: &Run, stack: StackName) -> Checked {
        let has_name = self.checker.known(stack).settings.is_some()
            && run
                .intent
                .settings
                .as_ref()
                .is_some_and(|settings| settings.app == self.before.stack(stack).app);
        // An empty stack has left only if it is selected.
        let is_selected = !run.intent.unselected.contains(&stack);
        let is_due = run.intent.prunes
            && is_selected
            && run.intent.absent.contains(&stack)
            && has_name
            && self.checker.can_follow(stack)
            && self.checker.past.has_revision(stack);
        let after = self.after.stack(stack);
        let what = (Invariant::SuccessMeansTheTemplate, "a prune leaves a stack that has left the app");
        ensure(!is_due || !after.has_record || !after.retired.is_empty(), what, || stack.to_string())
    }

    /// With automatic moves, a queue has to keep its physical id if it occurs exactly once in the old app, and once
    /// unchanged in the new app.
    fn check_moved(&self, run: &Run, stack: StackName) -> Checked {
        let is_plain =
            STACKS.iter().all(|name| self.checker.is_plain(*name) && !self.before.stack(*name).is_moving);
        let is_source = run.intent.stacks.contains(&stack) || run.intent.removes(stack);
        let Some(published) = self.checker.published(stack) else {
            return Ok(());
        };
        if !run.intent.is_auto || !is_plain || !is_source {
            return Ok(());
        }

        let is_literal = |resource: &Resource| {
            resource.kind == Kind::Queue
                && resource.name == Source::Nothing
                && matches!(resource.value, Source::Nothing | Source::Word(_))
        };
        for (slot, queue) in published.resources.iter().filter(|(_, resource)| is_literal(resource)) {
            let old = STACKS
                .iter()
                .filter_map(|name| self.checker.published(*name))
                .flat_map(|published| published.resources.values());
            let mut new = Vec::new();
            for (name, version) in &run.intent.versions {
                for (new_slot, resource) in &self.checker.versions[*version].resources {
                    if resource.is_like(queue) {
                        new.push((*name, *new_slot, resource));
                    }
                }
            }
            let &[(target, new_slot, twin)] = new.as_slice() else { continue };

            let from = queue.path(*slot);
            let to = queue.path(new_slot);
            let is_vacated = self.published(stack).is_none_or(|published| {
                published.resources.get(slot).is_none_or(|resource| resource.kind != Kind::Queue)
            });
            let can_move = twin == queue
                && old.filter(|resource| resource.is_like(queue)).count() == 1
                && is_vacated
                && !self.before.stack(target).ids.contains_key(&to)
                && app_of(target) == app_of(stack)
                && region_of(target) == region_of(stack)
                && !self.after.stack(stack).ids.contains_key(&from);

            let id = self.before.stack(stack).ids.get(&from);
            let is_known = id.and_then(|id| self.before.resources.get(id)).is_some_and(|resource| {
                !self.checker.adopted.contains(&resource.serial)
                    && !resource.properties["QueueName"].to_string().contains("fixed-")
            });
            ensure(
                !can_move || !is_known || id == self.after.stack(target).ids.get(&to),
                (Invariant::SuccessMeansTheTemplate, "a queue is created anew although it could move"),
                || format!("{stack}.{from} and {target}.{to}"),
            )?;
        }
        Ok(())
    }
}
