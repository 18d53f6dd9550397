//! Reads the log and the entries of the histories from the state bucket, where another run may delete them at any time.
//! Start with `read_log`.

use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::EntryKey;
use cdkd_core::revision::log;
use cdkd_core::revision::log::{Log, LoggedRun};
use cdkd_core::run::documents::deploy_summary::DeploySummary;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::rollback::attempts::LogReader;
use cdkd_core::{Code, format};

use crate::Client;
use crate::error::{Error, Result};
use crate::stacks::StateStorage;

/// Gives the core's searches in the log access to the state bucket.
pub(super) struct StoredLog<'a> {
    pub(super) client: &'a Client,
    pub(super) storage: &'a StateStorage,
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
    /// Reads which runs and history entries exist, from a listing of the state bucket. It reads no object.
    pub(super) async fn read_log(&self, storage: &StateStorage) -> Result<Log> {
        let listed = self.list_write_times(storage, &log::listed_folder(&storage.prefix)).await?;
        Ok(Log::from_object_keys(listed.keys().map(String::as_str), &storage.prefix))
    }

    pub(super) async fn read_run_summary(
        &self,
        storage: &StateStorage,
        run: &LoggedRun,
    ) -> Result<DeploySummary> {
        let Some(body) = self.listed_object(storage, &run.object_key).await? else {
            let name = &run.name;
            return Err(changed_meanwhile(format!(
                "the run `{name}` was removed from the history while this command was reading it"
            )));
        };
        Ok(DeploySummary::read(run, &body)?)
    }

    /// Reads an entry of a stack's history. Returns `None` if it was deleted since the listing.
    pub(super) async fn stored_entry(
        &self,
        storage: &StateStorage,
        stack: &RecordKey,
        key: &EntryKey,
    ) -> Result<Option<StoredEntry>> {
        let object_key = key.object_key(stack, &storage.prefix);
        let Some(body) = self.listed_object(storage, &object_key).await? else { return Ok(None) };
        Ok(Some(format::read(&body).map_err(|why| why.into_error(&format!("`{object_key}`"), "delete it"))?))
    }
}

/// Returns the error for an object that another run has deleted between the listing and the read.
fn changed_meanwhile(message: String) -> Error {
    Error::with_code(Code::PlanOutdated, message).hint("run the command again")
}
