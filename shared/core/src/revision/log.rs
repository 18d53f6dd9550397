//! The deploy log lists all runs that have begun to change a stack. Rollbacks use it to find the run to go back to.
//!
//! Each run writes a [summary](crate::run::documents::deploy_summary) to the log in S3, and an entry to the
//! [history] of each stack that it changes. Summaries outlive the stacks. This module reads only the object keys,
//! and decides which objects can be deleted.
//!
//! The folder of the log has two more kinds of objects. A *completion marker* says that a run has succeeded in all of its stacks. A
//! *confirmation* is the summary of a deploy that had nothing to change. Below `cdkd-templates/{prefix}/`, the keys
//! have these forms, with the time in milliseconds:
//!
//! ```text
//! _log/{time}~{kind}~{owner}~{run}.json                    a summary
//! _log/complete/{time}~{run}.json                          a completion marker
//! _log/unchanged/{time}~{digest of stacks}~{run}.json      a confirmation
//! ```
//!
//! One listing returns the log and the histories. A run of an earlier version of cdkd has no summary, and is only in
//! the histories. Only a summary names the *owner* of a run (its app), so such a run is *ownerless*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::history::{self, EntryKey, Histories, RunKind};
use crate::name::RecordKey;
use crate::references::extract::digest;
use crate::timestamp::Timestamp;

const DAY: Duration = Duration::from_hours(24);
/// How long a summary stays in the log at least.
const MIN_SUMMARY_RETENTION: Duration = DAY.saturating_mul(90);
/// In `rollbackTo`, this suffix after a run's name means the state just before that run.
pub const BEFORE: &str = "~1";

/// The moment to which stacks go back: just before a run, or just after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackPoint {
    pub run: String,
    pub at: Timestamp,
    /// Whether the moment is the one before the run.
    pub is_before: bool,
}

impl RollbackPoint {
    /// Returns the value of `rollbackTo` for this point. It keeps its meaning after later deploys.
    pub fn name(&self) -> String {
        format!("{}{}", self.run, if self.is_before { BEFORE } else { "" })
    }

    /// Whether `entry` was written by the run of this point.
    pub fn is_run_of(&self, entry: &EntryKey) -> bool {
        entry.run == self.run && entry.time() == self.at
    }
}

/// Returns the *owner* of a run, a digest that identifies its app in object keys. An app without a name is identified by whoever
/// started the run.
pub fn owner_of(app: Option<&str>, started_by: &str) -> String {
    let owner = match app {
        Some(name) => format!("app {name}"),
        None => format!("by {started_by}"),
    };
    digest(&owner.into())
}

/// The fields that are encoded in the object key of a summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogKey {
    /// When the run has locked its stacks.
    pub at: Timestamp,
    pub kind: RunKind,
    /// See [`owner_of`].
    pub owner: String,
    pub run: String,
}

impl LogKey {
    /// Returns the key in the state bucket.
    pub fn object_key(&self, prefix: &str) -> String {
        let Self { at, kind, owner, run } = self;
        // The padding makes the alphabetical order of keys their order in time.
        format!("{}{:013}~{kind}~{owner}~{run}.json", folder(prefix), at.as_millis())
    }

    fn parse(object_key: &str, prefix: &str) -> Option<Self> {
        let name = object_key.strip_prefix(&folder(prefix))?.strip_suffix(".json")?;
        let [at, kind, owner, run] = name.splitn(4, '~').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            at: Timestamp::from_millis(at.parse().ok()?),
            kind: kind.parse().ok()?,
            owner: owner.to_owned(),
            run: run.to_owned(),
        })
    }
}

/// Returns the key of the object that marks a run as successful in all of its stacks. `now` distinguishes runs with the same name.
pub fn completion_marker(prefix: &str, run: &str, now: Timestamp) -> String {
    format!("{}complete/{:013}~{run}.json", folder(prefix), now.as_millis())
}

