//! Finds out from the log of deploys what is live: the Git commit of each stack, and the deploys that have succeeded
//! in only some of their stacks. `cdkdctl` shows both, so that users know what a rollback would undo.
//!
//! A *revision* is the templates and settings with which a stack was deployed. Each history entry says which
//! revision its run has found (`before`), and which one it was to deploy. Its `occasion` is the kind of that run.
//! The live and the wanted revision are given the type `Before` too, so that all three can be compared.

use std::collections::BTreeSet;

use super::attempts::{LogReader, is_complete, is_confirmed, present_revision};
use super::target::NamedStacks;
use super::way_back::WayBack;
use crate::assembly::input::Claims;
use crate::name::RecordKey;
use crate::revision::history::{Before, EntryKey, RunKind};
use crate::revision::log::{Log, LoggedRun};
use crate::run::documents::deploy_summary::DeploySummary;
use crate::timestamp::Timestamp;

/// How many later deploys of an app are read to see whether one of them has superseded an incomplete deploy.
const MAX_LATER_DEPLOYS_READ: usize = 10;

/// A run whose changes are live in some places, and that no later run has completed or rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartialDeploy {
    pub run: String,
    pub claims: Claims,
    /// The stacks that the run has deployed successfully.
    pub finished: BTreeSet<RecordKey>,
    /// The stacks that the run has not reached, or that still have their earlier revision.
    pub unfinished: BTreeSet<RecordKey>,
    /// How these stacks are rolled back.
    pub way_back: Option<WayBack>,
}

/// Returns the commit from which the present revision of a stack was deployed, also if a rollback has brought it back.
/// Returns `None` if the history no longer has that deploy, or the deploy has named no commit.
///
/// # Errors
/// Returns the errors of the reader.
pub async fn live_commit<R: LogReader>(
    stack: &RecordKey,
    log: &Log,
    reader: &R,
) -> Result<Option<String>, R::Error> {
    let Some(history) = log.histories.get(stack) else { return Ok(None) };
    let live_revision = present_revision(stack, reader.read_record(stack).await?.as_deref());

    // Walk from the newest entry to the oldest. An entry names only the revision that its run has found (`before`). So
    // the revision after a run is the `before` of the next entry, or the live revision for the newest entry.
    let mut revision_after_run = &live_revision;
    for key in history.entries.iter().rev() {
        if *revision_after_run == live_revision && key.occasion == RunKind::Deploy {
            let stored = reader.read_entry(stack, key).await?;
            let deployed_revision = stored.entry.revision.map(Before::Revision);
            if !stored.is_rolled_back && deployed_revision.as_ref() == Some(&live_revision) {
                let commit = stored.entry.claims.commit;
                return Ok(if commit.is_empty() { None } else { Some(commit) });
            }
        }
        revision_after_run = &key.before;
    }
    Ok(None)
}

/// Returns the partial deploys, the newest first. Deploys that are still running are included.
///
/// A run without a completion marker is still no partial deploy in these cases:
///
/// - It is a redeploy, or complete runs have since changed each stack that it has changed. The log alone shows that.
/// - Its histories show that it was complete after all (`is_complete`).
/// - Later deploys have made up for it, even if they found nothing to change (`is_covered_by_later_deploys`).
/// - None of its changes is live, or none is missing (`as_partial_deploy`).
///
/// # Errors
/// Returns the errors of the reader.
pub async fn partial_deploys<R: LogReader>(log: &Log, reader: &R) -> Result<Vec<PartialDeploy>, R::Error> {
    let mut partial = Vec::new();

    for run in log.runs.iter().filter(|run| !log.is_marked_complete(run)) {
        // A run is no longer partial if complete runs have since deployed each stack that it has changed. An incomplete
        // retry does not count: if it was rolled back, the stacks are still as this run left them.
        let is_superseded = |stack: &RecordKey| has_complete_run_since(stack, run, log);
        if run.kind == RunKind::Redeploy || run.changed.iter().all(is_superseded) {
            continue;
        }

        let summary = reader.read_summary(run).await?;
        if is_complete(run, &summary, log, reader).await?
            || is_covered_by_later_deploys(run, &summary, log, reader).await?
        {
            continue;
        }
        partial.extend(as_partial_deploy(run, summary, log, reader).await?);
    }
    Ok(partial)
}

