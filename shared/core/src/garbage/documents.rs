//! Tells the garbage collection which objects of the state bucket to search for the hashes of assets, and caches the results.
//!
//! The *documents* to search are state records, saved templates and journals. Locks and the entries of waiting runs lead to further
//! documents of those runs. [`HashesByDocument`] keeps the hashes of each document with its `ETag`, so that the next collection reads
//! only the documents that have changed.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::hashes::{ShortHash, hashes_in};
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::run::Run;
use crate::state::lock::Lock;
use crate::timestamp::Timestamp;

/// The key of the [`HashesByDocument`] cache in the state bucket. The other objects in this folder are named after regions.
pub const CACHE_KEY: &str = "cdkd-garbage/documents.json";

/// The version of [`hashes_in`]. Raise it when that function changes, so that all documents are read again.
const CACHE_VERSION: u64 = 1;

/// An object of the state bucket that tells which assets are in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateObject {
    /// A state record, a saved template, or the journal of a run (which has changes that the record still lacks).
    Document,
    /// A lock. The run that holds it may need assets that are not in the record yet.
    Lock(RecordKey),
    /// The queue entry of a run that waits for the locks of its stacks. It has already published its assets.
    Waiting(Run),
}

impl StateObject {
    /// Classifies an object by its key, or returns `None` if it says nothing about assets. Records and locks count
    /// under any prefix, because several installations may share the bucket and the asset storage.
    pub fn from_key(key: &str) -> Option<Self> {
        let is_record = key.ends_with("/state.json");
        let is_template = key.starts_with("cdkd-templates/");
        let is_journal = key.starts_with("cdkd-journal/");
        if is_record || is_template || is_journal {
            return Some(Self::Document);
        }

        if let Some(queue_entry) = key.strip_prefix("cdkd-line/") {
            // The key of a queue entry is `cdkd-line/{prefix}/{time}/{ARN of the execution}.json`.
            let file_name = queue_entry.rsplit('/').next()?;
            let execution = file_name.strip_suffix(".json")?;
            return Run::from_execution(execution).map(Self::Waiting);
        }

        // The key of a lock is `{prefix}/{stack}/{region}/lock.json`.
        let mut segments_from_end = key.strip_suffix("/lock.json")?.rsplit('/');
        let region = segments_from_end.next()?;
        let stack = segments_from_end.next()?;
        RecordKey::parse(stack, region).ok().map(Self::Lock)
    }
}

/// Returns the hashes in a document of the state bucket, or in an object from the folder of an active run. Such a
/// folder may also have text or HTML reports. Everything else must be a JSON object.
///
/// Fails with `InvalidState` if the document cannot be parsed, because it may have lost references to assets.
#[expect(clippy::zero_sized_map_values, reason = "only the form of the document matters")]
pub fn hashes_in_document(key: &str, body: &[u8]) -> Result<BTreeSet<ShortHash>> {
    let is_report = matches!(key.rsplit('.').next(), Some("txt" | "html"));
    if !is_report {
        serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(body).map_err(|error| {
            let message =
                format!("cdkd's file `{key}` in S3 cannot be parsed, so it is unknown which assets are still in use: {error}");
            Error::new(Code::InvalidState, message)
                .hint("restore an earlier version of the object, or delete it if the stack is gone")
                .detail("key", key)
        })?;
    }
    Ok(hashes_in(body))
}

/// Returns the run that holds a lock. Its documents name the assets that it needs. Returns `None` if the holder needs
/// no assets: it is a drift check or a scrub, or it is another tool whose lock has expired.
///
/// Fails with `StackLocked` if another tool still holds the lock, because the assets that it needs are unknown.
pub fn lock_holder_needing_assets(lock: &Lock, key: &RecordKey, now: Timestamp) -> Result<Option<Run>> {
    match lock.execution().and_then(Run::from_execution) {
        Some(run) if run.operation.only_examines() => Ok(None),
        Some(run) => Ok(Some(run)),
        None if lock.has_expired(now) => Ok(None),
        None => Err(lock.refusal(key)),
    }
}

