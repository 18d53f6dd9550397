//! Finds state records that are [lost]: somebody has deleted or overwritten the version that cdkd wrote last. A deploy
//! from such a record would create resources twice or forget them, so runs refuse it.
//!
//! This module reads the evidence from S3, and `revision/lost/mod.rs` in `shared/core` decides. The cheap evidence is the
//! record itself and the *traces*: the revisions and history entries that earlier deploys have left. A deploy reads the
//! S3 versions of the record only if the cheap evidence is suspicious.
//!
//! For example, somebody deletes the `state.json` of a deployed stack. Its revision is still in the bucket, which
//! is suspicious. The previous S3 version of the record still has resources, so the record is lost. A destroy, in
//! contrast, deletes the traces before the record.
//!
//! The separate npm tool `cdkd` uses the same bucket, and may delete a record legitimately. Such a record is not lost.
//!
//! `in_stack` examines a stack and its nested stacks with all evidence. `overwritten_version`, `unless_overwritten` and
//! `with_restore_hint` examine one record by its S3 versions alone (`Evidence::None`). They notice an overwritten
//! record, but never a missing one.
//!
//! The parts:
//!
//! - `versions.rs` reads the S3 versions of a record.
//! - `restore.rs` overwrites a lost record.

mod restore;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use crate::store::Condition;
use cdkd_core::address::StackPath;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{RecordKey, Region, StackName};
use cdkd_core::revision::log::listed_folder;
use cdkd_core::revision::lost::{self, Evidence, LostRecord, StoredVersion, Traces, Versions};
use cdkd_core::revision::lost::{DEPLOYED_MARKERS, deployed_marker};
use cdkd_core::state::Record;
use cdkd_core::state::tree::NESTED;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use crate::store::catalog::StackCatalog;
use crate::store::records::{Loaded, RecordTree};
use crate::store::state::StateBucket;
use crate::tasks::try_concurrently;

/// How many stacks are examined at the same time.
const CONCURRENT_STACKS: usize = 32;

/// Finds lost records.
#[derive(Clone, Copy)]
pub struct LostRecords<'a> {
    state: &'a StateBucket,
}

impl StateBucket {
    pub fn lost_records(&self) -> LostRecords<'_> {
        LostRecords { state: self }
    }
}

impl<'a> LostRecords<'a> {
    /// Returns the folder with the traces of all stacks, `cdkd-templates/{prefix}/`. Those of one stack are in its
    /// subfolder `{stack}/{region}/`, whose full key `RecordKey::templates` returns.
    fn traces_folder(self) -> String {
        listed_folder(&self.state.settings.prefix)
    }

    /// Lists the traces of a stack.
    pub async fn traces(self, key: &RecordKey) -> Result<Traces> {
        let settings = &self.state.settings;
        let folder_of_stack = key.templates(&settings.prefix);
        let listed = self.state.aws.store.list(&settings.state_bucket, &folder_of_stack).await?;
        let objects = listed.into_iter().map(|object| (object.key, object.modified)).collect();
        let mut traces = Traces::new(key, &settings.prefix, objects);
        if traces.is_empty() {
            traces.is_wiped =
                self.state.aws.store.is_listed(&settings.runs_bucket, &deployed_marker(key)).await?;
        }
        Ok(traces)
    }

    /// Notes outside of the state bucket that a stack is deployed, so that it does not look new if that bucket is lost.
    pub async fn mark_deployed(self, key: &RecordKey) -> Result<()> {
        let (store, bucket) = (&self.state.aws.store, &self.state.settings.runs_bucket);
        store.put(bucket, &deployed_marker(key), b"{}".to_vec(), Condition::Always).await.map(drop)
    }

    /// Undoes [`Self::mark_deployed`]. Call it before the traces of the stack are deleted.
    pub async fn unmark_deployed(self, key: &RecordKey) -> Result<()> {
        let keep_current = false;
        self.state
            .aws
            .store
            .purge(&self.state.settings.runs_bucket, &deployed_marker(key), keep_current)
            .await
    }

    /// Returns the stacks that are marked as deployed.
    async fn marked_stacks(self) -> Result<Vec<RecordKey>> {
        let markers = self.state.aws.store.list(&self.state.settings.runs_bucket, DEPLOYED_MARKERS).await?;
        let keys = markers.iter().filter_map(|marker| {
            let mut segments = marker.key.strip_prefix(DEPLOYED_MARKERS)?.split('/');
            RecordKey::parse(segments.next()?, segments.next()?).ok()
        });
        Ok(keys.collect())
    }

    /// Does the check of `refuse_if_lost`, but only if `tree` or `traces` look suspicious. A normal deploy therefore
    /// reads no S3 versions. `traces` is `None` if the caller has not listed them.
    pub async fn refuse_if_suspicious_and_lost(
        self,
        key: &RecordKey,
        tree: &RecordTree,
        traces: Option<&Traces>,
    ) -> Result<()> {
        if raises_suspicion(tree, traces) {
            return self.refuse_if_lost(key).await;
        }
        Ok(())
    }