/// Returns the history entries of a stack from the time of `run` on, including that of `run` itself.
fn entries_since<'l>(stack: &RecordKey, run: &LoggedRun, log: &'l Log) -> &'l [EntryKey] {
    let Some(history) = log.histories.get(stack) else { return &[] };
    let first = history.entries.partition_point(|entry| entry.time() < run.at);
    let (_, since_run) = history.entries.split_at(first);
    since_run
}

/// Returns the history entry that `run` has written in a stack.
fn entry_of_run<'l>(stack: &RecordKey, run: &LoggedRun, log: &'l Log) -> Option<&'l EntryKey> {
    let entry = entries_since(stack, run, log).first()?;
    let is_before = true;
    run.point(is_before).is_run_of(entry).then_some(entry)
}

/// Whether a complete run has changed the stack since `run`. Runs that only repeat its stored templates do not count.
/// The entry of `run` itself does not match, because the callers ask only about runs without a completion marker.
fn has_complete_run_since(stack: &RecordKey, run: &LoggedRun, log: &Log) -> bool {
    let entries = entries_since(stack, run, log).iter();
    let mut without_repeats =
        entries.filter(|entry| !matches!(entry.occasion, RunKind::Redeploy | RunKind::Follow));
    without_repeats.any(|entry| log.run_of(entry).is_some_and(|later| log.is_marked_complete(later)))
}

/// Whether later deploys have succeeded in all stacks that `run` was to change.
async fn is_covered_by_later_deploys<R: LogReader>(
    run: &LoggedRun,
    summary: &DeploySummary,
    log: &Log,
    reader: &R,
) -> Result<bool, R::Error> {
    let later_deploys =
        log.runs.iter().filter(|later| later.at > run.at && later.is_deploy() && later.owner == run.owner);
    for later in later_deploys.filter(|later| log.is_marked_complete(later)).take(MAX_LATER_DEPLOYS_READ) {
        if summary.is_covered_by(&reader.read_summary(later).await?) {
            return Ok(true);
        }
    }

    // Deploys that found nothing to change count too, but they are not in `log.runs`. `is_confirmed` looks for such
    // deploys between two runs. A made-up second run with the latest possible time makes it look at all later deploys.
    let end_of_log = LoggedRun { at: Timestamp::MAX, ..run.clone() };
    is_confirmed(run, summary, &end_of_log, log, reader).await
}

/// Returns how far an incomplete run has come, or `None` if none of its changes is live, or none is missing any more.
async fn as_partial_deploy<R: LogReader>(
    run: &LoggedRun,
    summary: DeploySummary,
    log: &Log,
    reader: &R,
) -> Result<Option<PartialDeploy>, R::Error> {
    let mut finished = BTreeSet::new();
    let mut unfinished = BTreeSet::new();
    let mut has_live_changes = false;

    for planned in &summary.stacks {
        let stack = planned.key();
        let is_affected = planned.changes || run.changed.contains(&stack);
        if !is_affected || has_complete_run_since(&stack, run, log) {
            continue;
        }

        // A stack without an entry of this run was not reached.
        let Some(key) = entry_of_run(&stack, run, log) else {
            unfinished.insert(stack);
            continue;
        };

        let stored = reader.read_entry(&stack, key).await?;
        let live_revision = present_revision(&stack, reader.read_record(&stack).await?.as_deref());

        // The stack is finished if it has the revision of this run, and unfinished if it still has the earlier
        // revision. Only a successful deploy changes the revision. So an unfinished stack may have live changes of this
        // run, such as an updated function, unless the run has rolled them back. A stack with a third revision was
        // deployed by another run since, and is ignored.
        let wanted_revision = stored.entry.revision.map_or(Before::New, Before::Revision);
        if !stored.is_rolled_back && live_revision == wanted_revision {
            has_live_changes = true;
            finished.insert(stack);
        } else if live_revision == key.before {
            has_live_changes |= !stored.is_rolled_back;
            unfinished.insert(stack);
        }
    }

    if !has_live_changes || unfinished.is_empty() {
        return Ok(None);
    }

    let patterns = finished.union(&unfinished).map(|key| key.stack.to_string()).collect();
    let way_back = WayBack::from_run(run, &NamedStacks { patterns, region: None }, log, reader).await?;
    Ok(Some(PartialDeploy { run: run.name.clone(), claims: summary.claims, finished, unfinished, way_back }))
}
