//! Detects that the state record of a stack is *lost*: somebody has deleted it, damaged it, or replaced it with an old or foreign
//! copy. A plan from such a record would create duplicates or delete the wrong resources. `docs/reference/storage.md` has the rules.
//!
//! The check has two stages, so that a normal deploy costs only one listing. [`may_be_foreign_upload`] and [`Traces::contradict`]
//! look at what a run reads anyway. Only if one of them is suspicious does [`examine`] decide, from the S3 versions of
//! the record. `store/lost_records.rs` in `shared/aws` fetches these versions and calls it.
//!
//! For example, somebody deletes the `state.json` of a deployed stack. Its history entries and saved templates (its
//! *traces*) are still in the bucket, which is suspicious. The last S3 version of the record still has resources, so
//! the record is `Loss::Missing`.
//!
//! "The tool" is the separate npm tool `cdkd`, which may write and delete the same records legitimately.
//!
//! A record is *intact* if its checksum matches, which shows that cdkd wrote it last and nobody has edited it since.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::history::{self, Before, EntryKey, History};
use super::log::Log;
use crate::digest::Digest;
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::state::Record;
use crate::text::parse_time;
use crate::timestamp::Timestamp;

/// The longest expected delay between the timestamp in a record and the time at which S3 stores it.
const MAX_WRITE_DELAY: Duration = Duration::from_secs(1);
/// How far the clocks of two writers may differ.
const CLOCK_SKEW: Duration = Duration::from_mins(1);

/// What is wrong with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Loss {
    /// The record does not exist, although it should.
    Missing,
    Damaged,
    /// The record names another stack than its object key does.
    OfAnotherStack,
    /// The record is an outdated copy.
    Older,
}

impl Loss {
    /// Returns a sentence about the record of a stack.
    pub fn describe(self, key: &RecordKey) -> String {
        let problem = match self {
            Self::Missing => "is missing, although cdkd deployed the stack and did not remove it",
            Self::Damaged => "is damaged",
            Self::OfAnotherStack => "names another stack or region, so it may have been copied from there",
            Self::Older => "is older than the last version that cdkd wrote",
        };
        format!("the state record of {key} {problem}")
    }

    /// Returns the hint for the case that the bucket still has a version to restore.
    pub(crate) fn hint_to_restore(self, key: &RecordKey) -> String {
        let restore =
            format!("{} restores the last version that cdkd wrote", NextCommand::restore_state(key));
        match self {
            Self::Damaged => restore,
            Self::Missing => {
                format!("{restore}; if the stack is gone and cdkd should forget it, add `--accept`")
            }
            Self::OfAnotherStack | Self::Older => {
                format!(
                    "{restore}; to go on with the record that is in the bucket now instead, add `--accept` \
                 to that command"
                )
            }
        }
    }

    /// Returns the hint for the case that no version is left to restore.
    pub(crate) fn hint_to_accept(self, key: &RecordKey) -> String {
        let accept = NextCommand::accept_state(key);
        let without_copy = match self {
            Self::Missing => format!("to let cdkd forget the stack, run {accept}"),
            Self::Damaged => {
                format!("to let cdkd forget the stack, delete the record from the bucket, and run {accept}")
            }
            Self::OfAnotherStack | Self::Older => {
                format!("to go on with the record that is in the bucket now, run {accept}")
            }
        };
        format!(
            "the state bucket has no version of the record to restore, so only a backup can bring it back; {without_copy}"
        )
    }
}

/// How [`without_state_bucket`] begins, also in earlier versions of cdkd.
pub const STATE_BUCKET_DELETED: &str = "if the state bucket was deleted";

/// Says what to do if the state bucket does not exist.
pub fn without_state_bucket() -> String {
    format!(
        "{STATE_BUCKET_DELETED}, set the installation's parameter `StateBucket` to a backup of it. Without \
         a backup, {} creates an empty bucket. cdkd then knows none of your stacks, and each deploy creates \
         all resources of its stacks a second time",
        NextCommand::bootstrap(None)
    )
}

