//! Caches the extracts of state records in `references.json`. Start at [`References`].
//!
//! A scan for the consumers of an export has to look at every stack, and reading all records would be slow. So each
//! region has a `references.json` with one extract ([`RecordReferences`]) for each record, and the `ETag` of that
//! record. A listing of the state bucket returns the current `ETag`s, so a scan reads only the records that have
//! changed.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{EXTRACTOR, RecordReferences};
use crate::name::{RecordKey, Region, StackName};
use crate::timestamp::Timestamp;

/// Returns the key of the extracts in the state bucket: `{prefix}/_index/{region}/references.json`.
pub fn object_key(prefix: &str, region: &Region) -> String {
    format!("{prefix}/_index/{region}/references.json")
}

/// The extracts of a region's records, each with the `ETag` of the record from which it was taken.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct References {
    entries: BTreeMap<StackName, (String, RecordReferences)>,
}

/// A record whose extract has an export that the index of exports lacks. That index is `exports.json`, not `references.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnindexedRecord {
    pub key: RecordKey,
    /// The `ETag` of the version from which the extract was taken.
    pub etag: String,
}

impl References {
    /// Reads the document. Returns `None` if it is invalid or from another `EXTRACTOR`. Then it is created again.
    pub fn parse(body: &[u8], region: &Region) -> Option<Self> {
        let document: Document<'_> = serde_json::from_slice(body).ok()?;
        if document.extractor != EXTRACTOR || document.region != region.as_str() {
            return None;
        }
        let mut entries = BTreeMap::new();
        for (name, entry) in document.stacks {
            entries.insert(name.parse().ok()?, (entry.etag.into_owned(), entry.says.into_owned()));
        }
        Some(Self { entries })
    }

    /// Returns the document as it is stored.
    pub fn to_bytes(&self, region: &Region, now: Timestamp) -> Vec<u8> {
        let stacks = self.entries.iter().map(|(name, (etag, extract))| {
            (name.as_str().into(), CachedReferences { etag: etag.into(), says: Cow::Borrowed(extract) })
        });
        serialize_document(region, now, stacks.collect())
    }

    /// Removes the cached extract of a stack. Returns it only if it is current: if it was taken from the record with
    /// this `ETag`.
    pub fn take_if_current(&mut self, stack: &StackName, etag: &str) -> Option<RecordReferences> {
        let (cached_etag, extract) = self.entries.remove(stack)?;
        if cached_etag == etag { Some(extract) } else { None }
    }

    /// Sets the extract of a record and returns whether that changes anything. A record that could not be
    /// read in full gets no entry, so that it is read again each time.
    pub fn set(&mut self, key: &RecordKey, etag: &str, extract: &RecordReferences) -> bool {
        if extract.reads.is_err() {
            return self.remove(&key.stack);
        }
        if let Some((cached_etag, cached_extract)) = self.entries.get(&key.stack)
            && cached_etag == etag
            && cached_extract == extract
        {
            return false;
        }
        self.entries.insert(key.stack.clone(), (etag.to_owned(), extract.clone()));
        true
    }

    /// Returns the stacks that export a name which is not in `indexed`, the export names that `exports.json` has.
    /// `rebuild-index` uses them to add the missing entries.
    pub fn unindexed(&self, region: &Region, indexed: &BTreeSet<String>) -> Vec<UnindexedRecord> {
        let mut unindexed_records = Vec::new();

        for (stack, (etag, extract)) in &self.entries {
            if extract.exports.keys().any(|name| !indexed.contains(name)) {
                let key = RecordKey::new(stack.clone(), region.clone());
                unindexed_records.push(UnindexedRecord { key, etag: etag.clone() });
            }
        }
        unindexed_records
    }

    /// Removes a stack that no longer exists. Returns whether it had an entry.
    pub fn remove(&mut self, stack: &StackName) -> bool {
        self.entries.remove(stack).is_some()
    }

    /// Removes all stacks except these. Returns whether any was removed.
    pub fn retain<'n>(&mut self, stacks: impl IntoIterator<Item = &'n StackName>) -> bool {
        let count_before = self.len();
        let stacks = stacks.into_iter().collect::<BTreeSet<_>>();
        self.entries.retain(|stack, _| stacks.contains(stack));
        self.len() < count_before
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// The stored form of `references.json`. In this sample, the extract is shortened:
///
/// ```text
/// { "extractor": 1, "region": "us-east-1", "lastModified": …,
///   "stacks": { "Network": { "etag": "…", "says": { "reads": { … }, "exports": { "VpcId": "vpc-0a1b" } } } } }
/// ```
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document<'d> {
    extractor: u64,
    region: Cow<'d, str>,
    last_modified: Timestamp,
    stacks: BTreeMap<Cow<'d, str>, CachedReferences<'d>>,
}

#[derive(Serialize, Deserialize)]
struct CachedReferences<'d> {
    etag: Cow<'d, str>,
    says: Cow<'d, RecordReferences>,
}

/// Returns the same document as `References::to_bytes`, for a caller that has only borrowed extracts, each with the key
/// and the `ETag` of its record. Records that could not be read in full are left out.
pub fn to_document_bytes<'e>(
    region: &Region,
    now: Timestamp,
    entries: impl IntoIterator<Item = (&'e RecordKey, &'e str, &'e RecordReferences)>,
) -> Vec<u8> {
    let entries = entries.into_iter().filter(|(_, _, extract)| extract.reads.is_ok());
    let stacks = entries.map(|(key, etag, extract)| {
        (key.stack.as_str().into(), CachedReferences { etag: etag.into(), says: Cow::Borrowed(extract) })
    });
    serialize_document(region, now, stacks.collect())
}

fn serialize_document(
    region: &Region,
    now: Timestamp,
    stacks: BTreeMap<Cow<'_, str>, CachedReferences<'_>>,
) -> Vec<u8> {
    let document =
        Document { extractor: EXTRACTOR, region: region.as_str().into(), last_modified: now, stacks };
    serde_json::to_vec(&document).unwrap_or_default()
}
