//! Finds the run that a rollback refers to in the log of deploys: a run that the user has named, or the last deploy.
//!
//! The key of a run in the log shows only its time, name and a digest of its *owner* (the app, or the caller if the
//! app has no name). All else is in its summary, which costs a read. So the search first narrows the runs by their
//! keys. It never guesses: if several apps could be meant, it lists them and refuses.
//!
//! `Target::find` in `request.rs` calls this module. The log lists the newest run first, and `changed` has the stacks
//! in whose histories a run has an entry. The *attempts* of a deploy are that deploy and the incomplete runs directly
//! before it that share a stack with it (see `attempts.rs`).

use std::collections::BTreeSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::attempts::{Attempts, LogReader};
use super::refusal;
use crate::assembly::input::DeployInput;
use crate::assembly::stacks::glob::glob_matches;
use crate::error::{Error, Result};
use crate::name::{RecordKey, Region};
use crate::next_command::NextCommand;
use crate::references::abridged;
use crate::revision::history::RunKind;
use crate::revision::log::{BEFORE, Log, LoggedRun, RollbackPoint, owner_of};
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack};
use crate::timestamp::Timestamp;

/// The shortest prefix of a run's name that is accepted, if it is unique.
const MIN_NAME_PREFIX: usize = 8;
/// The most summaries that are read of runs whose keys alone do not make them likely matches.
pub(super) const MAX_SUMMARIES_SEARCHED: usize = 500;
/// How many summaries are read at once.
const CONCURRENT_READS: usize = 8;
/// How many apps, and how many stacks of each, a refusal names.
const MAX_LISTED: usize = 5;

/// A run with its summary.
pub(crate) type ReadRun<'l> = (&'l LoggedRun, DeploySummary);

impl Log {
    /// Finds the run that an input names, and the rollback point before or after it.
    ///
    /// # Errors
    /// Returns `CannotRollBack` unless exactly one name matches.
    pub fn find(&self, rollback_to: &str) -> Result<(&LoggedRun, RollbackPoint)> {
        let is_before = rollback_to.ends_with(BEFORE);
        let name = rollback_to.strip_suffix(BEFORE).unwrap_or(rollback_to);

        // A full name wins, even if it is also the beginning of a longer one.
        let is_full_name = self.runs.iter().any(|run| run.name == name);
        let is_prefix = !is_full_name && name.len() >= MIN_NAME_PREFIX;
        let is_match =
            |run: &&LoggedRun| if is_prefix { run.name.starts_with(name) } else { run.name == name };

        let mut matching = self.runs.iter().filter(is_match);
        let message = match matching.next() {
            None => format!("the history has no deploy named `{name}` to roll back to"),
            // Names of runs can repeat. If all matches have the same name, the newest of them is meant.
            Some(newest) if matching.all(|run| run.name == newest.name) => {
                return Ok((newest, newest.point(is_before)));
            }
            Some(_) => format!(
                "it is unclear which deploy to roll back to: the names of several runs begin with `{name}`"
            ),
        };

        Err(refusal(message).hint(format!(
            "{} lists the deploys; pass the full name of one to `--to`. A deploy that only passed new \
             export values on to importing stacks cannot be chosen",
            NextCommand::history([])
        )))
    }

    /// Returns the stacks that a run has changed, or may have begun to change. `run.changed` has only the stacks with a
    /// history entry of the run. This function adds the stacks that have no history from that time, such as a stack
    /// that the run failed to create, or that was destroyed since.
    fn touched_stacks(&self, read: &ReadRun<'_>) -> BTreeSet<RecordKey> {
        let (run, summary) = read;
        let mut stacks = run.changed.clone();
        for key in summary.stacks.iter().filter(|stack| stack.changes).map(LoggedStack::key) {
            // If the history began before the run, a change by the run is already in `run.changed`. Without such an
            // entry, the run has ended before it reached the stack.
            let oldest_entry = self.histories.get(&key).and_then(|history| history.entries.first());
            let has_older_history = oldest_entry.is_some_and(|oldest| oldest.time() < run.at);
            if !has_older_history {
                stacks.insert(key);
            }
        }
        stacks
    }
}

