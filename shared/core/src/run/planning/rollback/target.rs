//! Finds the run that a rollback means. It never guesses: where several apps could be meant, it lists them and refuses.

use std::collections::BTreeSet;

use super::attempts::{Attempts, LogReader};
use super::refusal;
use crate::assembly::glob::glob_matches;
use crate::assembly::input::DeployInput;
use crate::error::{Error, Result};
use crate::name::{RecordKey, Region};
use crate::references::abridged;
use crate::revision::history::RunKind;
use crate::revision::log::{BEFORE, Log, LoggedRun, RollbackPoint, owner_of};
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack};

/// How many characters of the name of a run are enough, if no other begins with them.
const SHORTEST: usize = 8;
/// How many summaries are read of runs whose keys do not suggest that they are meant.
const SEARCHED: usize = 500;
/// How many apps, and how many stacks of each, a refusal names.
const NAMED: usize = 5;

/// A run with its summary.
pub type ReadRun<'l> = (&'l LoggedRun, DeploySummary);

impl Log {
    /// Finds the run that an input names, and the rollback point before or after it.
    ///
    /// # Errors
    /// Returns `CannotRollBack` unless exactly one name fits.
    pub fn find(&self, rollback_to: &str) -> Result<(&LoggedRun, RollbackPoint)> {
        let (name, is_before) =
            rollback_to.strip_suffix(BEFORE).map_or((rollback_to, false), |name| (name, true));
        // A full name wins, even if it is also the beginning of a longer one.
        let is_exact = self.runs.iter().any(|run| run.name == name);
        let fits = |run: &&LoggedRun| {
            run.name == name || !is_exact && name.len() >= SHORTEST && run.name.starts_with(name)
        };
        let mut alike = self.runs.iter().filter(fits);
        let why = match alike.next() {
            None => format!("no stack has a run `{name}` in its history"),
            Some(newest) if alike.all(|run| run.name == newest.name) => {
                return Ok((newest, newest.point(is_before)));
            }
            Some(_) => format!("the names of several runs begin with `{name}`"),
        };
        Err(refusal(why).hint("`cdkdctl history` lists the runs that have changed a stack"))
    }

    /// Returns the stacks that a run has changed, or was about to. Those that are gone, or were never created, have no entry of it.
    fn touched(&self, read: &ReadRun<'_>) -> BTreeSet<RecordKey> {
        let (run, summary) = read;
        let would_have_entry = |key: &RecordKey| {
            self.histories
                .get(key)
                .and_then(|history| history.entries.first())
                .is_some_and(|first| first.at < run.at)
        };
        let planned = summary.stacks.iter().filter(|stack| stack.changes).map(LoggedStack::key);
        // A history that is older than the run would list it. If it does not, the run has ended before it
        // reached that stack.
        planned.filter(|key| !would_have_entry(key)).chain(run.changed.iter().cloned()).collect()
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
    pub fn of(input: &DeployInput) -> Self {
        Self { patterns: input.stacks.clone(), region: input.region.clone() }
    }

    pub fn have(&self, key: &RecordKey) -> bool {
        self.region.as_ref().is_none_or(|region| *region == key.region)
            && (self.patterns.is_empty()
                || self.patterns.iter().any(|pattern| glob_matches(pattern, key.stack.as_str())))
    }
}

/// Whose last deploy a rollback undoes. Unless the input names stacks, it is that of the app or of the
/// caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deployer {
    /// Any deploy of the named stacks is meant.
    Anybody,
    App(String),
    Caller(String),
}

/// The search for the last deploy.
#[derive(Clone, Debug)]
pub struct LastDeploy {
    pub deployer: Deployer,
    pub stacks: NamedStacks,
}

impl LastDeploy {
    pub fn of(input: &DeployInput) -> Self {
        let deployer = match &input.app_name {
            _ if !input.stacks.is_empty() => Deployer::Anybody,
            Some(name) => Deployer::App(name.clone()),
            None => Deployer::Caller(input.claims.started_by.clone()),
        };
        Self { deployer, stacks: NamedStacks::of(input) }
    }

