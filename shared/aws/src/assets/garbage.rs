//! The S3 requests of the garbage collection of assets. [`cdkd_core::garbage`] makes the decisions.
//!
//! An asset is in use if its hash appears in a *document*: a state record, a saved template, a journal, or a file of a
//! running deploy. An unused asset gets a *mark*, and is deleted a day later. `collect-garbage` reads the documents and
//! sets the marks, and `publish-assets` removes the marks of the assets that a deploy needs.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::Result;
use cdkd_core::garbage::documents::{
    self, HashesByDocument, StateObject, hashes_in_document, lock_holder_needing_assets,
};
use cdkd_core::garbage::hashes::ShortHash;
use cdkd_core::garbage::marks::{self, Marks, PublishAgain};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::Run;
use cdkd_core::state::lock::Lock;
use cdkd_core::timestamp::Timestamp;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::Semaphore;

use crate::clients::executions::region_of;
use crate::settings::{Settings, time_left};
use crate::store::Listed;
use crate::store::state::StateBucket;
use crate::tasks::try_concurrently;
use crate::{Aws, system};

/// How many documents are read at the same time.
const READS_AT_ONCE: usize = 128;
/// How many kilobytes of documents are in memory at the same time.
const MAX_KILOBYTES_IN_MEMORY: u32 = 32_000;

/// Where a run keeps its documents.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RunFolder {
    bucket: String,
    folder: String,
}

/// The asset hashes in one version of a document.
struct DocumentHashes {
    key: String,
    etag: String,
    hashes: BTreeSet<ShortHash>,
}

/// What was found at the key of a listed lock.
enum LockHolder {
    /// The lock was removed after the listing.
    Gone,
    /// A run that may need assets.
    Run(Run),
    /// The holder needs no assets. Either its run only examines the stack, or it is another tool whose lock has
    /// expired.
    Irrelevant,
}

/// Knows which assets are in use, and keeps the marks of the others.
#[derive(Clone)]
pub struct GarbageStore {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
    pub(crate) state: StateBucket,
    pub(crate) deadline: Timestamp,
}

impl GarbageStore {
    /// Removes the marks from the assets on which a run relies, so that they are not deleted. This costs one read if none is
    /// marked.
    ///
    /// A run calls this before it publishes, with all assets that it needs, whether or not they are there already.
    /// `assets` has the S3 key of each file, and the [`tagged_name`](cdkd_core::assets::images::tagged_name) of each
    /// image.
    ///
    /// Returns the assets that the garbage collection is deleting at this moment. The run has to publish these assets
    /// even if they seem to be there. It must wait until `PublishAgain::after`, because a delete may still remove them
    /// before that time.
    pub async fn unmark_needed_assets(&self, region: &Region, assets: &[String]) -> Result<PublishAgain> {
        let mut publish_again = PublishAgain::default();
        self.change_marks(region, |marks| {
            publish_again = marks.unmark_needed(assets.iter().map(String::as_str), system::now());
        })
        .await?;
        Ok(publish_again)
    }

    /// Reads the marks of a region.
    pub async fn read_marks(&self, region: &Region) -> Result<Marks> {
        let found = self.aws.store.get(&self.settings.state_bucket, &marks::object_key(region)).await?;
        Marks::parse(found.as_ref().map(|object| object.body.as_slice()), region)
    }

    /// Changes the marks of a region. `change` is called again with the new marks if another writer was faster.
    /// Nothing is written if the marks stay the same.
    pub async fn change_marks(&self, region: &Region, mut change: impl FnMut(&mut Marks)) -> Result<()> {
        self.state
            .change_derived(&marks::object_key(region), async |body| {
                let before = Marks::parse(body, region)?;
                let mut marks = before.clone();
                change(&mut marks);
                Ok((marks != before).then(|| marks.to_bytes()))
            })
            .await
            .map(drop)
    }