/// Returns the time and the run of a [`completion_marker`].
fn parse_completion_marker<'p>(object_key: &'p str, prefix: &str) -> Option<(Timestamp, &'p str)> {
    let name = object_key.strip_prefix(&folder(prefix))?.strip_prefix("complete/")?.strip_suffix(".json")?;
    let (at, run) = name.split_once('~')?;
    Some((Timestamp::from_millis(at.parse().ok()?), run))
}

/// Returns the key for the summary of a deploy that had nothing to change.
pub fn confirmation_key(prefix: &str, run: &str, stacks: &BTreeSet<RecordKey>, now: Timestamp) -> String {
    let stacks_digest = digest(&stacks.iter().map(RecordKey::to_string).collect());
    format!("{}unchanged/{:013}~{stacks_digest}~{run}.json", folder(prefix), now.as_millis())
}

/// A deploy that had nothing to change. It confirms that the stacks match an app, even after an incomplete run.
/// For example, a deploy dies after its last change, and the next deploy of the same app finds nothing left to do.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Confirmation {
    run: LoggedRun,
    /// This is the same for runs with the same stacks.
    digest_of_stacks: String,
}

impl Confirmation {
    /// Reads a [`confirmation_key`].
    fn parse(object_key: &str, prefix: &str) -> Option<Self> {
        let name =
            object_key.strip_prefix(&folder(prefix))?.strip_prefix("unchanged/")?.strip_suffix(".json")?;
        let [at, stacks_digest, run_name] = name.splitn(3, '~').collect::<Vec<_>>()[..] else { return None };

        let run = LoggedRun {
            name: run_name.to_owned(),
            at: Timestamp::from_millis(at.parse().ok()?),
            kind: RunKind::Deploy,
            owner: None,
            has_summary: true,
            object_key: object_key.to_owned(),
            changed: BTreeSet::new(),
        };
        Some(Self { run, digest_of_stacks: stacks_digest.to_owned() })
    }
}

/// Returns the folder of the log. It cannot collide with a stack, because no stack name begins with `_`.
fn folder(prefix: &str) -> String {
    format!("{}_log/", listed_folder(prefix))
}

/// Returns the folder that has the log and all histories.
pub fn listed_folder(prefix: &str) -> String {
    format!("cdkd-templates/{prefix}/")
}

/// A run, as far as the keys of objects tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedRun {
    pub name: String,
    pub at: Timestamp,
    pub kind: RunKind,
    /// See [`owner_of`]. The key of a confirmation or of a history entry names none.
    pub owner: Option<String>,
    /// A run without a summary is known only from the histories of its stacks.
    pub has_summary: bool,
    /// The key of its summary, or else that of one of its entries.
    pub object_key: String,
    /// The stacks that the run has changed, except for those that were only redeployed to get new imported values.
    pub changed: BTreeSet<RecordKey>,
}

impl LoggedRun {
    /// Reads the key of a summary. That key does not say which stacks the run has changed.
    fn from_summary_key(object_key: &str, prefix: &str) -> Option<Self> {
        let LogKey { at, kind, owner, run } = LogKey::parse(object_key, prefix)?;
        Some(Self {
            name: run,
            at,
            kind,
            owner: Some(owner),
            has_summary: true,
            object_key: object_key.to_owned(),
            changed: BTreeSet::new(),
        })
    }

    /// Describes a run that has no summary, from its entry in the history of `stack`.
    fn from_entry(entry: &EntryKey, stack: &RecordKey, prefix: &str) -> Self {
        Self {
            name: entry.run.clone(),
            at: entry.time(),
            kind: entry.occasion,
            owner: None,
            has_summary: false,
            object_key: entry.object_key(stack, prefix),
            changed: BTreeSet::new(),
        }
    }

    /// Whether the run is a deploy or an adoption, and so can be rolled back. A rollback cannot be rolled back, so a
    /// second rollback command changes nothing.
    pub const fn is_deploy(&self) -> bool {
        self.kind.is_deploy()
    }

    /// Returns the moment just before this run, or just after it.
    pub fn point(&self, is_before: bool) -> RollbackPoint {
        RollbackPoint { run: self.name.clone(), at: self.at, is_before }
    }
}

