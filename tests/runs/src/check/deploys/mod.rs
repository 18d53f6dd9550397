//! The runs that have changed each stack, from which the checker tells what a rollback has to do, and whether it may be refused. `docs/history.md` has the
//! limits that it follows.

mod attempts;

use std::collections::{BTreeMap, BTreeSet};

use self::attempts::Completion;
use super::{Checked, Invariant, Scene, ensure};
use crate::app::{STACKS, Stack, StackName, app_of};
use crate::aws::lambda::KEPT_REVISIONS;
use crate::run::{Command, Intent, Run};

/// A run that has begun to change a stack, or may have.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
struct PastDeploy {
    run: String,
    /// The later runs that a rollback undoes together with this one.
    retries: BTreeSet<String>,
    completion: Completion,
    /// The number of the check that has seen the run. Runs that overlap have the same.
    time: usize,
    /// Who has started it, if it is a deploy that a rollback may undo.
    author: Option<String>,
    /// The stacks of the run, without those that only follow.
    members: BTreeSet<StackName>,
    /// Those of them that the input has chosen.
    chosen: BTreeSet<StackName>,
    /// The name of its app.
    app: Option<String>,
    /// Whether it has gone back to a deploy that its input has named.
    is_named_rollback: bool,
    /// Whether it has made a call for the stack, so that it counts as a deploy however it has ended.
    has_acted: bool,
    /// Whether the stack has been destroyed since, or was never created. Then only the log has the run.
    is_forgotten: bool,
    /// The serials of the queues of the revision that it has found, if they are certain.
    published_queues: Option<BTreeMap<String, u64>>,
    /// The physical ids of the resources that the revision which it has found had forgotten, by their paths.
    forgotten: BTreeMap<String, String>,
    /// Whether the history of the stack is sure to have the run.
    is_certain: bool,
    /// Whether the stack may not have been deployed before it.
    may_be_first: bool,
    /// Whether the revision that it has found may be missing.
    may_lack_revision: bool,
    /// The versions that it may have found, each with the value of the parameter unless that may be any.
    found: Vec<(Option<usize>, Option<String>)>,
    /// The stacks from which resources may have moved in.
    sources: BTreeSet<StackName>,
    /// Whether a move between the stack and another one was unfinished before it.
    finds_move: bool,
    /// The serials of the resources that had arrived by such a move, and that the stack had not published yet.
    arrived: BTreeSet<u64>,
}

impl PastDeploy {
    fn stands_for(&self, other: &Self) -> bool {
        self.run == other.run || self.retries.contains(&other.run)
    }
}

/// A version of a stack, with the value of its parameter.
type Aim<'a> = (usize, &'a str);

#[derive(Clone, Debug, Default)]
pub(super) struct PastDeploys {
    by_stack: BTreeMap<StackName, Vec<PastDeploy>>,
    /// The stacks that have no revision now.
    without_revision: BTreeSet<StackName>,
    /// The stacks whose revisions may have the secret that the cdkd command line tool writes down.
    leaking: BTreeSet<StackName>,
    /// The apps that own the stacks, or have owned those that are gone.
    owners: BTreeMap<StackName, Option<String>>,
    time: usize,
}

/// What a rollback would undo if it were aimed at one run.
pub(super) struct Undoing<'a> {
    target: PastDeploy,
    /// The deploys to undo in each stack, the oldest first.
    undone: BTreeMap<StackName, &'a [PastDeploy]>,
    /// The stacks that may stay as they are, because they may be other stacks by now, or those of another app.
    optional: BTreeSet<StackName>,
    all: &'a PastDeploys,
    /// Whether only this run is to be undone, and no later one.
    is_alone: bool,
}

impl PastDeploys {
    fn of(&self, stack: StackName) -> &[PastDeploy] {
        self.by_stack.get(&stack).map_or(&[], Vec::as_slice)
    }

    /// Notes that the stacks are stored as by a version of cdkd without revisions.
    pub fn lose_revisions(&mut self) {
        self.without_revision.extend(STACKS);
        for deploy in self.by_stack.values_mut().flatten() {
            deploy.may_lack_revision = true;
        }
    }

    pub fn has_revision(&self, stack: StackName) -> bool {
        !self.without_revision.contains(&stack)
    }

