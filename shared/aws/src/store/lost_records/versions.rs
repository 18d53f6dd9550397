//! Reads the S3 versions of a record, and the evidence that the npm tool `cdkd` has destroyed its stack. Start at `read_versions`.

use cdkd_core::name::RecordKey;
use cdkd_core::revision::lost::{self, StoredVersion, Versions};
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use super::LostRecords;
use crate::tasks::{UNLIMITED, try_concurrently};

/// How many of the earlier versions of a record are read. The lifecycle rule of the bucket keeps as many.
const MAX_EARLIER_VERSIONS: usize = 10;

impl LostRecords<'_> {
    /// Reads the current S3 version of a record, and the latest ones before it.
    pub(super) async fn read_versions(self, key: &RecordKey) -> Result<Versions> {
        let listed = self.latest_versions(&key.state(&self.state.settings.prefix)).await?;
        let current = listed.iter().find(|object| object.current);
        let earlier: Vec<&StoredObject> = listed.iter().filter(|object| !object.current).collect();

        let mut to_read: Vec<&StoredObject> = current.into_iter().collect();
        to_read.extend(earlier.iter().copied().take(MAX_EARLIER_VERSIONS));
        let reads = to_read.into_iter().map(|object| self.read_version(key, object));
        let mut versions = try_concurrently(UNLIMITED, reads).await?.into_iter();

        let Some(current) = current else {
            // The record is missing. Only in this case does it matter whether the tool has destroyed the stack.
            return Ok(Versions {
                current: None,
                earlier: versions.flatten().collect(),
                is_repeated: false,
                removed_by_tool_at: self.removed_by_tool_at(key).await?,
            });
        };

        // The current version was read first. If it is gone, somebody has changed the record since the listing.
        let Some(current_version) = versions.next().flatten() else {
            let message = format!("the state of {key} was replaced while it was being read");
            return Err(Error::new(Code::ServiceUnavailable, message).hint("try it again"));
        };
        // Equal `ETag`s mean equal content: somebody has copied an old version back over the record.
        let is_repeated = earlier.iter().any(|object| object.etag == current.etag);
        Ok(Versions {
            current: Some(current_version),
            earlier: versions.flatten().collect(),
            is_repeated,
            removed_by_tool_at: None,
        })
    }

    /// Reads one S3 version of a record. Returns `None` if it was deleted since the listing.
    async fn read_version(self, key: &RecordKey, listed: &StoredObject) -> Result<Option<StoredVersion>> {
        let bucket = &self.state.settings.state_bucket;
        let version_id = listed.version.as_deref().unwrap_or_default();
        let found = self.state.aws.store.get_listed_version(bucket, &listed.key, version_id).await?;
        Ok(found.map(|object| StoredVersion::parse(key, object.etag, &object.body)))
    }

    /// Lists the latest S3 versions of one object, the newest first. It reads only the first page of the listing. The
    /// prefix is the object's key and not its folder, so that versions of the lock cannot push those of the record off
    /// that page.
    async fn latest_versions(self, object_key: &str) -> Result<Vec<StoredObject>> {
        let bucket = &self.state.settings.state_bucket;
        let from_the_start = None;
        let page = self.state.aws.store.list_versions(bucket, object_key, from_the_start).await?;
        Ok(page.versions.into_iter().filter(|object| object.key == object_key).collect())
    }

    /// Returns when the tool last destroyed the stack, or `None` if neither its log nor its locks show a destroy.
    async fn removed_by_tool_at(self, key: &RecordKey) -> Result<Option<Timestamp>> {
        let settings = &self.state.settings;
        let log_key = format!("{}/{}/{}/{}", settings.prefix, key.stack, key.region, lost::LOG_OF_TOOL);

        let (log, locked_at) = futures::try_join!(
            self.state.aws.store.get(&settings.state_bucket, &log_key),
            self.locked_for_removal_at(key)
        )?;
        // The tool's log and the old versions of the lock may each show a removal. The later time counts.
        let destroyed_at = log.and_then(|log| lost::destroyed_at(&log.body));
        Ok(destroyed_at.max(locked_at))
    }

    /// Returns when the tool last locked the stack for a destroy, according to the old S3 versions of the lock.
    async fn locked_for_removal_at(self, key: &RecordKey) -> Result<Option<Timestamp>> {
        let bucket = &self.state.settings.state_bucket;
        let locks = self.latest_versions(&key.lock(&self.state.settings.prefix)).await?;

        for lock in locks.iter().filter(|lock| !lock.current).take(MAX_EARLIER_VERSIONS) {
            let version = lock.version.as_deref().unwrap_or_default();
            let found = self.state.aws.store.get_listed_version(bucket, &lock.key, version).await?;
            if found.is_some_and(|object| lost::is_lock_for_removal(&object.body)) {
                return Ok(Some(lock.modified));
            }
        }
        Ok(None)
    }
}
