//! Overwrites a lost record, either to restore it or to note that it is missing on purpose. Start at [`LostRecords::replace`].

use cdkd_core::name::RecordKey;
use cdkd_core::revision::lost::{Loss, LostRecord};
use cdkd_core::revision::restore::RestoredRecord;
use cdkd_core::{Code, Error, Result};

use super::LostRecords;
use crate::store::{Condition, Written};
use crate::system;

impl LostRecords<'_> {
    /// Overwrites a lost record with `restored_record`. The caller must hold the lock of the stack.
    ///
    /// The user may instead accept that the stack is gone (`is_deleted_after_write`). Then an empty record is written
    /// and deleted again. It stays as an old S3 version, and tells later runs that the record is missing on purpose.
    pub async fn replace(self, lost: &LostRecord, restored_record: &RestoredRecord) -> Result<()> {
        let store = &self.state.aws.store;
        let bucket = &self.state.settings.state_bucket;
        let object_key = lost.key.state(&self.state.settings.prefix);

        let mut record = restored_record.record.clone();
        record.touch(system::now());
        let condition = match &lost.current {
            Some(current) => Condition::Matches(&current.etag),
            None => Condition::Absent,
        };
        let has_succeeded = match store.put(bucket, &object_key, record.to_bytes(), condition).await? {
            Written::Yes(etag) if restored_record.is_deleted_after_write => {
                self.unmark_deployed(&lost.key).await?;
                store.delete_matching(bucket, &object_key, &etag).await?
            }
            Written::Yes(_) => true,
            Written::ConditionFailed | Written::Gone => false,
        };
        if has_succeeded {
            return Ok(());
        }

        let message = format!("something else changed the state of {} while it was being restored", lost.key);
        Err(Error::new(Code::StateConflict, message).hint("run the command again"))
    }

    /// If the tool has destroyed the stack, this writes lasting evidence that the record is missing on purpose.
    ///
    /// So far, the only evidence may be an old S3 version of the tool's lock. cdkd removes all versions of the lock
    /// when it unlocks the stack. A later run would then take the record for lost.
    pub(crate) async fn note_removal_by_tool(self, key: &RecordKey) -> Result<()> {
        if !self.read_versions(key).await?.is_removed_by_tool() {
            return Ok(());
        }

        // This writes an empty record and deletes it again, so the version that cdkd wrote last has no resources.
        let removed =
            LostRecord { key: key.clone(), loss: Loss::Missing, current: None, restorable_version: None };
        // The closure is asked whether a resource is in another stack. An empty record has no resource to ask about.
        let empty_record = RestoredRecord::by_accepting_current(&removed, |_| false)?;
        self.replace(&removed, &empty_record).await
    }
}
