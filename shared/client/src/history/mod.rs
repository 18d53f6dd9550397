//! Reads the deploy history from the state bucket, for `history`, `status` and `rollback`.
//!
//! The *log* has one summary for each run, and the *history* of a stack has one entry for each run that began to change it. A *revision* is
//! the set of templates and settings that a run deployed. Start with `Client::history`.
//!
//! - `stored_log` reads the summaries and the entries from the bucket.
//! - `rollback` finds the run to which a rollback returns.
//! - `live_deploys` finds the deployed commits and the partial deploys.

mod live_deploys;
mod rollback;
mod stored_log;

use std::collections::BTreeSet;

use cdkd_core::Code;
use cdkd_core::assembly::input::Claims;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::{Before, EntryKey, RunKind};
use cdkd_core::run::documents::deploy_summary::LoggedStack;
use cdkd_core::run::documents::history::{Entry, StoredEntry};
use cdkd_core::timestamp::Timestamp;
use futures::{StreamExt as _, TryStreamExt as _, stream};

pub use self::live_deploys::LiveDeploys;
use crate::Client;
use crate::error::Result;
use crate::stacks::{CONCURRENT_READS, StateStorage};

/// One entry in the history of a stack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryItem {
    pub stack: RecordKey,
    /// What the S3 key of the entry says: the time, the run and its kind, and the revision that the stack had before.
    pub key: EntryKey,
    /// The content of the S3 object, such as the planned changes.
    pub entry: Entry,
    /// Whether the stack has the revision of this run now, had it earlier, or never kept it.
    pub fate: EntryStatus,
}

/// What has become of the revision of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub enum EntryStatus {
    /// The stack has it now.
    Current,
    /// A later run has replaced it.
    Earlier,
    /// The run failed before the stack got the revision, was rolled back, or is still in progress.
    Unpublished,
}

/// A run that the log has for a stack which is no longer deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FormerDeploy {
    pub stack: RecordKey,
    pub run: String,
    pub at: Timestamp,
    pub kind: RunKind,
    pub app: Option<String>,
    /// Who started the run, and from which commit, according to its input.
    pub claims: Claims,
}

/// An entry of a history as the listing of the state bucket shows it, before its object is read.
#[derive(Clone, Copy)]
struct ListedEntry<'l> {
    stack: &'l RecordKey,
    key: &'l EntryKey,
    /// The key of the entry that follows it in the same history.
    next_key: Option<&'l EntryKey>,
}

impl Client {
    /// Returns the most recent runs that changed a wanted stack which no longer has a history, newest first. A destroy or a release
    /// removes the history of a stack, but not the log.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn former_deploys(
        &self,
        is_wanted: impl Fn(&RecordKey) -> bool,
        max_count: usize,
    ) -> Result<Vec<FormerDeploy>> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let mut summaries = stream::iter(&log.runs)
            .map(|run| async move { (run, self.read_run_summary(storage, run).await) })
            .buffered(CONCURRENT_READS);

        let mut deploys = Vec::new();
        while deploys.len() < max_count
            && let Some((run, summary)) = summaries.next().await
        {
            let summary = match summary {
                // The summary was deleted since the listing.
                Err(error) if error.is(Code::PlanOutdated) => continue,
                summary => summary?,
            };
            let changed = summary.stacks.iter().filter(|stack| stack.changes).map(LoggedStack::key);
            for stack in changed {
                if is_wanted(&stack) && !log.histories.contains_key(&stack) {
                    deploys.push(FormerDeploy {
                        stack,
                        run: run.name.clone(),
                        at: run.at,
                        kind: run.kind,
                        app: summary.app.clone(),
                        claims: summary.claims.clone(),
                    });
                }
            }
        }
        deploys.truncate(max_count);
        Ok(deploys)
    }

    /// Returns the most recent history entries of the wanted stacks, newest first.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn history(
        &self,
        is_wanted: impl Fn(&RecordKey) -> bool,
        max_count: usize,
    ) -> Result<Vec<HistoryItem>> {
        let storage = &self.state_storage().await?;
        let histories = self.read_log(storage).await?.histories;

        let mut entries_to_read = Vec::new();
        for (stack, history) in histories.iter().filter(|(stack, _)| is_wanted(stack)) {
            for (index, key) in history.entries.iter().enumerate() {
                entries_to_read.push(ListedEntry { stack, key, next_key: history.entries.get(index + 1) });
            }
        }
        entries_to_read.sort_by_key(|listed| std::cmp::Reverse(listed.key.at));

        let read_item = async |listed: ListedEntry<'_>| self.read_history_item(storage, listed).await;
        let items: Vec<_> = stream::iter(entries_to_read)
            .take(max_count)
            .map(read_item)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;
        let mut items: Vec<HistoryItem> = items.into_iter().flatten().collect();
        mark_current_items(&mut items);
        Ok(items)
    }

    /// Reads an entry, and finds out what has become of its revision. Returns `None` if the entry was deleted since the
    /// listing.
    ///
    /// A published entry that is not the last one gets `Earlier` here. `mark_current_items` may correct that.
    async fn read_history_item(
        &self,
        storage: &StateStorage,
        listed: ListedEntry<'_>,
    ) -> Result<Option<HistoryItem>> {
        let ListedEntry { stack, key, next_key } = listed;
        let Some(StoredEntry { entry, is_rolled_back, .. }) = self.stored_entry(storage, stack, key).await?
        else {
            return Ok(None);
        };

        // The key of an entry says which revision the stack had before that run. So the revision after this run is in
        // the key of the next entry. For the last entry, it is in the state record.
        let revision_after = match next_key {
            Some(next_key) => Some(next_key.before.clone()),
            None => self.revision_in_record(stack).await,
        };
        let status = if is_rolled_back || !has_published(&entry, revision_after.as_ref()) {
            EntryStatus::Unpublished
        } else if next_key.is_some() {
            EntryStatus::Earlier
        } else {
            EntryStatus::Current
        };
        Ok(Some(HistoryItem { stack: stack.clone(), key: key.clone(), entry, fate: status }))
    }

    /// Returns the revision that a stack has now, or `None` if its record names none or cannot be read. The type is
    /// `Before`, because this is what the entry of a next run would have in its key.
    async fn revision_in_record(&self, stack: &RecordKey) -> Option<Before> {
        let record = self.record(stack).await.ok()?;
        record.deploy()?.revision.map(Before::Revision)
    }
}

/// Whether the run of an entry has published its revision, which is the case if the stack had that revision afterwards.
fn has_published(entry: &Entry, revision_after: Option<&Before>) -> bool {
    match revision_after {
        Some(Before::Revision(revision)) => entry.revision.as_ref() == Some(revision),
        // The stack was not deployed afterwards, or its record names no revision. Only an entry without a revision
        // matches that.
        Some(Before::New) | None => entry.revision.is_none(),
        // The stack had no revision, as after a deploy by another tool, so nothing can be checked.
        Some(Before::Other) => true,
    }
}

/// Marks the newest published item of each stack as current. For example, Monday's deploy has succeeded, and Tuesday's
/// was rolled back. The stack still has Monday's revision, although that entry is not the last one.
fn mark_current_items(newest_first: &mut [HistoryItem]) {
    let mut stacks_with_current = BTreeSet::new();
    for item in newest_first.iter_mut().filter(|item| item.fate != EntryStatus::Unpublished) {
        if stacks_with_current.insert(item.stack.clone()) {
            item.fate = EntryStatus::Current;
        }
    }
}
