//! Remembers what each earlier run of a simulation has left behind, so that the checker can judge rollbacks.
//!
//! A [`Picture`] is the state of all stacks after a run: their template versions, parameters and resources. For a
//! rollback, [`Past::reach`] returns every picture to which the user could reasonably expect it to return. After the
//! deploys 1 (complete), 2 (failed) and 3, these are the pictures of 1 and 2, and `rollbacks.rs` then rules out the
//! incomplete one. This module deliberately does not know how cdkd chooses the target.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use super::Scene;
use crate::app::{STACKS, Stack, StackName, app_of};
use crate::aws::cloud::{Operation, Resource};
use crate::aws::lambda::KEPT_REVISIONS;
use crate::run::{Command, Intent, Run};
use crate::synthesis::dependencies;

/// The state of a stack when it last published its outputs, at the end of a deploy.
#[derive(Clone, Debug)]
pub struct StackPicture {
    /// The number of its template in `Checker::versions`.
    pub version: usize,
    /// The value of its parameter, if that is certain.
    pub parameter: Option<String>,
    /// Its resources by their paths. The map is empty if the checker cannot be sure of them.
    pub resources: BTreeMap<String, Resource>,
    /// The physical ids, by path, of the resources that a user had removed from its record without deleting them.
    pub forgotten: BTreeMap<String, String>,
}

/// The state of all deployed stacks.
pub type Picture = BTreeMap<StackName, Rc<StackPicture>>;

/// Why a run was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Somebody has deployed an app or has adopted stacks.
    Deploy {
        author: String,
    },
    Rollback {
        /// Whether the user has named the target, instead of asking for the previous deploy.
        is_named: bool,
    },
    Redeploy,
    /// Stacks have left cdkd, or another tool has deployed them.
    Other,
}

/// Whether a run has brought all its stacks to their new versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    Complete,
    /// A stack was rolled back, or does not have the version that the run deployed.
    Incomplete,
    /// A fault or another run has interfered, so cdkd may regard the run as either.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct PastRun {
    pub name: String,
    pub purpose: Purpose,
    pub completion: Completion,
    /// The stacks for which the run is complete even if it failed elsewhere: the stack, its producers and its consumers
    /// all have their new versions.
    pub complete_for: BTreeSet<StackName>,
    /// The name of its app.
    pub app: Option<String>,
    /// The stacks of the run, without the consumers that were only redeployed to get new values.
    pub members: BTreeSet<StackName>,
    /// The members that the input has selected, as opposed to their dependencies.
    pub chosen: BTreeSet<StackName>,
    /// The stacks that it may have changed.
    pub touched: BTreeSet<StackName>,
    /// The stacks that it has certainly changed.
    pub changed: BTreeSet<StackName>,
    /// Whether a resource may have moved between two stacks, or was on its way afterwards.
    pub has_move: bool,
    /// Whether another run was at work at the same time.
    pub has_overlapped: bool,
    /// The pictures that the run may have left. The last one was observed. If the run overlapped with another, the
    /// first one is what it would have left by finishing first.
    pub pictures: Vec<Picture>,
}

#[derive(Clone, Debug)]
pub struct Past {
    /// All runs in order. The first entry stands for the empty account.
    pub runs: Vec<Rc<PastRun>>,
    /// The stacks that now have no revision, the stored template from which cdkd can deploy them again.
    without_revision: BTreeSet<StackName>,
    /// The stacks whose revisions may have the secret that the cdkd command line tool writes down.
    leaking: BTreeSet<StackName>,
    /// For each stack, how many of the first `runs` may have lost their revisions.
    lost_revisions: BTreeMap<StackName, usize>,
}

impl Default for Past {
    fn default() -> Self {
        let beginning = PastRun {
            name: String::new(),
            purpose: Purpose::Other,
            completion: Completion::Complete,
            complete_for: BTreeSet::new(),
            app: None,
            members: STACKS.into(),
            chosen: BTreeSet::new(),
            touched: BTreeSet::new(),
            changed: BTreeSet::new(),
            has_move: false,
            has_overlapped: false,
            pictures: vec![Picture::new()],
        };
        Self {
            runs: vec![Rc::new(beginning)],
            without_revision: BTreeSet::new(),
            leaking: BTreeSet::new(),
            lost_revisions: BTreeMap::new(),
        }
    }
}

