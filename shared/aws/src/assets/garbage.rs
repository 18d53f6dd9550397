//! Finds out which assets are in use, and changes the marks of those that are not. See [`cdkd_core::garbage`].

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::Result;
use cdkd_core::garbage::documents::{self, ReadDocuments, StateObject, hashes_in_document, run_at_work};
use cdkd_core::garbage::hashes::ShortHash;
use cdkd_core::garbage::marks::{self, Marks, PublishAgain};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::Run;
use cdkd_core::state::lock::Lock;
use cdkd_core::timestamp::Timestamp;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::Semaphore;

use crate::Aws;
use crate::clients::executions::region_of;
use crate::settings::{self, Settings, time_left};
use crate::store::Listed;
use crate::store::state::StateBucket;
use crate::tasks::try_concurrently;

/// How many documents are read at the same time.
const IN_FLIGHT: usize = 128;
/// How many kilobytes of documents are in memory at the same time.
const KILOBYTES: u32 = 32_000;

/// Knows which assets are in use, and keeps the marks of the others.
#[derive(Clone)]
pub struct GarbageStore {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
    pub(crate) state: StateBucket,
    pub(crate) deadline: Timestamp,
}

impl GarbageStore {
    /// Takes the marks off assets on which a run relies, so that they are not deleted. This costs one read if none is
    /// marked.
    ///
    /// A run calls this before it publishes, with all assets that it needs, whether or not they are there already. The
    /// name of an asset is the key of the object, or [`tagged_name`](cdkd_core::assets::images::tagged_name). Returns
    /// the assets that are being deleted at this moment. They have to be published after the returned time, even if they
    /// seem to be there.
    pub async fn keep_published(&self, region: &Region, assets: &[String]) -> Result<PublishAgain> {
        let mut again = PublishAgain::default();
        self.change_marks(region, |marks| {
            again = marks.keep(assets.iter().map(String::as_str), settings::now());
        })
        .await?;
        Ok(again)
    }

    /// Reads the marks of a region.
    pub async fn read_marks(&self, region: &Region) -> Result<Marks> {
        let found = self.aws.store.get(&self.settings.state_bucket, &marks::object_key(region)).await?;
        Marks::parse(found.as_ref().map(|object| object.body.as_slice()), region)
    }

    /// Changes the marks of a region. `change` is called again with the new marks if another writer was faster.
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
    /// Returns `None` if the time until the deadline, less the `margin`, does not suffice. The next call then continues,
    /// because it does not read again what has not changed.
    ///
    /// Fails if a document cannot be read or parsed, and with `StackLocked` if another tool is running.
    pub async fn used_hashes(&self, margin: Duration) -> Result<Option<BTreeSet<ShortHash>>> {
        let store = &self.aws.store;
        let bucket = &self.settings.state_bucket;
        let (listed, runs) = loop {
            let listed = store.list(bucket, "").await?;
            if let Some(runs) = self.runs_at_work(&listed).await? {
                break (listed, runs);
            }
            if time_left(self.deadline, margin).is_zero() {
                return Ok(None);
            }
        };
        let earlier = store.get(bucket, documents::READ).await?;
        let mut read = earlier.map(|object| ReadDocuments::parse(&object.body)).unwrap_or_default();
        let is_document =
            |object: &&Listed| StateObject::from_key(&object.key) == Some(StateObject::Document);
        read.retain(&listed.iter().filter(is_document).map(|object| object.key.as_str()).collect());
        let unread: Vec<&Listed> =
            listed.iter().filter(is_document).filter(|object| !read.has(&object.key, &object.etag)).collect();
        let outcome = self.read_documents(bucket, &unread, &mut read, margin).await;
        if !unread.is_empty() {
            self.state.change_derived(documents::READ, async |_| Ok(Some(read.to_bytes()))).await?;
        }
        if !outcome? {
            return Ok(None);
        }
        let mut used = read.hashes();
        for (bucket, folder) in runs {
            let listed = store.list(&bucket, &folder).await?;
            let mut read = ReadDocuments::default();
            if !self.read_documents(&bucket, &listed.iter().collect::<Vec<_>>(), &mut read, margin).await? {
                return Ok(None);
            }
            used.extend(read.hashes());
        }
        Ok(Some(used))
    }

    /// Returns the buckets and folders with the documents of the runs that hold a lock or wait for one. Returns `None` if a run has ended
    /// since the listing. Then its records may have changed too.
    async fn runs_at_work(&self, listed: &[Listed]) -> Result<Option<BTreeSet<(String, String)>>> {
        let locks = listed.iter().filter_map(|object| match StateObject::from_key(&object.key) {
            Some(StateObject::Lock(key)) => Some((&object.key, key)),
            _ => None,
        });
        let runs = locks.map(|(object_key, key)| async move { self.run_with_lock(object_key, &key).await });
        let runs = try_concurrently(IN_FLIGHT, runs).await?;
        let runs: Option<Vec<Option<Run>>> = runs.into_iter().collect();
        let waiting = listed.iter().filter_map(|object| match StateObject::from_key(&object.key) {
            Some(StateObject::Waiting(run)) => Some(run),
            _ => None,
        });
        let documents = |run: Run| (self.runs_bucket(&run), run.document(""));
        Ok(runs.map(|runs| runs.into_iter().flatten().chain(waiting).map(documents).collect()))
    }

    /// Returns the run that holds a lock, if it uses assets, or `None` if the lock is gone.
    async fn run_with_lock(&self, object_key: &str, key: &RecordKey) -> Result<Option<Option<Run>>> {
        let Some(object) = self.aws.store.get(&self.settings.state_bucket, object_key).await? else {
            return Ok(None);
        };
        run_at_work(&Lock::parse(&object.body, key)?, key, settings::now()).map(Some)
    }

    /// Returns the bucket with the documents of a run. Installations in several regions may share the state bucket, but each
    /// has a runs bucket of its own.
    fn runs_bucket(&self, run: &Run) -> String {
        match region_of(&run.execution) {
            Some(region) if region != self.settings.region.as_str() => {
                format!("cdkd-runs-{}-{region}", self.settings.account)
            }
            _ => self.settings.runs_bucket.clone(),
        }
    }

    /// Reads documents, and adds the hashes that they contain to `read`. Returns whether the time has sufficed for all.
    ///
    /// After an error, `read` has the documents that were read before it.
    async fn read_documents(
        &self,
        bucket: &str,
        listed: &[&Listed],
        read: &mut ReadDocuments,
        margin: Duration,
    ) -> Result<bool> {
        let memory = Semaphore::new(KILOBYTES as usize);
        let in_time = listed.iter().take_while(|_| !time_left(self.deadline, margin).is_zero());
        let reads = in_time.map(|object| async {
            let size = u32::try_from(object.size.div_ceil(1 << 10)).unwrap_or(u32::MAX);
            // The semaphore is never closed.
            let _memory = memory.acquire_many(size.clamp(1, KILOBYTES)).await;
            // A document that is gone belonged to a stack that is destroyed, or to a run that has ended.
            let found = self.aws.store.get(bucket, &object.key).await?;
            let hashes = found.map(|found| Ok((found.etag, hashes_in_document(&object.key, &found.body)?)));
            Ok((&object.key, hashes.transpose()?))
        });
        let mut reads = std::pin::pin!(futures::stream::iter(reads).buffer_unordered(IN_FLIGHT));
        let mut done = 0;
        while let Some((key, hashes)) = reads.try_next().await? {
            if let Some((etag, hashes)) = hashes {
                read.insert(key.clone(), etag, hashes);
            }
            done += 1;
        }
        Ok(done == listed.len())
    }
}
