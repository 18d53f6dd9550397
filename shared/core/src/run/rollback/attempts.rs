//! Finds the runs that a rollback has to undo together, by reading the log of deploys.
//!
//! A deploy may take several *attempts*: run 1 fails halfway, run 2 fails too, and run 3 succeeds. The state between
//! the attempts is one that nobody wanted, so a rollback of run 3 returns to the state before run 1. A run is
//! *complete* if all its stacks were deployed successfully. A *redeploy* only repeats the stored templates, and is
//! never an attempt.
//!
//! An incomplete run is no attempt either if it was *confirmed*: run 1 fails, the user removes the part that failed
//! from the app, and the next deploy finds nothing to change. The state after run 1 is then the wanted one.
//!
//! The log lists the newest run first. The summary of a run has all of its stacks, and says in which ones its plan had
//! `changes`. In contrast, `changed` has the stacks that the run has reached, and in which it has written a history
//! entry. The `owner` of a run is a digest of its app, or of its caller if the app has no name.
//!
//! The field `before` of an entry says what the run has found: a *revision* (the templates and settings of an earlier
//! deploy), no deployed stack (`New`), or a stack without a revision (`Other`).

use std::collections::BTreeSet;

use super::target::{NamedStacks, ReadRun};
use super::way_back::{WayBack, imported_ids};
use crate::error::Error;
use crate::input::options::OnDataLoss;
use crate::name::RecordKey;
use crate::revision::history::{Before, EntryKey, RunKind};
use crate::revision::log::{Log, LoggedRun, RollbackPoint};
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack};
use crate::run::documents::history::StoredEntry;
use crate::state::Record;
use crate::text::{format_time, listed};

/// Reads the documents of which the [`Log`] only has the keys.
pub trait LogReader {
    type Error: From<Error>;

    fn read_summary(&self, run: &LoggedRun) -> impl Future<Output = Result<DeploySummary, Self::Error>>;

    fn read_entry(
        &self,
        stack: &RecordKey,
        key: &EntryKey,
    ) -> impl Future<Output = Result<StoredEntry, Self::Error>>;

    /// Returns the body of the state record of a stack, if it has one.
    fn read_record(&self, stack: &RecordKey) -> impl Future<Output = Result<Option<Vec<u8>>, Self::Error>>;
}

/// A run, and the incomplete runs directly before it that share a stack with it.
#[derive(Clone, Debug)]
pub struct Attempts<'l> {
    /// The newest attempt, as a pair of the run and its summary.
    pub last: ReadRun<'l>,
    /// The incomplete runs before `last`. The newest comes first.
    pub earlier: Vec<ReadRun<'l>>,
}

impl<'l> Attempts<'l> {
    pub const fn only(last: ReadRun<'l>) -> Self {
        Self { last, earlier: Vec::new() }
    }

    /// Finds the attempts that have led to the run `last`. If stacks are `named`, only failures in these stacks, and
    /// in the stacks that references connect to them, make a run an attempt.
    ///
    /// # Errors
    /// Returns the errors of the reader.
    pub async fn up_to<R: LogReader>(
        last: ReadRun<'l>,
        named: &NamedStacks,
        log: &'l Log,
        reader: &R,
    ) -> Result<Self, R::Error> {
        let mut attempts = Self::only(last);

        while let Some(incomplete_runs) = attempts.preceding_incomplete_runs(named, log, reader).await? {
            attempts.earlier.extend(incomplete_runs);
            attempts.earlier.sort_by_key(|(run, _)| std::cmp::Reverse(run.at));
        }
        Ok(attempts)
    }