/// The hashes that were found in the documents of the state bucket. A document that has not changed since is not read again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HashesByDocument {
    documents: BTreeMap<String, ReadDocument>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReadDocument {
    etag: String,
    hashes: Box<[ShortHash]>,
}

/// The JSON form of [`HashesByDocument`]:
///
/// ```text
/// {"reader": 1, "documents": {"cdkd/Api/eu-west-1/state.json": ["<ETag>", "<hashes in Base64>"]}}
/// ```
#[derive(Serialize, Deserialize)]
struct StoredCache {
    /// The [`CACHE_VERSION`] with which the hashes were found.
    reader: u64,
    /// The `ETag` of each document, and its hashes in Base64.
    documents: BTreeMap<String, (String, String)>,
}

impl HashesByDocument {
    /// Reads the cache. It is treated as empty if it is invalid or from another version, because it only saves time.
    pub fn parse(body: &[u8]) -> Self {
        let Ok(stored) = serde_json::from_slice::<StoredCache>(body) else { return Self::default() };
        if stored.reader != CACHE_VERSION {
            return Self::default();
        }

        let mut documents = BTreeMap::new();
        for (key, (etag, encoded)) in stored.documents {
            // A damaged entry is left out, so its document is read again.
            if let Some(hashes) = decode_hashes(&encoded) {
                documents.insert(key, ReadDocument { etag, hashes });
            }
        }
        Self { documents }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut documents = BTreeMap::new();
        for (key, document) in &self.documents {
            documents.insert(key.clone(), (document.etag.clone(), encode_hashes(&document.hashes)));
        }
        serde_json::to_vec(&StoredCache { reader: CACHE_VERSION, documents }).unwrap_or_default()
    }

    pub fn insert(&mut self, key: String, etag: String, hashes: BTreeSet<ShortHash>) {
        self.documents.insert(key, ReadDocument { etag, hashes: hashes.into_iter().collect() });
    }

    /// Whether the cache has this version of the document.
    pub fn has(&self, key: &str, etag: &str) -> bool {
        self.documents.get(key).is_some_and(|document| document.etag == etag)
    }

    /// Forgets all documents except those with these keys.
    pub fn retain(&mut self, keys: &BTreeSet<&str>) {
        self.documents.retain(|key, _| keys.contains(key.as_str()));
    }

    /// Returns the hashes of all documents.
    pub fn hashes(&self) -> BTreeSet<ShortHash> {
        self.documents.values().flat_map(|document| document.hashes.iter().copied()).collect()
    }
}

/// Joins the bytes of all hashes, and encodes them in Base64.
fn encode_hashes(hashes: &[ShortHash]) -> String {
    let bytes: Vec<u8> = hashes.iter().flat_map(|hash| hash.0).collect();
    STANDARD_NO_PAD.encode(bytes)
}