/// Returns what to do about a bucket that does not exist. The state bucket may have any name, so a bucket counts as the
/// state bucket unless it has the name of one of cdkd's other buckets.
pub fn missing_bucket_hint(bucket: &str) -> String {
    let purposes = ["runs", "uploads", "responses", "assets"];
    if purposes.iter().any(|purpose| bucket.starts_with(&format!("cdkd-{purpose}-"))) {
        return format!("run {} to create cdkd's buckets", NextCommand::bootstrap(None));
    }
    without_state_bucket()
}

/// A record that must not be used for planning.
#[derive(Clone, Debug, PartialEq)]
pub struct LostRecord {
    pub key: RecordKey,
    pub loss: Loss,
    /// The version that the bucket has now, or `None` if the record is missing.
    pub current: Option<StoredVersion>,
    /// The version that a restore brings back: the noncurrent version with the latest timestamp. It is `None` if the
    /// bucket has none, or, for `Loss::Older`, none that is newer than the current record.
    pub restorable_version: Option<Record>,
}

impl LostRecord {
    /// Returns the error with which a run is refused.
    pub fn to_error(&self) -> Error {
        let code = if self.loss == Loss::Damaged { Code::InvalidState } else { Code::StateRecordLost };
        Error::new(code, self.loss.describe(&self.key))
            .hint(self.hint())
            .detail("stack", self.key.stack.as_str())
            .detail("region", self.key.region.as_str())
    }

    /// Returns the hint, which depends on whether the bucket still has a version to restore.
    pub fn hint(&self) -> String {
        if self.restorable_version.is_some() {
            self.loss.hint_to_restore(&self.key)
        } else {
            self.loss.hint_to_accept(&self.key)
        }
    }

    /// Returns the record that the bucket has now, if that can be read.
    pub fn current_record(&self) -> Option<&Record> {
        self.current.as_ref()?.record()
    }
}

/// One version of the object with the record.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredVersion {
    pub etag: String,
    content: Content,
}

#[derive(Clone, Debug, PartialEq)]
enum Content {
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
    fn current_record(&self) -> Option<&Record> {
        self.current.as_ref()?.record()
    }

    /// Whether somebody has put back an earlier version. The current record then has the `ETag` or the timestamp of a
    /// noncurrent version. `written_at` is the timestamp in the current record.
    fn is_earlier_version_back(&self, written_at: Timestamp) -> bool {
        let mut earlier_records = self.earlier.iter().filter_map(StoredVersion::record);
        self.is_repeated || earlier_records.any(|earlier| earlier.written_at() == Some(written_at))
    }

    /// Returns the noncurrent version of this stack's record that has the latest timestamp in it. The order of S3 does
    /// not decide, because an old version that somebody has put back is new to S3, but keeps its timestamp.
    fn latest_noncurrent(&self, key: &RecordKey) -> Option<&Record> {
        // Of equal timestamps, `max_by_key` takes the last. With the oldest version first, that is the newest in S3.
        let records = self.earlier.iter().rev().filter_map(StoredVersion::record);
        records.filter(|record| record.belongs_to(key)).max_by_key(|record| record.written_at())
    }
}

/// The history entries, saved templates and markers that runs have left in the [folder](RecordKey::templates) of a stack. They show
/// that a record should exist, because a destroy or a release empties the folder before it deletes the record.
#[derive(Clone, Debug)]
pub struct Traces {
    key: RecordKey,
    prefix: String,
    history: History,
    /// The keys of all objects with the times at which they were written.
    objects: Vec<(String, Timestamp)>,
}

impl Traces {
    pub fn new(key: &RecordKey, prefix: &str, objects: Vec<(String, Timestamp)>) -> Self {
        let object_keys = objects.iter().map(|(object_key, _)| object_key.as_str());
        let history = history::from_object_keys(object_keys, prefix).remove(key).unwrap_or_default();
        Self { key: key.clone(), prefix: prefix.to_owned(), history, objects }
    }