    /// Returns the attempts that begin with the run `first`, if they are the latest deploy of their stacks. Clients and
    /// saved plans identify attempts by their earliest run.
    ///
    /// For example, run 1 fails, and run 2 completes it. The result for run 1 then has both runs. After a run 3 that
    /// changes the same stacks, the result for run 1 is `None`.
    ///
    /// # Errors
    /// Returns the errors of the reader.
    pub async fn beginning_with<R: LogReader>(
        first: &ReadRun<'l>,
        named: &NamedStacks,
        log: &'l Log,
        reader: &R,
    ) -> Result<Option<Self>, R::Error> {
        let (run, summary) = first;
        let stacks = connected_stacks(named, summary);
        let later_deploys = || log.runs.iter().filter(|later| later.at > run.at && later.is_deploy());
        let latest_in_stacks = later_deploys().find(|later| !later.changed.is_disjoint(&stacks));
        let latest_of_owner = later_deploys().find(|later| later.owner == run.owner);

        // An incomplete run may have been retried. The last retry is the latest deploy of the same app, or the latest
        // deploy that has changed one of the stacks. Collect the attempts of each, and see whether they begin with
        // `first`.
        if !log.is_marked_complete(run) {
            for last in [latest_of_owner, latest_in_stacks].into_iter().flatten() {
                let attempts =
                    Self::up_to((last, reader.read_summary(last).await?), named, log, reader).await?;
                if attempts.first_run() == *run {
                    return Ok(Some(attempts));
                }
            }
        }

        // No retry leads back to `first`. So it stands alone, unless a later deploy has changed its stacks.
        if latest_in_stacks.is_some() {
            return Ok(None);
        }
        Ok(Some(Self::only(first.clone())))
    }

    /// Returns the next group of attempts, going back in time: the latest run before the known attempts that has
    /// changed one of their stacks, together with the retries of that run.
    ///
    /// Returns `None` if there is no such run. Also returns `None` if that run or one of its retries is complete,
    /// confirmed, or of another app.
    async fn preceding_incomplete_runs<R: LogReader>(
        &self,
        named: &NamedStacks,
        log: &'l Log,
        reader: &R,
    ) -> Result<Option<Vec<ReadRun<'l>>>, R::Error> {
        // A redeploy is skipped, because it only repeats the state that it finds, complete or not.
        let runs_before_last =
            || log.runs.iter().filter(|run| run.kind != RunKind::Redeploy && run.at < self.last_run().at);
        let stacks: BTreeSet<RecordKey> =
            self.all().flat_map(|(_, summary)| connected_stacks(named, summary)).collect();

        let previous =
            runs_before_last().find(|run| run.at < self.first_run().at && !run.changed.is_disjoint(&stacks));
        let Some(previous) = previous else { return Ok(None) };
        if log.is_marked_complete(previous) {
            return Ok(None);
        }
        let summary = reader.read_summary(previous).await?;
        if !self.is_unconfirmed_attempt(previous, &summary, named, log, reader).await? {
            return Ok(None);
        }

