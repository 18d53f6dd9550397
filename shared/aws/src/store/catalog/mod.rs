//! Lists all stacks in the state bucket, and reads their exports and imports for a *scan*: a search for the stacks that use an export.
//!
//! Start at [`CatalogStore::list`]. The part `extracts.rs` reads what the records say about references, and caches it.

mod extracts;

use std::collections::BTreeSet;
use std::rc::Rc;

use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{RecordKey, Region, StackName};

use crate::Aws;
use crate::settings::Settings;
use crate::store::state::StateBucket;

pub use extracts::{DeletedRecords, ExtractRead, RegionReferences};

/// How many records are read at the same time. S3 allows 5,500 reads per second for each prefix, so only the
/// memory of the function limits this number.
pub(crate) const IN_FLIGHT: usize = 256;

/// The records and locks that a listing of the prefix shows.
#[derive(Clone, Debug, Default)]
pub struct StackCatalog {
    /// The keys of the records with their `ETag`s, in order.
    pub records: Vec<(RecordKey, String)>,
    /// The stacks that are locked, with the `ETag`s of their locks.
    pub locks: Vec<(RecordKey, String)>,
}

impl StackCatalog {
    /// Returns the regions that have records.
    pub fn regions(&self) -> BTreeSet<&Region> {
        self.records.iter().map(|(key, _)| &key.region).collect()
    }

    /// Returns the keys of the records, in order.
    pub fn into_keys(self) -> impl Iterator<Item = RecordKey> {
        self.records.into_iter().map(|(key, _)| key)
    }

    /// Returns the records of a region in the order of the listing.
    pub fn records_in_region(&self, region: &Region) -> Vec<(RecordKey, String)> {
        self.records.iter().filter(|(key, _)| key.region == *region).cloned().collect()
    }
}

/// The stacks under the prefix, and what their records say about references.
#[derive(Clone)]
pub struct CatalogStore {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
    pub(crate) state: StateBucket,
}

impl CatalogStore {
    /// Lists the records and locks under the prefix. Other objects are ignored.
    pub fn list(&self) -> Pending<'_, Result<StackCatalog>> {
        Box::pin(async move {
            let prefix = format!("{}/", self.settings.prefix);
            let mut catalog = StackCatalog::default();
            let mut legacy_records = Vec::new();
            for object in self.aws.store.list(&self.settings.state_bucket, &prefix).await? {
                let Some(relative_key) = object.key.strip_prefix(&prefix) else { continue };

                match CatalogObject::from_key(relative_key) {
                    Some(CatalogObject::Record(key)) => catalog.records.push((key, object.etag)),
                    Some(CatalogObject::Lock(key)) => catalog.locks.push((key, object.etag)),
                    Some(CatalogObject::LegacyRecord(stack)) => legacy_records.push((stack, object.etag)),
                    None => {}
                }
            }

            for (stack, etag) in legacy_records {
                // Only the record itself says in which region its stack is. It is left out if it is gone, cannot be
                // parsed or names no region, because it then has no key.
                let Some(region) = self.state.records().region_of_legacy_record(&stack).await? else {
                    continue;
                };
                let key = RecordKey::new(stack, region);
                let has_newer_record = catalog.records.iter().any(|(listed_key, _)| *listed_key == key);
                if !has_newer_record {
                    catalog.records.push((key, etag));
                }
            }
            Ok(catalog)
        })
    }
}

/// An object under the prefix that belongs in the [`StackCatalog`].
enum CatalogObject {
    Record(RecordKey),
    Lock(RecordKey),
    /// A record of format version 1, whose key has no region.
    LegacyRecord(StackName),
}

impl CatalogObject {
    /// Recognizes an object by its key without the prefix.
    fn from_key(relative_key: &str) -> Option<Self> {
        let segments: Vec<&str> = relative_key.split('/').collect();
        match segments[..] {
            [stack, "state.json"] => stack.parse().ok().map(Self::LegacyRecord),
            [stack, region, "state.json"] => RecordKey::parse(stack, region).ok().map(Self::Record),
            [stack, region, "lock.json"] => RecordKey::parse(stack, region).ok().map(Self::Lock),
            _ => None,
        }
    }
}
