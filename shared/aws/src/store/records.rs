//! Reads state records and locks from the state bucket. It never writes them.
//!
//! Each stack and each nested stack has its own record, at `{prefix}/{stack}/{region}/state.json`. A [`RecordTree`] has
//! the records of a stack and all its nested stacks. Format version 1 stored a record without the region in its key.
//! Such a *legacy* record is still found.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::Result;
use cdkd_core::address::StackPath;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{RecordKey, Region, StackName};
use cdkd_core::protocol::journal;
use cdkd_core::protocol::step::Seen;
use cdkd_core::revision::lost;
use cdkd_core::state::lock::Lock;
use cdkd_core::state::tree::{NESTED, merge};
use cdkd_core::state::{Change, Record, conversion};
use serde::Deserialize;

use crate::store::catalog::IN_FLIGHT;
use crate::store::state::StateBucket;
use crate::store::{Changed, Object};
use crate::tasks::concurrently;

/// A record that was read.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub record: Record,
    /// The `ETag` of `{prefix}/{stack}/{region}/state.json`, or `None` if a legacy record was read instead.
    pub etag: Option<String>,
    /// The `ETag` of the legacy record, if that was read. The next write moves the record to the key with the region.
    pub legacy_etag: Option<String>,
    /// Whether somebody other than cdkd may have uploaded this record, for example from a backup
    /// ([`lost::may_be_foreign_upload`]). Only the S3 versions can confirm that; `lost_records/` reads them.
    pub(crate) is_suspicious: bool,
}

/// The records of a stack and of its nested stacks by path, as they were read. The root has the empty path.
#[derive(Clone, Debug, Default)]
pub struct RecordTree(pub(crate) BTreeMap<StackPath, Loaded>);

impl RecordTree {
    /// Returns one record with the resource states of the root and of all nested stacks, or `None` if the root has no
    /// record.
    pub fn merged(&self) -> Option<Record> {
        let nested = self.nested().map(|(path, record)| (path.to_owned(), record.clone())).collect();
        self.0.get("").map(|root| merge(root.record.clone(), &nested))
    }

    /// Returns the record of the root as it is stored.
    pub fn root(&self) -> Option<&Record> {
        self.0.get("").map(|root| &root.record)
    }

    /// Whether one of the records may not be what cdkd wrote last, or lists a nested stack that has no record.
    pub(crate) fn is_suspicious(&self) -> bool {
        self.0
            .iter()
            .any(|(path, loaded)| loaded.is_suspicious || self.lacks_nested_record(path, &loaded.record))
    }

    /// Whether `parent`, the record at `path`, lists a nested stack that has no record in this tree.
    fn lacks_nested_record(&self, path: &StackPath, parent: &Record) -> bool {
        let mut nested_stacks = parent.resource_states().filter(|(_, state)| state.type_name() == NESTED);
        nested_stacks.any(|(logical_id, _)| !self.0.contains_key(&path.child(logical_id)))
    }

    /// Returns the records that the npm tool `cdkd` has written in a newer format, each with its key. They need a
    /// [`conversion`]. A nested stack comes before its parent, which is the order in which records are written.
    pub fn to_convert(&self, root: &RecordKey) -> Vec<(RecordKey, &Loaded)> {
        let in_newer_format = self.0.iter().rev().filter(|(_, loaded)| conversion::is_needed(&loaded.record));
        in_newer_format.map(|(path, loaded)| (path.record_key(root), loaded)).collect()
    }

    /// Returns all records with their paths.
    pub fn all(&self) -> impl Iterator<Item = (&StackPath, &Record)> {
        self.0.iter().map(|(path, loaded)| (path, &loaded.record))
    }

    /// Returns the records of the nested stacks with their paths.
    pub fn nested(&self) -> impl Iterator<Item = (&StackPath, &Record)> {
        self.all().filter(|(path, _)| !path.is_root())
    }
}

/// Reads records and locks. Records are written in a [`Session`](crate::store::stack::Session), under the lock of
/// the stack.
#[derive(Clone, Copy)]
pub struct Records<'a> {
    state: &'a StateBucket,
    /// This decides which format versions are accepted: see `StateBucket::records` and `other_records`.
    parse: fn(&[u8], &RecordKey) -> Result<Record>,
}

impl StateBucket {
    /// Returns a reader for the records of stacks that the run works on. Use `other_records` for all other stacks.
    pub fn records(&self) -> Records<'_> {
        Records { state: self, parse: Record::parse }
    }

    /// Returns a reader for stacks that the run only looks at, such as the producer of an import. Unlike `records`, it
    /// also accepts the newer format versions of the npm tool `cdkd`. A record that it returns must never be written
    /// back ([`Record::parse_read_only`]).
    pub fn other_records(&self) -> Records<'_> {
        Records { state: self, parse: Record::parse_read_only }
    }
}

