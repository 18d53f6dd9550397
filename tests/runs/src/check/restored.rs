//! Checks that a rollback returns the very queues that an earlier deploy had, and deletes none that it has
//! not got from an undone run.

use std::collections::BTreeMap;

use super::{Checked, Invariant, Scene, ensure};
use crate::app::{Kind, StackName};
use crate::aws::cloud::{Operation, QUEUE};

impl Scene<'_> {
    /// Returns the serials of the queues of the revision that a stack has after the runs, if they are certain.
    pub(super) fn published_queues_after(&self, stack: StackName) -> Option<BTreeMap<String, u64>> {
        let known = self.checker.known(stack).published_queues.clone();
        let run = match self.runs_of(stack).as_slice() {
            [] => return known,
            [run] if run.intent.changes_resources() && !run.is_stopped => *run,
            _ => return None,
        };
        match run.outcome(stack) {
            "deployed" | "deletesPending" if !run.intent.removes(stack) => {}
            "notStarted" | "rolledBack" | "unchanged" => return known,
            _ => return None,
        }
        let queues =
            self.published(stack)?.resources.iter().filter(|(_, resource)| resource.kind == Kind::Queue);
        let paths = queues.map(|(slot, resource)| resource.path(*slot));
        let serial =
            |path: &str| Some(self.after.resources.get(self.after.stack(stack).ids.get(path)?)?.serial);
        Some(paths.filter_map(|path| Some((path.clone(), serial(&path)?))).collect())
    }

    pub(super) fn check_restored(&self) -> Checked {
        let [run] = self.runs else { return Ok(()) };
        let intent = &run.intent;
        if !intent.is_rollback() {
            return Ok(());
        }
        let as_before = |what| (Invariant::RolledBackMeansAsBefore, what);
        let members = &intent.stacks | &intent.former;
        let is_own_delete = |change: &&crate::aws::cloud::Change| {
            change.operation == Operation::Delete
                && change.type_name == QUEUE
                && !change.actor.recovers
                && members.iter().any(|stack| change.actor.stack.starts_with(*stack))
        };
        let deleted: Vec<u64> =
            self.changes.iter().filter(is_own_delete).filter_map(|change| change.result.ok()).collect();
        let imported = deleted.iter().find(|serial| self.checker.imported.contains(serial));
        ensure(imported.is_none(), as_before("a rollback deletes an imported queue"), || {
            format!("{imported:?}")
        })?;

        let (undoings, _) = self.checker.deploys.undoings(intent);
        let [undoing] = undoings.as_slice() else { return Ok(()) };
        let moving = deleted.iter().find(|serial| undoing.was_on_its_way(**serial));
        ensure(moving.is_none(), as_before("a rollback deletes a queue that was only moving"), || {
            format!("{moving:?}")
        })?;
        for stack in intent.stacks.iter().copied() {
            for (path, serial) in undoing.published_queues(stack).into_iter().flatten() {
                let detail = || format!("{stack}.{path} had the queue {serial}");
                ensure(
                    !deleted.contains(serial),
                    as_before("a rollback deletes a queue of the earlier deploy"),
                    detail,
                )?;
                let Some((id, _)) =
                    self.before.resources.iter().find(|(_, resource)| resource.serial == *serial)
                else {
                    continue;
                };
                // Another stack may have left it in AWS, and taken its history along.
                let has_left =
                    self.checker.former_owners.get(serial).is_some_and(|owners| !owners.is_subset(&members))
                        && self.checker.is_of_nobody(id);
                let is_back = self.after.stack(stack).ids.get(path) == Some(id);
                let is_due =
                    ["deployed", "unchanged", "deletesPending"].contains(&run.outcome(stack)) && !has_left;
                ensure(
                    is_back || !is_due,
                    as_before("a rollback gives a logical id another queue than it had"),
                    detail,
                )?;
            }
        }
        Ok(())
    }
}
