//! A plain rollback lands on a complete deploy, so it also undoes the incomplete runs before the last one.

use std::collections::BTreeMap;

use super::{PastDeploy, PastDeploys};
use crate::app::STACKS;
use crate::run::{Command, Run};

/// Whether all stacks of a run have published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Completion {
    Complete,
    Incomplete,
    /// The run has not told, or its note in the log may be lost.
    Unknown,
    /// A redeploy is as complete as what it finds.
    Repeated,
}

impl Completion {
    pub fn of(run: &Run, is_calm: bool) -> Self {
        if run.intent.command == Command::Redeploy {
            Self::Repeated
        } else if is_calm && run.has_succeeded() {
            Self::Complete
        } else if is_calm && STACKS.into_iter().any(|stack| run.outcome(stack) == "rolledBack") {
            Self::Incomplete
        } else {
            Self::Unknown
        }
    }
}

impl PastDeploys {
    /// Returns each series of attempts that may have led to a deploy. Its first one stands for it.
    pub(super) fn attempts_up_to(&self, last: &PastDeploy) -> Vec<PastDeploy> {
        let earlier = self.all().filter(|deploy| {
            deploy.time <= last.time
                && deploy.run != last.run
                && matches!(deploy.completion, Completion::Incomplete | Completion::Unknown)
        });
        let earlier: BTreeMap<_, _> = earlier.map(|deploy| ((deploy.time, &deploy.run), deploy)).collect();

        let mut series = vec![last.clone()];
        for deploy in earlier.values().rev() {
            let mut longer: Vec<PastDeploy> = series
                .iter()
                .filter(|known| !self.has_complete_between(deploy, known))
                .map(|known| preceded_by(known, deploy))
                .collect();

            // Of the series with the same stacks, that with the most attempts is enough.
            longer.sort_by_key(|found| (found.members.clone(), std::cmp::Reverse(found.retries.len())));
            longer.dedup_by_key(|found| found.members.clone());
            series.extend(longer);
        }

        series.retain(|first| !self.follows_incomplete(first));
        series
    }

    /// Returns a deploy, and each series of attempts that it may have begun.
    pub(super) fn attempts_from(&self, first: &PastDeploy) -> Vec<PastDeploy> {
        let later = self.all().filter(|deploy| deploy.time >= first.time && deploy.run != first.run);
        let series = later.flat_map(|last| self.attempts_up_to(last));

        series.filter(|found| found.run == first.run).chain([first.clone()]).collect()
    }

    fn all(&self) -> impl Iterator<Item = &PastDeploy> {
        self.by_stack.values().flatten()
    }

    fn has_complete_between(&self, earlier: &PastDeploy, later: &PastDeploy) -> bool {
        later.members.iter().flat_map(|stack| self.of(*stack)).any(|deploy| {
            (earlier.time + 1..later.time).contains(&deploy.time)
                && deploy.is_certain
                && !deploy.is_forgotten
                && deploy.completion == Completion::Complete
        })
    }

    /// Whether the run directly before this one has certainly published one of its stacks, and has failed in another.
    fn follows_incomplete(&self, first: &PastDeploy) -> bool {
        let others = self.all().filter(|deploy| deploy.time <= first.time && deploy.run != first.run);
        let previous = others.map(|deploy| deploy.time).max();

        first.chosen.iter().flat_map(|stack| self.of(*stack)).any(|deploy| {
            Some(deploy.time) == previous
                && deploy.completion == Completion::Incomplete
                && deploy.is_certain
                && !deploy.is_forgotten
                && deploy.app == first.app
                && self.all().all(|other| other.time <= deploy.time || first.stands_for(other))
        })
    }
}

fn preceded_by(later: &PastDeploy, earlier: &PastDeploy) -> PastDeploy {
    let mut series = later.clone();
    series.retries.insert(std::mem::replace(&mut series.run, earlier.run.clone()));
    series.time = earlier.time;
    series.members.extend(&earlier.members);
    series.chosen.extend(&earlier.chosen);
    series
}
