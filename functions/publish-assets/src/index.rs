//! Reads and writes the index of published assets: one document in the runs bucket for each asset bucket and repository
//! ([`PublishedAssets`]). It has the `ETag` or digest with which cdkd published each asset, so that a later deploy can
//! skip the assets that are still intact. A *storage* is such a bucket or repository.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cdkd_aws::store::Object;
use cdkd_aws::tasks::{UNLIMITED, concurrently, try_concurrently};
use cdkd_aws::{Invocation, system};
use cdkd_core::Result;
use cdkd_core::assets::published::{AssetToPublish, PublishedAssets};
use cdkd_core::timestamp::Timestamp;

/// How often the index is saved while assets are being published. If the invocation dies, the next one publishes the
/// unsaved assets again.
const INTERVAL: Duration = Duration::from_secs(20);

/// The published assets of all buckets and repositories to which this invocation publishes.
pub(crate) struct PublishedIndex<'a> {
    invocation: &'a Invocation,
    /// What the documents said when the invocation began, by bucket or repository.
    at_start: BTreeMap<String, PublishedAssets>,
    /// The same documents as S3 objects. The first write of each uses it instead of reading it again.
    objects_at_start: RefCell<BTreeMap<String, Object>>,
    /// The entries that are not written yet, by storage.
    unwritten: RefCell<BTreeMap<String, PublishedAssets>>,
    last_write: Cell<Timestamp>,
}

impl<'a> PublishedIndex<'a> {
    /// Reads the documents of these buckets and repositories.
    pub async fn read(invocation: &'a Invocation, storages: BTreeSet<String>) -> Result<Self> {
        let read = |storage: String| async move {
            let object_key = PublishedAssets::object_key(&storage);
            let found = invocation.aws.store.get(&invocation.settings.runs_bucket, &object_key).await?;
            Ok::<_, cdkd_core::Error>(found.map(|object| (storage, object)))
        };

        let found = try_concurrently(UNLIMITED, storages.into_iter().map(read)).await?;
        let read: BTreeMap<_, _> = found.into_iter().flatten().collect();
        let at_start =
            read.iter().map(|(name, object)| (name.clone(), PublishedAssets::parse(&object.body))).collect();
        Ok(Self {
            invocation,
            at_start,
            objects_at_start: read.into(),
            unwritten: RefCell::default(),
            last_write: Cell::new(system::now()),
        })
    }

    /// Returns what was published to a bucket or repository before this invocation.
    pub fn published_to(&self, storage: &str) -> Option<&PublishedAssets> {
        self.at_start.get(storage)
    }

    /// Adds an asset with the `ETag` or digest that it has now.
    pub async fn insert(&self, storage: &str, name: &str, tag: &str, asset: &AssetToPublish) {
        self.unwritten.borrow_mut().entry(storage.to_owned()).or_default().insert(name, tag, asset);
        if system::since(self.last_write.get()) > INTERVAL {
            // The last write of the invocation tries again, and reports the error.
            let _ = self.write().await;
        }
    }

    /// Merges the unwritten entries into their documents. Entries whose write fails are kept for the next call.
    pub async fn write(&self) -> Result<()> {
        self.last_write.set(system::now());
        let unwritten = self.unwritten.take();
        let writes = unwritten.iter().map(|(storage, new)| async move {
            let object_key = PublishedAssets::object_key(storage);
            let known = self.objects_at_start.borrow_mut().remove(storage);
            let written = self.invocation.aws.store.change_known(
                &self.invocation.settings.runs_bucket,
                &object_key,
                known,
                async |body| {
                    let mut all = body.map(PublishedAssets::parse).unwrap_or_default();
                    let before = all.clone();
                    all.extend(new);
                    Ok((all != before).then(|| all.to_bytes()))
                },
            );
            if let Err(error) = written.await {
                // Other tasks may have added more in the meantime.
                let mut unwritten = self.unwritten.borrow_mut();
                let newer = unwritten.remove(storage).unwrap_or_default();
                let entry = unwritten.entry(storage.clone()).or_insert_with(|| new.clone());
                entry.extend(&newer);
                return Err(error);
            }
            Ok(())
        });
        concurrently(UNLIMITED, writes).await.into_iter().collect()
    }
}
