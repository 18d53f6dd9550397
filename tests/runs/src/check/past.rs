//! Remembers the picture that each run has left. It does not know how cdkd chooses the target of a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use super::Scene;
use crate::app::{STACKS, Stack, StackName, app_of};
use crate::aws::cloud::{Operation, Resource};
use crate::aws::lambda::KEPT_REVISIONS;
use crate::run::{Command, Intent, Run};
use crate::synthesis::dependencies;

/// How a stack looked when it had last published.
#[derive(Clone, Debug)]
pub struct StackPicture {
    pub version: usize,
    /// The value of its parameter, if that is certain.
    pub parameter: Option<String>,
    /// Its resources by their paths. There are none if they are not certain.
    pub resources: BTreeMap<String, Resource>,
    /// The physical ids of the resources that it had forgotten, by their paths.
    pub forgotten: BTreeMap<String, String>,
}

pub type Picture = BTreeMap<StackName, Rc<StackPicture>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Somebody has deployed an app or has adopted stacks.
    Deploy {
        author: String,
    },
    Rollback {
        is_named: bool,
    },
    Redeploy,
    /// Stacks have left cdkd, or another tool has deployed them.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    Complete,
    /// One of its stacks does not show the version that it was to get.
    Incomplete,
    /// It was disturbed, but all of its stacks show their versions.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct PastRun {
    pub name: String,
    pub purpose: Purpose,
    pub completion: Completion,
    /// The stacks for which it is complete, whatever became of others: they, their producers and their consumers show its versions.
    pub complete_for: BTreeSet<StackName>,
    /// The name of its app.
    pub app: Option<String>,
    /// Its stacks, without those that only follow.
    pub members: BTreeSet<StackName>,
    /// Those of them that the input has chosen.
    pub chosen: BTreeSet<StackName>,
    /// The stacks that it may have changed.
    pub touched: BTreeSet<StackName>,
    /// Those of them that it has certainly changed.
    pub changed: BTreeSet<StackName>,
    /// Whether a resource may have moved between two stacks, or was on its way afterwards.
    pub has_move: bool,
    /// Whether another run was at work at the same time.
    pub has_overlapped: bool,
    /// The pictures that it may have left. The last one was seen, and any other lasted only while another run was at work.
    pub pictures: Vec<Picture>,
}

#[derive(Clone, Debug)]
pub struct Past {
    /// The first one stands for the empty account.
    pub runs: Vec<Rc<PastRun>>,
    /// The stacks that have no revision now.
    without_revision: BTreeSet<StackName>,
    /// The stacks whose revisions may have the secret that the cdkd command line tool writes down.
    leaking: BTreeSet<StackName>,
    /// For each stack, the number of runs whose pictures may have no revision any more.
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

/// The part of the past that the user of a rollback may mean.
pub struct Reach<'a> {
    pub past: &'a Past,
    /// The numbers of the runs to whose pictures it may lead.
    pub targets: Range<usize>,
    /// The deploys that may be the one to roll back, the oldest first.
    pub rolled_back: Vec<&'a PastRun>,
    /// Whether there certainly is a deploy to roll back.
    pub is_certain: bool,
}

impl Past {
    /// Notes that the stacks are stored as by a version of cdkd without revisions.
    pub fn lose_revisions(&mut self) {
        self.without_revision.extend(STACKS);
        self.lost_revisions = STACKS.map(|stack| (stack, self.runs.len())).into();
    }

    pub fn has_revision(&self, stack: StackName) -> bool {
        !self.without_revision.contains(&stack)
    }

    fn present(&self) -> Picture {
        self.runs.last().and_then(|run| run.pictures.last()).cloned().unwrap_or_default()
    }

    /// Whether no run that the history of a stack still has is certain to have changed it.
    pub fn may_lack_history(&self, stack: StackName) -> bool {
        let kept = self.runs.iter().skip(self.lost_revisions.get(&stack).copied().unwrap_or_default());
        let newest = kept.rev().filter(|run| run.touched.contains(&stack));

        !newest
            .take(KEPT_REVISIONS - 1)
            .any(|run| run.purpose != Purpose::Other && run.changed.contains(&stack))
    }

