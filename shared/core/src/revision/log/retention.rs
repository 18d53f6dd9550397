//! Decides which objects of the log, and which histories, no rollback can need any more. Start at [`Log::obsolete`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::keys::Confirmation;
use super::{Log, LoggedRun};
use crate::name::RecordKey;
use crate::revision::history::EntryKey;
use crate::timestamp::Timestamp;

const DAY: Duration = Duration::from_hours(24);
/// How long a summary stays in the log at least.
const MIN_SUMMARY_RETENTION: Duration = DAY.saturating_mul(90);

impl Log {
    /// Returns the objects that no rollback can need any more. `is_deployed` says whether a stack has a state record.
    pub fn obsolete(&self, is_deployed: impl Fn(&RecordKey) -> bool, now: Timestamp) -> Obsolete<'_> {
        let targets = RollbackTargets::find(&self.runs, &is_deployed);
        let histories = self.obsolete_histories(&is_deployed, &targets, now);

        let mut log_object_keys = self.obsolete_summaries(&targets, &self.horizons(&is_deployed), now);
        log_object_keys.extend(self.obsolete_completion_markers(now));
        log_object_keys.extend(self.needless_confirmations());
        let old_removals =
            self.removals.iter().filter(|(_, removal)| now.since(removal.at) >= MIN_SUMMARY_RETENTION);
        log_object_keys.extend(old_removals.map(|(object_key, _)| object_key.as_str()));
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
}

/// The runs to which a rollback can go back. The targets of an [owner](super::owner_of) begin with its oldest run that has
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

/// For each [owner](super::owner_of), the time before which its histories are incomplete, because old entries were deleted.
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
    /// The keys of summaries, completion markers, confirmations and removals.
    pub log_object_keys: Vec<&'l str>,
}
