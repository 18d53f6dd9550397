//! The runs that have changed each stack, from which the checker tells what a rollback has to do, and whether it may be refused. `docs/history.md` has the
//! limits that it follows.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checked, Invariant, Scene, ensure};
use crate::app::{STACKS, Stack, StackName, app_of};
use crate::aws::lambda::KEPT_REVISIONS;
use crate::run::{Command, Intent, Run};

/// A run that has begun to change a stack, or may have.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
struct Release {
    run: String,
    /// The number of the check that has seen the run. Runs that overlap have the same.
    time: usize,
    /// Who has started it, if it is a deploy that a rollback may undo.
    author: Option<String>,
    /// The stacks of the run, without those that only follow.
    members: BTreeSet<StackName>,
    /// Whether the history of the stack is sure to have the run.
    is_certain: bool,
    /// Whether the stack may not have been deployed before it.
    may_be_first: bool,
    /// Whether the revision that it has found may be missing.
    may_lack_revision: bool,
    /// The versions that it may have found, each with the value of the parameter unless that may be any.
    found: Vec<(Option<usize>, Option<String>)>,
    has_imported: bool,
    /// The stacks from which resources may have moved in.
    sources: BTreeSet<StackName>,
}

/// A version of a stack, with the value of its parameter.
type Aim<'a> = (usize, &'a str);

#[derive(Clone, Debug, Default)]
pub(super) struct Releases {
    by_stack: BTreeMap<StackName, Vec<Release>>,
    /// The stacks that have no revision now.
    without_revision: BTreeSet<StackName>,
    /// The stacks whose revisions may have the secret that the cdkd command line tool writes down.
    leaking: BTreeSet<StackName>,
    time: usize,
}

/// What a rollback would undo if it were aimed at one run.
pub(super) struct Undoing<'a> {
    target: &'a Release,
    /// The releases to undo in each stack, the oldest first.
    undone: BTreeMap<StackName, &'a [Release]>,
    /// Whether only this run is to be undone, and no later one.
    is_alone: bool,
    is_after_alarm: bool,
}

impl Releases {
    fn of(&self, stack: StackName) -> &[Release] {
        self.by_stack.get(&stack).map_or(&[], Vec::as_slice)
    }

    /// Notes that the stacks are stored as by a release without revisions.
    pub fn lose_revisions(&mut self) {
        self.without_revision.extend(STACKS);
        for release in self.by_stack.values_mut().flatten() {
            release.may_lack_revision = true;
        }
    }

    pub fn has_revision(&self, stack: StackName) -> bool {
        !self.without_revision.contains(&stack)
    }

    pub fn may_lack_history(&self, stack: StackName) -> bool {
        self.of(stack).iter().rev().take(KEPT_REVISIONS - 1).all(|it| !it.is_certain)
    }

    /// Returns what a rollback may be aimed at, and whether there may be no such run.
    pub fn undoings(&self, intent: &Intent) -> (Vec<Undoing<'_>>, bool) {
        let named = intent.named_stacks();
        let run = intent.input["rollbackTo"].as_str().and_then(|it| it.strip_suffix("~1"));
        let is_meant = |stack: StackName, release: &Release| match (run, &release.author) {
            (Some(run), _) => release.run == run,
            (None, None) => false,
            (None, Some(_)) if !named.is_empty() => named.contains(&stack),
            (None, Some(author)) => intent.input["startedBy"] == *author,
        };
        let mut meant = Vec::new();
        let mut last_certain = None;
        for (stack, releases) in &self.by_stack {
            for (at, release) in releases.iter().enumerate().filter(|(_, it)| is_meant(*stack, it)) {
                meant.push(release);
                if release.is_certain && releases.len() - at < KEPT_REVISIONS {
                    last_certain = last_certain.max(Some(release.time));
                }
            }
        }
        meant.retain(|release| Some(release.time) >= last_certain);
        let is_after_alarm = intent.is_unattended();
        let is_alone = run.is_none() || is_after_alarm;
        let undoing = |target| Undoing {
            target,
            undone: self.undone(target, &named, is_alone),
            is_alone,
            is_after_alarm,
        };
        (meant.into_iter().map(undoing).collect(), last_certain.is_none())
    }

