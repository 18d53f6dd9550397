//! Checks a rollback that a user has requested. `undo.rs` checks the automatic rollback of a failed deploy.
//!
//! Afterwards the stacks have to match a *picture*, the state that an earlier complete deploy has left (see `past.rs`).
//! Values that are looked up, and resources that were deleted or retained since, may differ. The rollback must not
//! delete a *store* of that picture: a resource with data, which in the simulation is a queue.

use std::collections::BTreeSet;

use serde_json::Value;

use super::past::{Completion, PastRun, Picture, Purpose, Reach, StackPicture};
use super::{Checked, Invariant, Scene, ensure};
use crate::app::{Source, StackName};
use crate::aws::cloud::{Operation, QUEUE, Resource};
use crate::run::Run;
use crate::synthesis::TAG;

fn law(what: &str) -> (Invariant, &str) {
    (Invariant::RollbackReturnsToCompleteDeploy, what)
}

impl Scene<'_> {
    pub(super) fn check_rollback(&self) -> Checked {
        let [run] = self.runs else { return Ok(()) };
        if !run.intent.is_rollback() || !run.intent.changes_resources() {
            return Ok(());
        }

        let reach = self.checker.past.reach(&run.intent);
        let deleted = self.deleted_stores();
        let imported = deleted.iter().find(|serial| self.checker.imported.contains(serial));
        ensure(imported.is_none(), law("a rollback deletes an imported queue"), || format!("{imported:?}"))?;

        let keeps_stores = |picture: &Picture| {
            let mut resources = picture.values().flat_map(|stack| stack.resources.values());
            resources.all(|resource| !deleted.contains(&resource.serial))
        };
        let is_harmless = deleted.is_empty() || reach.pictures().any(keeps_stores);
        ensure(is_harmless, law("a rollback deletes a queue of the earlier deploy"), || {
            format!("{deleted:?}")
        })?;
        if !run.has_succeeded()
            || reach.rolled_back.is_empty() && self.changes.iter().all(|change| change.actor.recovers)
        {
            return Ok(());
        }

        let mut differences = Vec::new();
        for number in reach.targets.clone() {
            let target = &self.checker.past.runs[number];
            let stacks = self.stacks_to_compare(run, &reach, number);
            if !is_target(run, &reach, target, &stacks) {
                continue;
            }

            for picture in target.pictures.iter().filter(|picture| keeps_stores(picture)) {
                let differs =
                    |stack: &StackName| self.difference(run, *stack, picture.get(stack).map(AsRef::as_ref));
                match stacks.iter().find_map(differs) {
                    Some(difference) => differences.push(format!("since `{}`, {difference}", target.name)),
                    None => return Ok(()),
                }
            }
        }
        ensure(false, law("no complete deploy has left the picture after a rollback"), || {
            differences.join("; ")
        })
    }

    /// Returns the serials of the queues that the run has deleted.
    fn deleted_stores(&self) -> BTreeSet<u64> {
        let deletes = self.changes.iter().filter(|change| {
            change.operation == Operation::Delete && change.type_name == QUEUE && !change.actor.recovers
        });
        deletes.filter_map(|change| change.result.ok()).collect()
    }

    /// Returns the stacks that have to match the target: the stacks of the rollback, and those of the deploy that it
    /// reverses, unless another app or user has changed them since the target.
    fn stacks_to_compare(&self, run: &Run, reach: &Reach<'_>, target: usize) -> BTreeSet<StackName> {
        let mut stacks = &run.intent.stacks | &run.intent.former;
        let &[rolled_back] = reach.rolled_back.as_slice() else { return stacks };
        let named = run.intent.named_stacks();
        let later = &self.checker.past.runs[target + 1..];

        let is_foreign = |other: &PastRun| match other.purpose {
            Purpose::Deploy { .. } => other.app != rolled_back.app || other.purpose != rolled_back.purpose,
            Purpose::Rollback { is_named } => is_named,
            Purpose::Redeploy => false,
            Purpose::Other => true,
        };
        for stack in rolled_back.members.iter().filter(|stack| named.is_empty() || named.contains(stack)) {
            if reach.is_certain
                && !self.stays_for_its_predecessor(run, *stack)
                && !later.iter().any(|other| other.touched.contains(stack) && is_foreign(other))
            {
                stacks.insert(*stack);
            }
        }
        stacks
    }

    /// Whether the rollback says that it leaves a stack alone because an older stack had its name, and that is true.
    /// Nothing records when a stack was destroyed, so cdkd cannot tell whether the older one existed at the target.
    fn stays_for_its_predecessor(&self, run: &Run, stack: StackName) -> bool {
        let has_destroyed =
            |other: &PastRun| other.purpose == Purpose::Other && other.touched.contains(&stack);
        let had_predecessor = self.checker.past.runs.iter().any(|other| has_destroyed(other));

        let mut warnings = run.result["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let is_admitted = warnings.any(|warning| {
            warning.starts_with(&format!("{stack} (")) && warning.contains("an older stack had the same name")
        });
        // A repeated rollback finds nothing left to do, and so has no result.
        let follows_rollback = self
            .checker
            .past
            .runs
            .last()
            .is_some_and(|last| matches!(last.purpose, Purpose::Rollback { .. }));
        let is_repeat = follows_rollback && run.outcomes.is_empty();

        had_predecessor && (is_admitted || is_repeat)
    }

    /// Describes how a stack differs from its `earlier` picture, which is `None` if the stack did not exist.
    fn difference(&self, run: &Run, stack: StackName, earlier: Option<&StackPicture>) -> Option<String> {
        let seen = self.after.stack(stack);
        let version = earlier.map(|earlier| earlier.version);
        if seen.version != version {
            return Some(format!("{stack} has the version {:?} instead of {version:?}", seen.version));
        }

        let earlier = earlier?;
        if earlier.parameter.as_ref().is_some_and(|word| *word != seen.parameter) {
            return Some(format!(
                "{stack} has the parameter {} instead of {:?}",
                seen.parameter, earlier.parameter
            ));
        }

        for (slot, declared) in &self.checker.versions[earlier.version].resources {
            let path = declared.path(*slot);
            let Some(was) = earlier.resources.get(&path) else { continue };
            let current = seen.ids.get(&path).and_then(|id| self.after.resources.get(id));

            let is_literal = matches!(declared.value, Source::Nothing | Source::Word(_) | Source::Parameter);
            let is_equal = current.is_some_and(|current| {
                (current.mark(), current.tags().get(TAG)) == (was.mark(), was.tags().get(TAG))
                    && (!is_literal || current.value() == was.value())
            });
            // An import leaves a resource as it is, and a rollback does not change that a stack has forgotten one.
            let is_exempt = self.checker.adopted.contains(&was.serial)
                || self.checker.known(stack).forgotten.contains_key(&path) && current.is_none();
            if !is_equal && !is_exempt {
                return Some(format!("{stack}.{path} is {current:?} instead of {was:?}"));
            }

            let is_twin = current.is_some_and(|current| current.serial != was.serial);
            if is_twin && run.intent.stacks.contains(&stack) && self.can_return(run, was) {
                return Some(format!(
                    "{stack}.{path} is another queue than {}, which still exists",
                    was.serial
                ));
            }
        }
        None
    }

    /// Whether a rollback has to reuse the resource `was`: it is a queue that still exists. A queue that a stack
    /// outside of the rollback has retained is excused, because only that stack's history knows it. So is one that a
    /// destroy has retained, because a rollback does not undo a destroy.
    fn can_return(&self, run: &Run, was: &Resource) -> bool {
        let Some((id, _)) = self.before.resources.iter().find(|(_, resource)| resource.serial == was.serial)
        else {
            return false;
        };

        if self.checker.retained_by_destroy.contains(&was.serial) {
            return false;
        }

        let members = &run.intent.stacks | &run.intent.former;
        let was_of_others =
            self.checker.former_owners.get(&was.serial).is_some_and(|owners| !owners.is_subset(&members));
        was.type_name == QUEUE && !(was_of_others && self.checker.is_of_nobody(id))
    }
}

/// Whether a rollback may return to the picture that `run` has left. A rollback to a named run gets the picture before
/// that run, complete or not.
fn is_target(rollback: &Run, reach: &Reach<'_>, run: &PastRun, stacks: &BTreeSet<StackName>) -> bool {
    let has_stack = |stacks: &BTreeSet<StackName>| !(&run.members | &run.changed).is_disjoint(stacks);
    let is_related =
        has_stack(stacks) || reach.rolled_back.iter().any(|rolled_back| has_stack(&rolled_back.members));

    // An app never rolls back the run of another one, which may have stacks that the first knows nothing of.
    let is_of_other_app =
        |rolled_back: &&PastRun| run.app.is_some() && rolled_back.app.is_some() && run.app != rolled_back.app;
    // For named stacks, the failure of an unrelated stack does not count.
    let named = &rollback.intent.named_stacks() & &run.members;
    let is_complete = run.completion != Completion::Incomplete
        || reach.rolled_back.iter().any(is_of_other_app)
        || !named.is_empty() && named.is_subset(&run.complete_for);

    rollback.intent.input["rollbackTo"] != "previous"
        || is_related && is_complete && run.purpose != Purpose::Redeploy
}