    pub fn may_lack_history(&self, stack: StackName) -> bool {
        self.of(stack).iter().rev().take(KEPT_REVISIONS - 1).all(|deploy| !deploy.is_certain)
    }

    /// Returns what a rollback may be aimed at, and whether there may be no such run.
    pub fn undoings(&self, intent: &Intent) -> (Vec<Undoing<'_>>, bool) {
        let named = intent.named_stacks();
        let run = intent.input["rollbackTo"].as_str().and_then(|target| target.strip_suffix("~1"));
        let is_meant = |stack: StackName, deploy: &PastDeploy| match (run, &deploy.author) {
            (Some(run), _) => deploy.run == run,
            (None, None) => false,
            (None, Some(_)) if !named.is_empty() => named.contains(&stack),
            (None, Some(author)) => intent.input["startedBy"] == *author,
        };
        let mut meant = Vec::new();
        let mut last_certain = None;
        for (stack, deploys) in &self.by_stack {
            for (at, deploy) in deploys.iter().enumerate().filter(|(_, deploy)| is_meant(*stack, deploy)) {
                meant.push(deploy);
                if deploy.has_acted && run.is_none()
                    || deploy.is_certain && deploys.len() - at < KEPT_REVISIONS
                {
                    last_certain = last_certain.max(Some(deploy.time));
                }
            }
        }
        meant.retain(|deploy| Some(deploy.time) >= last_certain);
        let is_alone = run.is_none();
        let undoing = |target: PastDeploy| {
            let undone = self.undone(&target, &named, is_alone);
            let optional = undone.iter().filter(|(stack, since)| self.may_stay_out(**stack, &target, since));
            Undoing {
                optional: optional.map(|(stack, _)| *stack).collect(),
                target,
                undone,
                all: self,
                is_alone,
            }
        };
        let mut runs = BTreeSet::new();
        meant.retain(|deploy| runs.insert(&deploy.run));
        let targets = meant.into_iter().flat_map(|deploy| {
            if is_alone { self.attempts_up_to(deploy) } else { self.attempts_from(deploy) }
        });
        (targets.map(undoing).collect(), last_certain.is_none())
    }

    /// Whether the caller of a rollback that names nothing has deployed stacks that may be those of several apps.
    pub fn may_be_ambiguous(&self, intent: &Intent) -> bool {
        let is_own = |deploy: &&PastDeploy| {
            deploy.author.as_ref().is_some_and(|author| intent.input["startedBy"] == *author)
        };
        let own: Vec<&PastDeploy> = self.by_stack.values().flatten().filter(is_own).collect();
        let are_apart = |one: &PastDeploy, other: &PastDeploy| {
            one.chosen.is_disjoint(&other.chosen) && (one.app.is_none() || one.app != other.app)
        };
        intent.input["rollbackTo"] == "previous"
            && intent.named_stacks().is_empty()
            && own.iter().any(|one| own.iter().any(|other| are_apart(one, other)))
    }

    fn may_stay_out(&self, stack: StackName, target: &PastDeploy, since: &[PastDeploy]) -> bool {
        let is_later = |deploy: &PastDeploy| !target.stands_for(deploy);
        let has_other_owner = self.owners.get(&stack).is_some_and(|owner| *owner != target.app);
        let is_deployed_since = since.iter().any(|deploy| is_later(deploy) && deploy.author.is_some());
        let is_created_anew = |deploy: &PastDeploy| {
            let has_joined = !target.members.contains(&stack)
                && deploy.run == since[0].run
                && deploy.app == target.app
                && !deploy.chosen.is_disjoint(&target.chosen);
            deploy.may_be_first && is_later(deploy) && !has_joined
        };
        has_other_owner && is_deployed_since || since.iter().any(is_created_anew)
    }