/// The runs and the histories of all stacks, as one listing of the bucket shows them.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The last run comes first.
    pub runs: Vec<LoggedRun>,
    pub histories: Histories,
    /// The keys of the [completion markers](completion_marker), by the names of their runs and their times.
    completions: BTreeMap<(String, Timestamp), String>,
    /// The oldest comes first.
    confirmations: Vec<Confirmation>,
}

impl Log {
    /// Reads the keys of the objects in the [`listed_folder`].
    pub fn from_object_keys<'p>(object_keys: impl Iterator<Item = &'p str> + Clone, prefix: &str) -> Self {
        let histories = history::from_object_keys(object_keys.clone(), prefix);

        let mut runs = RunsByTimeAndName::new();
        let mut completions = BTreeMap::new();
        let mut confirmations = Vec::new();
        for object_key in object_keys {
            if let Some(confirmation) = Confirmation::parse(object_key, prefix) {
                confirmations.push(confirmation);
            }
            if let Some((at, run)) = parse_completion_marker(object_key, prefix) {
                completions.insert((run.to_owned(), at), object_key.to_owned());
            }
            if let Some(run) = LoggedRun::from_summary_key(object_key, prefix) {
                runs.insert((run.at, run.name.clone()), run);
            }
        }
        add_changed_stacks(&mut runs, &histories, prefix);

        confirmations.sort_by_key(|confirmation| confirmation.run.at);
        Self { runs: runs.into_values().rev().collect(), histories, completions, confirmations }
    }

    /// Returns the [confirmations](Confirmation) between two runs. For each set of stacks, only the first is returned.
    pub(crate) fn confirmations_between(&self, earlier: &LoggedRun, later: &LoggedRun) -> Vec<&LoggedRun> {
        let mut seen_stack_digests = BTreeSet::new();

        let mut runs = Vec::new();
        for Confirmation { run, digest_of_stacks } in &self.confirmations {
            if (earlier.at..later.at).contains(&run.at) && seen_stack_digests.insert(digest_of_stacks) {
                runs.push(run);
            }
        }
        runs
    }

    /// Returns the keys of the confirmations that no rollback needs.
    ///
    /// A rollback reads a confirmation only to learn that the result of an incomplete run was accepted as it is. For
    /// example, a run fails, and three deploys of the same stacks then have nothing to change. Only the first of the
    /// three confirmations is needed.
    fn needless_confirmations(&self) -> Vec<&str> {
        let incomplete_run_times: BTreeSet<Timestamp> =
            self.runs.iter().filter(|run| !self.is_marked_complete(run)).map(|run| run.at).collect();
        let mut last_confirmed_at: BTreeMap<&String, Timestamp> = BTreeMap::new();

        let mut needless = Vec::new();
        for Confirmation { run, digest_of_stacks } in &self.confirmations {
            let previous_confirmation_at =
                last_confirmed_at.get(digest_of_stacks).copied().unwrap_or(Timestamp::MIN);
            last_confirmed_at.insert(digest_of_stacks, run.at);

            let follows_incomplete_run =
                incomplete_run_times.range(previous_confirmation_at..run.at).next().is_some();
            if !follows_incomplete_run {
                needless.push(run.object_key.as_str());
            }
        }
        needless
    }

    /// Whether a run has written its [`completion_marker`].
    pub(crate) fn is_marked_complete(&self, run: &LoggedRun) -> bool {
        // Names of runs can repeat, so the marker must not be older than the run.
        let since_run = (run.name.clone(), run.at)..(run.name.clone(), Timestamp::MAX);
        self.completions.range(since_run).next().is_some()
    }

    /// Returns the run that has written a history entry. It returns `None` if the run has no summary and has only
    /// `RunKind::Follow` entries, because such a run is not in `runs`.
    pub fn run_of(&self, entry: &EntryKey) -> Option<&LoggedRun> {
        // The comparison is reversed, because the newest run comes first.
        let position = self.runs.binary_search_by(|run| (entry.time(), &entry.run).cmp(&(run.at, &run.name)));
        self.runs.get(position.ok()?)
    }

    /// Returns the *horizon* of each app: the time since which the histories of its stacks have all of its runs.
    ///
    /// A history is trimmed once its oldest entries are deleted. If the trimmed histories of an app's two stacks begin
    /// in March and in May, the horizon is in May. An app without a trimmed history has no horizon. Only the stacks
    /// that `is_deployed` accepts count.
    pub(crate) fn horizons(&self, is_deployed: impl Fn(&RecordKey) -> bool) -> Horizons<'_> {
        let mut horizons = BTreeMap::new();

        for (stack, history) in &self.histories {
            if history.is_trimmed
                && is_deployed(stack)
                && let Some(oldest_entry) = history.entries.first()
            {
                // The history does not name its app, so it limits the owner of each run that has an entry in it.
                for run in history.entries.iter().filter_map(|entry| self.run_of(entry)) {
                    let horizon = horizons.entry(&run.owner).or_insert(oldest_entry.time());
                    *horizon = oldest_entry.time().max(*horizon);
                }
            }
        }
        Horizons(horizons)
    }

    /// Returns the objects that no rollback can need any more. `is_deployed` says whether a stack has a state record.
    pub fn obsolete(&self, is_deployed: impl Fn(&RecordKey) -> bool, now: Timestamp) -> Obsolete<'_> {
        let targets = RollbackTargets::find(&self.runs, &is_deployed);
        let histories = self.obsolete_histories(&is_deployed, &targets, now);

        let mut log_object_keys = self.obsolete_summaries(&targets, &self.horizons(&is_deployed), now);
        log_object_keys.extend(self.obsolete_completion_markers(now));
        log_object_keys.extend(self.needless_confirmations());
        Obsolete { histories, log_object_keys }
    }

    /// Returns the destroyed stacks whose whole history can be deleted. The last entry decides for the history.
    fn obsolete_histories(
        &self,
        is_deployed: impl Fn(&RecordKey) -> bool,
        targets: &RollbackTargets<'_>,
        now: Timestamp,
    ) -> Vec<&RecordKey> {
        let mut stacks = Vec::new();
        for (stack, history) in &self.histories {
            if is_deployed(stack) {
                continue;
            }
            let is_needed =
                history.entries.last().is_some_and(|entry| self.is_entry_needed(entry, targets, now));
            if !is_needed {
                stacks.push(stack);
            }
        }
        stacks
    }

    /// Whether the last history entry of a stack without a record must stay.
    fn is_entry_needed(&self, entry: &EntryKey, targets: &RollbackTargets<'_>, now: Timestamp) -> bool {
        // A first deploy writes its entry before its record, so a recent entry may belong to a stack that is just being
        // created.
        if now.since(entry.time()) < DAY {
            return true;
        }

        // An entry whose run is not in `runs` belongs to no target of a rollback.
        let Some(run) = self.run_of(entry) else { return false };
        if targets.contains(run) {
            return true;
        }
        // An earlier version of cdkd may have deployed the same app before this run. That deploy is ownerless, so
        // `targets` cannot link the two runs. The entry is therefore kept for the minimum retention of a summary.
        now.since(run.at) < MIN_SUMMARY_RETENTION && targets.has_ownerless_target_before(run)
    }

    /// Returns the keys of the old summaries to which no rollback can go back.
    fn obsolete_summaries(
        &self,
        targets: &RollbackTargets<'_>,
        horizons: &Horizons<'_>,
        now: Timestamp,
    ) -> Vec<&str> {
        let mut object_keys = Vec::new();
        for run in &self.runs {
            // `changed` is filled from the history entries of the run, so it is empty once they are deleted.
            let is_in_a_history = !run.changed.is_empty();
            if !run.has_summary || is_in_a_history {
                continue;
            }

            let is_old = now.since(run.at) >= MIN_SUMMARY_RETENTION;
            let can_be_returned_to = targets.contains(run) && !horizons.is_too_old(run);
            if is_old && !can_be_returned_to {
                object_keys.push(run.object_key.as_str());
            }
        }
        object_keys
    }

    /// Returns the keys of the completion markers whose runs have left the log.
    fn obsolete_completion_markers(&self, now: Timestamp) -> Vec<&str> {
        let logged_run_names: BTreeSet<&String> = self.runs.iter().map(|run| &run.name).collect();

        let mut object_keys = Vec::new();
        for ((run_name, at), object_key) in &self.completions {
            // A run may write its summary and its marker between two pages of the listing, which then shows only the
            // marker. So a marker without a run is kept for a day.
            if !logged_run_names.contains(run_name) && now.since(*at) >= DAY {
                object_keys.push(object_key.as_str());
            }
        }
        object_keys
    }
}