/// Stacks as an input names them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedStacks {
    /// Names in AWS, or globs. Without any, all stacks are meant.
    pub patterns: Vec<String>,
    pub region: Option<Region>,
}

impl NamedStacks {
    pub fn from_input(input: &DeployInput) -> Self {
        Self { patterns: input.stacks.clone(), region: input.region.clone() }
    }

    /// Whether the stack `key` is one of the named stacks.
    pub fn includes(&self, key: &RecordKey) -> bool {
        if self.region.as_ref().is_some_and(|region| *region != key.region) {
            return false;
        }
        self.patterns.is_empty()
            || self.patterns.iter().any(|pattern| glob_matches(pattern, key.stack.as_str()))
    }

    /// Returns the time since which all named stacks have a history. If the history of `Api` begins in March and that
    /// of `Db` in May, the result is in May. Returns `None` if the input may mean a stack without a history: it has no
    /// pattern, or a pattern is a glob, or is the name of a stack without a history.
    fn all_have_history_since(&self, log: &Log) -> Option<Timestamp> {
        let mut since = None;

        for name in &self.patterns {
            let histories =
                log.histories.iter().filter(|(key, _)| key.stack.as_str() == name && self.includes(key));
            let newest_beginning =
                histories.filter_map(|(_, history)| Some(history.entries.first()?.time())).max()?;
            since = since.max(Some(newest_beginning));
        }
        since
    }
}

/// Whose last deploy a rollback reverses. Unless the input names stacks, it is that of the app or of the
/// caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deployer {
    /// Any deploy of the named stacks is meant.
    Anybody,
    /// Any deploy of the named stacks is meant, but the stacks only stand for an app without a name. Unlike with
    /// `Anybody`, the earlier attempts are searched in all stacks of that deploy, even in a stack that has left the app
    /// since. No input of a run leads to this variant. The client uses it, in `before_last_deploy`.
    AppOfStacks,
    /// The input names no stacks, and the app has this name.
    App(String),
    /// The input names neither stacks nor an app, so the last deploy that this caller has started is meant.
    Caller(String),
}

/// Who has made a run, as far as its key in the log shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MadeBy {
    Deployer,
    SomeoneElse,
    /// Only the summary of the run tells.
    Unknown,
}

/// The search for the last deploy.
#[derive(Clone, Debug)]
pub struct LastDeploy {
    pub deployer: Deployer,
    pub stacks: NamedStacks,
}

impl LastDeploy {
    pub fn from_input(input: &DeployInput) -> Self {
        let deployer = match &input.app_name {
            _ if !input.stacks.is_empty() => Deployer::Anybody,
            Some(name) => Deployer::App(name.clone()),
            None => Deployer::Caller(input.claims.started_by.clone()),
        };
        Self { deployer, stacks: NamedStacks::from_input(input) }
    }

