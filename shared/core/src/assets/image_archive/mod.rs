//! This module reads archives of container images, as `docker save` and other tools write them.
//!
//! An archive is a tar with the layers, the configuration and the manifests of an image.
//!
//! A layer that is not compressed is compressed before it is published, as `docker push` does. That changes the digest
//! of the layer, so each manifest that refers to the layer is written anew. An index is also written anew if it lists
//! manifests that the archive lacks. All other manifests stay byte for byte as they are, so that they keep their
//! digests.
//!
//! A caller runs a [`Scan`] over the archive and asks it for the [`image`](Scan::image). It then publishes the parts of
//! that [`Manifest`], and at last the result of [`Manifest::to_bytes`].
//!
//! A *descriptor* is the JSON object with which a manifest refers to a part: its media type, digest and size. An
//! *index* is a manifest whose parts are other manifests, usually one for each platform. A *blob* is a layer or the
//! configuration of an image. A *document* is a JSON file of the archive, which the scan keeps in memory.
//!
//! The parts are:
//!
//! - `scan` finds the files in the tar.
//! - `layout` finds the image among these files.
//!
//! Sources: OCI Image Format Specification ("Image Layout", "Image Manifest", "Image Index"), Docker Image
//! Specification v1.2.

mod layout;
mod scan;

use std::ops::Range;

use serde_json::Value;

use crate::digest::Digest;
use crate::error::{Code, Error};

pub use scan::Scan;

/// A manifest that has to be published after its parts.
#[derive(Clone, Debug)]
pub struct Manifest {
    pub media_type: String,
    document: Value,
    /// The bytes in the archive, which `to_bytes` returns unless a part has changed. This is `None` for the layout with
    /// `manifest.json`, which has no manifest that a registry accepts.
    original: Option<Vec<u8>>,
    pub parts: Parts,
}

/// What a manifest refers to.
#[derive(Clone, Debug)]
pub enum Parts {
    /// The configuration, followed by the layers.
    Blobs(Vec<Blob>),
    /// The manifests that an index lists, without those that the archive lacks. Each comes with its position in the
    /// list `manifests` of the index.
    Children(Vec<(usize, Manifest)>),
}

/// A file of the archive that is published as a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    /// Its range in the archive.
    pub content: Range<u64>,
    /// The digest of the blob, if it is known before it is published.
    pub digest: Option<String>,
    /// The media type after compression, if the blob has to be compressed.
    pub compressed_type: Option<&'static str>,
}

/// A blob or manifest that was published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedPart {
    pub digest: String,
    pub size: u64,
}

impl Manifest {
    /// Returns the manifest to send to the registry. `published` has the digest and the size with which each of `parts`
    /// was published, in the order of `parts`.
    pub fn to_bytes(&self, published: &[PublishedPart]) -> Vec<u8> {
        let mut document = self.document.clone();
        let is_changed = match &self.parts {
            Parts::Blobs(blobs) => update_image(&mut document, blobs, published),
            Parts::Children(children) => update_index(&mut document, children, published),
        };
        match &self.original {
            Some(original) if !is_changed => original.clone(),
            _ => serde_json::to_vec(&document).unwrap_or_default(),
        }
    }
}

/// Makes the manifest of an image refer to its blobs as they were published. Returns whether a digest has changed.
fn update_image(manifest: &mut Value, blobs: &[Blob], published: &[PublishedPart]) -> bool {
    let mut is_changed = false;
    for (index, (blob, part)) in blobs.iter().zip(published).enumerate() {
        // The first blob is the configuration, and the others are the layers.
        let descriptor =
            if index == 0 { Some(&mut manifest["config"]) } else { manifest["layers"].get_mut(index - 1) };
        let Some(descriptor) = descriptor else { continue };

        is_changed |= update_descriptor(descriptor, part);
        if let Some(media_type) = blob.compressed_type {
            descriptor["mediaType"] = media_type.into();
        }
    }
    is_changed
}

/// Makes an index list only the manifests that were published, with their new digests. Returns whether the list has changed.
fn update_index(index: &mut Value, children: &[(usize, Manifest)], published: &[PublishedPart]) -> bool {
    let listed_descriptors = index["manifests"].as_array().cloned().unwrap_or_default();
    let mut kept_descriptors = Vec::new();
    let mut is_changed = false;
    for ((position, _), part) in children.iter().zip(published) {
        let Some(mut descriptor) = listed_descriptors.get(*position).cloned() else { continue };
        is_changed |= update_descriptor(&mut descriptor, part);
        kept_descriptors.push(descriptor);
    }

    is_changed |= kept_descriptors.len() != listed_descriptors.len();
    index["manifests"] = kept_descriptors.into();
    is_changed
}

/// Makes a descriptor refer to a part as it was published. Returns whether its digest has changed.
fn update_descriptor(descriptor: &mut Value, part: &PublishedPart) -> bool {
    if descriptor["digest"] == part.digest.as_str() {
        return false;
    }
    descriptor["digest"] = part.digest.as_str().into();
    descriptor["size"] = part.size.into();
    true
}

/// Returns the digest of bytes in the form of the OCI specifications.
pub fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", Digest::compute(bytes))
}

fn damaged(why: &str) -> Error {
    Error::new(Code::InvalidAssembly, format!("its tar file {why}"))
        .hint("create the file again with `docker save IMAGE -o FILE`, and synthesize the app again")
}

#[cfg(test)]
mod tests;