        // The later runs that concern the stacks of `previous` are its retries, and have to be attempts too. For
        // example, `previous` has failed in `Data` and `Api`, and a later run has deployed only `Data` with success.
        // Going back to before `previous` would undo that run too, so the search ends.
        let previous_stacks = connected_stacks(named, &summary);
        let possible_retries: Vec<&LoggedRun> =
            runs_before_last().filter(|run| run.at > previous.at && !self.contains(run)).collect();
        let mut attempts = vec![(previous, summary)];
        for run in possible_retries {
            // A retry has either changed one of these stacks, or it has the same owner and lists a stack that
            // `previous` has changed. Only the second test needs the summary.
            let has_changed_same_stacks = !run.changed.is_disjoint(&previous_stacks);
            if !has_changed_same_stacks && run.owner != previous.owner {
                continue;
            }

            let summary = reader.read_summary(run).await?;
            let is_retry = has_changed_same_stacks || !summary.keys().is_disjoint(&previous.changed);
            if !is_retry {
                continue;
            }
            if !self.is_unconfirmed_attempt(run, &summary, named, log, reader).await? {
                return Ok(None);
            }
            attempts.push((run, summary));
        }
        Ok(Some(attempts))
    }

    /// Whether a run is an incomplete run of the same app, which no later deploy has confirmed (see `is_confirmed`).
    async fn is_unconfirmed_attempt<R: LogReader>(
        &self,
        run: &LoggedRun,
        summary: &DeploySummary,
        named: &NamedStacks,
        log: &Log,
        reader: &R,
    ) -> Result<bool, R::Error> {
        let (_, last_summary) = &self.last;
        if let (Some(app_of_run), Some(app_of_last)) = (&summary.app, &last_summary.app)
            && app_of_run != app_of_last
        {
            return Ok(false);
        }

        // If the user names stacks, only the stacks that are connected to them are examined. For example, a failure in
        // `Test` does not make a run incomplete for a rollback of `Prod`. A run that has none of the named stacks is
        // examined as a whole.
        let connected = connected_stacks(named, summary);
        let mut summary = summary.clone();
        let mut run = run.clone();
        if !named.patterns.is_empty() && !connected.is_empty() {
            summary.stacks.retain(|stack| connected.contains(&stack.key()));
            run.changed.retain(|key| connected.contains(key));
        }

        if is_complete(&run, &summary, log, reader).await? {
            return Ok(false);
        }
        Ok(!is_confirmed(&run, &summary, self.last_run(), log, reader).await?)
    }

    /// Returns all attempts, the newest first.
    fn all(&self) -> impl Iterator<Item = &ReadRun<'l>> {
        std::iter::once(&self.last).chain(&self.earlier)
    }

    /// Whether a run is one of the attempts.
    fn contains(&self, run: &LoggedRun) -> bool {
        self.all().any(|(attempt, _)| *attempt == run)
    }

    /// Returns the newest attempt.
    const fn last_run(&self) -> &'l LoggedRun {
        self.last.0
    }

    /// Returns the earliest attempt.
    pub fn first_run(&self) -> &'l LoggedRun {
        self.earlier.last().unwrap_or(&self.last).0
    }

    /// Returns the moment before each attempt.
    pub fn points_before_each(&self) -> Vec<RollbackPoint> {
        let is_before = true;
        self.all().map(|(run, _)| run.point(is_before)).collect()
    }

    /// Returns one run that stands for all attempts. It is the last attempt, plus the stacks that the earlier ones have
    /// changed. `is_new` and `depended_on` describe a stack before the deploy, so they come from the earliest attempt.
    pub fn merged(&self) -> (LoggedRun, DeploySummary) {
        let (last_run, last_summary) = &self.last;
        let mut merged_run = LoggedRun::clone(last_run);
        let mut merged_summary = last_summary.clone();

        // The earliest attempt comes last, so its values win. A stack that only an earlier attempt has is added only if
        // that attempt has changed it.
        for (run, summary) in &self.earlier {
            merged_run.changed.extend(run.changed.iter().cloned());
            for stack in &summary.stacks {
                match merged_summary.stacks.iter_mut().find(|merged_stack| merged_stack.key() == stack.key())
                {
                    Some(merged_stack) => {
                        merged_stack.is_new = stack.is_new;
                        merged_stack.depended_on.clone_from(&stack.depended_on);
                    }
                    None if run.changed.contains(&stack.key()) => merged_summary.stacks.push(stack.clone()),
                    None => {}
                }
            }
        }
        (merged_run, merged_summary)
    }

    /// Returns a notice if there is nothing to roll back, because each attempt has already undone its changes in the
    /// named stacks. The notice says which deploy is live, and how to roll that back.
    ///
    /// The command in the notice names all stacks of that deploy, because rolling back only some would leave a state
    /// that nobody has deployed.
    ///
    /// # Errors
    /// Returns the errors of the reader.
    pub async fn notice_if_nothing_to_undo<R: LogReader>(
        &self,
        named: &NamedStacks,
        on_data_loss: OnDataLoss,
        log: &'l Log,
        reader: &R,
    ) -> Result<Option<String>, R::Error> {
        // If a change is still live in a named stack, there is something to roll back, and so no notice. Otherwise
        // collect the other stacks with live changes.
        let mut still_changed = BTreeSet::new();
        for (run, _) in self.all() {
            for RunEntry { stack, key, .. } in entries_of(run, log) {
                let is_live =
                    log.is_marked_complete(run) || !reader.read_entry(stack, key).await?.is_rolled_back;
                if !is_live {
                    continue;
                }
                if named.includes(stack) {
                    return Ok(None);
                }
                still_changed.insert(stack.stack.to_string());
            }
        }

        let failed = self.last_run();
        let stacks: BTreeSet<RecordKey> =
            self.all().flat_map(|(_, summary)| summary.keys()).filter(|key| named.includes(key)).collect();
        if !still_changed.is_empty() {
            let stack_names: Vec<String> = stacks.iter().map(|key| key.stack.to_string()).collect();
            return Ok(Some(format!(
                "there is nothing to undo in {}, but the changes of the failed deploy `{}` are still live in {}{}",
                listed(&stack_names),
                failed.name,
                listed(&Vec::from_iter(still_changed)),
                self.advice_to_roll_back(failed, on_data_loss, log, reader).await?
            )));
        }

        // Everything was undone, so the last deploy before the attempts is live.
        let Some(live) = self.preceding_deploy(&stacks, log) else { return Ok(None) };
        Ok(Some(format!(
            "the deploy `{}` was already rolled back, so the deploy `{}` of {}{} is live{}",
            failed.name,
            live.name,
            format_time(live.at),
            reader.read_summary(live).await?.claims.as_suffix(),
            self.advice_to_roll_back(live, on_data_loss, log, reader).await?
        )))
    }

    /// Returns the last run before the attempts that has changed one of `stacks`, unless that run is a rollback.
    /// Redeploys are skipped.
    fn preceding_deploy(&self, stacks: &BTreeSet<RecordKey>, log: &'l Log) -> Option<&'l LoggedRun> {
        let mut runs_before_attempts =
            log.runs.iter().filter(|run| run.at < self.first_run().at && run.kind != RunKind::Redeploy);
        let run = runs_before_attempts.find(|run| !run.changed.is_disjoint(stacks))?;
        run.is_deploy().then_some(run)
    }

    /// Returns a clause with the command that rolls back `run`, or an empty string if there is no such command.
    ///
    /// Later runs, other than these attempts, may have changed some stacks of `run`. A suggested rollback leaves such
    /// stacks out. If the way back is a destroy and includes such a stack, nothing is suggested.
    async fn advice_to_roll_back<R: LogReader>(
        &self,
        run: &LoggedRun,
        on_data_loss: OnDataLoss,
        log: &'l Log,
        reader: &R,
    ) -> Result<String, R::Error> {
        let mut changed_since = BTreeSet::new();
        for later in log.runs.iter().filter(|later| later.at > run.at && later.kind != RunKind::Redeploy) {
            if !self.contains(later) {
                changed_since.extend(&later.changed);
            }
        }

        Ok(match WayBack::from_run(run, &NamedStacks::default(), log, reader).await? {
            Some(WayBack::Rollback { mut stacks, before }) => {
                stacks.retain(|key| !changed_since.contains(key));
                if stacks.is_empty() {
                    return Ok(String::new());
                }

                let summary = reader.read_summary(run).await?;
                rollback_advice(&stacks, &before, &summary, on_data_loss)
            }
            Some(way_back) if way_back.stacks().iter().all(|key| !changed_since.contains(key)) => {
                format!("; {}", way_back.advice())
            }
            _ => String::new(),
        })
    }

    /// Returns a line for each attempt, with its time, its author and its commit.
    pub fn notices(&self) -> Vec<String> {
        let mut notices = Vec::new();
        for (position, (run, summary)) in self.all().enumerate() {
            let noun = if position == 0 { "run" } else { "incomplete run" };
            notices.push(format!(
                "this undoes the {noun} `{}` of {}{}",
                run.name,
                format_time(run.at),
                summary.claims.as_suffix()
            ));
        }
        notices
    }

    /// Returns the logical ids of the existing resources that the attempts have imported, and that stay imported.
    ///
    /// # Errors
    /// Returns the errors of the reader.
    pub(super) async fn imported<R: LogReader>(
        &self,
        log: &Log,
        reader: &R,
    ) -> Result<BTreeSet<String>, R::Error> {
        let mut ids = BTreeSet::new();
        for (run, _) in self.all() {
            for RunEntry { stack, key, .. } in entries_of(run, log) {
                ids.extend(imported_ids(&reader.read_entry(stack, key).await?));
            }
        }
        Ok(ids)
    }

    /// Returns the earliest of the `earlier` attempts that has changed an existing stack, and has not undone that
    /// change. A stack counts as existing only if it had a revision. `save-state` asks this at the end of a deploy.
    ///
    /// # Errors
    /// Returns the errors of the reader.
    pub async fn first_still_live<R: LogReader>(
        &self,
        log: &Log,
        reader: &R,
    ) -> Result<Option<&'l LoggedRun>, R::Error> {
        for (run, _) in self.earlier.iter().rev() {
            for RunEntry { stack, key, .. } in entries_of(run, log) {
                if matches!(key.before, Before::Revision(_))
                    && !reader.read_entry(stack, key).await?.is_rolled_back
                {
                    return Ok(Some(run));
                }
            }
        }
        Ok(None)
    }
}