    /// Returns the last deploy with its earlier attempts.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if there is none, if several apps could be meant, or if the stacks have gone back further already.
    pub async fn find<'l, R: LogReader>(
        &self,
        log: &'l Log,
        reader: &R,
    ) -> std::result::Result<Attempts<'l>, R::Error> {
        let last = self.find_last_run(log, reader).await?;
        if matches!(self.deployer, Deployer::Caller(_)) {
            self.check_has_one_app(&last, log, reader).await?;
        }

        // Only `Anybody` limits the search for attempts to the named stacks.
        let all_stacks = NamedStacks::default();
        let named = if self.deployer == Deployer::Anybody { &self.stacks } else { &all_stacks };
        let attempts = Attempts::up_to(last, named, log, reader).await?;
        self.check_is_not_rolled_back(log, &attempts, reader).await?;
        Ok(attempts)
    }

    /// Returns the newest deploy that matches the deployer and the stacks.
    async fn find_last_run<'l, R: LogReader>(
        &self,
        log: &'l Log,
        reader: &R,
    ) -> std::result::Result<ReadRun<'l>, R::Error> {
        let mut candidates = self.candidates(log);
        // The log has the newest run first, so the runs after a certain match are older and need not be read.
        if let Some(certain_match_index) = candidates.iter().position(|run| self.is_certain_match(run)) {
            candidates.truncate(certain_match_index + 1);
        }

        for runs in candidates.chunks(CONCURRENT_READS) {
            if let Some(last) = self.read_matching(runs, log, reader).await?.into_iter().next() {
                return Ok(last);
            }
        }
        Err(self.no_deploy_error().into())
    }

    /// Returns the deploys that may match, judging by their keys in the log. The newest comes first.
    ///
    /// A deploy may match if it has a history entry in a named stack, or if it may have touched such a stack without
    /// one (`may_lack_entry`). Only its summary settles that, in `read_matching`.
    fn candidates<'l>(&self, log: &'l Log) -> Vec<&'l LoggedRun> {
        // Old history entries get trimmed, so a run may be in no history just because it is old. The *horizon* of an
        // app is the time since which its histories have all of its runs. No records are read here, so each stack with
        // a history counts as deployed.
        let is_still_deployed = true;
        let horizons = log.horizons(|_| is_still_deployed);
        let all_have_history_since = self.stacks.all_have_history_since(log);
        // A run may have deployed a named stack and still have no entry in its history: the run failed to create the
        // stack, or a destroy has deleted the history since. Both cases are ruled out if all named stacks already had
        // their present histories before the run.
        let may_lack_entry = |run: &LoggedRun| {
            let may_have_failed = !log.is_marked_complete(run);
            let may_be_destroyed = run.changed.is_empty() && !horizons.is_too_old(run);
            let may_predate_a_history = all_have_history_since.is_none_or(|since| run.at <= since);
            (may_have_failed || may_be_destroyed) && may_predate_a_history
        };

        let mut candidates = Vec::new();
        let mut seen_owners = BTreeSet::new();
        for run in log.runs.iter().filter(|run| run.is_deploy()) {
            let made_by = self.made_by(run);
            if made_by == MadeBy::SomeoneElse {
                continue;
            }
            // The log has the newest run first, so the first run that is seen of an owner is its newest.
            let is_newest_of_owner = seen_owners.insert(&run.owner);
            let has_changed_named_stack = self.has_changed_named_stack(run);

            // Each candidate may cost a read of its summary. A likely match is always added, but a possible match only
            // while the list is below the limit.
            let is_likely_match =
                has_changed_named_stack && (made_by == MadeBy::Deployer || is_newest_of_owner);
            let is_possible_match =
                candidates.len() < MAX_SUMMARIES_SEARCHED && (has_changed_named_stack || may_lack_entry(run));
            if is_likely_match || is_possible_match {
                candidates.push(run);
            }
        }
        candidates
    }

    /// Whether the key of a run proves that the deployer has changed a named stack in it.
    fn is_certain_match(&self, run: &LoggedRun) -> bool {
        self.made_by(run) == MadeBy::Deployer && self.has_changed_named_stack(run)
    }

    fn made_by(&self, run: &LoggedRun) -> MadeBy {
        match (&self.deployer, &run.owner) {
            (Deployer::Anybody | Deployer::AppOfStacks, _) => MadeBy::Deployer,
            (Deployer::App(name), Some(owner)) => {
                // The owner of an app with a name does not depend on who has started the run.
                let any_caller = "";
                if *owner == owner_of(Some(name), any_caller) {
                    MadeBy::Deployer
                } else {
                    MadeBy::SomeoneElse
                }
            }
            (Deployer::Caller(name), Some(owner)) if *owner == owner_of(None, name) => MadeBy::Deployer,
            // Two cases remain. A run of an earlier version of cdkd has no owner. Or the search is for a caller, and
            // the run has another owner: the caller may still have started the run, for an app with a name.
            _ => MadeBy::Unknown,
        }
    }

    /// Whether a run has a history entry in one of the named stacks.
    fn has_changed_named_stack(&self, run: &LoggedRun) -> bool {
        run.changed.iter().any(|key| self.stacks.includes(key))
    }

    /// Reads the summaries of `runs`, and keeps the runs in which the deployer has changed the named stacks.
    async fn read_matching<'l, R: LogReader>(
        &self,
        runs: &[&'l LoggedRun],
        log: &Log,
        reader: &R,
    ) -> std::result::Result<Vec<ReadRun<'l>>, R::Error> {
        let with_summary = |run| async move { Ok::<_, R::Error>((run, reader.read_summary(run).await?)) };
        let mut deploys: Vec<ReadRun<'l>> = stream::iter(runs.iter().copied())
            .map(with_summary)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;

        deploys.retain(|deploy| {
            let (_, summary) = deploy;
            self.is_summary_by_deployer(summary)
                && log.touched_stacks(deploy).iter().any(|key| self.stacks.includes(key))
        });
        Ok(deploys)
    }

    /// Refuses to choose if the caller has made the last deploys of several apps.
    async fn check_has_one_app<R: LogReader>(
        &self,
        last: &ReadRun<'_>,
        log: &Log,
        reader: &R,
    ) -> std::result::Result<(), R::Error> {
        let candidates = self.candidates(log);
        let (last_run, _) = last;

        // To save reads, first look only at the newest run of each app.
        let mut latest_runs = self.newest_of_each_app(&candidates);
        latest_runs.retain(|run| run.at < last_run.at);
        let mut deploys = vec![last.clone()];
        deploys.extend(self.read_matching(&latest_runs, log, reader).await?);
        if check_one_app(log, &deploys).is_ok() {
            return Ok(());
        }

        // The newest runs look like separate apps, but an earlier deploy may connect them. For example, the caller has
        // deployed `Api` and `Web` together once, and each stack alone since.
        let all_deploys = self.read_matching(&candidates, log, reader).await?;
        Ok(check_one_app(log, &all_deploys)?)
    }

    /// Returns the runs that may be the newest of their apps: the newest run of each owner. All unnamed apps of a
    /// caller have the same owner, so the newest run of each of their stacks is included too.
    fn newest_of_each_app<'l>(&self, runs: &[&'l LoggedRun]) -> Vec<&'l LoggedRun> {
        let mut seen_owners = BTreeSet::new();
        let mut seen_stacks = BTreeSet::new();

        let mut newest_runs = Vec::new();
        for &run in runs {
            let mut is_newest = seen_owners.insert(&run.owner);
            // The owner does not tell apps apart if it is the caller, or if the run is too old to have one.
            let may_be_of_unnamed_app = self.made_by(run) == MadeBy::Deployer || run.owner.is_none();
            if may_be_of_unnamed_app {
                for key in &run.changed {
                    is_newest |= seen_stacks.insert(key);
                }
            }
            if is_newest {
                newest_runs.push(run);
            }
        }
        newest_runs
    }

    /// Whether the deployer has made the run with this summary.
    fn is_summary_by_deployer(&self, summary: &DeploySummary) -> bool {
        match &self.deployer {
            Deployer::Anybody | Deployer::AppOfStacks => true,
            Deployer::App(name) => summary.app.as_ref() == Some(name),
            // An empty name stands for an unknown caller, and must not match the runs of other unknown callers.
            Deployer::Caller(name) => !name.is_empty() && summary.claims.started_by == *name,
        }
    }

    fn no_deploy_error(&self) -> Error {
        let whose = match &self.deployer {
            Deployer::App(name) => format!("the app `{name}`"),
            Deployer::Caller(_) => "yours".to_owned(),
            Deployer::Anybody | Deployer::AppOfStacks => "these stacks".to_owned(),
        };
        refusal(format!("the history has no deploy of {whose}")).hint(format!(
            "name the stacks to roll back, or a deploy with `--to`; {} lists both",
            NextCommand::history([])
        ))
    }

    /// Refuses to roll back the last deploy if a rollback has already gone back further. For example, the deploys `a`,
    /// `b` and `c` are followed by a rollback to `a`. Undoing `c` would then move the stacks forward to `b`.
    async fn check_is_not_rolled_back<R: LogReader>(
        &self,
        log: &Log,
        attempts: &Attempts<'_>,
        reader: &R,
    ) -> std::result::Result<(), R::Error> {
        let (deploy, _) = attempts.last;
        let mut unchecked_stacks = log.touched_stacks(&attempts.last);
        unchecked_stacks.retain(|key| self.stacks.includes(key));

        // For each stack, only the newest rollback matters.
        for rollback in log.runs.iter().filter(|run| run.at > deploy.at && run.kind == RunKind::Rollback) {
            let stacks: Vec<RecordKey> =
                unchecked_stacks.extract_if(.., |key| rollback.changed.contains(key)).collect();
            if stacks.is_empty() {
                continue;
            }
            let Some(point) = reader.read_summary(rollback).await?.returns_to else { continue };

            for key in &stacks {
                if undoes_earlier_deploy(&point, key, attempts.first_run(), log) {
                    let message = format!(
                        "it is unclear which deploy to undo: the rollback `{}` already rolled back the last deploy of {key}, and \
                         earlier ones too",
                        rollback.name
                    );
                    let hint = format!("name the deploy to return to, such as `--to {}`", point.name());
                    return Err(refusal(message).hint(hint).into());
                }
            }
        }
        Ok(())
    }
}

