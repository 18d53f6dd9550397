//! Reads, writes and deletes the [revisions](cdkd_core::revision) and the history of one stack in the state bucket.
//!
//! A *revision* has the templates and settings from which a stack was deployed, and is stored under its digest. The
//! state record names the current revision. The *history* has an entry for each recent deploy, which names the revision
//! before that deploy, so that a rollback can return to it.
//!
//! Earlier releases of cdkd stored no revision, but a separate *template* for each stack and nested stack. A failed
//! deploy stores the templates that it has attempted. This module also lists and deletes both kinds of templates.
//!
//! The stack's own folder, `cdkd-templates/{prefix}/{stack}/{region}/`, has these objects:
//!
//! ```text
//! revisions/{digest}.json
//! history/{time}~{occasion}~{revision before}~{run}.json    an entry
//! history/trimmed.json                                      the trimmed marker: older entries have been deleted
//! history/failed.json                                       the failure marker: the last deploy has failed
//! template.json                                             the template of an earlier release
//! ```
//!
//! A *version* here is always an S3 version of an object. To clean up, a caller lists the versions (`list`), selects
//! those that nothing needs (`obsolete`), and deletes them (`delete`).

use std::collections::BTreeMap;

use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::digest::Digest;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::{self, EntryKey, History};
use cdkd_core::revision::{self, EncodedRevision, Revision, RevisionSource};
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::scrub::inventory::{Kind, StoredObject};
use cdkd_core::state::Record;
use cdkd_core::state::stack_records::StackRecords;
use cdkd_core::{Code, Error, Result, format};

use crate::store::state::StateBucket;
use crate::store::{Condition, Store};
use crate::tasks::{UNLIMITED, try_concurrently};

/// The revisions of one stack, and the templates that are kept beside them.
#[derive(Clone, Copy)]
pub struct Revisions<'a> {
    store: &'a Store,
    bucket: &'a str,
    prefix: &'a str,
    key: &'a RecordKey,
    /// How many revisions the stack keeps for rollbacks, including the current revision.
    max_kept: usize,
}

/// The objects that have been read, by their keys.
pub type Fetched = BTreeMap<String, Vec<u8>>;

impl StateBucket {
    pub fn revisions<'a>(&'a self, key: &'a RecordKey) -> Revisions<'a> {
        let bucket = &self.settings.state_bucket;
        let prefix = &self.settings.prefix;
        Revisions { store: &self.aws.store, bucket, prefix, key, max_kept: self.settings.kept_revisions }
    }
}