    /// Whether the last deploy has failed. A failed deploy writes a marker into the folder, and the next successful one
    /// deletes it.
    pub fn has_failure_marker(&self) -> bool {
        let marker = history::failure_marker(&self.key, &self.prefix);
        self.objects.iter().any(|(object_key, _)| *object_key == marker)
    }

    /// Whether the traces suggest a lost record. They do if the folder has objects although the top-level stack has no
    /// record, or if a run has begun after the record was written. This is only a suspicion, because such a run may
    /// have ended without writing the record.
    pub fn contradict(&self, root_record: Option<&Record>) -> bool {
        match root_record {
            None => !self.objects.is_empty(),
            Some(record) => self.entry_after_record(record).is_some(),
        }
    }

    /// Whether [`examine`] needs the deploy log, to see if a run that the record does not reflect has completed.
    pub fn need_log(&self, versions: &Versions) -> bool {
        self.entry_with_unknown_revision(versions.current_record()).is_some()
    }

    /// Returns the last entry of the history, if its run has begun after the record was written.
    fn entry_after_record(&self, record: &Record) -> Option<&EntryKey> {
        let written_at = record.written_at()?;
        self.history.entries.last().filter(|entry| entry.time() > written_at)
    }

    /// Returns the last history entry, if its run has saved a revision that neither the record nor the history names.
    ///
    /// For example, a deploy saves revision B, and somebody then puts back the record that names revision A. But the
    /// bucket looks the same if the deploy has died between saving B and writing the record.
    fn entry_with_unknown_revision(&self, root_record: Option<&Record>) -> Option<&EntryKey> {
        let Self { key, prefix, .. } = self;
        let last_entry = match root_record {
            Some(record) => self.entry_after_record(record)?,
            None => self.history.entries.last()?,
        };

        // Each entry names the revision that the stack had before its run. So the revision of the last run is known
        // only if the record names it.
        let mut known_revisions: BTreeSet<String> =
            self.history.entries.iter().map(|entry| key.revision(prefix, &entry.before)).collect();
        if let Some(revision) = root_record.and_then(recorded_revision) {
            known_revisions.insert(key.revision(prefix, &revision));
        }

        let revisions_folder = format!("{}revisions/", key.templates(prefix));
        for (object_key, stored_at) in &self.objects {
            let is_unknown_revision =
                object_key.starts_with(&revisions_folder) && !known_revisions.contains(object_key);
            // S3 reports its times in whole seconds.
            let is_saved_since_last_run_began = stored_at.as_secs() >= last_entry.time().as_secs();
            if is_unknown_revision && is_saved_since_last_run_began {
                return Some(last_entry);
            }
        }
        None
    }

    /// Whether the traces alone prove that cdkd has written a record after `root_record`. This decides when the bucket
    /// has no newer S3 version. `root_record` is the current record of the top-level stack, or `None` if it is missing.
    fn prove_later_record(&self, root_record: Option<&Record>, log: Option<&Log>) -> bool {
        // A run that has completed did not die after it saved its revision, so it has also written the record.
        if let Some(entry) = self.entry_with_unknown_revision(root_record)
            && let Some(log) = log
            && let Some(run) = log.run_of(entry)
            && log.is_marked_complete(run)
        {
            return true;
        }

        // A failed deploy leaves a record, so its marker proves that there was one.
        let Some(record) = root_record else { return self.has_failure_marker() };
        let Some(entry) = self.entry_after_record(record) else { return false };

        // The entry names the revision that its run has found in the record. For example, the run has found revision B,
        // but the current record is older than the run and names revision A. So the record that named B is lost.
        match &entry.before {
            Before::Revision(revision) => recorded_revision(record).as_ref() != Some(revision),
            // The entry names no revision with which the record could be compared.
            Before::New | Before::Other => false,
        }
    }
}

/// Returns the digest of the revision that a record names.
fn recorded_revision(record: &Record) -> Option<Digest> {
    record.deploy()?.revision
}