    fn undone(
        &self,
        target: &Release,
        named: &BTreeSet<StackName>,
        is_alone: bool,
    ) -> BTreeMap<StackName, &[Release]> {
        let mut undone = BTreeMap::new();
        for stack in STACKS {
            let all = self.of(stack);
            let since = &all[all.partition_point(|it| it.time < target.time)..];
            let has_joined = |it: &Release| {
                it.may_be_first && it.members.contains(&stack) && !it.members.is_disjoint(&target.members)
            };
            let goes_back = if !named.is_empty() {
                named.contains(&stack)
            } else if is_alone {
                target.members.contains(&stack) && since.iter().any(|it| it.run == target.run)
            } else {
                target.members.contains(&stack) || since.iter().any(has_joined)
            };
            if goes_back && !since.is_empty() {
                undone.insert(stack, since);
            }
        }
        undone
    }
}

/// Returns the releases that may be the first of these.
fn firsts(releases: &[Release]) -> impl Iterator<Item = &Release> {
    let certain = releases.iter().find(|it| it.is_certain).map_or(usize::MAX, |it| it.time);
    releases.iter().filter(move |it| it.time <= certain)
}

impl Undoing<'_> {
    pub fn stacks(&self) -> impl Iterator<Item = StackName> {
        self.undone.keys().copied()
    }

    /// Whether a stack may not have existed then, so that the rollback destroys it.
    pub fn may_destroy(&self, stack: StackName) -> bool {
        self.undone.get(&stack).is_some_and(|releases| firsts(releases).any(|it| it.may_be_first))
    }

    /// Whether a rollback gives a stack what that had before. `aim` is the version with the value of the parameter, or `None` if the
    /// stack is destroyed. `now` is what it has.
    fn allows(&self, stack: StackName, aim: Option<Aim<'_>>, now: Option<Aim<'_>>) -> bool {
        let releases = self.undone.get(&stack).copied().unwrap_or_default();
        if aim == now && releases.iter().all(|it| !it.is_certain) {
            return true;
        }
        let Some((version, word)) = aim else { return self.may_destroy(stack) };
        let mut found = firsts(releases).flat_map(|it| &it.found);
        found.any(|(had, with)| *had == Some(version) && with.as_deref().is_none_or(|it| it == word))
    }

    pub fn may_be_impossible(&self) -> bool {
        let is_new_or_untouched = |(stack, releases): (&StackName, &&[Release])| {
            self.may_destroy(*stack) || releases.iter().all(|it| !it.is_certain)
        };
        let has_created_all = !self.is_after_alarm
            && self.stacks().any(|stack| self.may_destroy(stack))
            && self.undone.iter().all(is_new_or_untouched);
        has_created_all || self.undone.iter().any(|(stack, releases)| self.blocks(*stack, releases))
    }

    fn blocks(&self, stack: StackName, releases: &[Release]) -> bool {
        let is_later = |it: &Release| it.run != self.target.run;
        let is_created_anew =
            |it: &Release| it.may_be_first && is_later(it) && self.target.members.contains(&stack);
        let has_lost_source = |it: &Release| {
            let has_run =
                |releases: &&[Release]| releases.iter().any(|own| own.run == it.run && own.is_certain);
            it.sources.iter().any(|source| !self.undone.get(source).is_some_and(has_run))
        };
        releases.len() >= KEPT_REVISIONS
            || firsts(releases).any(|it| it.may_lack_revision || is_created_anew(it))
            || self.is_alone && releases.iter().any(|it| is_later(it) && it.author.is_some())
            || releases.iter().any(|it| it.has_imported || has_lost_source(it))
    }
}