impl Records<'_> {
    /// Reads an object of the state bucket.
    async fn get(self, object_key: &str) -> Result<Option<Object>> {
        self.state.aws.store.get(&self.state.settings.state_bucket, object_key).await
    }

    /// Reads the record of a stack. If there is none, looks where version 1 stored it.
    pub fn read<'f>(self, key: &'f RecordKey) -> Pending<'f, Result<Option<Loaded>>>
    where
        Self: 'f,
    {
        Box::pin(async move {
            let settings = &self.state.settings;
            let store = &self.state.aws.store;
            let bucket = &settings.state_bucket;
            let object_key = key.state(&settings.prefix);
            // After a 404, `Store::get` would list only this key. `get_version` lists nothing, so that a single listing
            // below can look for both this key and the legacy record.
            let current_version = None;
            let mut found = store.get_version(bucket, &object_key, current_version).await?;
            let mut listed = Vec::new();
            if found.is_none() {
                // Soon after versioning was enabled, S3 may answer 404 for a new record that it already lists
                // (requirement L17). `get` waits until such a record can be read.
                listed = store.list(bucket, &format!("{}/{}/", settings.prefix, key.stack)).await?;
                if listed.iter().any(|object| object.key == object_key) {
                    found = self.get(&object_key).await?;
                }
            }

            if let Some(object) = found {
                let record = (self.parse)(&object.body, key)?;
                // cdkd stores a nonce in the metadata of each object that it writes. An upload by hand has none.
                let has_nonce = object.nonce.is_some();
                let is_suspicious =
                    lost::may_be_foreign_upload(key, &record, object.last_modified, has_nonce);
                return Ok(Some(Loaded {
                    record,
                    etag: Some(object.etag),
                    legacy_etag: None,
                    is_suspicious,
                }));
            }

            let legacy_key = key.legacy_state(&settings.prefix);
            if listed.iter().any(|object| object.key == legacy_key) {
                return self.read_legacy(key, &legacy_key).await;
            }
            Ok(None)
        })
    }

    /// Reads a legacy record. Its object key has no region, so stacks of the same name in all regions would find it.
    /// Returns `None` unless the region inside the record is that of `key`.
    async fn read_legacy(self, key: &RecordKey, object_key: &str) -> Result<Option<Loaded>> {
        let Some(object) = self.get(object_key).await? else { return Ok(None) };
        let record = (self.parse)(&object.body, key)?;
        let is_in_region = record.region().is_some_and(|region| region == key.region);
        if !is_in_region {
            return Ok(None);
        }
        Ok(Some(Loaded { record, etag: None, legacy_etag: Some(object.etag), is_suspicious: false }))
    }

    /// Returns the region that the legacy record of a stack names. Returns `None` if there is no such record, or if it
    /// cannot be parsed or names no region.
    pub(crate) async fn region_of_legacy_record(self, stack: &StackName) -> Result<Option<Region>> {
        #[derive(Deserialize)]
        struct LegacyRecordRegion {
            region: Option<Region>,
        }
        let object_key = format!("{}/{stack}/state.json", self.state.settings.prefix);
        let Some(object) = self.get(&object_key).await? else { return Ok(None) };
        let Ok(record) = serde_json::from_slice::<LegacyRecordRegion>(&object.body) else { return Ok(None) };
        Ok(record.region)
    }

    /// Reads a record, unless it still has the `known_etag`. If that is `None`, the record is always read.
    pub(crate) async fn read_if_changed(self, key: &RecordKey, known_etag: Option<String>) -> Result<Seen> {
        let Some(etag) = known_etag else {
            let loaded = self.read(key).await?;
            return Ok(loaded.map_or(Seen::Gone, |loaded| Seen::Now(Box::new(loaded.record))));
        };
        let bucket = &self.state.settings.state_bucket;
        let object_key = key.state(&self.state.settings.prefix);
        Ok(match self.state.aws.store.get_if_changed(bucket, &object_key, &etag).await? {
            Changed::No => Seen::NotModified,
            Changed::Gone => Seen::Gone,
            Changed::Now(body) => Seen::Now(Box::new((self.parse)(&body, key)?)),
        })
    }

    /// Reads many records at the same time, and returns them in the order of the keys. Those that no longer
    /// exist are left out. If a record cannot be read, the caller gets the error and decides what it means.
    pub async fn read_all(self, keys: Vec<RecordKey>) -> Vec<(RecordKey, Result<Record>)> {
        let mut records = Vec::new();
        for (key, read) in self.load(keys).await {
            match read {
                Ok(Some(loaded)) => records.push((key, Ok(loaded.record))),
                Ok(None) => {}
                Err(error) => records.push((key, Err(error))),
            }
        }
        records
    }

    /// Reads records as [`Self::read_all`], but returns them with their `ETag`s, and also the keys of those
    /// that no longer exist.
    pub async fn load(self, keys: Vec<RecordKey>) -> Vec<(RecordKey, Result<Option<Loaded>>)> {
        let reads = keys.into_iter().map(|key| async move {
            let read = self.read(&key).await;
            (key, read)
        });
        concurrently(IN_FLIGHT, reads).await
    }

    /// Reads the record of a stack and the records of its nested stacks, level by level.
    ///
    /// `changes` come from the stack's journal. They are not applied, and only lead to more nested stacks. For example,
    /// a run has died after it created a nested stack, and the parent's record does not list that stack yet.
    pub fn tree<'f>(self, root: &'f RecordKey, changes: &'f [Change]) -> Pending<'f, Result<RecordTree>>
    where
        Self: 'f,
    {
        Box::pin(async move {
            let mut tree = RecordTree::default();
            let mut visited: BTreeSet<StackPath> = BTreeSet::from([StackPath::ROOT]);
            let mut next_level = vec![StackPath::ROOT];
            while !next_level.is_empty() {
                let keys = next_level.iter().map(|path| path.record_key(root)).collect();
                for (path, (_, loaded)) in next_level.into_iter().zip(self.load(keys).await) {
                    if let Some(loaded) = loaded? {
                        tree.0.insert(path, loaded);
                    }
                }

                // The next level consists of the nested stacks that the records read so far reveal.
                let merged = tree.merged().unwrap_or_else(|| Record::new(root));
                let revealed_paths = journal::nested_paths(&merged, changes);
                next_level = revealed_paths.into_iter().filter(|path| visited.insert(path.clone())).collect();
                // When all levels are read, look for nested stacks that the journal has removed. No parent lists them
                // any more, but their records may still exist.
                if next_level.is_empty() {
                    next_level = self.removed_but_still_stored(root, changes, &merged).await?;
                    next_level.retain(|path| visited.insert(path.clone()));
                }
            }
            Ok(tree)
        })
    }

    /// Returns the nested stacks that the journal has removed, but whose records still exist. That happens if a run
    /// dies after it has written the parent's record, and before it deletes the nested one.
    async fn removed_but_still_stored(
        self,
        root: &RecordKey,
        changes: &[Change],
        merged_record: &Record,
    ) -> Result<Vec<StackPath>> {
        let removed = journal::removed_addresses(merged_record, changes);
        if removed.is_empty() {
            return Ok(Vec::new());
        }

        // `removed` has the addresses of all kinds of resources. The listing tells which were nested stacks.
        let nested = self.list_nested_keys(root).await?;
        let paths = nested.iter().filter_map(|key| StackPath::below(root, key));
        Ok(paths.filter(|path| removed.contains(&path.address())).collect())
    }

    /// Lists the keys of all stored records of stacks nested in `root`, at any depth. Unlike `tree`, it also finds a
    /// record that no parent lists.
    pub async fn list_nested_keys(self, root: &RecordKey) -> Result<Vec<RecordKey>> {
        let settings = &self.state.settings;
        // The name of a nested stack begins with that of its root and a `~`, such as `App~Network`.
        let key_prefix = format!("{}/{}~", settings.prefix, root.stack);
        let listed = self.state.aws.store.list(&settings.state_bucket, &key_prefix).await?;
        let keys = listed.iter().filter_map(|object| record_key_of(&object.key, &settings.prefix));
        Ok(keys.filter(|nested| nested.region == root.region).collect())
    }

    /// Whether a stack has a record, or the journal of a run that died before it saved one.
    pub async fn has_record_or_journal(self, key: &RecordKey) -> Result<bool> {
        let settings = &self.state.settings;
        let journal_folder = key.journal(&settings.prefix);
        Ok(self.read(key).await?.is_some()
            || !self.state.aws.store.list(&settings.state_bucket, &journal_folder).await?.is_empty())
    }

    /// Returns the regions in which stacks of a name have journals.
    pub async fn regions_with_journal(self, name: &StackName) -> Result<BTreeSet<Region>> {
        let settings = &self.state.settings;
        let folder = format!("{}{name}/", RecordKey::journals(&settings.prefix));
        let objects = self.state.aws.store.list(&settings.state_bucket, &folder).await?;
        let region_in_key = |key: &str| key.strip_prefix(&folder)?.split('/').next()?.parse().ok();
        Ok(objects.iter().filter_map(|object| region_in_key(&object.key)).collect())
    }

    /// Reads the lock of a stack. Returns `None` if nobody holds it.
    pub async fn read_lock(self, key: &RecordKey) -> Result<Option<Lock>> {
        let object_key = key.lock(&self.state.settings.prefix);
        let Some(object) = self.get(&object_key).await? else { return Ok(None) };
        Lock::parse(&object.body, key).map(Some)
    }
}

/// Parses `{prefix}/{stack}/{region}/state.json`. Returns `None` for any other object key.
fn record_key_of(object_key: &str, prefix: &str) -> Option<RecordKey> {
    let relative_key = object_key.strip_prefix(prefix)?.strip_prefix('/')?;
    let (stack, region) = relative_key.strip_suffix("/state.json")?.split_once('/')?;
    RecordKey::parse(stack, region).ok()
}
