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
const SAVE_INTERVAL: Duration = Duration::from_secs(20);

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
        let reads = storages.into_iter().map(|storage| async move {
            let object_key = PublishedAssets::object_key(&storage);
            let object = invocation.aws.store.get(&invocation.settings.runs_bucket, &object_key).await?;
            Ok::<_, cdkd_core::Error>((storage, object))
        });

        let mut at_start = BTreeMap::new();
        let mut objects = BTreeMap::new();
        for (storage, object) in try_concurrently(UNLIMITED, reads).await? {
            let Some(object) = object else { continue };
            at_start.insert(storage.clone(), PublishedAssets::parse(&object.body));
            objects.insert(storage, object);
        }
        Ok(Self {
            invocation,
            at_start,
            objects_at_start: RefCell::new(objects),
            unwritten: RefCell::default(),
            last_write: Cell::new(system::now()),
        })
    }

    /// Returns what was published to a bucket or repository before this invocation.
    pub fn published_to(&self, storage: &str) -> Option<&PublishedAssets> {
        self.at_start.get(storage)
    }

    /// Adds an asset with the `ETag` or digest that it has now. `name` is its S3 key or its image tag. The entry is
    /// written with the next save, and `published_to` does not show it.
    pub async fn insert(&self, storage: &str, name: &str, etag_or_digest: &str, asset: &AssetToPublish) {
        self.unwritten.borrow_mut().entry(storage.to_owned()).or_default().insert(
            name,
            etag_or_digest,
            asset,
        );
        if system::since(self.last_write.get()) > SAVE_INTERVAL {
            // The last write of the invocation tries again, and reports the error.
            let _ = self.write().await;
        }
    }

    /// Merges the unwritten entries into their documents. Entries whose write fails are kept for the next call.
    pub async fn write(&self) -> Result<()> {
        self.last_write.set(system::now());
        let unwritten = self.unwritten.take();
        let writes = unwritten.iter().map(|(storage, entries)| self.write_document(storage, entries));
        concurrently(UNLIMITED, writes).await.into_iter().collect()
    }

    /// Merges entries into the document of one storage. If that fails, they count as unwritten again.
    async fn write_document(&self, storage: &str, entries: &PublishedAssets) -> Result<()> {
        let object_key = PublishedAssets::object_key(storage);
        let earlier_read = self.objects_at_start.borrow_mut().remove(storage);
        let write = self.invocation.aws.store.change_known(
            &self.invocation.settings.runs_bucket,
            &object_key,
            earlier_read,
            async |body| {
                let stored = body.map_or_default(PublishedAssets::parse);
                let mut merged = stored.clone();
                merged.extend(entries);
                // `None` leaves the document as it is.
                if merged == stored { Ok(None) } else { Ok(Some(merged.to_bytes())) }
            },
        );
        if let Err(error) = write.await {
            self.keep_for_next_write(storage, entries.clone());
            return Err(error);
        }
        Ok(())
    }

    fn keep_for_next_write(&self, storage: &str, mut entries: PublishedAssets) {
        let mut unwritten = self.unwritten.borrow_mut();
        // Other tasks may have added more in the meantime.
        let newer_entries = unwritten.remove(storage).unwrap_or_default();
        entries.extend(&newer_entries);
        unwritten.insert(storage.to_owned(), entries);
    }
}
