//! This module remembers which assets cdkd has published, so that an asset that is still there is not published again (requirements
//! A7 and A8).
//!
//! It is not enough that an object with the right name exists: anybody with access to the bucket can write one, even
//! with the right size (requirement U7). But S3 gives each object an `ETag`, and a registry gives each image a digest,
//! which nobody can choose. So cdkd remembers the `ETag` or digest that an asset got when it was published. If the
//! object or image still has that value, its content is still the same.
//!
//! The runs bucket has one document, a `PublishedAssets`, for each bucket and repository.

use crate::timestamp::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// How many bytes of a SHA-256 are stored. They are enough that nobody can find another text with the same hash.
const HASH_BYTES: usize = 16;

type Hash = [u8; HASH_BYTES];

/// What is known about an asset before it is uploaded. If one of these fields differs from the last upload, the asset
/// does not count as unchanged. For an image, all fields are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssetToPublish {
    /// The size in bytes. It is unknown for an archive that is compressed during the upload.
    pub size: Option<u64>,
    /// The CRC-32 of the whole object.
    pub crc32: Option<u32>,
    /// A text that identifies the content where the other fields cannot. It has one of two meanings:
    ///
    /// - If the key is not a hash of the content, such as `site.zip`, the text is the name of the run. The existing
    ///   object may have older content, so every run writes it again. A retried step of the same run does not.
    /// - Otherwise, if the size is unknown, the text is the [`fingerprint`](super::archive::fingerprint) of the
    ///   archive.
    pub content_marker: Option<String>,
}

/// The assets that cdkd has published to a bucket or a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublishedAssets {
    /// Maps the hash of an object key or image tag to the `content_hash` of the asset that was published under it.
    assets: BTreeMap<Hash, Hash>,
}

#[derive(Serialize, Deserialize)]
struct StoredDocument {
    version: u32,
    /// The pairs of hashes in [`PublishedAssets`], concatenated and in Base64.
    assets: String,
}

const VERSION: u32 = 1;

impl PublishedAssets {
    /// Returns the key under which the runs bucket has the document for `storage`, the name of a bucket or repository.
    pub fn object_key(storage: &str) -> String {
        format!("published/{storage}.json")
    }

    /// Reads the document. An invalid one counts as empty, which only causes more uploads.
    pub fn parse(body: &[u8]) -> Self {
        let bytes = stored_hashes(body).unwrap_or_default();
        let (hashes, _) = bytes.as_chunks::<HASH_BYTES>();
        let (pairs, _) = hashes.as_chunks::<2>();
        Self { assets: pairs.iter().map(|[name_hash, content_hash]| (*name_hash, *content_hash)).collect() }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes: Vec<u8> = Vec::new();
        for (name_hash, content_hash) in &self.assets {
            bytes.extend_from_slice(name_hash);
            bytes.extend_from_slice(content_hash);
        }
        let stored = StoredDocument { version: VERSION, assets: STANDARD_NO_PAD.encode(bytes) };
        serde_json::to_vec(&stored).unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.assets.is_empty()
    }

    /// Whether the object or image with this `ETag` or digest is the one that cdkd has published for the asset. `name` is the
    /// key of the object, or the tag of the image.
    pub fn is_unchanged(&self, name: &str, etag_or_digest: &str, asset: &AssetToPublish) -> bool {
        self.assets.get(&hash(&[name])) == Some(&content_hash(etag_or_digest, asset))
    }

    /// Whether cdkd has published anything under this name. Unlike `is_unchanged`, this does not say that the object or image is
    /// still the same.
    pub fn contains(&self, name: &str) -> bool {
        self.assets.contains_key(&hash(&[name]))
    }

    /// Remembers an asset with the `ETag` or digest that it got.
    pub fn insert(&mut self, name: &str, etag_or_digest: &str, asset: &AssetToPublish) {
        self.assets.insert(hash(&[name]), content_hash(etag_or_digest, asset));
    }

    /// Adds the assets of `later`. If both have an asset of the same name, the entry of `later` is kept.
    pub fn extend(&mut self, later: &Self) {
        self.assets.extend(&later.assets);
    }

    /// Forgets assets that were deleted.
    pub fn remove<'n>(&mut self, names: impl IntoIterator<Item = &'n str>) {
        for name in names {
            self.assets.remove(&hash(&[name]));
        }
    }
}

/// Returns the concatenated hashes of a stored document, or `None` if it is invalid or has another version.
fn stored_hashes(body: &[u8]) -> Option<Vec<u8>> {
    let stored: StoredDocument = serde_json::from_slice(body).ok()?;
    if stored.version != VERSION {
        return None;
    }
    STANDARD_NO_PAD.decode(stored.assets).ok()
}

/// Hashes the `ETag` or digest that AWS reports together with what cdkd knows about the asset. So the hash changes if
/// somebody overwrites the object, and also if the asset to publish is a different one.
fn content_hash(etag_or_digest: &str, asset: &AssetToPublish) -> Hash {
    let as_text = |number: Option<u64>| number.map_or_default(|number| number.to_string());
    let size = as_text(asset.size);
    let crc32 = as_text(asset.crc32.map(u64::from));
    hash(&[
        etag_or_digest.trim_matches('"'),
        &size,
        &crc32,
        asset.content_marker.as_deref().unwrap_or_default(),
    ])
}