/// Whether somebody other than cdkd may have uploaded a record. `stored_at` is S3's `LastModified`, and `has_nonce` says whether
/// the object has the metadata that cdkd writes. A copy that was put back is stored later than the timestamp in it says.
pub fn may_be_foreign_upload(
    key: &RecordKey,
    record: &Record,
    stored_at: Timestamp,
    has_nonce: bool,
) -> bool {
    if !record.belongs_to(key) {
        return true;
    }

    let is_late = record.written_at().is_some_and(|written_at| stored_at > written_at + MAX_WRITE_DELAY);
    let may_be_uploaded_by_others = is_late || !has_nonce;
    // Only cdkd writes the section `deploy`. A record without that section is the tool's own, and so is not suspicious.
    may_be_uploaded_by_others && record.deploy().is_some()
}

/// The evidence that a stack should have a record.
#[derive(Clone, Copy, Debug)]
pub enum Evidence<'e> {
    /// The stack is not nested. `log` is set if the traces [need it](Traces::need_log).
    OfRoot { traces: &'e Traces, log: Option<&'e Log> },
    /// The stack is nested, and the record of its parent lists it. `is_deployed_by_cdkd` says whether the record of the
    /// top-level stack is intact.
    OfParent { is_deployed_by_cdkd: bool },
    /// The caller has only the S3 versions. A record that does not exist then never counts as missing.
    None,
}

/// Decides whether a record is lost. It returns `None` if nothing is wrong with the record, or with its absence.
pub fn examine(key: &RecordKey, versions: Versions, evidence: Evidence<'_>) -> Option<LostRecord> {
    let latest_noncurrent = versions.latest_noncurrent(key);
    let loss = find_loss(key, &versions, latest_noncurrent, evidence)?;

    let restorable = match versions.current_record() {
        // An outdated record is only worth replacing with a version that is newer.
        Some(current) if loss == Loss::Older => {
            latest_noncurrent.filter(|last| last.written_at() > current.written_at())
        }
        _ => latest_noncurrent,
    };
    let restorable_version = restorable.cloned();
    Some(LostRecord { key: key.clone(), loss, current: versions.current, restorable_version })
}

/// Returns what is wrong with the current version, if anything. `latest_noncurrent` is the noncurrent version with the
/// latest timestamp.
fn find_loss(
    key: &RecordKey,
    versions: &Versions,
    latest_noncurrent: Option<&Record>,
    evidence: Evidence<'_>,
) -> Option<Loss> {
    let Some(current) = &versions.current else {
        return is_missing(versions, latest_noncurrent, evidence).then_some(Loss::Missing);
    };
    let record = match &current.content {
        Content::Record(record) => record,
        Content::Damaged => return Some(Loss::Damaged),
        // cdkd cannot judge such a record, and never overwrites a format that it does not know.
        Content::OfNewerTool => return None,
    };

    if !record.belongs_to(key) {
        Some(Loss::OfAnotherStack)
    } else if is_emptied(record, latest_noncurrent) {
        Some(Loss::Damaged)
    } else if is_older(record, versions, latest_noncurrent, evidence) {
        Some(Loss::Older)
    } else {
        None
    }
}

/// Whether somebody has edited all resources out of the record that cdkd wrote last. Such an edit breaks the checksum,
/// but keeps the timestamp. A tool that removes the resources on purpose renews the timestamp.
fn is_emptied(record: &Record, latest_noncurrent: Option<&Record>) -> bool {
    let Some(last_version) = latest_noncurrent else { return false };
    let is_edit_of_last =
        last_version.is_intact() && !record.is_intact() && last_version.written_at() == record.written_at();

    is_edit_of_last && record.is_empty() && !last_version.is_empty()
}