    /// Fails if the record of a stack or of one of its nested stacks is lost. It always reads the S3 versions.
    pub async fn refuse_if_lost(self, root: &RecordKey) -> Result<()> {
        match self.in_stack(root).await?.first() {
            Some(lost) => Err(lost.to_error()),
            None => Ok(()),
        }
    }

    /// Returns the lost records of a stack and its nested stacks. A parent comes before its nested stacks.
    ///
    /// It uses nothing that the caller has read. Another run may be deploying the stack, so the reads have this order:
    ///
    /// 1. The traces. If they came after the record, a deploy could end in between, and its traces would make the
    ///    record look outdated or missing.
    /// 2. The root's record.
    /// 3. The records of the nested stacks. A deploy writes such a record before its parent lists it, so an earlier
    ///    read could miss the record of a new nested stack.
    pub fn in_stack<'f>(self, root: &'f RecordKey) -> Pending<'f, Result<Vec<LostRecord>>>
    where
        'a: 'f,
    {
        Box::pin(async move {
            let traces = self.traces(root).await?;
            let versions = self.read_versions(root).await?;
            // The last run may have saved a revision that the record does not name. Either that run has died, or the
            // record that it wrote is lost. Only then is the log of deploys listed, which says whether the run has
            // completed.
            let log = if traces.need_log(&versions) { Some(self.state.log().await?) } else { None };

            let mut lost_records = Vec::new();
            let evidence = Evidence::OfRoot { traces: &traces, log: log.as_ref() };
            let record = add_if_lost(root, versions, evidence, &mut lost_records);

            // A record is intact if its checksum matches, which shows that cdkd has written it. Only under such a root
            // does the missing record of a nested stack count as lost.
            let is_deployed_by_cdkd = record.as_ref().is_some_and(Record::is_intact);

            // Walk the nested stacks. Each should have a record, because its parent lists it.
            let mut to_visit = nested_paths(StackPath::root(), record.as_ref());
            while let Some(path) = to_visit.pop() {
                let key = path.record_key(root);
                let versions = self.read_versions(&key).await?;
                let evidence = Evidence::OfParent { is_deployed_by_cdkd };
                let record = add_if_lost(&key, versions, evidence, &mut lost_records);
                to_visit.extend(nested_paths(&path, record.as_ref()));
            }
            Ok(lost_records)
        })
    }

    /// Returns the version that cdkd wrote last, if somebody has overwritten it, for example with an old backup.
    /// Returns `None` if the record is sound or missing, or if the bucket no longer has the overwritten version.
    pub(crate) async fn overwritten_version(self, key: &RecordKey) -> Result<Option<Record>> {
        let versions = self.read_versions(key).await?;
        Ok(lost::examine(key, versions, Evidence::None).and_then(|lost| lost.restorable_version))
    }

    /// Returns the lost records of a region's stacks that have traces, but no record in the `catalog`.
    pub async fn missing_in(self, region: &Region, catalog: &StackCatalog) -> Result<Vec<LostRecord>> {
        let settings = &self.state.settings;
        let folder = self.traces_folder();
        let names = self.state.aws.store.folders(&settings.state_bucket, &folder).await?;
        let keys_with_record: BTreeSet<&RecordKey> = catalog.records.iter().map(|(key, _)| key).collect();

        let mut keys_without_record = Vec::new();
        for name in &names {
            // Traces are stored under the name of their stack, so a folder with any other name has none.
            let Ok(stack) = name.parse::<StackName>() else { continue };
            let key = RecordKey::new(stack, region.clone());
            if !key.stack.is_nested() && !keys_with_record.contains(&key) {
                keys_without_record.push(key);
            }
        }

        let examinations = keys_without_record.into_iter().map(|key| async move {
            // The folder names have no region. A stack that was deployed only elsewhere has no traces under this key.
            let has_traces = !self.traces(&key).await?.is_empty();
            if has_traces { self.in_stack(&key).await } else { Ok(Vec::new()) }
        });
        Ok(try_concurrently(CONCURRENT_STACKS, examinations).await?.concat())
    }

    /// Returns all lost records of the installation.
    pub async fn all(self, catalog: &StackCatalog) -> Result<Vec<LostRecord>> {
        let folder = self.traces_folder();
        let (mut trace_objects_by_stack, marked) =
            futures::try_join!(self.traces_below(&folder), self.marked_stacks())?;
        for key in &marked {
            trace_objects_by_stack.entry(key.clone()).or_default();
        }
        let marked = &marked;
        // A stack that has a record but no traces is examined too.
        for (key, _) in catalog.records.iter().filter(|(key, _)| !key.stack.is_nested()) {
            trace_objects_by_stack.entry(key.clone()).or_default();
        }

        let examinations = trace_objects_by_stack.into_iter().map(|(key, objects)| async move {
            let mut traces = Traces::new(&key, &self.state.settings.prefix, objects);
            traces.is_wiped = traces.is_empty() && marked.contains(&key);
            // The stored records are judged as they are, so the journal is not read.
            let no_journal_changes = &[];
            let is_suspicious = match self.state.other_records().tree(&key, no_journal_changes).await {
                Ok(tree) => raises_suspicion(&tree, Some(&traces)),
                // A record that cannot be parsed may be damaged.
                Err(error) if error.code() == Code::InvalidState => true,
                // A record in an unknown format version cannot be judged, and does not count as lost.
                Err(error) if error.code() == Code::UnsupportedStateVersion => false,
                Err(error) => return Err(error),
            };
            if is_suspicious { self.in_stack(&key).await } else { Ok(Vec::new()) }
        });
        Ok(try_concurrently(CONCURRENT_STACKS, examinations).await?.concat())
    }

    /// Returns `read`, the result of reading a record, unless somebody has overwritten the version that cdkd wrote
    /// last. In that case it fails. A missing record is not examined.
    ///
    /// A Lambda function that may not list S3 versions cannot check this, and gets the suspicious record.
    pub(crate) async fn unless_overwritten(
        self,
        key: &RecordKey,
        read: Result<Option<Loaded>>,
    ) -> Result<Option<Loaded>> {
        let suspicious = match read {
            Ok(Some(loaded)) if loaded.is_suspicious => loaded,
            Ok(found) => return Ok(found),
            Err(error) => return Err(self.with_restore_hint(key, error).await),
        };

        let versions = match self.read_versions(key).await {
            Ok(versions) => versions,
            // The Lambda functions that only select stacks have no permission to list versions.
            Err(error) if error.code() == Code::BucketUnavailable => return Ok(Some(suspicious)),
            Err(error) => return Err(error),
        };
        match lost::examine(key, versions, Evidence::None) {
            Some(lost) => Err(lost.to_error()),
            None => Ok(Some(suspicious)),
        }
    }

    /// Adds a hint to an `InvalidState` error if the record is lost. The hint says how to restore an earlier version,
    /// or how to go on without one. Other errors are returned unchanged.
    pub(crate) async fn with_restore_hint(self, key: &RecordKey, error: Error) -> Error {
        if error.code() != Code::InvalidState {
            return error;
        }

        // The Lambda functions that only select stacks have no permission to list versions.
        let Ok(versions) = self.read_versions(key).await else { return error };
        match lost::examine(key, versions, Evidence::None) {
            Some(lost) => error.hint(lost.hint()),
            None => error,
        }
    }

    /// Returns the regions in which a stack of this name has traces.
    pub async fn regions_with_traces(self, name: &StackName) -> Result<BTreeSet<Region>> {
        let folder = format!("{}{name}/", self.traces_folder());
        let (with_traces, marked) = futures::try_join!(self.traces_below(&folder), self.marked_stacks())?;
        Ok(with_traces
            .into_keys()
            .chain(marked)
            .filter(|key| key.stack == *name)
            .map(|key| key.region)
            .collect())
    }

    /// Lists a folder of traces, and returns the keys and times of the objects for each stack that is not nested. The
    /// key of a trace has the form `cdkd-templates/{prefix}/{stack}/{region}/…`. Other objects are skipped.
    async fn traces_below(self, folder: &str) -> Result<BTreeMap<RecordKey, Vec<(String, Timestamp)>>> {
        let settings = &self.state.settings;
        let traces_folder = self.traces_folder();

        let mut stacks: BTreeMap<RecordKey, Vec<_>> = BTreeMap::new();
        for object in self.state.aws.store.list(&settings.state_bucket, folder).await? {
            let mut segments = object.key.strip_prefix(&traces_folder).unwrap_or_default().split('/');
            if let (Some(stack), Some(region)) = (segments.next(), segments.next())
                && let Ok(key) = RecordKey::parse(stack, region)
                && !key.stack.is_nested()
            {
                stacks.entry(key).or_default().push((object.key, object.modified));
            }
        }
        Ok(stacks)
    }
}