/// Returns a clause with the command that rolls `stacks` back to before the run `before`. The clause names the stacks
/// that this would destroy, because they are new in the deploy of `summary`.
fn rollback_advice(
    stacks: &BTreeSet<RecordKey>,
    before: &str,
    summary: &DeploySummary,
    on_data_loss: OnDataLoss,
) -> String {
    let is_new = |key: &&RecordKey| summary.stack(key).is_some_and(|stack| stack.is_new);
    let new_stack_names: Vec<&str> = stacks.iter().filter(is_new).map(|key| key.stack.as_str()).collect();
    let destroy_clause = if new_stack_names.is_empty() {
        String::new()
    } else {
        format!(", which destroys {}", listed(&new_stack_names))
    };

    let mut command = super::command_to_undo_run(stacks, before);
    if on_data_loss == OnDataLoss::Refuse {
        command = command.with_switch("--refuse-data-loss");
    }
    format!("; to roll that back{destroy_clause}, run {command}")
}

/// Returns the named stacks of a run with their direct and indirect producers and consumers, or all its stacks if none
/// is named. For example, `Test` and `Prod` both import from `Shared`. Naming `Prod` gives `Prod` and `Shared`, but not
/// `Test`.
fn connected_stacks(named: &NamedStacks, summary: &DeploySummary) -> BTreeSet<RecordKey> {
    if named.patterns.is_empty() {
        return summary.keys();
    }

    let order = summary.all_dependencies();
    let mut producers: BTreeSet<RecordKey> =
        summary.keys().into_iter().filter(|key| named.includes(key)).collect();
    let mut consumers = producers.clone();

    // Both sets grow until neither changes. They are kept apart, so that the other consumers of a producer stay out.
    loop {
        let count_before = producers.len() + consumers.len();

        for (stack, needs) in &order {
            if producers.contains(stack) {
                producers.extend(needs.iter().cloned());
            }

            if !needs.is_disjoint(&consumers) {
                consumers.insert(stack.clone());
            }
        }

        if producers.len() + consumers.len() == count_before {
            return &producers | &consumers;
        }
    }
}

