//! Turns the images of an ECR repository into assets for the garbage collection, and groups the images that belong
//! together.
//!
//! A multi-platform image is an *index* that lists one image for each platform. A template names only the index, and
//! the listed images mostly have no tags. But they are in use as long as their index is. Likewise, a signature is an
//! image without a tag, and is in use as long as the signed image is.
//!
//! An image's *keepers* are the images that keep it in use: the indexes that list it, and the image that it signs or
//! describes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::StoredAsset;
use crate::assets::images::tagged_name;
use crate::error::{Code, Error, Result};
use crate::timestamp::Timestamp;

/// The media types of image indexes (OCI Image Format Specification; Docker documentation, "Image Manifest V 2, Schema 2").
pub const INDEX_TYPES: [&str; 2] =
    ["application/vnd.oci.image.index.v1+json", "application/vnd.docker.distribution.manifest.list.v2+json"];

/// An image in a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// The digest of the manifest, such as `sha256:…`.
    pub digest: String,
    pub tags: Vec<String>,
    pub bytes: u64,
    /// The time at which it was pushed.
    pub pushed: Timestamp,
    /// If this is an index, the digests of the images that it lists.
    pub parts: Vec<String>,
    /// The digest of the image that this one describes, for example as its signature.
    pub subject: Option<String>,
}

/// Returns the digests of the images in an index.
///
/// Fails with `InvalidState` if the manifest cannot be parsed.
pub fn digests_in_index(manifest: &str) -> Result<Vec<String>> {
    #[derive(Deserialize)]
    struct Index {
        manifests: Vec<Part>,
    }
    #[derive(Deserialize)]
    struct Part {
        digest: String,
    }

    let index: Index = serde_json::from_str(manifest).map_err(|error| {
        Error::new(Code::InvalidState, format!(
            "the manifest of a multi-platform image in cdkd's ECR repository cannot be parsed, so it is unknown which \
             images are still in use: {error}"))
            .hint("delete that image from the repository if nobody needs it, and run the command again")
    })?;
    Ok(index.manifests.into_iter().map(|part| part.digest).collect())
}

/// Returns the images as assets: one for each tag, and one for each image without a tag.
pub fn assets(repository: &str, images: &[Image]) -> Vec<StoredAsset> {
    let by_digest: BTreeMap<&str, &Image> =
        images.iter().map(|image| (image.digest.as_str(), image)).collect();
    let keepers = keepers_by_digest(images);

    let mut assets = Vec::new();
    for image in images {
        // The group of an image has the image itself, its keepers, their keepers, and so on. For example, the group of
        // a signature has the signed `arm64` image, and the index that lists the `arm64` image. An image is kept as
        // long as any member of its group is in use.
        let group_digests = with_all_keepers(&image.digest, &keepers);
        let group: Vec<&Image> =
            group_digests.iter().filter_map(|digest| by_digest.get(digest).copied()).collect();
        assets.extend(assets_of_image(repository, image, &group));
    }
    assets
}

/// Returns the assets of one image. `group` has that image, and all images that keep it in use.
fn assets_of_image(repository: &str, image: &Image, group: &[&Image]) -> Vec<StoredAsset> {
    let group_names: BTreeSet<String> =
        group.iter().flat_map(|member| names_of(repository, member)).collect();
    // The collection spares recently published assets. A new index may list an old image, so the newest push in the
    // group counts.
    let published = group.iter().map(|member| member.pushed).max().unwrap_or(image.pushed);

    let asset_names = match image.tags.as_slice() {
        [] => vec![name_by_digest(repository, image)],
        tags => tags.iter().map(|tag| tagged_name(repository, tag)).collect(),
    };

    let mut assets = Vec::new();
    for (position, name) in asset_names.into_iter().enumerate() {
        let related = group_names.iter().filter(|group_name| **group_name != name).cloned().collect();
        // An image with several tags is stored only once, so its size is counted only once.
        let bytes = if position == 0 { image.bytes } else { 0 };
        assets.push(StoredAsset { name, is_image: true, related, bytes, published });
    }
    assets
}

/// Returns the digests of each image's direct keepers: the indexes that list it, and its `subject`.
fn keepers_by_digest(images: &[Image]) -> BTreeMap<&str, Vec<&str>> {
    let mut keepers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for image in images {
        for part in &image.parts {
            keepers.entry(part).or_default().push(&image.digest);
        }
        if let Some(subject) = &image.subject {
            keepers.entry(&image.digest).or_default().push(subject);
        }
    }
    keepers
}

/// Returns a digest with its keepers, their keepers, and so on.
fn with_all_keepers<'i>(digest: &'i str, keepers: &BTreeMap<&'i str, Vec<&'i str>>) -> BTreeSet<&'i str> {
    let mut group = BTreeSet::new();
    let mut to_visit = vec![digest];
    while let Some(digest) = to_visit.pop() {
        if group.insert(digest) {
            to_visit.extend(keepers.get(digest).into_iter().flatten());
        }
    }
    group
}

/// Returns all names by which a template or a record may refer to an image.
fn names_of(repository: &str, image: &Image) -> impl Iterator<Item = String> {
    let tags = image.tags.iter().map(|tag| tagged_name(repository, tag));
    tags.chain([name_by_digest(repository, image)])
}

fn name_by_digest(repository: &str, image: &Image) -> String {
    format!("{repository}@{}", image.digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(digest: &str, tags: &[&str], pushed: i64) -> Image {
        let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
        Image {
            digest: format!("sha256:{digest}"),
            tags,
            bytes: 5,
            pushed: Timestamp::from_millis(pushed),
            ..Image::default()
        }
    }

    #[test]
    fn a16_an_image_without_a_tag_shares_the_fate_of_its_index() {
        let manifest =
            r#"{"schemaVersion":2,"manifests":[{"digest":"sha256:arm","size":1},{"digest":"sha256:x86"}]}"#;
        assert_eq!(digests_in_index(manifest).unwrap(), ["sha256:arm", "sha256:x86"]);
        assert_eq!(digests_in_index(r#"{"config":{}}"#).unwrap_err().code(), Code::InvalidState);

        let images = [
            Image { parts: digests_in_index(manifest).unwrap(), ..image("index", &["t1", "t2"], 7) },
            image("arm", &[], 3),
            Image { subject: Some("sha256:arm".into()), ..image("signature", &[], 9) },
            image("lone", &[], 4),
        ];
        let shown: Vec<String> = assets("r", &images)
            .iter()
            .map(|asset| {
                format!(
                    "{} {} {} [{}]",
                    asset.name,
                    asset.bytes,
                    asset.published.as_millis(),
                    asset.related.join(" ")
                )
            })
            .collect();
        let expected = [
            "r:t1 5 7 [r:t2 r@sha256:index]",
            "r:t2 0 7 [r:t1 r@sha256:index]",
            "r@sha256:arm 5 7 [r:t1 r:t2 r@sha256:index]",
            "r@sha256:signature 5 9 [r:t1 r:t2 r@sha256:arm r@sha256:index]",
            "r@sha256:lone 5 4 []",
        ];
        assert_eq!(shown, expected);
    }
}
