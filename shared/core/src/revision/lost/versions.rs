//! The S3 [`Versions`] of a state record, and the evidence that the npm tool `cdkd` has destroyed its stack.

use crate::error::Code;
use crate::name::RecordKey;
use crate::state::Record;
use crate::text::parse_time;
use crate::timestamp::Timestamp;

/// One version of the object with the record.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredVersion {
    pub etag: String,
    pub(super) content: Content,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Content {
    Record(Box<Record>),
    /// The record has a format version that this cdkd does not know.
    OfNewerTool,
    Damaged,
}

impl StoredVersion {
    pub fn parse(key: &RecordKey, etag: String, body: &[u8]) -> Self {
        let content = match Record::parse(body, key) {
            Ok(record) => Content::Record(Box::new(record)),
            Err(error) if error.code() == Code::UnsupportedStateVersion => Content::OfNewerTool,
            Err(_) => Content::Damaged,
        };
        Self { etag, content }
    }

    pub fn record(&self) -> Option<&Record> {
        match &self.content {
            Content::Record(record) => Some(record),
            Content::OfNewerTool | Content::Damaged => None,
        }
    }
}

/// The S3 versions of a record.
#[derive(Clone, Debug, Default)]
pub struct Versions {
    /// The version that the bucket has now, or `None` if the record does not exist.
    pub current: Option<StoredVersion>,
    /// The most recent noncurrent versions, the newest first.
    pub earlier: Vec<StoredVersion>,
    /// Whether any earlier version has the `ETag` of the current one, which shows that somebody has put an old version back.
    pub is_repeated: bool,
    /// When the tool last destroyed the stack, according to its [locks](is_lock_for_removal) or its [log](destroyed_at).
    pub removed_by_tool_at: Option<Timestamp>,
}

/// Whether an S3 version of a lock was written by the tool for a destroy. Only cdkd's own locks name an `execution`.
pub fn is_lock_for_removal(body: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(body)
        .is_ok_and(|lock| lock["execution"].is_null() && lock["operation"] == "destroy")
}

/// The index of the tool's runs, in the folder of a record.
pub const LOG_OF_TOOL: &str = "deployments/index.json";

/// Returns when the tool destroyed the stack, if that is the last run in its [log](LOG_OF_TOOL). Newer versions of
/// the tool purge their locks (go-to-k/cdkd pull request 2450), so the log is the only evidence of a destroy.
///
/// The log begins with the last run:
///
/// ```text
/// {"runs": [{"command": "destroy", "result": "SUCCEEDED", "finishedAt": "2025-01-01T02:00:00.000Z"}, …]}
/// ```
pub fn destroyed_at(log: &[u8]) -> Option<Timestamp> {
    let log: serde_json::Value = serde_json::from_slice(log).ok()?;
    let last_run = &log["runs"][0];
    if last_run["command"] != "destroy" || last_run["result"] != "SUCCEEDED" {
        return None;
    }
    parse_time(last_run["finishedAt"].as_str()?)
}

impl Versions {
    /// Whether the record is missing because the tool has destroyed the stack after cdkd last wrote the record. If no
    /// intact version is left, any destroy by the tool counts.
    pub fn is_removed_by_tool(&self) -> bool {
        if self.current.is_some() {
            return false;
        }
        let Some(removed_at) = self.removed_by_tool_at else { return false };

        let records = self.earlier.iter().filter_map(StoredVersion::record);
        let last_write = records.filter(|record| record.is_intact()).filter_map(Record::written_at).max();
        last_write.is_none_or(|written_at| removed_at.as_secs() >= written_at.as_secs())
    }

    /// Returns the record that the bucket has now, if that can be read.
    pub(super) fn current_record(&self) -> Option<&Record> {
        self.current.as_ref()?.record()
    }

    /// Whether somebody has put back an earlier version. The current record then has the `ETag` or the timestamp of a
    /// noncurrent version. `written_at` is the timestamp in the current record.
    pub(super) fn is_earlier_version_back(&self, written_at: Timestamp) -> bool {
        let mut earlier_records = self.earlier.iter().filter_map(StoredVersion::record);
        self.is_repeated || earlier_records.any(|earlier| earlier.written_at() == Some(written_at))
    }

    /// Returns the noncurrent version of this stack's record that has the latest timestamp in it. The order of S3 does
    /// not decide, because an old version that somebody has put back is new to S3, but keeps its timestamp.
    pub(super) fn latest_noncurrent(&self, key: &RecordKey) -> Option<&Record> {
        // Of equal timestamps, `max_by_key` takes the last. With the oldest version first, that is the newest in S3.
        let records = self.earlier.iter().rev().filter_map(StoredVersion::record);
        records.filter(|record| record.belongs_to(key)).max_by_key(|record| record.written_at())
    }
}
