//! Confirms that cdkd was right to refuse a rollback, from the runs that the stacks have had (`past.rs`).
//!
//! For example, there may be no earlier deploy, its revision may be gone, or it may be unclear which deploy the user
//! means. A [`Reach`] is the range of earlier runs to which the rollback could return.

use super::PlannedStacks;
use crate::app::{Kind, Source, StackName};
use crate::aws::cloud::{FUNCTION, Resource};
use crate::check::past::{Completion, PastRun, Purpose, Reach};

impl PlannedStacks<'_> {
    /// Whether a rollback changes an export because it brings back the queue of an earlier deploy, which still exists.
    pub(super) fn gets_earlier_queue(&self, stack: StackName, export: &str) -> bool {
        let checker = self.scene.checker;
        let before = self.scene.before;
        let intent = &self.run.intent;
        let Some(origins) = checker.known(stack).origins.get(export) else {
            return false;
        };
        if !intent.is_rollback() {
            return false;
        }
        let returns = |(path, was): (&String, &Resource)| {
            let current = before.stack(stack).ids.get(path).filter(|id| origins.contains(*id));
            let earlier = before.resources.iter().find(|(_, resource)| resource.serial == was.serial);
            current.zip(earlier).is_some_and(|(current, (earlier, _))| current != earlier)
        };
        checker.past.reach(intent).pictures_of(stack).flat_map(|picture| &picture.resources).any(returns)
    }

    pub(super) fn refuses_rollback(&self, code: &str) -> bool {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        let reach = checker.past.reach(intent);
        let stacks = &reach.stacks() | &intent.named_stacks();
        let any = |has: &dyn Fn(StackName) -> bool| stacks.iter().copied().any(has);
        let seen = |stack: StackName| self.scene.before.stack(stack);

        match code {
            "StackNotFound" => intent.named_stacks().iter().any(|name| checker.past.may_lack_history(*name)),
            "CannotRollBack" => {
                !reach.is_certain
                    || any(&|stack| reach.may_lack_revision(stack))
                    || is_first_deploy(&reach)
                    || self.may_split_move(&reach)
                    || self.may_be_ambiguous(&reach)
                    || self.names_queue_by_other_stack()
                    || intent.moves && self.planned.keys().any(|name| !checker.is_plain(*name))
            }
            // A stack that comes back, or a resource that was retained, may have another owner by now.
            "CannotAdopt" => !checker.adopted.is_empty() || any(&|stack| checker.known(stack).was_released),
            "DeployedByCloudFormation" => any(&|stack| seen(stack).is_in_cloudformation),
            "TerminationProtected" => any(&|stack| {
                reach.pictures().any(|picture| !picture.contains_key(&stack)) && self.is_protected(stack)
            }),
            "ParameterNotFound" => any(&|stack| self.has_lost_switch(&reach, stack)),
            "UnsupportedStateVersion" => any(&|stack| seen(stack).is_of_newer_tool),
            _ => false,
        }
    }

    /// Whether a rollback reports that it gives up an imported function whose code a deploy has overwritten. Cloud
    /// Control does not return the code, so the rollback cannot bring it back.
    pub(super) fn cannot_restore_imported_code(&self) -> bool {
        let checker = self.scene.checker;
        let is_reported = self.run.failure.as_ref().is_some_and(|why| why.message.contains("keeps the Code"));
        let is_overwritten = |resource: &Resource| {
            resource.type_name == FUNCTION
                && checker.updated_since_import.contains(&resource.serial)
                && self.any_stack(|name| checker.owns(name, resource.serial))
        };
        self.run.intent.is_rollback()
            && is_reported
            && self.scene.before.resources.values().any(is_overwritten)
    }

    /// Whether a resource has moved between two stacks, and the rollback may include only one of them. It includes both
    /// if it reverses a single complete deploy.
    fn may_split_move(&self, reach: &Reach<'_>) -> bool {
        let mut since = reach.past.runs.iter().skip(reach.targets.start);
        let later: Vec<&PastRun> = reach.later_runs().collect();
        let is_simple = matches!(later[..], [only] if only.completion == Completion::Complete)
            && !reach.past.runs[reach.targets.start].has_move
            && self.run.intent.named_stacks().is_empty();

        !is_simple && since.any(|run| run.has_move)
    }

    /// Whether the user has to name a run, because others have deployed the stacks too, or because the user has
    /// deployed several apps.
    fn may_be_ambiguous(&self, reach: &Reach<'_>) -> bool {
        let intent = &self.run.intent;
        if intent.input["rollbackTo"] != "previous" {
            return false;
        }

        let stacks = reach.stacks();
        let is_in_the_way = |run: &PastRun| match run.purpose {
            Purpose::Deploy { .. } => reach
                .rolled_back
                .iter()
                .any(|rolled_back| run.purpose != rolled_back.purpose || run.has_overlapped),
            Purpose::Rollback { is_named } => is_named,
            Purpose::Redeploy | Purpose::Other => false,
        };
        if reach.later_runs().any(|run| !run.touched.is_disjoint(&stacks) && is_in_the_way(run)) {
            return true;
        }

        let own =
            Purpose::Deploy { author: intent.input["startedBy"].as_str().unwrap_or_default().to_owned() };
        let deploys = || reach.past.runs.iter().filter(|run| run.purpose == own);
        let are_apart = |one: &PastRun, other: &PastRun| {
            one.chosen.is_disjoint(&other.chosen) && (one.app.is_none() || one.app != other.app)
        };
        intent.named_stacks().is_empty() && deploys().any(|one| deploys().any(|other| are_apart(one, other)))
    }

    /// Whether a stack goes back to a version that reads a switch which is gone.
    fn has_lost_switch(&self, reach: &Reach<'_>, stack: StackName) -> bool {
        let versions = reach.pictures_of(stack).map(|picture| &self.scene.checker.versions[picture.version]);
        let mut switches = versions.filter_map(|version| version.optional.as_ref()?.switch);
        switches.any(|mark| self.scene.before.switch(mark).is_none())
    }

    /// Whether the name of a queue comes from a value that the rollback does not restore.
    fn names_queue_by_other_stack(&self) -> bool {
        let mut resources = self.planned.values().flat_map(|stack| stack.resources.values());
        resources.any(|resource| {
            resource.kind == Kind::Queue
                && !matches!(resource.name, Source::Nothing | Source::Word(_) | Source::Parameter)
        })
    }
}

/// Whether the deploy to roll back may have been the first one of all its stacks.
fn is_first_deploy(reach: &Reach<'_>) -> bool {
    let is_new = |deploy: &&PastRun| {
        reach.pictures().any(|picture| deploy.members.iter().all(|stack| !picture.contains_key(stack)))
    };
    reach.rolled_back.iter().any(is_new)
}
