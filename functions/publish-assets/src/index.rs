//! This module keeps the index of published assets: a document in the runs bucket for each bucket and repository
//! ([`PublishedAssets`]).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cdkd_aws::store::Object;
use cdkd_aws::tasks::{UNLIMITED, concurrently, try_concurrently};
use cdkd_aws::{Invocation, system};
use cdkd_core::Result;
use cdkd_core::assets::published::{AssetToPublish, PublishedAssets};
use cdkd_core::timestamp::Timestamp;

/// How often the documents are written while assets are published. After an invocation that dies, the next one publishes again
/// what was not written.
const INTERVAL: Duration = Duration::from_secs(20);

/// The published assets of all buckets and repositories to which this invocation publishes.
pub(crate) struct PublishedIndex<'a> {
    invocation: &'a Invocation,
    /// What the documents said when the invocation began, by bucket or repository.
    earlier: BTreeMap<String, PublishedAssets>,
    /// Those documents as they were read, until they are written.
    read: RefCell<BTreeMap<String, Object>>,
    /// What is to be written.
    later: RefCell<BTreeMap<String, PublishedAssets>>,
    written: Cell<Timestamp>,
}

impl<'a> PublishedIndex<'a> {
    pub async fn read(invocation: &'a Invocation, storages: BTreeSet<String>) -> Result<Self> {
        let read = |storage: String| async move {
            let object_key = PublishedAssets::object_key(&storage);
            let found = invocation.aws.store.get(&invocation.settings.runs_bucket, &object_key).await?;
            Ok::<_, cdkd_core::Error>(found.map(|object| (storage, object)))
        };
        let found = try_concurrently(UNLIMITED, storages.into_iter().map(read)).await?;
        let read: BTreeMap<_, _> = found.into_iter().flatten().collect();
        let earlier =
            read.iter().map(|(name, object)| (name.clone(), PublishedAssets::parse(&object.body))).collect();
        Ok(Self {
            invocation,
            earlier,
            read: read.into(),
            later: RefCell::default(),
            written: Cell::new(system::now()),
        })
    }

    /// Returns what was published to a bucket or repository before this invocation.
    pub fn published_to(&self, storage: &str) -> Option<&PublishedAssets> {
        self.earlier.get(storage)
    }

    /// Adds an asset with the `ETag` or digest that it has now.
    pub async fn insert(&self, storage: &str, name: &str, tag: &str, asset: &AssetToPublish) {
        self.later.borrow_mut().entry(storage.to_owned()).or_default().insert(name, tag, asset);
        if system::since(self.written.get()) > INTERVAL {
            // The last write of the invocation tries again, and reports the error.
            let _ = self.write().await;
        }
    }

    /// Writes what is new.
    pub async fn write(&self) -> Result<()> {
        self.written.set(system::now());
        let later = self.later.take();
        let writes = later.iter().map(|(storage, new)| async move {
            let object_key = PublishedAssets::object_key(storage);
            let known = self.read.borrow_mut().remove(storage);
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
                let mut later = self.later.borrow_mut();
                let newer = later.remove(storage).unwrap_or_default();
                let entry = later.entry(storage.clone()).or_insert_with(|| new.clone());
                entry.extend(&newer);
                return Err(error);
            }
            Ok(())
        });
        concurrently(UNLIMITED, writes).await.into_iter().collect()
    }
}
