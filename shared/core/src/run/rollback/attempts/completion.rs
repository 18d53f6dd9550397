//! Decides whether a run is complete or confirmed. Start at [`is_complete`].
//!
//! The field `before` of an entry says what the run has found: a *revision* (the templates and settings of an earlier
//! deploy), no deployed stack (`New`), or a stack without a revision (`Other`).

use super::{LogReader, RunEntry, entries_of};
use crate::name::RecordKey;
use crate::revision::history::{Before, RunKind};
use crate::revision::log::{Log, LoggedRun};
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack};
use crate::state::Record;

/// Whether an incomplete run was accepted as it is. That is so if deploys between `run` and `later` have found nothing
/// to change in all the stacks that `run` was to change. The app has then dropped the part that failed, and kept the
/// rest.
pub(in crate::run::rollback) async fn is_confirmed<R: LogReader>(
    run: &LoggedRun,
    summary: &DeploySummary,
    later: &LoggedRun,
    log: &Log,
    reader: &R,
) -> Result<bool, R::Error> {
    let mut confirmed = DeploySummary::default();

    for unchanged in log.confirmations_between(run, later) {
        confirmed.stacks.extend(reader.read_summary(unchanged).await?.stacks);
        if summary.is_covered_by(&confirmed) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether all stacks of a run were deployed successfully.
///
/// Normally the log has a completion marker for that, which is all that `Log::is_marked_complete` checks. This function
/// also reads the histories of the stacks, because a run may end before it writes the marker, and earlier versions of
/// cdkd write none. If the histories leave a doubt, a run that should have written the marker (`marks_completion`)
/// counts as incomplete, and one of an earlier version as complete.
pub(in crate::run::rollback) async fn is_complete<R: LogReader>(
    run: &LoggedRun,
    summary: &DeploySummary,
    log: &Log,
    reader: &R,
) -> Result<bool, R::Error> {
    if log.is_marked_complete(run) {
        return Ok(true);
    }

    // First check the stacks that the run was to change, but that have no entry of it.
    for stack in summary.stacks.iter().filter(|stack| stack.changes && !run.changed.contains(&stack.key())) {
        if was_not_reached(stack, run, log) || summary.marks_completion {
            return Ok(false);
        }
    }

    for RunEntry { stack, key, next_entry } in entries_of(run, log) {
        // `is_unconfirmed_attempt` removes the stacks that it does not ask about from `run.changed`, so these are
        // skipped. Followers (stacks that are redeployed to get new values) are never in `changed`, and are always
        // checked.
        if key.occasion != RunKind::Follow && !run.changed.contains(stack) {
            continue;
        }

        // The deploy of a stack has succeeded if the next run, or the present record, shows another revision than this
        // run found.
        let revision_after_run = match next_entry {
            Some(next_entry) => next_entry.before.clone(),
            None => present_revision(stack, reader.read_record(stack).await?.as_deref()),
        };
        if revision_after_run != key.before {
            continue;
        }

        // The revision is unchanged, so the deploy of the stack has failed, unless it was to deploy the same revision
        // again. In that case the history leaves a doubt, and `marks_completion` decides. An entry without a revision
        // was to remove its stack, which leaves `Before::New`.
        let stored = reader.read_entry(stack, key).await?;
        let wanted_revision = stored.entry.revision.map_or(Before::New, Before::Revision);
        if wanted_revision != key.before || stored.is_rolled_back || summary.marks_completion {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether it is certain that a run has ended before it reached a stack, which has no entry of that run. The missing
/// entry alone proves nothing, because old history may have been deleted.
fn was_not_reached(stack: &LoggedStack, run: &LoggedRun, log: &Log) -> bool {
    let Some(history) = log.histories.get(&stack.key()) else { return false };
    let Some(oldest) = history.entries.first() else { return false };

    // Old entries are deleted first. If an older entry is still there, an entry of this run would be there too.
    let has_older_entry = oldest.time() < run.at;
    // The run was to create the stack, but the history begins with another run that found no stack.
    let was_created_by_other_run = stack.is_new && oldest.before == Before::New;
    has_older_entry || was_created_by_other_run
}

/// Returns the state of a stack now, in the form in which the next run would record it as `before`. `body` is its state
/// record, or `None` if it has none.
pub(in crate::run::rollback) fn present_revision(stack: &RecordKey, body: Option<&[u8]>) -> Before {
    let Some(body) = body else { return Before::New };
    let Ok(record) = Record::parse(body, stack) else { return Before::Other };

    match record.deploy().and_then(|deploy| deploy.revision) {
        Some(digest) => Before::Revision(digest),
        None if record.is_new() => Before::New,
        None => Before::Other,
    }
}