type RunsByTimeAndName = BTreeMap<(Timestamp, String), LoggedRun>;

/// Notes in each run which stacks it has changed according to the histories. A run without a summary is added to `runs`.
fn add_changed_stacks(runs: &mut RunsByTimeAndName, histories: &Histories, prefix: &str) {
    for (stack, history) in histories {
        // `Follow` marks a stack that was redeployed only to get new imported values, which counts as no change.
        for entry in history.entries.iter().filter(|entry| entry.occasion != RunKind::Follow) {
            let time_and_name = (entry.time(), entry.run.clone());
            let run =
                runs.entry(time_and_name).or_insert_with(|| LoggedRun::from_entry(entry, stack, prefix));
            run.changed.insert(stack.clone());
        }
    }
}

/// The runs to which a rollback can go back. The targets of an [owner](owner_of) begin with its oldest run that has
/// changed a stack which still exists, and include all of its later runs. So an app whose stacks are all destroyed has
/// no targets.
struct RollbackTargets<'l> {
    /// The time of each owner's oldest target. The key `None` stands for all runs without a summary.
    oldest_by_owner: BTreeMap<&'l Option<String>, Timestamp>,
}

impl<'l> RollbackTargets<'l> {
    /// `runs` must have the newest run first.
    fn find(runs: &'l [LoggedRun], is_deployed: impl Fn(&RecordKey) -> bool) -> Self {
        let mut oldest_by_owner = BTreeMap::new();
        for run in runs.iter().filter(|run| run.changed.iter().any(&is_deployed)) {
            // Each older run overwrites the time of the newer run, so the time of the oldest run remains.
            oldest_by_owner.insert(&run.owner, run.at);
        }
        Self { oldest_by_owner }
    }

