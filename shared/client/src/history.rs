//! Reads the deploy history from the state bucket, for `history`, `status` and `rollback`.
//!
//! The *log* has one summary for each run, and the *history* of a stack has one entry for each run that began to change it. A *revision* is
//! the set of templates and settings that a run deployed. `rollbackTo` is the field of a deploy's input that names the run to return to,
//! such as `4f2a91c7~1` for the state just before that run.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::assembly::input::Claims;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::{Before, EntryKey, RunKind};
use cdkd_core::revision::log::{self, Log, LoggedRun};
use cdkd_core::run::documents::deploy_summary::{DeploySummary, LoggedStack};
use cdkd_core::run::documents::history::{Entry, StoredEntry};
use cdkd_core::run::rollback::attempts::LogReader;
use cdkd_core::run::rollback::commits::CommitSearch;
use cdkd_core::run::rollback::live::{PartialDeploy, live_commit, partial_deploys};
use cdkd_core::run::rollback::request::{Target, WiderRollback};
use cdkd_core::run::rollback::target::{Deployer, LastDeploy, NamedStacks};
use cdkd_core::run::rollback::way_back::WayBack;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, format};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::Client;
use crate::error::{Error, Result};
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

/// What the histories say about the deployed stacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LiveDeploys {
    /// The commit that has last changed each stack, if its deploy has named one.
    pub commits: BTreeMap<RecordKey, String>,
    /// The deploys that have finished only some of their stacks.
    pub partial: Vec<PartialDeploy>,
}

/// An entry of a history as the listing of the state bucket shows it, before its object is read.
#[derive(Clone, Copy)]
struct ListedEntry<'l> {
    stack: &'l RecordKey,
    key: &'l EntryKey,
    /// The key of the entry that follows it in the same history.
    next_key: Option<&'l EntryKey>,
}

/// Gives the core's searches in the log access to the state bucket.
struct StoredLog<'a> {
    client: &'a Client,
    storage: &'a StateStorage,
}

impl LogReader for StoredLog<'_> {
    type Error = Error;

    async fn read_summary(&self, run: &LoggedRun) -> Result<DeploySummary> {
        self.client.read_run_summary(self.storage, run).await
    }

    async fn read_entry(&self, stack: &RecordKey, key: &EntryKey) -> Result<StoredEntry> {
        let entry = self.client.stored_entry(self.storage, stack, key).await?;
        entry.ok_or_else(|| {
            changed_meanwhile(format!(
                "another run changed the history of {stack} while this command was reading it"
            ))
        })
    }

    async fn read_record(&self, stack: &RecordKey) -> Result<Option<Vec<u8>>> {
        self.client.listed_object(self.storage, &stack.state(&self.storage.prefix)).await
    }
}

impl Client {
    /// Returns the value of `rollbackTo` that undoes the last deploy of any of these stacks. If deploys directly before
    /// it have finished only some of their stacks, they are undone too. `stacks` has names in AWS or globs. An empty
    /// list means all stacks.
    ///
    /// This is for an app without a name, which only its stacks identify. An app with a name uses
    /// `before_last_deploy_of_app`.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the log has no such deploy, or if the stacks have gone back further already.
    pub async fn before_last_deploy(&self, stacks: NamedStacks) -> Result<String> {
        self.rollback_to_before_last_deploy(LastDeploy { deployer: Deployer::AppOfStacks, stacks }).await
    }

    /// Like [`Client::before_last_deploy`], but only among the deploys of the app with this name.
    ///
    /// # Errors
    /// Fails as [`Client::before_last_deploy`].
    pub async fn before_last_deploy_of_app(&self, name: &str, stacks: NamedStacks) -> Result<String> {
        self.rollback_to_before_last_deploy(LastDeploy { deployer: Deployer::App(name.to_owned()), stacks })
            .await
    }

    async fn rollback_to_before_last_deploy(&self, search: LastDeploy) -> Result<String> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let attempts = Box::pin(search.find(&log, &StoredLog { client: self, storage })).await?;