/// Whether the cheap evidence suggests that one of the records in `tree` may be lost. That is so if:
///
/// - a record looks as if somebody other than cdkd had uploaded it, or a nested stack has no record;
/// - the history shows a run that began after the root's record was written; or
/// - the stack has traces, but no record.
fn raises_suspicion(tree: &RecordTree, traces: Option<&Traces>) -> bool {
    tree.is_suspicious() || traces.is_some_and(|traces| traces.contradict(tree.root()))
}

/// Adds a record to `lost_records` if it is lost. Returns the version in which to look for nested stacks: the one that
/// cdkd wrote last if the record is lost, and otherwise the current one.
fn add_if_lost(
    key: &RecordKey,
    versions: Versions,
    evidence: Evidence<'_>,
    lost_records: &mut Vec<LostRecord>,
) -> Option<Record> {
    let current = versions.current.as_ref().and_then(StoredVersion::record).cloned();
    let Some(lost) = lost::examine(key, versions, evidence) else { return current };

    let last_written = lost.restorable_version.clone();
    lost_records.push(lost);
    last_written
}

/// Returns the paths of the nested stacks that the record at `path` lists.
fn nested_paths(path: &StackPath, record: Option<&Record>) -> Vec<StackPath> {
    let Some(record) = record else { return Vec::new() };
    record
        .resource_states()
        .filter(|(_, state)| state.type_name() == NESTED)
        .map(|(logical_id, _)| path.child(logical_id))
        .collect()
}