    pub fn reach(&self, intent: &Intent) -> Reach<'_> {
        match intent.input["rollbackTo"].as_str().and_then(|target| target.strip_suffix("~1")) {
            Some(name) => self.reach_before(name),
            None => self.reach_of_last_deploy(intent),
        }
    }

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
        let named = intent.named_stacks();
        let is_meant = |run: &PastRun, stacks: &BTreeSet<StackName>| match &run.purpose {
            Purpose::Deploy { .. } if !named.is_empty() => !stacks.is_disjoint(&named),
            Purpose::Deploy { author } => intent.input["startedBy"] == *author && !stacks.is_empty(),
            _ => false,
        };
        let certain = self.runs.iter().rposition(|run| is_meant(run, &(&run.changed & &run.members)));
        let possible = (certain.unwrap_or_default()..self.runs.len()).filter(|number| {
            is_meant(&self.runs[*number], &(&self.runs[*number].touched & &self.runs[*number].members))
        });
        let possible: Vec<usize> = possible.collect();

        let first = possible.iter().map(|number| self.last_complete_before(*number)).min();
        // Of two runs that overlap, either may have been the earlier one.
        let end = possible.last().map(|last| last + usize::from(self.runs[*last].has_overlapped) * 2);
        Reach {
            past: self,
            targets: first.unwrap_or_default()..end.unwrap_or_default().min(self.runs.len()),
            rolled_back: possible.iter().map(|number| &*self.runs[*number]).collect(),
            is_certain: certain.is_some(),
        }
    }

    /// Returns the last complete run before a deploy that has changed one of its stacks, or has deployed its whole app.
    fn last_complete_before(&self, deploy: usize) -> usize {
        let stacks = &self.runs[deploy].members;
        let has_whole_app = |run: &PastRun| {
            let all = run.pictures.iter().flat_map(Picture::keys);
            let mut of_app = all.filter(|other| stacks.iter().any(|own| app_of(*own) == app_of(**other)));
            matches!(run.purpose, Purpose::Deploy { .. })
                && !run.members.is_disjoint(stacks)
                && of_app.all(|stack| run.members.contains(stack))
        };

        let found = self.runs[..deploy].iter().rposition(|run| {
            run.completion == Completion::Complete
                && matches!(run.purpose, Purpose::Deploy { .. } | Purpose::Rollback { .. })
                && (!run.changed.is_disjoint(stacks) || has_whole_app(run))
        });
        found.unwrap_or_default()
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

    /// Returns the runs since the earliest of these pictures.
    pub fn later_runs(&self) -> impl Iterator<Item = &'a PastRun> + use<'a> {
        self.past.runs.iter().skip(self.targets.start + 1).map(Rc::as_ref)
    }

    /// Returns the stacks that the rollback may have.
    pub fn stacks(&self) -> BTreeSet<StackName> {
        let is_related =
            |run: &&PastRun| self.rolled_back.iter().any(|rolled_back| rolled_back.is_of_same_app(run));
        self.later_runs().filter(is_related).flat_map(|run| run.members.iter().copied()).collect()
    }

    pub fn may_lack_revision(&self, stack: StackName) -> bool {
        let changes = self.later_runs().filter(|run| run.touched.contains(&stack)).count();
        let is_lost = self.past.lost_revisions.get(&stack).is_some_and(|lost| self.targets.start < *lost);

        changes >= KEPT_REVISIONS || is_lost
    }
}

impl PastRun {
    fn is_of_same_app(&self, other: &Self) -> bool {
        self.members.iter().any(|own| other.members.iter().any(|stack| app_of(*stack) == app_of(*own)))
    }
}

