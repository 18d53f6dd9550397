//! Decides which assets (files in S3 and images in ECR) of a region are no longer used, so that `cdkd-collect-garbage` can delete them.
//!
//! An asset is in use if a *document* (a state record, a saved template or a file of a running deploy) contains its hash. An unused
//! asset is first *marked*, and is deleted a day later if it is still unused. A run publishes assets before it holds a lock, so it
//! removes the marks from the existing assets that it relies on.
//!
//! - [`hashes`] finds the assets that a document names.
//! - [`documents`] says which objects of the state bucket name assets, and remembers what was found in them.
//! - [`images`] connects the images of a repository that belong together.
//! - [`marks`] decides what is marked and what is deleted.

pub mod documents;
pub mod hashes;
pub mod images;
pub mod marks;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use self::hashes::{ShortHash, hash_of};
use crate::error::{Code, Error, Result};
use crate::timestamp::Timestamp;

/// An object in the bucket for assets, or a tag of an image in the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredAsset {
    /// The key of the object. An image is called `repository:tag`, or `repository@digest` if it has no tag.
    pub name: String,
    pub is_image: bool,
    /// The names whose use keeps this image too: its other names, and those of the indexes that list it and of the image that it
    /// signs or describes (see `images`). An object has none.
    pub related: Vec<String>,
    pub bytes: u64,
    /// The time at which it was published.
    pub published: Timestamp,
}

impl StoredAsset {
    /// Returns the asset's own name, and the related ones.
    fn all_names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.name).chain(&self.related).map(String::as_str)
    }
}

/// Why an asset is kept or deleted. `Protection::reason` returns the first four reasons. An asset that nothing protects
/// gets one of the last three from its mark (see `marks`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Reason {
    /// A document names it.
    InUse,
    /// One of its names or tags begins with a prefix that the input lists under `keep`.
    Kept,
    /// Its name has no hash, so it is impossible to tell whether a document refers to it.
    NoHash,
    /// It was published too recently.
    Young,
    /// Nobody uses it. It is deleted a day after it was marked.
    Marked,
    /// Nobody has used it for a day, and the next step is to delete it.
    Due,
    /// It has been deleted, or is being deleted.
    Deleted,
}

/// What protects assets from being deleted.
#[derive(Clone, Copy, Debug)]
pub struct Protection<'a> {
    /// The hashes that the documents contain.
    pub used: &'a BTreeSet<ShortHash>,
    /// Prefixes of the object keys and image tags to keep.
    pub prefixes_to_keep: &'a [String],
    /// The age below which an asset is not touched.
    pub older_than: Duration,
    /// The time at which the ages of assets are measured. It is taken before the documents are read.
    pub now: Timestamp,
}

impl Protection<'_> {
    /// Returns why an asset stays, or `None` if nothing protects it. Its mark then decides whether it is deleted.
    pub fn reason(&self, asset: &StoredAsset) -> Option<Reason> {
        if asset.all_names().any(|name| self.has_prefix_to_keep(name)) {
            Some(Reason::Kept)
        } else if asset.all_names().any(|name| hash_of(name).is_none()) {
            Some(Reason::NoHash)
        } else if asset.all_names().filter_map(hash_of).any(|hash| self.used.contains(&hash)) {
            Some(Reason::InUse)
        } else if self.now.since(asset.published) < self.older_than {
            Some(Reason::Young)
        } else {
            None
        }
    }

    /// Whether the name of an asset, or the image tag in that name, begins with a prefix of `self.prefixes_to_keep`.
    fn has_prefix_to_keep(&self, name: &str) -> bool {
        let tag = name.rsplit_once(':').map_or("", |(_, tag)| tag);
        self.prefixes_to_keep.iter().any(|prefix| name.starts_with(prefix) || tag.starts_with(prefix))
    }
}

/// How many assets there are for one reason, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Count {
    pub assets: usize,
    pub bytes: u64,
}

/// The fields of the response of `cdkd-collect-garbage` that clients read.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub struct CollectionSummary {
    pub message: String,
    /// The keys are the names of [reasons](Reason).
    pub counts: indexmap::IndexMap<String, Count>,
}