/// Whether a rollback to `point` undoes a deploy of the stack `key` that is older than `run`. Only the history can show
/// that, so the answer is no if the history is gone, or no longer reaches back to `point`.
fn undoes_earlier_deploy(point: &RollbackPoint, key: &RecordKey, run: &LoggedRun, log: &Log) -> bool {
    let Some(history) = log.histories.get(key) else { return false };
    let Ok(rolled_back) = point.entries_to_undo(key, history) else { return false };
    rolled_back.iter().any(|entry| entry.time() < run.at && entry.occasion.is_deploy())
}

/// Refuses to choose if the deploys of a caller belong to several apps that still have stacks.
fn check_one_app(log: &Log, deploys: &[ReadRun<'_>]) -> Result<()> {
    let mut app_descriptions = Vec::new();
    for (position, app) in group_into_apps(deploys).iter().enumerate() {
        // The app of the newest deploy always counts. Any other app counts only if one of its stacks still has a
        // history, and so was not destroyed.
        if position == 0 || app.stacks.iter().any(|key| log.histories.contains_key(key)) {
            let stacks: Vec<String> = app.stacks.iter().map(|key| key.stack.to_string()).collect();
            app_descriptions.push(format!(
                "`{}` of {}",
                app.last_run.name,
                abridged(&stacks, MAX_LISTED, ", ")
            ));
        }
    }
    if app_descriptions.len() < 2 {
        return Ok(());
    }

    let message = format!(
        "you have deployed several apps, so it is unclear which to roll back. Their last deploys are {}",
        abridged(&app_descriptions, MAX_LISTED, "; ")
    );
    Err(refusal(message).hint("name the stacks to roll back, or run the command in the folder of the app"))
}

/// A group of deploys that are connected by their app names, or by stacks that they have in common.
struct App<'d> {
    last_run: &'d LoggedRun,
    names: BTreeSet<&'d String>,
    stacks: BTreeSet<RecordKey>,
}

/// Groups deploys into apps. Both lists have the newest first.
fn group_into_apps<'d>(deploys: &'d [ReadRun<'_>]) -> Vec<App<'d>> {
    let mut apps: Vec<App<'d>> = Vec::new();
    for (run, summary) in deploys.iter().rev() {
        let mut app = App {
            last_run: run,
            names: summary.app.iter().collect(),
            stacks: summary.chosen().map(LoggedStack::key).collect(),
        };

        let is_same_app = |other: &mut App<'_>| {
            !other.names.is_disjoint(&app.names) || !other.stacks.is_disjoint(&app.stacks)
        };

        // One deploy can connect several groups that have looked like separate apps so far.
        for other in apps.extract_if(.., is_same_app).collect::<Vec<_>>() {
            app.names.extend(other.names);
            app.stacks.extend(other.stacks);
        }
        apps.push(app);
    }

    apps.reverse();
    apps
}