/// Whether a record that does not exist should exist.
fn is_missing(versions: &Versions, latest_noncurrent: Option<&Record>, evidence: Evidence<'_>) -> bool {
    // The record is not lost if the tool has destroyed the stack. If the last version has a newer format, cdkd cannot
    // tell whether the delete was intended.
    let has_newer_format = |version: &StoredVersion| version.content == Content::OfNewerTool;
    if versions.is_removed_by_tool() || versions.earlier.first().is_some_and(has_newer_format) {
        return false;
    }

    // cdkd deletes a record only if it is empty, if the stack was never deployed, or if its resources have moved to
    // other stacks. The record is lost if the evidence rules these cases out.
    match (evidence, latest_noncurrent) {
        (Evidence::None, _) => false,
        // The parent still lists this nested stack. Only an empty last version shows that the delete was intended.
        (Evidence::OfParent { is_deployed_by_cdkd }, last_version) => {
            is_deployed_by_cdkd && !last_version.is_some_and(Record::is_empty)
        }
        // No version of the record is left, as in a copy of the bucket, so only the traces can show that it existed.
        (Evidence::OfRoot { traces, log }, None) => {
            let missing_record = None;
            traces.prove_later_record(missing_record, log)
        }
        (Evidence::OfRoot { traces, .. }, Some(last_version)) => {
            // A destroy or a release empties the folder of the traces before it deletes the record.
            let is_folder_emptied = traces.objects.is_empty();
            !is_folder_emptied && !last_version.is_empty() && is_meant_to_stay(last_version, traces)
        }
    }
}

/// Whether cdkd had to keep a record: the last deploy has failed, or the stack is deployed and is not being removed.
fn is_meant_to_stay(record: &Record, traces: &Traces) -> bool {
    let Some(deploy) = record.deploy() else { return false };
    if traces.has_failure_marker() {
        return true;
    }
    // A stack is dissolving while cdkd removes it, because it has left its app or its resources have moved to other
    // stacks.
    deploy.deployed && !deploy.is_dissolving
}