    /// Returns the runs whose summaries [`Self::choose`] needs, the last one first.
    pub fn candidates<'l>(&self, log: &'l Log) -> Vec<&'l LoggedRun> {
        let mut candidates = Vec::new();
        let mut owners = BTreeSet::new();
        for run in log.runs.iter().filter(|run| run.is_deploy() || run.kind == RunKind::Rollback) {
            // `None` means that the key of the run does not tell, so its summary has to be read.
            let is_own = match (&self.deployer, &run.owner) {
                (Deployer::App(name), Some(owner)) => Some(*owner == owner_of(Some(name), "")),
                (Deployer::Anybody, _) => Some(true),
                _ => None,
            };
            // Rollbacks stay in the list whoever has started them, because `check_is_not_undone` needs them.
            if is_own == Some(false) && run.is_deploy() {
                continue;
            }

            let has_stacks = run.changed.iter().any(|key| self.stacks.have(key));
            let is_last_of_owner = run.is_deploy() && owners.insert(&run.owner);
            let is_likely = has_stacks && (is_own.is_some() || is_last_of_owner || !run.is_deploy());
            if is_likely || candidates.len() < SEARCHED {
                candidates.push(run);
            }

            // The log has the newest run first, so no run after a certain match can be the last deploy.
            if is_own == Some(true) && run.is_deploy() && has_stacks {
                break;
            }
        }
        candidates
    }

    /// Returns the last deploy among the [candidates](Self::candidates), with its earlier attempts.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if there is none, if several apps could be meant, or if the stacks have gone back further already.
    pub async fn choose<'l, R: LogReader>(
        &self,
        log: &'l Log,
        read: &[ReadRun<'l>],
        reader: &R,
    ) -> std::result::Result<Attempts<'l>, R::Error> {
        let last = self.last(log, read)?;
        let attempts = Attempts::up_to(last.clone(), log, reader).await?;

        self.check_is_not_undone(log, &attempts, read)?;
        Ok(attempts)
    }

    fn last<'r, 'l>(&self, log: &Log, read: &'r [ReadRun<'l>]) -> Result<&'r ReadRun<'l>> {
        let is_meant = |found: &&ReadRun<'_>| {
            found.0.is_deploy()
                && self.has_made(&found.1)
                && log.touched(found).iter().any(|key| self.stacks.have(key))
        };
        let deploys: Vec<&ReadRun<'_>> = read.iter().filter(is_meant).collect();
        let last = *deploys.first().ok_or_else(|| self.has_no_deploy())?;
        if matches!(self.deployer, Deployer::Caller(_)) {
            check_one_app(log, &deploys)?;
        }
        Ok(last)
    }

    fn has_made(&self, summary: &DeploySummary) -> bool {
        match &self.deployer {
            Deployer::Anybody => true,
            Deployer::App(name) => summary.app.as_ref() == Some(name),
            Deployer::Caller(name) => !name.is_empty() && summary.claims.started_by == *name,
        }
    }

    fn has_no_deploy(&self) -> Error {
        let whose = match &self.deployer {
            Deployer::App(name) => format!("the app `{name}`"),
            Deployer::Caller(_) => "yours".to_owned(),
            Deployer::Anybody => "these stacks".to_owned(),
        };
        refusal(format!("the history has no deploy of {whose}"))
            .hint("name the stacks, or a run with `--to`; `cdkdctl history` lists them")
    }

    /// Refuses to undo the last deploy if a rollback has already gone back further. The stacks would move
    /// forward again.
    fn check_is_not_undone(&self, log: &Log, attempts: &Attempts<'_>, read: &[ReadRun<'_>]) -> Result<()> {
        let (deploy, _) = attempts.last;
        for key in log.touched(&attempts.last).iter().filter(|key| self.stacks.have(key)) {
            let mut later = read.iter().filter(|(run, _)| run.at > deploy.at && run.changed.contains(key));
            let Some((rollback, DeploySummary { returns_to: Some(point), .. })) = later.next() else {
                continue;
            };
            let undone = log
                .histories
                .get(key)
                .and_then(|history| point.undone(key, history).ok())
                .unwrap_or_default();
            if undone.iter().any(|entry| entry.at < attempts.first().at && entry.occasion.is_deploy()) {
                let message = format!(
                    "the run `{}` has undone the last deploy of {key} already, and earlier ones too",
                    rollback.name
                );
                return Err(refusal(message)
                    .hint(format!("name the deploy that you want, such as `--to {}`", point.name())));
            }
        }
        Ok(())
    }
}

/// Refuses to choose if the deploys of a caller are those of several apps which still have stacks. Deploys belong to the same app if
/// they give the same name, or have a stack in common.
fn check_one_app(log: &Log, deploys: &[&ReadRun<'_>]) -> Result<()> {
    struct App<'d> {
        last: &'d LoggedRun,
        names: BTreeSet<&'d String>,
        stacks: BTreeSet<RecordKey>,
    }
    let mut apps: Vec<App<'_>> = Vec::new();
    for (run, summary) in deploys.iter().rev() {
        let mut app = App {
            last: run,
            names: summary.app.iter().collect(),
            stacks: summary.chosen().map(LoggedStack::key).collect(),
        };
        let is_same = |other: &mut App<'_>| {
            !other.names.is_disjoint(&app.names) || !other.stacks.is_disjoint(&app.stacks)
        };
        // One deploy can connect several groups that have looked like separate apps so far.
        for other in apps.extract_if(.., is_same).collect::<Vec<_>>() {
            app.names.extend(other.names);
            app.stacks.extend(other.stacks);
        }
        apps.push(app);
    }
    apps.reverse();
    let mut apps = apps.into_iter();
    let latest = apps.next();
    let others = apps.filter(|app| app.stacks.iter().any(|key| log.histories.contains_key(key)));
    let describe = |app: App<'_>| {
        let stacks: Vec<String> = app.stacks.iter().map(|key| key.stack.to_string()).collect();
        format!("`{}` of {}", app.last.name, abridged(&stacks, NAMED, ", "))
    };
    let listed: Vec<String> = latest.into_iter().chain(others).map(describe).collect();
    if listed.len() < 2 {
        return Ok(());
    }
    let message =
        format!("you have deployed several apps, whose last runs are {}", abridged(&listed, NAMED, "; "));
    Err(refusal(message)
        .hint("run the command in the folder of the app, name its stacks, or give `--to RUN~1`"))
}