    fn contains(&self, run: &LoggedRun) -> bool {
        self.oldest_by_owner.get(&run.owner).is_some_and(|oldest_at| *oldest_at <= run.at)
    }

    /// Whether a target without an owner is at least as old as `run`. Such a target is from before the log, and may belong to any app.
    fn has_ownerless_target_before(&self, run: &LoggedRun) -> bool {
        self.oldest_by_owner.get(&None).is_some_and(|oldest_at| *oldest_at <= run.at)
    }
}

/// For each [owner](owner_of), the time before which its histories are incomplete, because old entries were deleted.
/// The key `None` stands for all runs without a summary.
pub(crate) struct Horizons<'l>(BTreeMap<&'l Option<String>, Timestamp>);

impl Horizons<'_> {
    /// Whether a run is too old for a rollback of its whole app: it is in no history, and it is older than the app's
    /// horizon. For example, the history of `Api` no longer reaches back to the run. The run is then too old, even if
    /// the history of the rarely changed stack `Network` begins before it.
    pub(crate) fn is_too_old(&self, run: &LoggedRun) -> bool {
        run.changed.is_empty() && self.0.get(&run.owner).is_some_and(|horizon| run.at < *horizon)
    }
}

/// What [`Log::obsolete`] has found to be deletable.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Obsolete<'l> {
    /// The destroyed stacks whose histories and saved templates can be deleted.
    pub histories: Vec<&'l RecordKey>,
    /// The keys of summaries, of completion markers and of confirmations.
    pub log_object_keys: Vec<&'l str>,
}
