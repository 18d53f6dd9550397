//! Looks at the stacks that were created after the rollback point: whether they join the rollback, and whether an
//! earlier stack had the same name. Start at [`RollbackScope::stacks_created_after_point`].

use super::RollbackScope;
use crate::name::RecordKey;
use crate::revision::history::{Before, EntryKey, History};
use crate::revision::log::LoggedRun;
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack};
use crate::run::rollback::target::MAX_SUMMARIES_SEARCHED;

fn shares_owner_or_stack(run: &LoggedRun, other: &LoggedRun) -> bool {
    run.owner == other.owner || !run.changed.is_disjoint(&other.changed)
}

impl<'a> RollbackScope<'a> {
    /// Returns the stacks that were created after the rollback point, each with the run that created it. The caller
    /// reads the summary of that run, and asks [`Self::includes_created_stack`] whether the rollback includes the stack. The list
    /// is empty for `previous` and for named stacks, where no stack joins.
    pub fn stacks_created_after_point(&self) -> Vec<(&'a RecordKey, &'a LoggedRun)> {
        if self.is_previous || self.has_named_stacks() {
            return Vec::new();
        }

        let mut creators = Vec::new();
        for (key, history) in &self.log.histories {
            if !self.is_in_target_deploy(key)
                && let Some(run) = self.creator_after_point(key, history)
            {
                creators.push((key, run));
            }
        }
        creators
    }

    /// Returns the run that has created a stack, if the stack did not exist at the rollback point.
    fn creator_after_point(&self, key: &RecordKey, history: &History) -> Option<&'a LoggedRun> {
        let first = self.point.entries_to_undo(key, history).ok()?.first()?;
        if first.before == Before::New { self.log.run_of(first) } else { None }
    }

    /// Whether the rollback includes the stack `key`, which the run `later` has created after the rollback point. For
    /// example, the target deploy had `Prod/Api`, and a later deploy of the app has added `Prod/Cache`. Then the
    /// rollback includes `Prod/Cache`, but would not include a new `Dev/Cache`.
    ///
    /// The new stack must be in a stage of the target deploy, and both runs must be of the same app. If both runs name
    /// an app, the names must be equal, and `later` must have a stack that the target deploy has chosen. Otherwise both
    /// runs must have chosen the same stack: a shared dependency, such as a network stack, may serve several apps.
    pub fn includes_created_stack(&self, key: &RecordKey, later: &DeploySummary) -> bool {
        let Some(created) = later.stack(key) else { return false };
        let is_chosen_in_target = |stack: &LoggedStack| {
            self.summary.stack(&stack.key()).is_some_and(|member| !member.is_dependency)
        };
        let is_same_app = match (&self.summary.app, &later.app) {
            (Some(target_app), Some(later_app)) => {
                target_app == later_app && later.stacks.iter().any(is_chosen_in_target)
            }
            _ => later.chosen().any(is_chosen_in_target),
        };
        is_same_app && self.summary.stacks.iter().any(|stack| stack.stage == created.stage)
    }

    /// Returns the runs up to the rollback point that may show an earlier stack of the same name, newest first.
    /// `creation` is the entry of the run that has created the present stack.
    ///
    /// For example, run `a` deploys `Db`, a destroy removes `Db`, and run `c` creates `Db` again. The destroy has
    /// deleted the history, so only the summary of `a` shows that the name was used before. `self.summary` is not
    /// enough. It merges all attempts, and the stack may have been destroyed between two of them.
    pub fn runs_that_may_show_predecessor(&self, creation: &EntryKey) -> Vec<&'a LoggedRun> {
        // The run of the rollback point has itself created the present stack, so no earlier stack is looked for.
        if self.point.is_run_of(creation) {
            return Vec::new();
        }

        let creator = self.log.run_of(creation);
        let is_related = |run: &&LoggedRun| {
            run.at == self.point.at
                || shares_owner_or_stack(run, self.run)
                || creator.is_some_and(|creator| shares_owner_or_stack(run, creator))
        };
        let earlier = self.log.runs.iter().filter(|run| run.at <= self.point.at && run.owner.is_some());
        earlier.filter(is_related).take(MAX_SUMMARIES_SEARCHED).collect()
    }

    /// Returns whether a stack existed at the rollback point according to `run`, or `None` if that run does not show
    /// it. The caller asks the newest run first.
    pub fn existed_according_to(
        &self,
        key: &RecordKey,
        run: &LoggedRun,
        summary: &DeploySummary,
    ) -> Option<bool> {
        let stack = summary.stack(key)?;
        if run.at == self.point.at {
            return Some(self.existed_at_point(stack));
        }

        // A first deploy that has failed may have left nothing.
        if stack.is_new && !self.log.is_marked_complete(run) {
            return None;
        }
        Some(!stack.leaves)
    }
}