    /// Returns the hashes of all assets that are in use: those in records, revisions and journals, and in the documents
    /// of runs in progress.
    ///
    /// Returns `None` if the time runs out, which is `margin` before the deadline. The next call then continues where this one
    /// stopped, because the hashes of unchanged documents are cached.
    ///
    /// Fails if a document cannot be read or parsed, and with `StackLocked` if another tool is running.
    pub async fn used_hashes(&self, margin: Duration) -> Result<Option<BTreeSet<ShortHash>>> {
        // A run may write its record and unlock its stack just after the listing. The listing then lacks the new
        // record, or has its old `ETag`, and the lock no longer leads to the run's documents. So the new assets of that
        // run could seem unused. The listing is therefore repeated until every listed lock is still there when it is
        // read.
        let (listed, run_folders) = loop {
            let whole_bucket = "";
            let listed = self.aws.store.list(&self.settings.state_bucket, whole_bucket).await?;
            if let Some(run_folders) = self.folders_of_active_runs(&listed).await? {
                break (listed, run_folders);
            }
            if time_left(self.deadline, margin).is_zero() {
                return Ok(None);
            }
        };

        let Some(mut used) = self.hashes_in_state(&listed, margin).await? else { return Ok(None) };
        for run_folder in &run_folders {
            let Some(hashes) = self.hashes_in_run(run_folder, margin).await? else { return Ok(None) };
            used.extend(hashes);
        }
        Ok(Some(used))
    }

    /// Returns the hashes in the documents of the state bucket, or `None` if the time runs out. The *cache* is an
    /// object in the same bucket, which has the `ETag` and the hashes of each document. Only the documents that are new
    /// or have changed since are read.
    async fn hashes_in_state(
        &self,
        listed: &[Listed],
        margin: Duration,
    ) -> Result<Option<BTreeSet<ShortHash>>> {
        let bucket = &self.settings.state_bucket;
        let cache_key = documents::CACHE_KEY;
        let stored_cache = self.aws.store.get(bucket, cache_key).await?;
        let mut cache = stored_cache.map_or_default(|object| HashesByDocument::parse(&object.body));

        let mut document_keys = BTreeSet::new();
        let mut to_read = Vec::new();
        for object in listed {
            if StateObject::from_key(&object.key) != Some(StateObject::Document) {
                continue;
            }
            document_keys.insert(object.key.as_str());
            if !cache.has(&object.key, &object.etag) {
                to_read.push(object);
            }
        }
        cache.retain(&document_keys);

        // The cache is saved even after an error, so that the progress is not lost.
        let read_result = self.read_documents(bucket, &to_read, &mut cache, margin).await;
        if !to_read.is_empty() {
            self.state.change_derived(cache_key, async |_| Ok(Some(cache.to_bytes()))).await?;
        }
        let has_read_all = read_result?;
        Ok(has_read_all.then(|| cache.hashes()))
    }

    /// Returns the hashes in the documents of a run in progress, or `None` if the time runs out. They are not cached.
    async fn hashes_in_run(&self, run: &RunFolder, margin: Duration) -> Result<Option<BTreeSet<ShortHash>>> {
        let listed = self.aws.store.list(&run.bucket, &run.folder).await?;
        let to_read: Vec<&Listed> = listed.iter().collect();
        let mut documents_of_run = HashesByDocument::default();
        let has_read_all = self.read_documents(&run.bucket, &to_read, &mut documents_of_run, margin).await?;
        Ok(has_read_all.then(|| documents_of_run.hashes()))
    }

