//! Reads the *line*: the queue in the state bucket in which runs with `--wait-in-line` wait for the locks of their stacks.
//!
//! `cdkdctl destroy` needs this to queue a destroy behind a deploy that has not created its stack yet.

use std::collections::BTreeSet;

use cdkd_core::format;
use cdkd_core::name::RecordKey;
use cdkd_core::run::RunOperation;
use cdkd_core::run::queue::line::{Position, WaitingRun};

use crate::Client;
use crate::error::Result;

impl Client {
    /// Returns the stacks of all deploys that are waiting in line. Some of these stacks may not exist yet.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn awaited_stacks(&self) -> Result<BTreeSet<RecordKey>> {
        let storage = &self.state_storage().await?;
        let mut stacks = BTreeSet::new();

        for key in self.list_write_times(storage, &Position::folder(&storage.prefix)).await?.keys() {
            if let Some(body) = self.listed_object(storage, key).await?
                && let Ok(run) = format::read::<WaitingRun>(&body)
                && run.operation == RunOperation::Deploy
            {
                stacks.extend(run.stacks);
            }
        }
        Ok(stacks)
    }
}