/// Counts the assets for each reason.
pub fn count<'a>(assets: impl IntoIterator<Item = (&'a StoredAsset, Reason)>) -> BTreeMap<Reason, Count> {
    let mut counts: BTreeMap<Reason, Count> = BTreeMap::new();
    for (asset, reason) in assets {
        let count = counts.entry(reason).or_default();
        count.assets += 1;
        count.bytes += asset.bytes;
    }
    counts
}

/// Reads an age such as `30d` or `12h`.
///
/// Fails with `InvalidInput`.
pub fn parse_age(text: &str) -> Result<Duration> {
    crate::text::parse_duration(text).ok_or_else(|| {
        Error::new(Code::InvalidInput, format!("`{text}` is not an age"))
            .hint("give a time such as `30d`, `12h` or `2 weeks`")
    })
}

#[cfg(test)]
mod tests {
    use super::hashes::hashes_in;
    use super::*;

    const DAY: Duration = Duration::from_hours(24);
    const NOW: Timestamp = Timestamp::from_secs(100 * 24 * 60 * 60);

    fn hash(digit: char) -> String {
        digit.to_string().repeat(64)
    }

    fn asset(name: &str, related: &[&str], age: Duration) -> StoredAsset {
        let related = related.iter().map(|name| (*name).to_owned()).collect();
        StoredAsset { name: name.to_owned(), related, bytes: 10, published: NOW - age, is_image: false }
    }

    #[test]
    fn a17_an_asset_goes_only_if_nothing_speaks_for_it() {
        let used = hashes_in(format!("s3://b/{}.zip", hash('a')).as_bytes());
        let keep = ["v1/".to_owned(), "ccc".to_owned()];
        let protection = Protection { used: &used, prefixes_to_keep: &keep, older_than: 30 * DAY, now: NOW };
        let a = hash('a');
        let b = hash('b');
        let c = hash('c');
        let digest = format!("r@sha256:{b}");
        let table = [
            (asset(&format!("{a}.zip"), &[], 40 * DAY), Some(Reason::InUse)),
            (asset(&format!("{b}.zip"), &[], 40 * DAY), None),
            (asset(&format!("{b}.zip"), &[], 30 * DAY), None),
            (
                asset(&format!("{b}.zip"), &[], (30 * DAY).checked_sub(Duration::from_millis(1)).unwrap()),
                Some(Reason::Young),
            ),
            // The clock of S3 may be ahead.
            (
                StoredAsset {
                    published: NOW + Duration::from_millis(1),
                    ..asset(&format!("{b}.zip"), &[], DAY)
                },
                Some(Reason::Young),
            ),
            (asset("latest.zip", &[], 40 * DAY), Some(Reason::NoHash)),
            (asset(&format!("v1/{b}.zip"), &[], 40 * DAY), Some(Reason::Kept)),
            (asset(&format!("{c}.zip"), &[], 40 * DAY), Some(Reason::Kept)),
            (asset(&format!("r:{a}"), &[], 40 * DAY), Some(Reason::InUse)),
            (asset(&format!("r:{c}"), &[], 40 * DAY), Some(Reason::Kept)),
            (asset(&digest, &[], 40 * DAY), None),
            (asset(&digest, &[&format!("r:{a}")], 40 * DAY), Some(Reason::InUse)),
            (asset(&digest, &[&format!("r:{c}")], 40 * DAY), Some(Reason::Kept)),
            (asset(&digest, &["r:latest"], 40 * DAY), Some(Reason::NoHash)),
        ];
        for (asset, expected) in &table {
            assert_eq!(protection.reason(asset), *expected, "{asset:?}");
        }
        let counts = count(table.iter().map(|(asset, reason)| (asset, reason.unwrap_or(Reason::Due))));
        assert_eq!(counts[&Reason::Young], Count { assets: 2, bytes: 20 });
    }

    #[test]
    fn ages() {
        for (text, hours) in [("30d", Some(720)), ("12h", Some(12)), ("0d", Some(0)), ("2 weeks", Some(336))]
        {
            assert_eq!(parse_age(text).ok(), hours.map(Duration::from_hours), "{text}");
        }
        for text in ["", "d", "30", "-1d", "+1d", "99999999999999999d"] {
            assert_eq!(parse_age(text).unwrap_err().code(), Code::InvalidInput, "{text}");
        }
    }
}
