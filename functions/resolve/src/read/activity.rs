//! Reads what other runs are doing with the stacks, or did last, and whether this run was cancelled. The action `check`
//! needs this because it works without locks, and error messages use it to name the run that came in between.

use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::EntryKey;
use cdkd_core::run::Run;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::queue::line::Position;

use super::Reader;
use crate::each;

impl Reader {
    /// Whether another run may be at work: one of the stacks has a lock or a journal (the log of an unfinished run's
    /// AWS calls), or any run is queued for locks.
    pub async fn is_busy(&self, keys: &[RecordKey]) -> Result<bool> {
        let store = &self.invocation.aws.store;
        let settings = &self.invocation.settings;
        let queue_folder = Position::folder(&settings.prefix);
        let journals_folder = RecordKey::journals(&settings.prefix);
        let (has_lock, queued_runs, journal_objects) = futures::try_join!(
            self.has_any_lock(keys),
            store.list(&settings.state_bucket, &queue_folder),
            store.list(&settings.state_bucket, &journals_folder)
        )?;

        let has_journal = |key: &RecordKey| {
            let journal = key.journal(&settings.prefix);
            journal_objects.iter().any(|object| object.key.starts_with(&journal))
        };
        Ok(has_lock || !queued_runs.is_empty() || keys.iter().any(has_journal))
    }

    /// Looks for each lock by itself, because a listing of all stacks grows with the account.
    async fn has_any_lock(&self, keys: &[RecordKey]) -> Result<bool> {
        let store = &self.invocation.aws.store;
        let settings = &self.invocation.settings;
        let lock_keys: Vec<String> = keys.iter().map(|key| key.lock(&settings.prefix)).collect();

        let answers = each(&lock_keys, |lock_key| store.is_listed(&settings.state_bucket, lock_key)).await;
        let are_locked = answers.into_iter().collect::<Result<Vec<bool>>>()?;
        Ok(are_locked.contains(&true))
    }

    /// Returns the last entry in the history of a stack. Returns `None` if there is none, or if it cannot be read.
    pub async fn last_history_entry(&self, stack: &RecordKey) -> Option<(EntryKey, StoredEntry)> {
        let revisions = self.invocation.state.revisions(stack);
        let last = revisions.history().await.unwrap_or_default().entries.pop()?;
        let stored = revisions.read_entry(&last).await.ok()?;
        Some((last, stored))
    }

    /// Whether somebody has cancelled the run. A check that fails counts as "no".
    pub async fn is_cancelled(&self, run: &Run) -> bool {
        self.invocation.runs.cancelled_at(run).await.is_some()
    }
}