/// Whether the current record is an outdated copy.
fn is_older(
    record: &Record,
    versions: &Versions,
    latest_noncurrent: Option<&Record>,
    evidence: Evidence<'_>,
) -> bool {
    let Some(written_at) = record.written_at() else { return false };

    if let Some(latest_noncurrent) = latest_noncurrent
        && let Some(noncurrent_written_at) = latest_noncurrent.written_at()
        && noncurrent_written_at > written_at
    {
        // An earlier timestamp alone proves nothing, because the writer may have a slow clock. The record is outdated
        // only if it repeats an earlier version, or if cdkd wrote it and the gap is too large for clock skew.
        let exceeds_clock_skew = noncurrent_written_at > written_at + CLOCK_SKEW;
        let is_behind =
            versions.is_earlier_version_back(written_at) || (exceeds_clock_skew && record.is_intact());
        // An old copy does no harm if it differs from the latest version only in its last write.
        return is_behind && !latest_noncurrent.has_same_content(record);
    }

    // No version is newer than the record. But newer versions may have been deleted, or a copy of the bucket may lack
    // them, so the traces decide.
    match evidence {
        Evidence::OfRoot { traces, log } => {
            record.is_intact() && traces.prove_later_record(Some(record), log)
        }
        Evidence::OfParent { .. } | Evidence::None => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::revision::history::RunKind;
    use crate::revision::log::completion_marker;

    const HOUR: i64 = 3_600_000;

    fn key() -> RecordKey {
        RecordKey::parse("Prod", "eu-west-1").unwrap()
    }

    fn digest(hour: i64) -> Digest {
        Digest::compute(&hour.to_be_bytes())
    }

    /// Returns the record that cdkd has written at the end of the deploy of that hour.
    fn written(hour: i64) -> Value {
        let table = json!({ "physicalId": format!("table-{hour}"), "resourceType": "AWS::DynamoDB::Table" });
        sealed(json!({
            "version": 9, "stackName": "Prod", "region": "eu-west-1", "resources": { "Table": table }, "outputs": {},
            "deploy": { "stackId": "id", "deployed": true, "revision": digest(hour) }, "lastModified": hour * HOUR + 9000,
        }))
    }

    fn sealed(mut document: Value) -> Value {
        let record = Record::parse(document.to_string().as_bytes(), &key()).unwrap();
        document["checksum"] = json!(record.expected_checksum());
        document
    }

    fn edited(mut document: Value, field: &str, value: Value) -> Value {
        document[field] = value;
        document
    }

    /// Returns the traces of the deploys of the first hours, and their log.
    fn deployed(hours: i64) -> (Traces, Log) {
        let mut objects = Vec::new();
        let mut markers = Vec::new();
        for hour in 1..=hours {
            let before = if hour == 1 { Before::New } else { Before::Revision(digest(hour - 1)) };
            let entry =
                EntryKey { at: hour * HOUR, occasion: RunKind::Deploy, before, run: format!("run-{hour}") };
            let ended = Timestamp::from_millis(hour * HOUR + 9000);
            objects.push((entry.object_key(&key(), "p"), entry.time()));
            objects.push((key().revision("p", &digest(hour)), ended));
            markers.push(completion_marker("p", &entry.run, ended));
        }

        let object_keys =
            objects.iter().map(|(object_key, _)| object_key).chain(&markers).map(String::as_str);
        let log = Log::from_object_keys(object_keys, "p");
        (Traces::new(&key(), "p", objects), log)
    }

    /// The versions are given with the oldest first. `null` stands for a delete marker at the end.
    fn versions(all: &[Value]) -> Versions {
        let version = |document: &Value| {
            let body = document.to_string();
            StoredVersion::parse(&key(), Digest::compute(body.as_bytes()).to_string(), body.as_bytes())
        };
        let (last, earlier) = all.split_last().unwrap();
        Versions {
            current: (!last.is_null()).then(|| version(last)),
            earlier: earlier.iter().rev().map(version).collect(),
            is_repeated: earlier.contains(last),
            removed_by_tool_at: None,
        }
    }

    /// Returns the loss, and the hour of the version that would be restored.
    fn verdict(versions: Versions, (traces, log): &(Traces, Log)) -> Option<(Loss, Option<i64>)> {
        let log = traces.need_log(&versions).then_some(log);
        let lost = examine(&key(), versions, Evidence::OfRoot { traces, log })?;
        Some((
            lost.loss,
            lost.restorable_version.map(|record| record.written_at().unwrap().as_millis() / HOUR),
        ))
    }

    #[test]
    fn a_record_that_is_not_the_last_one_is_lost_and_the_last_one_is_found() {
        let [first, second, third] = [1, 2, 3].map(written);
        let of_dev = edited(written(9), "stackName", json!("Dev"));
        let of_other_region = edited(written(9), "region", json!("us-east-1"));
        let old_and_edited = edited(written(1), "outputs", json!({ "A": "a" }));

        for (later, expected) in [
            (vec![Value::Null], Loss::Missing),
            (vec![json!("cut off")], Loss::Damaged),
            (vec![edited(written(3), "resources", json!({}))], Loss::Damaged),
            (vec![of_dev.clone()], Loss::OfAnotherStack),
            (vec![of_other_region], Loss::OfAnotherStack),
            (vec![second.clone()], Loss::Older),
            (vec![old_and_edited], Loss::Older),
            (vec![first.clone(), second.clone()], Loss::Older),
            (vec![first.clone(), of_dev, Value::Null], Loss::Missing),
        ] {
            let all = [vec![first.clone(), second.clone(), third.clone()], later].concat();
            assert_eq!(verdict(versions(&all), &deployed(3)), Some((expected, Some(3))), "{all:?}");
        }
    }

    #[test]
    fn what_people_and_the_command_line_tool_write_is_not_lost() {
        let by_person = edited(written(2), "outputs", json!({ "A": "a" }));
        let with_slow_clock = edited(by_person.clone(), "lastModified", json!(HOUR + 5));
        let by_newer_tool = edited(written(3), "version", json!(12));
        let orphaned_by_tool = edited(written(3), "resources", json!({}));

        for later in [
            vec![],
            vec![by_person],
            vec![with_slow_clock],
            vec![orphaned_by_tool],
            vec![by_newer_tool.clone()],
            vec![by_newer_tool, Value::Null],
            vec![written(1), written(2)],
        ] {
            let all = [vec![written(1), written(2)], later].concat();
            assert_eq!(verdict(versions(&all), &deployed(2)), None, "{all:?}");
        }

        let locked_at = |hour: i64| Versions {
            removed_by_tool_at: Some(Timestamp::from_millis(hour * HOUR)),
            ..versions(&[written(1), Value::Null])
        };
        assert_eq!(verdict(locked_at(2), &deployed(1)), None);
        assert!(verdict(locked_at(0), &deployed(1)).is_some(), "cdkd has deployed the stack since");

        assert!(is_lock_for_removal(br#"{"operation": "destroy"}"#));
        assert!(!is_lock_for_removal(br#"{"operation": "deploy"}"#));
        assert!(!is_lock_for_removal(br#"{"operation": "destroy", "execution": "of cdkd"}"#));
    }

    #[test]
    fn only_a_successful_destroy_at_the_end_of_the_tools_log_explains_a_missing_record() {
        let run = |command: &str, result: &str| json!({ "command": command, "result": result, "finishedAt": "1970-01-01T02:00:00.000Z" });
        let time = |runs: Value| destroyed_at(json!({ "runs": runs }).to_string().as_bytes());
        let destroy = run("destroy", "SUCCEEDED");
        let deploy = run("deploy", "SUCCEEDED");

        assert_eq!(time(json!([destroy, deploy])), Some(Timestamp::from_millis(2 * HOUR)));
        assert_eq!(time(json!([deploy, destroy])), None);
        assert_eq!(time(json!([run("destroy", "FAILED")])), None);
        assert_eq!(time(json!([])), None);
    }

    #[test]
    fn what_cdkd_has_removed_is_not_lost() {
        let destroyed = (Traces::new(&key(), "p", Vec::new()), Log::default());
        assert_eq!(verdict(versions(&[written(1), Value::Null]), &destroyed), None);

        let pruned = edited(written(2), "resources", json!({}));
        let dissolved =
            edited(written(2), "deploy", json!({ "stackId": "id", "deployed": true, "dissolving": true }));
        let never_deployed = edited(written(2), "deploy", json!({ "stackId": "id" }));
        for last in [pruned, dissolved, never_deployed] {
            assert_eq!(verdict(versions(&[written(1), last, Value::Null]), &deployed(2)), None);
        }
    }

    #[test]
    fn without_the_later_versions_the_history_tells() {
        assert_eq!(verdict(versions(&[Value::Null]), &deployed(1)), Some((Loss::Missing, None)));
        assert_eq!(verdict(versions(&[written(1)]), &deployed(2)), Some((Loss::Older, None)));
        assert_eq!(verdict(versions(&[written(1), written(2)]), &deployed(4)), Some((Loss::Older, None)));

        // The run has died between the writes of its revision and of the record.
        for (all, hours) in [(vec![Value::Null], 1), (vec![written(1)], 2)] {
            assert_eq!(verdict(versions(&all), &(deployed(hours).0, Log::default())), None);
        }
    }

    #[test]
    fn only_a_record_that_was_stored_late_or_by_others_is_doubtful() {
        let record = Record::parse(written(1).to_string().as_bytes(), &key()).unwrap();
        let at = record.written_at().unwrap();

        assert!(!may_be_foreign_upload(&key(), &record, at, true));
        assert!(may_be_foreign_upload(&key(), &record, at, false));
        assert!(may_be_foreign_upload(&key(), &record, at + Duration::from_secs(2), true));
        assert!(may_be_foreign_upload(&RecordKey::parse("Dev", "eu-west-1").unwrap(), &record, at, true));

        assert!(!deployed(1).0.contradict(Some(&record)));
        assert!(deployed(2).0.contradict(Some(&record)) && deployed(1).0.contradict(None));
    }
}