    /// Returns the folders with the documents of the runs that hold a lock or wait for one.
    ///
    /// Returns `None` if a listed lock is gone. Its run has then ended, and the listing may be out of date.
    async fn folders_of_active_runs(&self, listed: &[Listed]) -> Result<Option<BTreeSet<RunFolder>>> {
        let mut locks = Vec::new();
        let mut runs = Vec::new();
        for object in listed {
            match StateObject::from_key(&object.key) {
                Some(StateObject::Lock(key)) => locks.push((&object.key, key)),
                Some(StateObject::Waiting(run)) => runs.push(run),
                Some(StateObject::Document) | None => {}
            }
        }

        let reads = locks
            .into_iter()
            .map(|(object_key, key)| async move { self.lock_holder(object_key, &key).await });
        for holder in try_concurrently(READS_AT_ONCE, reads).await? {
            match holder {
                LockHolder::Gone => return Ok(None),
                LockHolder::Run(run) => runs.push(run),
                LockHolder::Irrelevant => {}
            }
        }

        // The key of a document without a name is the prefix that all documents of the run share.
        let folders =
            runs.iter().map(|run| RunFolder { bucket: self.runs_bucket(run), folder: run.document_key("") });
        Ok(Some(folders.collect()))
    }

    /// Reads a listed lock, and says who holds it. Fails with `StackLocked` if another tool holds it and it has not
    /// expired, because the assets that such a tool needs are unknown.
    async fn lock_holder(&self, object_key: &str, key: &RecordKey) -> Result<LockHolder> {
        let Some(object) = self.aws.store.get(&self.settings.state_bucket, object_key).await? else {
            return Ok(LockHolder::Gone);
        };
        let run = lock_holder_needing_assets(&Lock::parse(&object.body, key)?, key, system::now())?;
        Ok(run.map_or(LockHolder::Irrelevant, LockHolder::Run))
    }

    /// Returns the bucket with the documents of a run. Installations in several regions may share the state bucket, but
    /// each has a runs bucket of its own. So for a run of another region, the name of that region's bucket is built
    /// here.
    fn runs_bucket(&self, run: &Run) -> String {
        match region_of(&run.execution) {
            Some(region) if region != self.settings.region.as_str() => {
                format!("cdkd-runs-{}-{region}", self.settings.account)
            }
            _ => self.settings.runs_bucket.clone(),
        }
    }

    /// Reads documents, and adds the hashes that they contain to `read_so_far`. Returns whether there was time to read all of them.
    ///
    /// After an error, `read_so_far` has the documents that were read before it.
    async fn read_documents(
        &self,
        bucket: &str,
        listed: &[&Listed],
        read_so_far: &mut HashesByDocument,
        margin: Duration,
    ) -> Result<bool> {
        // Each permit stands for one kilobyte, so that many large templates cannot fill the function's memory at once.
        let memory = Semaphore::new(MAX_KILOBYTES_IN_MEMORY as usize);
        let while_time_is_left = listed.iter().take_while(|_| !time_left(self.deadline, margin).is_zero());
        let reads = while_time_is_left.map(|object| self.read_document(bucket, object, &memory));

        let mut reads = std::pin::pin!(futures::stream::iter(reads).buffer_unordered(READS_AT_ONCE));
        let mut finished_reads = 0;
        while let Some(document) = reads.try_next().await? {
            if let Some(DocumentHashes { key, etag, hashes }) = document {
                read_so_far.insert(key, etag, hashes);
            }
            finished_reads += 1;
        }
        Ok(finished_reads == listed.len())
    }

    /// Reads a document as soon as `memory` has a permit for each of its kilobytes. Returns `None` if the document is gone, because its
    /// stack was destroyed or its run has ended.
    async fn read_document(
        &self,
        bucket: &str,
        object: &Listed,
        memory: &Semaphore,
    ) -> Result<Option<DocumentHashes>> {
        let kilobytes = u32::try_from(object.size.div_ceil(1 << 10)).unwrap_or(u32::MAX);
        // A document that is larger than the limit takes all permits, and so is read alone. The semaphore is never
        // closed, so this cannot fail.
        let _permits = memory.acquire_many(kilobytes.clamp(1, MAX_KILOBYTES_IN_MEMORY)).await;

        let Some(found) = self.aws.store.get(bucket, &object.key).await? else { return Ok(None) };
        let hashes = hashes_in_document(&object.key, &found.body)?;
        Ok(Some(DocumentHashes { key: object.key.clone(), etag: found.etag, hashes }))
    }
}