/// The part of the past that a rollback may refer to.
pub struct Reach<'a> {
    pub past: &'a Past,
    /// The indexes in [`Past::runs`] of the runs to whose pictures the rollback may return.
    pub targets: Range<usize>,
    /// The deploys that may be the one to roll back, the oldest first.
    pub rolled_back: Vec<&'a PastRun>,
    /// Whether there certainly is a deploy to roll back.
    pub is_certain: bool,
}

impl Past {
    /// Notes that all stacks now look as if an old version of cdkd, which kept no revisions, had stored them.
    pub fn lose_revisions(&mut self) {
        self.without_revision.extend(STACKS);
        self.lost_revisions = STACKS.map(|stack| (stack, self.runs.len())).into();
    }

    pub fn has_revision(&self, stack: StackName) -> bool {
        !self.without_revision.contains(&stack)
    }

    fn latest_picture(&self) -> Picture {
        self.runs.last().and_then(|run| run.pictures.last()).cloned().unwrap_or_default()
    }

    /// Whether cdkd may have no history for a stack: none of the runs that it still keeps has certainly changed the
    /// stack.
    pub fn may_lack_history(&self, stack: StackName) -> bool {
        let kept = self.runs.iter().skip(self.lost_revisions.get(&stack).copied().unwrap_or_default());
        let newest = kept.rev().filter(|run| run.touched.contains(&stack));

        !newest
            .take(KEPT_REVISIONS - 1)
            .any(|run| run.purpose != Purpose::Other && run.changed.contains(&stack))
    }

    /// Returns the part of the past that a rollback with this input may refer to.
    pub fn reach(&self, intent: &Intent) -> Reach<'_> {
        match intent.input["rollbackTo"].as_str().and_then(|target| target.strip_suffix("~1")) {
            Some(name) => self.reach_before(name),
            None => self.reach_of_last_deploy(intent),
        }
    }

    /// A rollback to `NAME~1` returns to the picture right before the run `NAME`.
    fn reach_before(&self, name: &str) -> Reach<'_> {
        let Some(number) = self.runs.iter().position(|run| run.name == name) else {
            return Reach { past: self, targets: 0..0, rolled_back: Vec::new(), is_certain: false };
        };

        let run = &*self.runs[number];
        Reach {
            past: self,
            targets: number - 1..number,
            rolled_back: vec![run],
            is_certain: !run.changed.is_disjoint(&run.members),
        }
    }

    /// A plain rollback reverses the last deploy, and goes back no further than to the last complete one before it.
    fn reach_of_last_deploy(&self, intent: &Intent) -> Reach<'_> {
        // The candidates are the last deploy that has certainly changed a stack, and later ones that may have.
        let last_certain = self.runs.iter().rposition(|run| run.is_meant_by(intent, &run.changed));
        let mut candidates = Vec::new();
        for (number, run) in self.runs.iter().enumerate().skip(last_certain.unwrap_or_default()) {
            if run.is_meant_by(intent, &run.touched) {
                candidates.push(number);
            }
        }

        let start =
            candidates.iter().map(|number| self.last_complete_before(*number)).min().unwrap_or_default();
        let end = match candidates.last() {
            // Of two runs that overlap, either may have been the earlier one.
            Some(&last) if self.runs[last].has_overlapped => last + 2,
            Some(&last) => last,
            None => 0,
        };

        Reach {
            past: self,
            targets: start..end.min(self.runs.len()),
            rolled_back: candidates.iter().map(|number| &*self.runs[*number]).collect(),
            is_certain: last_certain.is_some(),
        }
    }

    /// Returns the index of the last complete deploy or rollback before `deploy` that concerns the same stacks: it has
    /// changed one of them, or has deployed their whole app. Returns 0, the empty account, if there is none.
    fn last_complete_before(&self, deploy: usize) -> usize {
        let stacks = &self.runs[deploy].members;

        for (number, run) in self.runs[..deploy].iter().enumerate().rev() {
            let is_complete = run.completion == Completion::Complete
                && matches!(run.purpose, Purpose::Deploy { .. } | Purpose::Rollback { .. });
            if is_complete && (!run.changed.is_disjoint(stacks) || run.has_deployed_whole_app_of(stacks)) {
                return number;
            }
        }
        0
    }
}

