//! Reads the [`Traces`] of a stack, which can show that its record is missing or outdated even if S3 has no other
//! version of it. Start at [`Traces::contradict`].

use std::collections::BTreeSet;

use super::Versions;
use crate::digest::Digest;
use crate::name::RecordKey;
use crate::revision::history::{self, Before, EntryKey, History};
use crate::revision::log::Log;
use crate::state::Record;
use crate::timestamp::Timestamp;

/// The history entries, saved templates and markers that runs have left in the [folder](RecordKey::templates) of a stack. They show
/// that a record should exist, because a destroy or a release empties the folder before it deletes the record.
#[derive(Clone, Debug)]
pub struct Traces {
    key: RecordKey,
    prefix: String,
    history: History,
    /// The keys of all objects with the times at which they were written.
    pub(super) objects: Vec<(String, Timestamp)>,
    /// Whether the folder is empty although the stack has its [`deployed_marker`]. The state bucket has then been
    /// emptied or replaced.
    pub is_wiped: bool,
}

/// The folder of the [`deployed_marker`]s in the runs bucket.
pub const DEPLOYED_MARKERS: &str = "deployed/";

/// Returns the key of the object that says that a stack is deployed. It is the only trace outside of the state bucket.
pub fn deployed_marker(key: &RecordKey) -> String {
    format!("{DEPLOYED_MARKERS}{}/{}/marker", key.stack, key.region)
}

impl Traces {
    pub fn new(key: &RecordKey, prefix: &str, objects: Vec<(String, Timestamp)>) -> Self {
        let object_keys = objects.iter().map(|(object_key, _)| object_key.as_str());
        let history = history::from_object_keys(object_keys, prefix).remove(key).unwrap_or_default();
        Self { key: key.clone(), prefix: prefix.to_owned(), history, objects, is_wiped: false }
    }

    /// Whether the folder of the stack has no objects.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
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
            None => !self.is_empty() || self.is_wiped,
            Some(record) => self.entry_after_record(record).is_some(),
        }
    }

    /// Whether [`examine`](super::examine) needs the deploy log, to see if a run that the record does not reflect has completed.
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
    pub(super) fn prove_later_record(&self, root_record: Option<&Record>, log: Option<&Log>) -> bool {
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