/// Reverses [`encode_hashes`]. Returns `None` if the text is damaged.
fn decode_hashes(encoded: &str) -> Option<Box<[ShortHash]>> {
    let bytes = STANDARD_NO_PAD.decode(encoded).ok()?;
    let (whole_hashes, excess_bytes) = bytes.as_chunks::<16>();
    if !excess_bytes.is_empty() {
        return None;
    }
    Some(whole_hashes.iter().copied().map(ShortHash).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::run::queue::line::Position;

    #[test]
    fn a17_records_templates_and_journals_under_any_prefix_count() {
        let lock = StateObject::Lock(RecordKey::parse("App", "eu-west-1").unwrap());
        let execution = "arn:aws:states:eu-west-1:123456789012:execution:cdkd-deploy:e".to_owned();
        let waiting =
            Position { started: Timestamp::from_millis(7), execution: execution.clone() }.key("team/a");
        let table = [
            ("cdkd/App/eu-west-1/state.json", Some(StateObject::Document)),
            ("cdkd/App~Child/eu-west-1/state.json", Some(StateObject::Document)),
            ("team/a/App/eu-west-1/state.json", Some(StateObject::Document)),
            // Version 1 stored records here.
            ("cdkd/App/state.json", Some(StateObject::Document)),
            ("cdkd-templates/cdkd/App/eu-west-1/template.json", Some(StateObject::Document)),
            ("cdkd-templates/cdkd/App/eu-west-1/revisions/ab.json", Some(StateObject::Document)),
            ("cdkd-templates/team/a/App/eu-west-1/attempted.json", Some(StateObject::Document)),
            ("cdkd-journal/cdkd/App/eu-west-1/00000000000000000007", Some(StateObject::Document)),
            ("cdkd/App/eu-west-1/lock.json", Some(lock.clone())),
            ("team/a/App/eu-west-1/lock.json", Some(lock)),
            (&waiting, Some(StateObject::Waiting(Run::from_execution(&execution).unwrap()))),
            ("cdkd/_index/eu-west-1/exports.json", None),
            ("cdkd-scrub/cdkd/eu-west-1.json", None),
            ("cdkd-bootstrap/eu-west-1.json", None),
            ("cdkd-garbage/eu-west-1.json", None),
            (CACHE_KEY, None),
        ];
        for (key, expected) in table {
            assert_eq!(StateObject::from_key(key), expected, "{key}");
        }
    }

    #[test]
    fn a17_a_document_that_cannot_be_parsed_is_an_error() {
        let hash = "a".repeat(64);
        let found =
            hashes_in_document("k", format!(r#"{{"Code": {{"S3Key": "{hash}.zip"}}}}"#).as_bytes()).unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!(
            hashes_in_document("runs/a/timeline.html", format!("<p>{hash}.zip").as_bytes()),
            Ok(found)
        );
        for body in ["", "{half", "[]", "null", "{} {}"] {
            let error = hashes_in_document("cdkd/App/eu-west-1/state.json", body.as_bytes()).unwrap_err();
            assert_eq!(error.code(), Code::InvalidState, "{body}");
            assert!(error.message().contains("cdkd/App/eu-west-1/state.json"), "{error}");
        }
    }

    #[test]
    fn a17_a_lock_leads_to_the_documents_of_its_run() {
        let key = RecordKey::parse("App", "eu-west-1").unwrap();
        let arn = |machine: &str| format!("arn:aws:states:eu-west-1:123456789012:execution:{machine}:e");
        let run = |holder: Option<String>, now: Timestamp| {
            let lock = json!({"owner": "ann@host:12", "expiresAt": 0, "execution": holder}).to_string();
            let run = lock_holder_needing_assets(&Lock::parse(lock.as_bytes(), &key).unwrap(), &key, now);
            run.map(|run| run.map(|run| run.document_key(""))).map_err(|error| error.code())
        };
        let documents = Ok(Some("runs/e/".to_owned()));
        // An execution may work for longer than its lock says.
        for now in [0, i64::MAX] {
            assert_eq!(run(Some(arn("cdkd-deploy")), Timestamp::from_millis(now)), documents);
            assert_eq!(run(Some(arn("cdkd-destroy")), Timestamp::from_millis(now)), documents);
            assert_eq!(run(Some(arn("cdkd-scrub")), Timestamp::from_millis(now)), Ok(None));
        }
        for holder in [None, Some(arn("other"))] {
            assert_eq!(run(holder.clone(), Timestamp::from_millis(0)), Err(Code::StackLocked));
            assert_eq!(run(holder, Timestamp::from_millis(i64::MAX)), Ok(None));
        }
    }

    #[test]
    fn a17_what_was_read_is_remembered_until_it_changes() {
        let mut read = HashesByDocument::default();
        let hashes = |digit: &str| hashes_in(digit.repeat(64).as_bytes());
        read.insert("a".into(), "\"1\"".into(), hashes("a"));
        read.insert("b".into(), "\"1\"".into(), BTreeSet::new());
        let mut read = HashesByDocument::parse(&read.to_bytes());
        assert!(read.has("a", "\"1\"") && read.has("b", "\"1\""));
        assert!(!read.has("a", "\"2\"") && !read.has("c", "\"1\""));
        assert_eq!(read.hashes(), hashes("a"));
        read.retain(&BTreeSet::from(["b"]));
        assert_eq!(read.hashes(), BTreeSet::new());
        for body in ["", "{}", r#"{"reader":0,"documents":{"a":["1",""]}}"#] {
            assert_eq!(HashesByDocument::parse(body.as_bytes()), HashesByDocument::default(), "{body}");
        }
    }
}