impl<'a> Reach<'a> {
    /// Returns the pictures to which the rollback may lead.
    pub fn pictures(&self) -> impl Iterator<Item = &'a Picture> + use<'a> {
        self.past.runs[self.targets.clone()].iter().flat_map(|run| &run.pictures)
    }

    pub fn pictures_of(&self, stack: StackName) -> impl Iterator<Item = &'a StackPicture> + use<'a> {
        self.pictures().filter_map(move |picture| picture.get(&stack)).map(Rc::as_ref)
    }

    /// Returns the runs after the earliest target.
    pub fn later_runs(&self) -> impl Iterator<Item = &'a PastRun> + use<'a> {
        self.past.runs.iter().skip(self.targets.start + 1).map(Rc::as_ref)
    }

    /// Returns the stacks that may take part in the rollback.
    pub fn stacks(&self) -> BTreeSet<StackName> {
        let mut stacks = BTreeSet::new();
        for run in self.later_runs() {
            if self.rolled_back.iter().any(|rolled_back| rolled_back.is_of_same_app(run)) {
                stacks.extend(run.members.iter().copied());
            }
        }
        stacks
    }

    /// Whether cdkd may no longer have the revision to which a stack has to return.
    pub fn may_lack_revision(&self, stack: StackName) -> bool {
        let changes = self.later_runs().filter(|run| run.touched.contains(&stack)).count();
        let is_lost = self.past.lost_revisions.get(&stack).is_some_and(|lost| self.targets.start < *lost);

        changes >= KEPT_REVISIONS || is_lost
    }
}

impl PastRun {
    fn is_of_same_app(&self, other: &Self) -> bool {
        other.members.iter().any(|stack| shares_app_with(*stack, &self.members))
    }

    /// Whether a plain rollback may mean this run, if the run has changed the stacks `changed`. A rollback that names stacks
    /// means a deploy of one of them, and any other rollback means a deploy of the same user.
    fn is_meant_by(&self, rollback: &Intent, changed: &BTreeSet<StackName>) -> bool {
        let Purpose::Deploy { author } = &self.purpose else { return false };
        let changed_members = changed & &self.members;

        let named = rollback.named_stacks();
        if named.is_empty() {
            rollback.input["startedBy"] == *author && !changed_members.is_empty()
        } else {
            !changed_members.is_disjoint(&named)
        }
    }

    /// Whether this is a deploy of one of `stacks` that included every deployed stack of their apps.
    fn has_deployed_whole_app_of(&self, stacks: &BTreeSet<StackName>) -> bool {
        if !matches!(self.purpose, Purpose::Deploy { .. }) || self.members.is_disjoint(stacks) {
            return false;
        }

        let mut deployed = self.pictures.iter().flat_map(Picture::keys);
        deployed.all(|stack| self.members.contains(stack) || !shares_app_with(*stack, stacks))
    }
}