impl Scene<'_> {
    pub(super) fn past_after(&self) -> Past {
        let mut past = self.checker.past.clone();
        let found = past.present();
        let seen: Picture = STACKS
            .into_iter()
            .filter_map(|stack| Some((stack, self.picture_after(stack, &found)?)))
            .collect();

        let acts =
            |run: &&Run| !matches!(run.intent.command, Command::Plan | Command::Scrub | Command::Upkeep);
        for run in self.runs.iter().filter(acts) {
            past.runs.push(Rc::new(self.past_run(run, &found, &seen)));
        }
        for stack in STACKS {
            self.note_revisions(&mut past, stack);
        }
        past
    }

    /// Returns how a stack looked when it had last published, after the runs.
    fn picture_after(&self, stack: StackName, found: &Picture) -> Option<Rc<StackPicture>> {
        let seen = self.after.stack(stack);
        let version = seen.version?;
        let has_published = match self.runs_of(stack).as_slice() {
            [] => return found.get(&stack).cloned(),
            [run] if run.intent.changes_resources() && !run.is_stopped => match run.outcome(stack) {
                "deployed" | "deletesPending" => !run.intent.removes(stack),
                "notStarted" | "rolledBack" | "unchanged" => return found.get(&stack).cloned(),
                _ => false,
            },
            _ => false,
        };

        let mut resources = BTreeMap::new();
        for (slot, resource) in self.checker.versions[version].resources.iter().filter(|_| has_published) {
            let path = resource.path(*slot);
            let live = seen.ids.get(&path).and_then(|id| self.after.resources.get(id));
            resources.extend(live.map(|live| (path, live.clone())));
        }
        let forgotten = self.known_after(stack).forgotten;
        Some(Rc::new(StackPicture { version, parameter: Some(seen.parameter.clone()), resources, forgotten }))
    }

    fn past_run(&self, run: &Run, found: &Picture, seen: &Picture) -> PastRun {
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
        let own_picture = has_overlapped.then(|| picture_of_only(run, found));
        let stacks = |has: fn(&Self, &Run, StackName) -> bool| {
            STACKS.into_iter().filter(|stack| has(self, run, *stack)).collect()
        };

        PastRun {
            name: run.name().to_owned(),
            purpose,
            completion: self.completion(run),
            complete_for: stacks(Self::is_complete_for),
            app: intent.settings.as_ref().and_then(|settings| settings.app.clone()),
            members: &intent.stacks | &intent.former,
            chosen: intent.chosen(),
            touched: stacks(Self::may_have_changed),
            changed: stacks(Self::has_changed),
            has_move: self.may_have_moved(run),
            has_overlapped,
            pictures: own_picture.into_iter().chain([seen.clone()]).collect(),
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
        versions.contains_key(&stack) && tied_to(stack, &app).iter().all(shows_version)
    }

    fn may_have_changed(&self, run: &Run, stack: StackName) -> bool {
        if !self.runs_of(stack).iter().any(|own| own.execution == run.execution) {
            return false;
        }

        // Moves come before the turn of a stack, and an alarm may roll them back.
        let may_move = run.intent.moves || self.before.stack(stack).is_moving;
        !self.is_calm()
            || matches!(run.intent.command, Command::Other | Command::Release)
            || !["", "notStarted"].contains(&run.outcome(stack))
            || may_move && run.outcome(stack) == "notStarted"
    }

    fn has_changed(&self, run: &Run, stack: StackName) -> bool {
        let [before, after] = [self.before, self.after].map(|view| view.stack(stack));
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

    fn may_have_moved(&self, run: &Run) -> bool {
        let members = self.checker.members(run);
        let may_enter = |(stack, version): (&StackName, &usize)| {
            let shares = |earlier: &Stack| self.checker.versions[*version].shares_resource_with(earlier);
            members.iter().any(|other| other != stack && self.checker.traces(*other).any(shares))
        };
        let is_on_its_way = |stack: &StackName| {
            STACKS
                .iter()
                .any(|other| [self.before, self.after].iter().any(|view| view.are_partners(*stack, *other)))
        };

        run.intent.moves && run.intent.versions.iter().any(may_enter) || STACKS.iter().any(is_on_its_way)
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

/// Returns the picture that a run has left if it came before the one beside it.
fn picture_of_only(run: &Run, found: &Picture) -> Picture {
    let mut picture = found.clone();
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

/// Returns a stack with its producers and its consumers, also through others.
fn tied_to(stack: StackName, app: &BTreeMap<StackName, Stack>) -> BTreeSet<StackName> {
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