impl Scene<'_> {
    /// Checks that a rollback has set out to give all stacks what they had before a run that its input may mean.
    pub(super) fn check_aims(&self) -> Checked {
        let [Run { intent, .. }] = self.runs else { return Ok(()) };
        if !intent.is_rollback() || intent.stacks.is_empty() && intent.former.is_empty() {
            return Ok(());
        }
        let now = |stack: StackName| {
            let seen = self.before.stack(stack);
            Some((seen.version?, seen.parameter.as_str()))
        };
        let aim = |stack: StackName| match intent.versions.get(&stack) {
            Some(version) => Some((*version, intent.restored[&stack].as_str())),
            None => now(stack).filter(|_| !intent.former.contains(&stack)),
        };
        let (undoings, _) = self.checker.releases.undoings(intent);
        let is_meant =
            |undoing: &Undoing<'_>| STACKS.into_iter().all(|it| undoing.allows(it, aim(it), now(it)));
        let what = (Invariant::RolledBackMeansAsBefore, "a rollback aims at other stacks or releases");
        ensure(undoings.iter().any(is_meant), what, || {
            format!("{:?} become {:?}", STACKS.map(now), STACKS.map(aim))
        })
    }

    pub(super) fn releases_after(&self) -> Releases {
        let mut all = self.checker.releases.clone();
        all.time += 1;
        for stack in STACKS {
            let mut releases = all.by_stack.remove(&stack).unwrap_or_default();
            let is_scrubbed = self.runs.iter().any(|run| run.intent.command == Command::Scrub);
            for release in releases.iter_mut().filter(|_| is_scrubbed && all.leaking.contains(&stack)) {
                release.may_lack_revision = true;
            }
            let mut may_have_left = false;
            for run in self.runs_of(stack) {
                let intent = &run.intent;
                if intent.command == Command::Other {
                    all.without_revision.insert(stack);
                    all.leaking.insert(stack);
                } else if intent.removes(stack) && (!self.is_calm() || self.has_touched(run, stack)) {
                    may_have_left = true;
                }
                releases.extend(self.release(run, stack, all.time));
            }
            // A destroy that has not come to its end may have deleted the history.
            for release in releases.iter_mut().filter(|_| may_have_left) {
                release.is_certain = false;
                release.may_lack_revision = true;
            }
            if self
                .runs_of(stack)
                .iter()
                .any(|run| run.intent.changes_resources() && run.outcome(stack) == "deployed")
            {
                all.without_revision.remove(&stack);
            }
            let after = self.after.stack(stack);
            if after.has_record || after.has_journal || !self.is_calm() {
                all.by_stack.insert(stack, releases);
            }
        }
        all
    }

    /// Returns the release that a run has made of a stack, unless it has certainly left the stack alone.
    fn release(&self, run: &Run, stack: StackName, time: usize) -> Option<Release> {
        let (intent, before) = (&run.intent, self.before.stack(stack));
        let outcome = run.outcome(stack);
        let is_deploy = matches!(intent.command, Command::Deploy | Command::Adopt);
        let is_untouched = self.is_calm() && ["", "notStarted"].contains(&outcome);
        if is_untouched || !is_deploy && intent.command != Command::Redeploy {
            return None;
        }
        let is_chosen = intent.stacks.contains(&stack) || intent.former.contains(&stack);
        // Alarms, the expiry and the name of the app are no part of a release.
        let after = self.after.stack(stack);
        let is_other =
            before.version != after.version || before.parameter != after.parameter || before.ids != after.ids;
        let has_begun = is_other && ["deployed", "deletesPending"].contains(&outcome);
        let members = self.checker.members(run);
        let planned = intent.versions.get(&stack).map(|it| &self.checker.versions[*it]);
        let may_be_source = |other: &StackName| {
            let shares = |earlier: &Stack| planned.is_some_and(|it| it.shares_resource_with(earlier));
            *other != stack
                && app_of(*other) == app_of(stack)
                && (intent.moves && members.contains(other) && self.checker.traces(*other).any(shares)
                    || self.before.are_partners(stack, *other))
        };
        let mut found = vec![(before.version, Some(before.parameter.clone()))];
        for other in self.runs.iter().filter(|other| other.execution != run.execution) {
            found.extend(other.intent.versions.get(&stack).map(|version| (Some(*version), None)));
        }
        Some(Release {
            found,
            run: run.name().to_owned(),
            time,
            author: (is_deploy && is_chosen && !intent.is_rollback())
                .then(|| intent.input["startedBy"].as_str().unwrap_or_default().to_owned()),
            is_certain: has_begun && self.runs.len() == 1,
            may_be_first: !before.was_deployed || self.runs.iter().any(|it| it.intent.removes(stack)),
            may_lack_revision: before.exists() && !self.checker.releases.has_revision(stack)
                || before.was_deployed && before.version.is_none(),
            has_imported: intent.adopted.values().any(|it| *it == stack),
            sources: STACKS.into_iter().filter(may_be_source).collect(),
            members: &intent.stacks | &intent.former,
        })
    }
}