impl Scene<'_> {
    /// Returns the past with the runs of this scene added.
    pub(super) fn past_after(&self) -> Past {
        let mut past = self.checker.past.clone();
        let previous_picture = past.latest_picture();

        let mut seen = Picture::new();
        for stack in STACKS {
            if let Some(picture) = self.picture_after(stack, &previous_picture) {
                seen.insert(stack, picture);
            }
        }

        for run in self.runs {
            if !matches!(run.intent.command, Command::Plan | Command::Scrub | Command::Upkeep) {
                past.runs.push(Rc::new(self.past_run(run, &previous_picture, &seen)));
            }
        }
        for stack in STACKS {
            self.note_revisions(&mut past, stack);
        }
        past
    }

    /// Returns the picture of a stack after this scene, or `None` if the stack is not deployed.
    fn picture_after(&self, stack: StackName, previous_picture: &Picture) -> Option<Rc<StackPicture>> {
        let seen = self.after.stack(stack);
        let version = seen.version?;
        let has_published = match self.runs_of(stack).as_slice() {
            [] => return previous_picture.get(&stack).cloned(),
            [run] if run.intent.changes_resources() && !run.is_stopped => match run.outcome(stack) {
                "deployed" | "deletesPending" => !run.intent.removes(stack),
                "notStarted" | "rolledBack" | "unchanged" => return previous_picture.get(&stack).cloned(),
                _ => false,
            },
            _ => false,
        };

        let mut resources = BTreeMap::new();
        if has_published {
            for (slot, resource) in &self.checker.versions[version].resources {
                let path = resource.path(*slot);
                if let Some(id) = seen.ids.get(&path)
                    && let Some(live) = self.after.resources.get(id)
                {
                    resources.insert(path, live.clone());
                }
            }
        }

        let forgotten = self.known_after(stack).forgotten;
        Some(Rc::new(StackPicture { version, parameter: Some(seen.parameter.clone()), resources, forgotten }))
    }

    fn past_run(&self, run: &Run, previous_picture: &Picture, seen: &Picture) -> PastRun {
        let intent = &run.intent;
        let purpose = match intent.command {
            Command::Deploy if intent.is_rollback() => {
                Purpose::Rollback { is_named: intent.input["rollbackTo"] != "previous" }
            }
            Command::Deploy | Command::Adopt => {
                Purpose::Deploy { author: intent.input["startedBy"].as_str().unwrap_or_default().to_owned() }
            }
            Command::Redeploy => Purpose::Redeploy,
            _ => Purpose::Other,
        };
        let has_overlapped = self.runs.len() > 1;

        let mut pictures = Vec::new();
        if has_overlapped {
            pictures.push(picture_if_first(run, previous_picture));
        }
        pictures.push(seen.clone());

        PastRun {
            name: run.name().to_owned(),
            purpose,
            completion: self.completion(run),
            complete_for: stacks_where(|stack| self.is_complete_for(run, stack)),
            app: intent.settings.as_ref().and_then(|settings| settings.app.clone()),
            members: &intent.stacks | &intent.former,
            chosen: intent.chosen(),
            touched: stacks_where(|stack| self.may_have_changed(run, stack)),
            changed: stacks_where(|stack| self.has_changed(run, stack)),
            has_move: self.may_have_moved(run),
            has_overlapped,
            pictures,
        }
    }

    fn completion(&self, run: &Run) -> Completion {
        if self.is_calm() && run.has_succeeded() {
            return Completion::Complete;
        }
        if self.runs.len() > 1 && run.has_succeeded() {
            return Completion::Unknown;
        }

        let intent = &run.intent;
        let shows_version = |stack: &StackName| {
            let wanted = intent.versions.get(stack).copied();
            self.after.stack(*stack).version == wanted || wanted.is_none() && !intent.removes(*stack)
        };
        let is_half_done = !intent.stacks.union(&intent.former).all(shows_version) && self.runs.len() == 1
            || run.outcomes.values().any(|outcome| outcome == "rolledBack");
        if is_half_done { Completion::Incomplete } else { Completion::Unknown }
    }

    fn is_complete_for(&self, run: &Run, stack: StackName) -> bool {
        let versions = &run.intent.versions;
        let app =
            versions.iter().map(|(name, version)| (*name, self.checker.versions[*version].clone())).collect();

        let shows_version = |name: &StackName| {
            self.after.stack(*name).version == versions.get(name).copied()
                && run.outcome(*name) != "rolledBack"
        };
        versions.contains_key(&stack) && connected_stacks(stack, &app).iter().all(shows_version)
    }

    fn may_have_changed(&self, run: &Run, stack: StackName) -> bool {
        if !self.runs_of(stack).iter().any(|own| own.execution == run.execution) {
            return false;
        }

        // Resources are moved before a stack's own deploy starts, and an alarm may roll the moves back.
        let may_move = run.intent.moves || self.before.stack(stack).is_moving;
        !self.is_calm()
            || matches!(run.intent.command, Command::Other | Command::Release)
            || !["", "notStarted"].contains(&run.outcome(stack))
            || may_move && run.outcome(stack) == "notStarted"
    }

    fn has_changed(&self, run: &Run, stack: StackName) -> bool {
        let before = self.before.stack(stack);
        let after = self.after.stack(stack);
        // A run that only deletes may be finishing an earlier one.
        let has_called = self.changes.iter().any(|change| {
            !change.actor.recovers
                && change.actor.stack.starts_with(stack)
                && change.operation != Operation::Delete
        });
        let has_published = (before.version, &before.parameter) != (after.version, &after.parameter);
        let has_begun = run.outcome(stack) != "notStarted" && (before.was_deployed || after.was_deployed);

        self.runs.len() == 1
            && self.may_have_changed(run, stack)
            && has_begun
            && (has_called || has_published)
    }

    /// Whether a resource may have moved between two stacks in this run, or a move is unfinished before or after it.
    fn may_have_moved(&self, run: &Run) -> bool {
        if run.intent.moves && self.wants_resource_of_other_member(run) {
            return true;
        }

        for stack in STACKS {
            for other in STACKS {
                if self.before.are_partners(stack, other) || self.after.are_partners(stack, other) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether a new template of the run has a resource that another stack of the run has had.
    fn wants_resource_of_other_member(&self, run: &Run) -> bool {
        let members = self.checker.members(run);

        for (stack, version) in &run.intent.versions {
            let template = &self.checker.versions[*version];
            for other in &members {
                if other != stack
                    && self.checker.traces(*other).any(|earlier| template.shares_resource_with(earlier))
                {
                    return true;
                }
            }
        }
        false
    }

    /// Notes whether a stack has a revision after the runs, and whether its earlier ones may be gone.
    fn note_revisions(&self, past: &mut Past, stack: StackName) {
        let runs = self.runs_of(stack);
        let after = self.after.stack(stack);
        let is_leaving = runs.iter().any(|run| {
            run.intent.removes(stack)
                && run.intent.command != Command::Deploy
                && (!self.is_calm() || self.has_touched(run, stack) || !after.has_record)
        });

        if runs.iter().any(|run| run.intent.command == Command::Other) {
            past.without_revision.insert(stack);
            past.leaking.insert(stack);
        }
        // A destroy deletes the revisions before the record.
        if is_leaving && after.has_record && after.ids.is_empty() {
            past.without_revision.insert(stack);
        }
        if runs.iter().any(|run| run.intent.changes_resources() && run.outcome(stack) == "deployed") {
            past.without_revision.remove(&stack);
        }

        let is_scrubbed =
            past.leaking.contains(&stack) && self.runs.iter().any(|run| run.intent.command == Command::Scrub);
        // The schedule may delete the history of a stack that is gone.
        let is_swept = !after.exists() && self.runs.iter().any(|run| run.intent.input["action"] == "sweep");
        let lacks_revision = after.exists() && !past.has_revision(stack)
            || after.is_in_cloudformation
            || after.has_record && after.was_deployed && after.version.is_none();
        if is_leaving || is_scrubbed || is_swept || lacks_revision {
            past.lost_revisions.insert(stack, past.runs.len());
        }
    }
}

fn stacks_where(predicate: impl Fn(StackName) -> bool) -> BTreeSet<StackName> {
    STACKS.into_iter().filter(|stack| predicate(*stack)).collect()
}

fn shares_app_with(stack: StackName, others: &BTreeSet<StackName>) -> bool {
    others.iter().any(|other| app_of(*other) == app_of(stack))
}

/// Returns the picture that a run has left if it finished before the run that overlapped with it.
fn picture_if_first(run: &Run, previous_picture: &Picture) -> Picture {
    let mut picture = previous_picture.clone();
    picture.retain(|stack, _| !run.intent.removes(*stack));

    for (stack, version) in &run.intent.versions {
        let published = StackPicture {
            version: *version,
            parameter: None,
            resources: BTreeMap::new(),
            forgotten: BTreeMap::new(),
        };
        picture.insert(*stack, Rc::new(published));
    }
    picture
}

/// Returns a stack with its direct and indirect producers and consumers.
fn connected_stacks(stack: StackName, app: &BTreeMap<StackName, Stack>) -> BTreeSet<StackName> {
    let mut producers = BTreeSet::from([stack]);
    let mut consumers = producers.clone();

    // Each round reaches one stack further.
    for _ in app {
        for (name, declared) in app {
            let needs = dependencies(declared, app, |_| true);
            if needs.iter().any(|need| consumers.contains(need)) {
                consumers.insert(*name);
            }
            if producers.contains(name) {
                producers.extend(needs);
            }
        }
    }
    &producers | &consumers
}