/// Whether an incomplete run was accepted as it is. That is so if deploys between `run` and `later` have found nothing
/// to change in all the stacks that `run` was to change. The app has then dropped the part that failed, and kept the
/// rest.
pub(super) async fn is_confirmed<R: LogReader>(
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

/// The history entry that a run has written in one stack.
struct RunEntry<'l> {
    stack: &'l RecordKey,
    key: &'l EntryKey,
    /// The entry of the next run that has changed the stack.
    next_entry: Option<&'l EntryKey>,
}

/// Returns the history entries of a run.
fn entries_of<'l>(run: &LoggedRun, log: &'l Log) -> Vec<RunEntry<'l>> {
    let is_before = true;
    let point = run.point(is_before);

    let mut run_entries = Vec::new();
    for (stack, history) in &log.histories {
        let mut entries = history.entries.iter().skip_while(|entry| !point.is_run_of(entry));
        if let Some(key) = entries.next() {
            run_entries.push(RunEntry { stack, key, next_entry: entries.next() });
        }
    }
    run_entries
}

/// Whether all stacks of a run were deployed successfully.
///
/// Normally the log has a completion marker for that, which is all that `Log::is_marked_complete` checks. This function
/// also reads the histories of the stacks, because a run may end before it writes the marker, and earlier versions of
/// cdkd write none. If the histories leave a doubt, a run that should have written the marker (`marks_completion`)
/// counts as incomplete, and one of an earlier version as complete.
pub(super) async fn is_complete<R: LogReader>(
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
pub(super) fn present_revision(stack: &RecordKey, body: Option<&[u8]>) -> Before {
    let Some(body) = body else { return Before::New };
    let Ok(record) = Record::parse(body, stack) else { return Before::Other };

    match record.deploy().and_then(|deploy| deploy.revision) {
        Some(digest) => Before::Revision(digest),
        None if record.is_new() => Before::New,
        None => Before::Other,
    }
}
