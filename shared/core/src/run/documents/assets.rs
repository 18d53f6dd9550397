//! The document `assets.json` of a stack: the assets to publish before its resources change, and the *upload* (the
//! cloud assembly in S3) that contains them.
//!
//! `publish-assets` reads the assets from the upload, which must not have changed since `read-assembly` checked it
//! (requirement U4). An upload is either a zip, identified by its `ETag`, or a prefix, where each asset is identified
//! by the `ETag`s of its objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::assembly::archive::path::canonical;
use crate::assembly::upload_version::UploadVersion;
use crate::assets::collect::{File, merge};
use crate::assets::images::{Image, merge_images, tagged_name};
use crate::digest::Digest;
use crate::error::{Code, Error, Result};
use crate::run::document;

/// The assets to publish for a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackAssets {
    pub execution: String,
    pub upload: Upload,
    #[serde(flatten)]
    pub assets: Assets,
}

/// Files and container images to publish.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assets {
    pub files: Vec<File>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<Image>,
}

impl Assets {
    pub fn len(&self) -> usize {
        self.files.len() + self.images.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the names of the assets in their storage, as `collect-garbage` marks them.
    pub fn names(&self) -> Vec<String> {
        let images = self.images.iter().map(|image| tagged_name(&image.name.repository, &image.name.tag));
        self.files.iter().map(|file| file.key.clone()).chain(images).collect()
    }

    /// Returns the paths of the assets in the assembly.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.files.iter().map(|file| file.path.as_str()).chain(self.images.iter().filter_map(Image::path))
    }
}

document!(StackAssets, "assets.json", execution);

/// The document `unpublished.json` of a stack, which has assets that could not be published.
///
/// Such a stack is not deployed. Stacks that do not need these assets go on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UnpublishedAssets {
    pub execution: String,
    /// The [cause](Error::cause) of the error.
    pub error: Value,
}

document!(UnpublishedAssets, "unpublished.json", execution);

/// The upload that has the assembly of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// The address `s3://…`, as the input of the run names it.
    pub address: String,
    pub version: UploadVersion,
}

/// What S3 has at the address of an upload now.
#[derive(Clone, Debug)]
pub enum FoundUpload {
    /// The `ETag` of a zip.
    Zip(String),
    Prefix(Listing),
}

/// The `ETag`s of the objects below the prefix of an upload, by their paths in the assembly.
#[derive(Clone, Debug, Default)]
pub struct Listing(BTreeMap<String, String>);

impl Listing {
    /// Creates a listing from the keys of the objects, without the prefix, and their `ETag`s.
    pub fn new<'o>(objects: impl IntoIterator<Item = (&'o str, &'o str)>) -> Self {
        let mut etags = BTreeMap::new();
        for (key, etag) in objects {
            // An invalid path can stay as it is, because no asset has one.
            let path = canonical(key.as_bytes()).unwrap_or_else(|_| key.to_owned());
            etags.insert(path, etag.to_owned());
        }
        Self(etags)
    }

    /// Returns the digest of the path and the `ETag` of a file, or of those of all files in a folder.
    fn digest(&self, path: &str) -> Digest {
        let file = self.0.get_key_value(path);
        let folder = format!("{path}/");
        let objects_in_folder =
            self.0.range(folder.clone()..).take_while(|(key, _)| key.starts_with(&folder));

        let mut keys_and_etags = String::new();
        for (key, etag) in file.into_iter().chain(objects_in_folder) {
            // Writing to a string cannot fail.
            let _ = writeln!(keys_and_etags, "{key:?} {etag:?}");
        }
        Digest::compute(keys_and_etags.as_bytes())
    }
}

impl Upload {
    /// Describes the upload at an address. `asset_paths` are the paths of the assets to be published from it.
    pub fn new<'p>(
        address: String,
        found: &FoundUpload,
        asset_paths: impl IntoIterator<Item = &'p str>,
    ) -> Self {
        let version = match found {
            FoundUpload::Zip(etag) => UploadVersion::Zip(etag.clone()),
            FoundUpload::Prefix(listing) => {
                let path_and_digest = |path: &str| (path.to_owned(), listing.digest(path));
                UploadVersion::Prefix(asset_paths.into_iter().map(path_and_digest).collect())
            }
        };
        Self { address, version }
    }

    /// Returns a copy of the upload whose version covers only the assets at these paths. `rewrite-template` makes one
    /// for the `assets.json` of each stack. The version of a zip always covers all of it.
    #[must_use]
    pub fn with_assets<'p>(&self, paths: impl IntoIterator<Item = &'p str>) -> Self {
        let version = match &self.version {
            UploadVersion::Zip(etag) => UploadVersion::Zip(etag.clone()),
            UploadVersion::Prefix(digests) => {
                let mut selected = BTreeMap::new();
                for path in paths {
                    if let Some(digest) = digests.get(path) {
                        selected.insert(path.to_owned(), digest.clone());
                    }
                }
                UploadVersion::Prefix(selected)
            }
        };
        Self { address: self.address.clone(), version }
    }

    /// Checks that the upload has not changed since the run first read it.
    ///
    /// # Errors
    /// Returns `RunDocumentChanged` with the address of what was changed.
    pub fn check(&self, found: &FoundUpload) -> Result<()> {
        match (&self.version, found) {
            (UploadVersion::Zip(expected), FoundUpload::Zip(etag)) if expected == etag => Ok(()),
            (UploadVersion::Prefix(expected), FoundUpload::Prefix(listing)) => {
                for (path, digest) in expected {
                    if listing.digest(path) != *digest {
                        return Err(upload_changed(&format!("{}{path}", self.address)));
                    }
                }
                Ok(())
            }
            _ => Err(upload_changed(&self.address)),
        }
    }
}