    fn undone(
        &self,
        target: &PastDeploy,
        named: &BTreeSet<StackName>,
        is_alone: bool,
    ) -> BTreeMap<StackName, &[PastDeploy]> {
        let mut undone = BTreeMap::new();
        for stack in STACKS {
            let all = self.of(stack);
            let kept = all.iter().rposition(|deploy| deploy.is_forgotten).map_or(0, |last| last + 1);
            let since = &all[all.partition_point(|deploy| deploy.time < target.time).max(kept)..];
            let has_joined = |deploy: &PastDeploy| {
                deploy.may_be_first
                    && deploy.members.contains(&stack)
                    && !deploy.members.is_disjoint(&target.members)
            };
            let goes_back = if !named.is_empty() {
                named.contains(&stack)
            } else if is_alone {
                target.members.contains(&stack) && since.iter().any(|deploy| target.stands_for(deploy))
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

/// Returns the deploys that may be the first of these.
fn firsts(deploys: &[PastDeploy]) -> impl Iterator<Item = &PastDeploy> {
    let certain = deploys.iter().find(|deploy| deploy.is_certain).map_or(usize::MAX, |deploy| deploy.time);
    deploys.iter().filter(move |deploy| deploy.time <= certain)
}

impl Undoing<'_> {
    pub fn stacks(&self) -> impl Iterator<Item = StackName> {
        self.undone.keys().copied()
    }

    /// Whether a stack may not have existed then, so that the rollback destroys it.
    pub fn may_destroy(&self, stack: StackName) -> bool {
        self.undone.get(&stack).is_some_and(|deploys| firsts(deploys).any(|deploy| deploy.may_be_first))
    }

    /// Whether a rollback gives a stack what that had before. `aim` is the version with the value of the parameter, or `None` if the
    /// stack is destroyed. `now` is what it has.
    fn allows(&self, stack: StackName, aim: Option<Aim<'_>>, now: Option<Aim<'_>>) -> bool {
        let deploys = self.undone.get(&stack).copied().unwrap_or_default();
        if aim == now && (self.optional.contains(&stack) || deploys.iter().all(|deploy| !deploy.is_certain)) {
            return true;
        }
        let Some((version, word)) = aim else { return self.may_destroy(stack) };
        let mut found = firsts(deploys).flat_map(|deploy| &deploy.found);
        found.any(|(had, with)| *had == Some(version) && with.as_deref().is_none_or(|given| given == word))
    }

    /// Returns the versions to which the stacks may go back.
    pub fn versions(&self) -> impl Iterator<Item = usize> {
        let deploys = self.undone.values().flat_map(|deploys| firsts(deploys));
        deploys.flat_map(|deploy| &deploy.found).filter_map(|(version, _)| *version)
    }

    /// Returns the serials of the queues that a stack had in the deploy, if they are certain.
    pub fn published_queues(&self, stack: StackName) -> Option<&BTreeMap<String, u64>> {
        let deploys = self.undone.get(&stack).filter(|all| all.iter().any(|deploy| deploy.is_certain))?;
        let mut found = firsts(deploys).map(|deploy| deploy.published_queues.as_ref());
        let first = found.next()??;
        found.all(|other| other == Some(first)).then_some(first)
    }

    /// Whether a resource was between two stacks at the time to which the rollback goes back.
    pub fn was_on_its_way(&self, serial: u64) -> bool {
        self.undone.values().any(|deploys| firsts(deploys).all(|deploy| deploy.arrived.contains(&serial)))
    }

    /// Returns the resources that a stack may have forgotten in the deploy, by their paths.
    pub fn forgotten(&self, stack: StackName) -> impl Iterator<Item = (&String, &String)> {
        self.undone
            .get(&stack)
            .into_iter()
            .flat_map(|deploys| firsts(deploys))
            .flat_map(|deploy| &deploy.forgotten)
    }

    pub fn may_be_impossible(&self) -> bool {
        let is_new_or_untouched = |(stack, deploys): (&StackName, &&[PastDeploy])| {
            self.may_destroy(*stack)
                || self.optional.contains(stack)
                || deploys.iter().all(|deploy| !deploy.is_certain)
        };
        let has_created_all =
            self.stacks().any(|stack| self.may_destroy(stack)) && self.undone.iter().all(is_new_or_untouched);
        has_created_all || self.undone.iter().any(|(stack, deploys)| self.blocks(*stack, deploys))
    }

    fn blocks(&self, stack: StackName, deploys: &[PastDeploy]) -> bool {
        let is_later = |deploy: &PastDeploy| !self.target.stands_for(deploy);
        let goes_back = |other: &StackName, run: &str| {
            let has_run =
                |deploys: &&[PastDeploy]| deploys.iter().any(|own| own.run == run && own.is_certain);
            self.undone.get(other).is_some_and(has_run) && !self.optional.contains(other)
        };
        let has_lost_source =
            |deploy: &PastDeploy| deploy.sources.iter().any(|source| !goes_back(source, &deploy.run));
        let has_lost_destination = self.all.by_stack.iter().any(|(other, deploys)| {
            let mut since = deploys.iter().filter(|deploy| deploy.time >= self.target.time);
            since.any(|deploy| deploy.sources.contains(&stack) && !goes_back(other, &deploy.run))
        });
        deploys.len() >= KEPT_REVISIONS
            || firsts(deploys).any(|deploy| deploy.may_lack_revision || deploy.finds_move)
            || self.is_alone
                && deploys
                    .iter()
                    .any(|deploy| is_later(deploy) && (deploy.author.is_some() || deploy.is_named_rollback))
            || has_lost_destination
            || deploys.iter().any(has_lost_source)
    }
}

impl Scene<'_> {
    /// Checks that a rollback has set out to give all stacks what they had before a run that its input may mean.
    pub(super) fn check_aims(&self) -> Checked {
        let [run @ Run { intent, .. }] = self.runs else { return Ok(()) };
        let is_refused = intent.stacks.is_empty() && intent.former.is_empty() && !run.has_succeeded();
        if !intent.is_rollback() || is_refused {
            return Ok(());
        }
        let now = |stack: StackName| {
            let seen = self.before.stack(stack);
            Some((seen.version?, seen.parameter.as_str()))
        };
        let aim = |stack: StackName| match intent.versions.get(&stack) {
            Some(version) => Some((*version, intent.restored[&stack].as_str())),
            None => {
                if intent.former.contains(&stack) {
                    None
                } else {
                    now(stack)
                }
            }
        };
        let (undoings, _) = self.checker.deploys.undoings(intent);
        let is_meant =
            |undoing: &Undoing<'_>| STACKS.into_iter().all(|name| undoing.allows(name, aim(name), now(name)));
        let what = (Invariant::RolledBackMeansAsBefore, "a rollback aims at other stacks or deploys");
        // A deploy that was refused only in the turn of a stack has left nothing to undo.
        let does_nothing = STACKS.into_iter().all(|name| aim(name) == now(name));
        ensure(undoings.iter().any(is_meant) || undoings.is_empty() && does_nothing, what, || {
            format!("{:?} become {:?}", STACKS.map(now), STACKS.map(aim))
        })
    }

    pub(super) fn deploys_after(&self) -> PastDeploys {
        let mut all = self.checker.deploys.clone();
        all.time += 1;
        for stack in STACKS {
            let mut deploys = all.by_stack.remove(&stack).unwrap_or_default();
            let is_scrubbed = self.runs.iter().any(|run| run.intent.command == Command::Scrub);
            if is_scrubbed && all.leaking.contains(&stack) {
                for deploy in &mut deploys {
                    deploy.may_lack_revision = true;
                }
            }
            let mut may_have_left = false;
            for run in self.runs_of(stack) {
                let intent = &run.intent;
                if intent.command == Command::Other {
                    all.without_revision.insert(stack);
                    all.leaking.insert(stack);
                } else if intent.removes(stack)
                    && intent.command != Command::Deploy
                    && (!self.is_calm()
                        || self.has_touched(run, stack)
                        || !self.after.stack(stack).has_record)
                {
                    may_have_left = true;
                }
                deploys.extend(self.past_deploy(run, stack, all.time));
            }
            let after = self.after.stack(stack);
            let is_gone = !after.has_record && !after.has_journal;
            let is_swept = is_gone && self.runs.iter().any(|run| run.intent.input["action"] == "sweep");
            let was_deployed = deploys.iter().any(|deploy| !deploy.is_forgotten && !deploy.may_be_first);
            if is_gone && self.is_calm() && (may_have_left || !was_deployed) {
                for deploy in &mut deploys {
                    deploy.is_forgotten = true;
                }
            }
            if after.has_record {
                all.owners.insert(stack, after.app.clone());
            }
            if may_have_left && after.has_record && after.ids.is_empty() {
                // A destroy deletes the revisions before the record.
                all.without_revision.insert(stack);
            }
            // A destroy that has not come to its end may have deleted the history, and so may the schedule once the stack is gone.
            may_have_left |= is_swept || is_gone && !was_deployed;
            if may_have_left {
                for deploy in &mut deploys {
                    deploy.is_certain = false;
                    deploy.may_lack_revision = true;
                }
            }
            if self
                .runs_of(stack)
                .iter()
                .any(|run| run.intent.changes_resources() && run.outcome(stack) == "deployed")
            {
                all.without_revision.remove(&stack);
            }
            all.by_stack.insert(stack, deploys);
        }
        all
    }

    /// Returns the deploy that a run has made of a stack, unless it has certainly left the stack alone.
    fn past_deploy(&self, run: &Run, stack: StackName, time: usize) -> Option<PastDeploy> {
        let intent = &run.intent;
        let before = self.before.stack(stack);
        let outcome = run.outcome(stack);
        let is_deploy = matches!(intent.command, Command::Deploy | Command::Adopt);
        let after = self.after.stack(stack);
        // Moves come before the turn of a stack, and an alarm may take them back.
        let may_have_moved = outcome == "notStarted"
            && before.was_deployed
            && (intent.moves || intent.is_rollback() || before.ids != after.ids);
        let has_moved = may_have_moved && self.is_calm() && !before.has_journal && before.ids != after.ids;
        let is_untouched = self.is_calm() && ["", "notStarted"].contains(&outcome) && !may_have_moved;
        if is_untouched || !is_deploy && intent.command != Command::Redeploy {
            return None;
        }
        let is_chosen = intent.stacks.contains(&stack) || intent.former.contains(&stack);
        // Alarms, the expiry and the name of the app are no part of a revision.
        let is_other =
            before.version != after.version || before.parameter != after.parameter || before.ids != after.ids;
        let has_begun =
            has_moved || is_other && ["deployed", "deletesPending", "destroyed"].contains(&outcome);
        let members = self.checker.members(run);
        let planned = intent.versions.get(&stack).map(|version| &self.checker.versions[*version]);
        let may_be_source = |other: &StackName| {
            let shares = |earlier: &Stack| planned.is_some_and(|stack| stack.shares_resource_with(earlier));
            *other != stack
                && app_of(*other) == app_of(stack)
                && (intent.moves && members.contains(other) && self.checker.traces(*other).any(shares)
                    || self.before.are_partners(stack, *other))
        };
        let mut found = vec![(before.version, Some(before.parameter.clone()))];
        for other in self.runs.iter().filter(|other| other.execution != run.execution) {
            found.extend(other.intent.versions.get(&stack).map(|version| (Some(*version), None)));
        }
        let finds_move = STACKS.into_iter().any(|other| self.before.are_partners(stack, other));
        let published = self.checker.known(stack).published_queues.as_ref();
        let has_arrived = |serial: &u64| {
            finds_move
                && published.is_some_and(|queues| queues.values().all(|known| known != serial))
                && self.checker.former_owners.get(serial).is_some_and(|owners| owners.len() > 1)
        };
        let serials = before.ids.values().filter_map(|id| Some(self.before.resources.get(id)?.serial));
        Some(PastDeploy {
            finds_move,
            arrived: serials.filter(has_arrived).collect(),
            found,
            run: run.name().to_owned(),
            retries: BTreeSet::new(),
            completion: Completion::of(run, self.is_calm()),
            time,
            author: (is_deploy && is_chosen && !intent.is_rollback())
                .then(|| intent.input["startedBy"].as_str().unwrap_or_default().to_owned()),
            is_certain: has_begun && self.runs.len() == 1,
            may_be_first: !before.was_deployed
                || self
                    .runs
                    .iter()
                    .any(|other| other.execution != run.execution && other.intent.removes(stack)),
            may_lack_revision: before.exists() && !self.checker.deploys.has_revision(stack)
                || before.is_in_cloudformation
                || before.was_deployed && before.version.is_none(),
            chosen: intent.chosen(),
            app: intent.settings.as_ref().and_then(|settings| settings.app.clone()),
            is_named_rollback: intent.is_rollback() && intent.input["rollbackTo"] != "previous",
            has_acted: self.runs.len() == 1
                && self
                    .changes
                    .iter()
                    .any(|change| !change.actor.recovers && change.actor.stack.starts_with(stack)),
            is_forgotten: false,
            forgotten: self.checker.known(stack).forgotten.clone(),
            published_queues: if self.runs.len() == 1 {
                self.checker.known(stack).published_queues.clone()
            } else {
                None
            },
            sources: STACKS.into_iter().filter(may_be_source).collect(),
            members: &intent.stacks | &intent.former,
        })
    }
}