/// Hashes a list of texts. Each is preceded by its length, so that different lists have different hashes.
fn hash(texts: &[&str]) -> Hash {
    let mut hasher = Sha256::new();
    for text in texts {
        hasher.update((text.len() as u64).to_le_bytes());
        hasher.update(text);
    }
    let mut shortened_hash = Hash::default();
    shortened_hash.copy_from_slice(hasher.finalize().get(..HASH_BYTES).unwrap_or(&[0; HASH_BYTES]));
    shortened_hash
}

/// Whether a key is a hash of the content, as `prefix/<hash>.zip` is and `site.zip` is not.
///
/// The file name up to its first dot has to be a SHA-256 as CDK writes it: 64 hexadecimal digits in lower case. The
/// folder before the file name (`bucketPrefix`) does not matter, and the hash may differ from the id of the asset
/// (requirements A9, A10).
pub fn is_content_addressed(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or_default();
    let stem = name.split('.').next().unwrap_or_default();
    stem.len() == 64 && stem.bytes().all(|c| c.is_ascii_digit() || (b'a'..=b'f').contains(&c))
}

/// Whether a multipart upload that `began` at this time is abandoned, so that nobody will complete it. That is assumed
/// after a day: an invocation of a Lambda function ends after 15 minutes at the latest, and a day is enough for a
/// manual upload with another tool.
pub fn is_upload_abandoned(began: Timestamp, now: Timestamp) -> bool {
    const DAY: Duration = Duration::from_hours(24);
    now.since(began) > DAY
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef";

    #[test]
    fn a8_a9_a_key_is_content_addressed_if_its_last_segment_is_a_hash() {
        let table = [
            (HASH.to_owned(), true),
            (format!("{HASH}.zip"), true),
            (format!("{HASH}.nested.template.json"), true),
            (format!("some/prefix/{HASH}.json"), true),
            ("latest/X.template.json".to_owned(), false),
            ("v1.zip".to_owned(), false),
            (format!("{HASH}/latest.zip"), false),
            (format!("x{HASH}.zip"), false),
            (HASH.to_uppercase(), false),
            (HASH[..40].to_owned(), false),
            (String::new(), false),
        ];
        for (key, expected) in table {
            assert_eq!(is_content_addressed(&key), expected, "{key}");
        }
    }

    #[test]
    fn a7_an_incomplete_upload_is_abandoned_after_a_day() {
        let now = 1_700_000_000_000;
        let minute = 60_000;
        let table =
            [(0, false), (15 * minute, false), (24 * 60 * minute, false), (24 * 60 * minute + 1, true)];
        for (ago, expected) in table {
            assert_eq!(
                is_upload_abandoned(Timestamp::from_millis(now - ago), Timestamp::from_millis(now)),
                expected,
                "{ago}"
            );
        }
        assert!(
            !is_upload_abandoned(Timestamp::from_millis(now + minute), Timestamp::from_millis(now)),
            "a clock that is behind"
        );
    }

    fn asset(size: Option<u64>, crc32: Option<u32>, source: Option<&str>) -> AssetToPublish {
        AssetToPublish { size, crc32, content_marker: source.map(str::to_owned) }
    }

    #[test]
    fn a7_a8_u7_an_asset_is_there_only_if_cdkd_has_published_this_content() {
        let mut published = PublishedAssets::default();
        published.insert("a.zip", "\"e1\"", &asset(Some(10), Some(7), None));
        published.insert("latest.zip", "e2", &asset(Some(10), None, Some("run 1")));
        let table = [
            ("a.zip", "e1", asset(Some(10), Some(7), None), true),
            // Somebody else has written an object of the same size.
            ("a.zip", "e3", asset(Some(10), Some(7), None), false),
            // The assembly has another content under the same name.
            ("a.zip", "e1", asset(Some(9), Some(7), None), false),
            ("a.zip", "e1", asset(Some(10), Some(8), None), false),
            ("a.zip", "e1", asset(None, None, Some("s")), false),
            ("b.zip", "e1", asset(Some(10), Some(7), None), false),
            ("latest.zip", "e2", asset(Some(10), None, Some("run 1")), true),
            ("latest.zip", "e2", asset(Some(10), None, Some("run 2")), false),
        ];
        let read = PublishedAssets::parse(&published.to_bytes());
        assert_eq!(read, published);
        for (name, etag_or_digest, asset, expected) in table {
            assert_eq!(
                read.is_unchanged(name, etag_or_digest, &asset),
                expected,
                "{name} {etag_or_digest} {asset:?}"
            );
        }
    }

    #[test]
    fn u7_what_is_remembered_can_be_merged_and_forgotten() {
        let known = |names: &[&str]| {
            let mut published = PublishedAssets::default();
            for name in names {
                published.insert(name, "e", &AssetToPublish::default());
            }
            published
        };
        let mut published = known(&["a", "b"]);
        published.extend(&known(&["b", "c"]));
        assert_eq!(published, known(&["a", "b", "c"]));
        published.remove(["a", "b", "d"]);
        assert_eq!(published, known(&["c"]));
        assert!(published.contains("c") && !published.contains("a"));
        for body in ["", "{}", r#"{"version": 2, "assets": "AAAA"}"#, r#"{"version": 1, "assets": "AAAA"}"#] {
            assert!(PublishedAssets::parse(body.as_bytes()).is_empty(), "{body}");
        }
    }
}
