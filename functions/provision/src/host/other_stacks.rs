//! Reads the records of other stacks for the engine. Start at `visit_stacks_of_run` or `visit_stacks_of_account`.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::Session;
use cdkd_aws::tasks::{UNLIMITED, try_concurrently};
use cdkd_core::Result;
use cdkd_core::lifecycle::Reach;
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::run::RunOperation;
use cdkd_core::state::Record;

use super::AwsHost;
use crate::owners;

/// How many records of other stacks are held at once.
const MAX_RECORDS_IN_MEMORY: usize = 128;

impl AwsHost<'_> {
    /// Visits the records of the other stacks of this run. A destroy visits none, because it destroys the other
    /// stacks too.
    pub(super) async fn visit_stacks_of_run(&self, visit: &mut dyn FnMut(&RecordKey, &Record)) -> Result<()> {
        let Session { invocation, run, .. } = self.context.session;
        if run.operation == RunOperation::Destroy {
            return Ok(());
        }

        let reads = self.other_stacks_of_run.iter().map(|key| read_with_nested_stacks(invocation, key));
        let records = try_concurrently(UNLIMITED, reads).await?;
        for (key, record) in self.other_stacks_of_run.iter().zip(records) {
            if let Some(record) = record {
                visit(key, &record);
            }
        }
        Ok(())
    }

    /// Visits the records of the other stacks of the whole account. `reach` is `StackCatalog` or `EveryRecord`.
    pub(super) async fn visit_stacks_of_account(
        &self,
        reach: Reach,
        visit: &mut dyn FnMut(&RecordKey, &Record),
    ) -> Result<()> {
        let invocation = &self.context.session.invocation;
        let keys = invocation.catalog.list().await?.into_keys();
        let keys: Vec<_> = keys.filter(|key| self.is_in_reach(&root_stack_of(key), reach)).collect();
        for batch in keys.chunks(MAX_RECORDS_IN_MEMORY) {
            for (key, record) in invocation.state.records().read_all(batch.to_vec()).await {
                match record {
                    Ok(record) => visit(&key, &record),
                    // Only a record of a newer cdkd version is still visited. Any other error fails the search.
                    Err(error) => visit(&key, &owners::read_if_newer_version(invocation, &key, error).await?),
                }
            }
        }
        Ok(())
    }

    /// Whether a search of the account covers the stack `root` and its nested stacks.
    fn is_in_reach(&self, root: &RecordKey, reach: Reach) -> bool {
        if *root == self.context.session.key {
            return false;
        }
        // For example, one run destroys `App` and `Network`. With `StackCatalog`, `App` ignores `Network`, which is
        // going away too. With `EveryRecord`, `Network` still counts as an owner, because it may retain its resources.
        match reach {
            Reach::StackCatalog => !self.is_destroyed_in_same_run(root),
            // `Run` does not get here, because `visit_stacks_of_run` handles it.
            Reach::EveryRecord | Reach::Run => true,
        }
    }

    pub(super) fn is_destroyed_in_same_run(&self, key: &RecordKey) -> bool {
        self.context.session.run.operation == RunOperation::Destroy && self.other_stacks_of_run.contains(key)
    }
}

/// Reads the saved records of another stack and its nested stacks, and merges them. Returns `None` if the stack has no
/// record.
pub(super) async fn read_with_nested_stacks(
    invocation: &Invocation,
    key: &RecordKey,
) -> Result<Option<Record>> {
    let no_journal_changes = &[];
    Ok(invocation.state.records().tree(key, no_journal_changes).await?.merged())
}