        // The attempts are the last deploy and the incomplete runs directly before it. The rollback goes to just before the earliest.
        let is_before_run = true;
        Ok(attempts.first_run().point(is_before_run).name())
    }

    /// Returns a rollback that covers `stacks` and the other stacks of the deploy that `rollback_to` names. For
    /// example, a deploy has changed `Db` and `Api`, and the user rolls back only `Db`. The result then adds `Api`.
    /// Returns `None` if none of the other stacks has changed since the point to which the rollback goes.
    ///
    /// # Errors
    /// Fails with `CannotRollBack` if the history has no such deploy.
    pub async fn wider_rollback(
        &self,
        rollback_to: &str,
        stacks: NamedStacks,
    ) -> Result<Option<WiderRollback>> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let reader = StoredLog { client: self, storage };

        let search = LastDeploy { deployer: Deployer::Anybody, stacks };
        let app_of_caller = None;
        let target = Box::pin(Target::find(rollback_to, &search, app_of_caller, &log, &reader)).await?;
        Ok(target.with_other_stacks(&search.stacks, &log))
    }

    /// Finds how to undo the deploy with this name. Returns `None` if it has changed nothing.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn way_back_from(&self, run: &str) -> Result<Option<WayBack>> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let Some(run) = log.runs.iter().find(|logged| logged.name == run) else { return Ok(None) };

        let reader = StoredLog { client: self, storage };
        let all_stacks = NamedStacks::default();
        Box::pin(WayBack::from_run(run, &all_stacks, &log, &reader)).await
    }

    /// Replaces a commit in a value of `rollbackTo` by the run that has deployed it to any of these stacks.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the log has no such run, or several with other stacks.
    pub async fn resolve_commit(&self, rollback_to: &str, stacks: &NamedStacks) -> Result<String> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        CommitSearch { app: None, stacks }
            .resolve(rollback_to, &log, &StoredLog { client: self, storage })
            .await
    }

    /// Returns the deployed commit of each stack, and the deploys that finished only some of their stacks.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn live_deploys(&self) -> Result<LiveDeploys> {
        const RETRIES: usize = 3;

        // A run of any app may delete an entry between the listing and the read. `changed_meanwhile` gives that error
        // the code `PlanOutdated`, although no plan is involved. The next attempt lists the bucket again.
        for _ in 0..RETRIES {
            match self.read_live_deploys().await {
                Err(error) if error.is(Code::PlanOutdated) => {}
                result => return result,
            }
        }
        self.read_live_deploys().await
    }

    async fn read_live_deploys(&self) -> Result<LiveDeploys> {
        let storage = &self.state_storage().await?;
        let log = &self.read_log(storage).await?;
        let reader = &StoredLog { client: self, storage };

        let read_live_commit = async |stack: &RecordKey| {
            Result::Ok(live_commit(stack, log, reader).await?.map(|commit| (stack.clone(), commit)))
        };
        let commits: Vec<_> = stream::iter(log.histories.keys())
            .map(read_live_commit)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;

        Ok(LiveDeploys {
            commits: commits.into_iter().flatten().collect(),
            partial: partial_deploys(log, reader).await?,
        })
    }

    /// Returns the stacks that the input of a run has selected, without those that were only added as dependencies.
    /// `rollback_to` names the run as `rollbackTo` does.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the log has no such run.
    pub async fn stacks_of_deploy(&self, rollback_to: &str) -> Result<Vec<RecordKey>> {
        let storage = &self.state_storage().await?;
        let log = self.read_log(storage).await?;
        let (run, _) = log.find(rollback_to)?;
        Ok(self.read_run_summary(storage, run).await?.chosen().map(LoggedStack::key).collect())
    }

    /// Reads which runs and history entries exist, from a listing of the state bucket. It reads no object.
    async fn read_log(&self, storage: &StateStorage) -> Result<Log> {
        let listed = self.list_write_times(storage, &log::listed_folder(&storage.prefix)).await?;
        Ok(Log::from_object_keys(listed.keys().map(String::as_str), &storage.prefix))
    }

    async fn read_run_summary(&self, storage: &StateStorage, run: &LoggedRun) -> Result<DeploySummary> {
        let Some(body) = self.listed_object(storage, &run.object_key).await? else {
            let name = &run.name;
            return Err(changed_meanwhile(format!(
                "the run `{name}` was removed from the history while this command was reading it"
            )));
        };
        Ok(DeploySummary::read(run, &body)?)
    }

    /// Reads an entry of a stack's history. Returns `None` if it was deleted since the listing.
    async fn stored_entry(
        &self,
        storage: &StateStorage,
        stack: &RecordKey,
        key: &EntryKey,
    ) -> Result<Option<StoredEntry>> {
        let object_key = key.object_key(stack, &storage.prefix);
        let Some(body) = self.listed_object(storage, &object_key).await? else { return Ok(None) };
        Ok(Some(format::read(&body).map_err(|why| why.into_error(&format!("`{object_key}`"), "delete it"))?))
    }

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

/// Returns the error for an object that another run has deleted between the listing and the read.
fn changed_meanwhile(message: String) -> Error {
    Error::with_code(Code::PlanOutdated, message).hint("run the command again")
}