/// Returns a warning for each asset path that is neither one of the uploaded `files` nor a folder with one of them.
pub fn warnings_of_missing_assets<'f>(
    asset_paths: &BTreeSet<String>,
    files: impl Iterator<Item = &'f str>,
) -> Vec<String> {
    let mut missing: BTreeSet<&str> =
        asset_paths.iter().map(String::as_str).filter(|path| !path.is_empty()).collect();
    for file in files {
        // The file is present, and so is each folder above it.
        missing.remove(file);
        for (slash_index, _) in file.match_indices('/') {
            missing.remove(file.get(..slash_index).unwrap_or_default());
        }
    }

    let warning = |path: &str| {
        format!(
            "the assembly lacks the asset `{path}`: a deploy fails unless it is published already. Synthesize the app \
             again to include it"
        )
    };
    missing.into_iter().map(warning).collect()
}

/// Returns the error for an upload that was changed after an earlier step had read it. `address` is that of
/// the changed object or folder.
pub fn upload_changed(address: &str) -> Error {
    Error::new(
        Code::RunDocumentChanged,
        format!("the uploaded cloud assembly `{address}` changed while cdkd was using it"),
    )
    .hint("run the command again; in a pipeline, give each upload a unique name")
    .detail("document", address)
}

/// Combines the lists of several stacks of a run, so that each object and each image occurs once. Returns `None` if there
/// are no stacks.
///
/// # Errors
/// Returns the errors of [`merge`].
pub fn merge_stack_assets(lists: Vec<StackAssets>) -> Result<Option<(Upload, Assets)>> {
    let mut lists = lists.into_iter();
    let Some(StackAssets { mut upload, mut assets, .. }) = lists.next() else { return Ok(None) };

    for list in lists {
        // All stacks share one upload. But if it is a prefix, each list has the digests of only its own assets.
        if let (UploadVersion::Prefix(digests), UploadVersion::Prefix(other_digests)) =
            (&mut upload.version, list.upload.version)
        {
            digests.extend(other_digests);
        }
        assets.files.extend(list.assets.files);
        assets.images.extend(list.assets.images);
    }

    let merged = Assets { files: merge(assets.files)?, images: merge_images(assets.images) };
    Ok(Some((upload, merged)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(objects: &[(&str, &str)]) -> FoundUpload {
        FoundUpload::Prefix(Listing::new(objects.iter().copied()))
    }

    #[test]
    fn u4_an_upload_that_was_changed_since_is_refused_by_name() {
        let found =
            [("app", "1"), ("application", "2"), ("site-2/x", "3"), ("./site/a", "4"), ("site/b/c", "5")];
        let upload = Upload::new("s3://b/p/".into(), &prefix(&found), ["app", "site"]);
        assert_eq!(upload.check(&prefix(&found)), Ok(()));
        // Files that are not part of an asset may change.
        let beside = [("app", "1"), ("manifest.json", "9"), ("site/a", "4"), ("site/b/c", "5")];
        assert_eq!(upload.check(&prefix(&beside)), Ok(()));
        let changed = [
            (&[("app", "other"), ("site/a", "4"), ("site/b/c", "5")][..], "s3://b/p/app"),
            (&[("app", "1"), ("site/a", "4"), ("site/b/c", "other")], "s3://b/p/site"),
            (&[("app", "1"), ("site/a", "4")], "s3://b/p/site"),
            (&[("app", "1"), ("site/a", "4"), ("site/b/c", "5"), ("site/d", "6")], "s3://b/p/site"),
        ];
        for (objects, named) in changed {
            let error = upload.check(&prefix(objects)).unwrap_err();
            assert_eq!(
                (error.code(), &error.details()["document"]),
                (Code::RunDocumentChanged, &named.into())
            );
        }
        let zip = |etag: &str| FoundUpload::Zip(etag.into());
        let upload = Upload::new("s3://b/app.zip".into(), &zip("1"), ["app"]);
        assert_eq!(upload.check(&zip("1")), Ok(()));
        assert_eq!(upload.check(&zip("2")).unwrap_err().details()["document"], "s3://b/app.zip");
    }
}