impl<'a> Revisions<'a> {
    /// Returns where the current revision is stored, according to the records of the stack and its nested stacks.
    pub fn source<'r>(
        self,
        records: impl IntoIterator<Item = (&'r StackPath, &'r Record)>,
    ) -> RevisionSource {
        RevisionSource::from_records(self.key, self.prefix, records)
    }

    /// Fetches a revision while the caller is still reading the record. `hint` is the digest that the record named when
    /// the stack was locked. The caller passes the result to `read`, which fetches the right revision if the hint was
    /// wrong or `None`.
    pub async fn read_ahead(self, hint: Option<&Digest>) -> Result<Fetched> {
        self.fetch(hint.map(|digest| self.key.revision(self.prefix, digest))).await
    }

    /// Reads the revision of the stack. `fetched` is what was read ahead.
    ///
    /// Fails as [`RevisionSource::read`].
    pub fn read(self, source: &'a RevisionSource, mut fetched: Fetched) -> Pending<'a, Result<Revision>> {
        Box::pin(async move {
            let mut object_keys = source.object_keys();
            object_keys.retain(|object_key| !fetched.contains_key(object_key));
            fetched.extend(self.fetch(object_keys).await?);
            source.read(&fetched)
        })
    }

    /// Does the same as [`Self::read`], but returns `None` if the stack has no revision, or the stored one does not
    /// match its record.
    pub async fn read_if_any(self, source: &'a RevisionSource, fetched: Fetched) -> Result<Option<Revision>> {
        match self.read(source, fetched).await {
            Err(error) if revision::means_no_usable_revision(&error) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Returns the CDK construct paths of the resources by their addresses. The paths only make a report easier to
    /// read. So if the revision cannot be read, this returns an empty map instead of an error.
    pub async fn construct_paths(self, source: &'a RevisionSource) -> BTreeMap<ResourceAddress, String> {
        let nothing_read_ahead = Fetched::new();
        self.read(source, nothing_read_ahead).await.map_or_default(|revision| revision.construct_paths())
    }

    /// Reads objects of the state bucket. Missing ones are left out.
    async fn fetch(self, object_keys: impl IntoIterator<Item = String>) -> Result<Fetched> {
        let reads = object_keys.into_iter().map(|object_key| async move {
            let object = self.store.get(self.bucket, &object_key).await?;
            Ok::<_, Error>(object.map(|object| (object_key, object.body)))
        });
        Ok(try_concurrently(UNLIMITED, reads).await?.into_iter().flatten().collect())
    }

    /// Writes a revision. That has no effect until a record names it.
    pub async fn write(self, revision: &EncodedRevision) -> Result<()> {
        let object_key = self.key.revision(self.prefix, &revision.digest);
        self.store.put(self.bucket, &object_key, revision.body.clone(), Condition::Always).await.map(drop)
    }

    /// Lists all S3 versions in the stack's own folder: its revisions, its templates and its history.
    pub fn list(self) -> Pending<'a, Result<Vec<StoredObject>>> {
        Box::pin(self.list_folder(self.key.templates(self.prefix)))
    }

    /// Lists all versions of the templates of nested stacks.
    pub async fn list_nested(self) -> Result<Vec<StoredObject>> {
        let mut listed = self.list_folder(self.key.nested_templates(self.prefix)).await?;
        // The listed prefix ends before the region, so it also covers nested stacks in other regions.
        listed.retain(|object| match Kind::classify(&object.key, self.prefix) {
            Some(Kind::Template(nested_stack)) => nested_stack.region == self.key.region,
            _ => false,
        });
        Ok(listed)
    }

    /// Returns the results of [`Self::list`] and [`Self::list_nested`] together.
    pub async fn list_all(self) -> Result<Vec<StoredObject>> {
        futures::try_join!(self.list(), self.list_nested()).map(|(own, nested)| [own, nested].concat())
    }

    async fn list_folder(self, folder: String) -> Result<Vec<StoredObject>> {
        let mut found = Vec::new();
        self.store.all_versions(self.bucket, &folder, |object| found.push(object)).await?;
        Ok(found)
    }

    /// Returns the history that the current versions among `listed` show.
    fn history_in(self, listed: &[StoredObject]) -> History {
        let current_keys = listed.iter().filter(|object| object.current).map(|object| object.key.as_str());
        history::from_object_keys(current_keys, self.prefix).remove(self.key).unwrap_or_default()
    }

    /// Returns the `listed` versions that neither the records nor the history need any more. It deletes nothing.
    ///
    /// It may write one object. When entries of the history expire for the first time, it writes the *trimmed* marker,
    /// which says that the oldest remaining entry is not the stack's first deploy.
    pub async fn obsolete(
        self,
        mut listed: Vec<StoredObject>,
        records: &StackRecords,
    ) -> Result<Vec<StoredObject>> {
        let history = self.history_in(&listed);

        // Revisions are counted back from the current revision. If the record names none, no entry expires.
        let (expired_entries, kept_entries) = match records.revision() {
            Some(digest) => history.split_expired(&digest, self.max_kept),
            None => (&[][..], &history.entries[..]),
        };
        if !expired_entries.is_empty() && !history.is_trimmed {
            let marker = history::trimmed_marker(self.key, self.prefix);
            self.store.put(self.bucket, &marker, b"{}".to_vec(), Condition::Always).await?;
        }

        let expired_keys: Vec<String> =
            expired_entries.iter().map(|entry| entry.object_key(self.key, self.prefix)).collect();

        let is_obsolete = |object: &StoredObject| {
            // Old S3 versions are always obsolete.
            if !object.current {
                return true;
            }
            if self.is_needed_by_history(&object.key, kept_entries, &expired_keys) {
                return false;
            }
            revision::is_obsolete(records, self.prefix, &object.key)
        };
        listed.retain(is_obsolete);
        Ok(listed)
    }

    /// Whether an object belongs to the history and has not expired, or is a revision that a kept entry names. A
    /// rollback of that entry's run would deploy the revision again.
    fn is_needed_by_history(
        self,
        object_key: &str,
        kept_entries: &[EntryKey],
        expired_keys: &[String],
    ) -> bool {
        let is_part_of_history = history::stack_and_object_name(object_key, self.prefix).is_some();
        if is_part_of_history {
            return !expired_keys.iter().any(|expired_key| expired_key == object_key);
        }
        kept_entries.iter().any(|entry| self.key.revision(self.prefix, &entry.before) == object_key)
    }

    /// Deletes the revisions and templates of a stack that is gone after a deploy. For example, the deploy has pruned
    /// the stack, or the stack's first deploy has failed and left no resources.
    ///
    /// A rollback may have to bring the stack back, so the history and the revisions that it names are kept. The
    /// exception is a history in which each run found the stack new. It has nothing to return to, and is deleted too.
    pub async fn delete_all_but_history(self) -> Result<()> {
        let mut to_delete = self.list_all().await?;
        let history = self.history_in(&to_delete);
        if history.was_deployed() {
            let mut kept_keys = vec![history::trimmed_marker(self.key, self.prefix)];
            for entry in &history.entries {
                kept_keys.extend([
                    entry.object_key(self.key, self.prefix),
                    self.key.revision(self.prefix, &entry.before),
                ]);
            }
            let is_kept = |object: &StoredObject| object.current && kept_keys.contains(&object.key);
            to_delete.retain(|object| !is_kept(object));
        }
        self.delete(&to_delete).await
    }

    /// Reads a revision that the history names. Returns `None` if it is no longer kept, or does not match its digest.
    pub async fn read_earlier(self, digest: &Digest) -> Result<Option<Revision>> {
        let object_key = self.key.revision(self.prefix, digest);
        let Some(object) = self.store.get(self.bucket, &object_key).await? else { return Ok(None) };
        if Digest::compute(&object.body) != *digest {
            return Ok(None);
        }
        format::read(&object.body).map(Some).map_err(|format_error| {
            format_error.into_error(&format!("`{object_key}`"), "roll back to another deploy")
        })
    }

    /// Like [`Self::construct_paths`], for the revision that the stack had before a run.
    pub async fn earlier_paths(self, digest: Option<&Digest>) -> BTreeMap<ResourceAddress, String> {
        let Some(digest) = digest else { return BTreeMap::new() };
        self.read_earlier(digest).await.ok().flatten().map_or_default(|revision| revision.construct_paths())
    }

    /// Lists the history. Its entries are known from their object keys alone, so none is read.
    pub async fn history(self) -> Result<History> {
        let listed = self.store.list(self.bucket, &history::folder(self.key, self.prefix)).await?;
        Ok(history::from_object_keys(listed.iter().map(|object| object.key.as_str()), self.prefix)
            .remove(self.key)
            .unwrap_or_default())
    }

    /// Writes an entry of the history.
    pub async fn write_entry(self, entry_key: &EntryKey, entry: &StoredEntry) -> Result<()> {
        let object_key = entry_key.object_key(self.key, self.prefix);
        self.store.put(self.bucket, &object_key, format::write(entry), Condition::Always).await.map(drop)
    }

    /// Marks the last entry of the history as rolled back, if that entry belongs to this run.
    pub async fn mark_rolled_back(self, run: &str) -> Result<()> {
        let Some(entry_key) = self.history().await?.entries.pop() else { return Ok(()) };
        if entry_key.run != run {
            return Ok(());
        }
        let entry = self.read_entry(&entry_key).await?;
        self.write_entry(&entry_key, &StoredEntry { is_rolled_back: true, ..entry }).await
    }

    /// Writes the marker that says that the last deploy has failed. The next successful deploy deletes it.
    pub async fn mark_failure(self) -> Result<()> {
        let marker = history::failure_marker(self.key, self.prefix);
        self.store.put(self.bucket, &marker, b"{}".to_vec(), Condition::Always).await.map(drop)
    }

    /// Deletes all versions of the marker that [`Self::mark_failure`] writes. This is for a deploy that had nothing to
    /// change. Other successful deploys delete the marker with the result of `obsolete_after_success`.
    pub async fn clear_failure(self) -> Result<()> {
        let marker = history::failure_marker(self.key, self.prefix);
        let keep_current = false;
        self.store.purge(self.bucket, &marker, keep_current).await
    }

    /// Returns the versions to delete after a successful deploy: the [obsolete](Self::obsolete) ones and the failure marker.
    pub async fn obsolete_after_success(
        self,
        mut listed: Vec<StoredObject>,
        records: &StackRecords,
    ) -> Result<Vec<StoredObject>> {
        let marker = history::failure_marker(self.key, self.prefix);
        let markers: Vec<StoredObject> = listed.extract_if(.., |object| object.key == marker).collect();
        Ok([self.obsolete(listed, records).await?, markers].concat())
    }

    /// Reads all entries of the history. The latest come last.
    pub async fn read_entries(self) -> Result<Vec<(EntryKey, StoredEntry)>> {
        const IN_FLIGHT: usize = 32;

        let keys = self.history().await?.entries;
        let entries = try_concurrently(IN_FLIGHT, keys.iter().map(|key| self.read_entry(key))).await?;
        Ok(keys.into_iter().zip(entries).collect())
    }

    /// Reads an entry that a listing has shown.
    pub async fn read_entry(self, entry_key: &EntryKey) -> Result<StoredEntry> {
        let object_key = entry_key.object_key(self.key, self.prefix);
        let Some(object) = self.store.get(self.bucket, &object_key).await? else {
            let message =
                format!("another run changed the history of {} while cdkd was reading it", self.key);
            return Err(Error::new(Code::PlanOutdated, message).hint("run the command again"));
        };
        format::read(&object.body).map_err(|format_error| {
            format_error.into_error(&format!("`{object_key}`"), "roll back to a later deploy")
        })
    }

    /// Deletes exactly the listed S3 versions, by their version ids. A later run may write the same key again, but that
    /// creates a new version, which a delayed request of this run cannot delete.
    pub async fn delete(self, listed: impl IntoIterator<Item = &StoredObject>) -> Result<()> {
        // Only the documents of runs have no version id, and they are not in this bucket.
        let versions =
            listed.into_iter().filter_map(|object| Some((object.key.clone(), object.version.clone()?)));
        self.store.remove_versions(self.bucket, &versions.collect::<Vec<_>>()).await
    }
}
