//! Finds the image among the files of an archive, and lists its parts. Start with [`Scan::image`].
//!
//! An archive has one of two layouts:
//!
//! - OCI image layout: `index.json` names manifests, and every file is below `blobs/sha256/` under its digest.
//! - `docker save` before version 25, and some build tools: `manifest.json` names the configuration and the layers.
//!
//! ```text
//! index.json     {"manifests": [{"mediaType": "…", "digest": "sha256:4f6e…", "size": 481}]}
//! manifest.json  [{"Config": "9c7a….json", "Layers": ["b1d0…/layer.tar"]}]
//! ```
//!
//! If an archive has both files, only `index.json` is read.

use serde_json::{Value, json};

use super::scan::{ArchivedFile, Compression, Scan};
use super::{Blob, Manifest, Parts, damaged, digest};
use crate::error::Result;

/// How deep image indexes may be nested.
const MAX_INDEX_DEPTH: usize = 4;

pub(super) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
pub(super) const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
pub(super) const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

impl Scan {
    /// Returns the manifest of the image to publish. If the archive has several images, the last one is chosen. That is
    /// the image whose name `docker load` prints last.
    ///
    /// Fails with `InvalidAssembly` if the archive has no image, or lacks a part of the image.
    pub fn image(&self) -> Result<Manifest> {
        if let Some((_, index)) = self.document("index.json")? {
            let manifests = index["manifests"].as_array().map_or_default(Vec::as_slice);
            // `index.json` may list images that the archive lacks, such as those for other platforms than that of the
            // machine which saved it. These are skipped.
            for descriptor in manifests.iter().rev() {
                if let Some(manifest) = self.oci_manifest(descriptor, 0)? {
                    return Ok(manifest);
                }
            }
        } else if let Some((_, images)) = self.document("manifest.json")?
            && let Some(image) = images.as_array().and_then(|images| images.last())
        {
            return self.docker_manifest(image);
        }
        Err(damaged("has no image"))
    }

    /// Returns the manifest of an OCI layout to which a descriptor refers. Returns `None` if it is not in the archive,
    /// or if it is an index whose images are all missing. `depth` counts the indexes between `index.json` and the
    /// descriptor.
    fn oci_manifest(&self, descriptor: &Value, depth: usize) -> Result<Option<Manifest>> {
        let Some((bytes, document)) = self.document(&blob_path(descriptor))? else { return Ok(None) };
        if depth > MAX_INDEX_DEPTH {
            return Err(damaged("has indexes within indexes"));
        }
        let media_type = document["mediaType"].as_str().or(descriptor["mediaType"].as_str());
        let media_type = media_type.unwrap_or_default().to_owned();
        let original = Some(bytes.to_vec());

        let Some(children) = document["manifests"].as_array() else {
            // The document is the manifest of one image.
            let parts = Parts::Blobs(self.blobs_of_image(&document)?);
            return Ok(Some(Manifest { media_type, document, original, parts }));
        };

        // The document is an index of manifests, usually one for each platform.
        let mut present_children = Vec::new();
        let mut runnable_positions = Vec::new();
        for (position, child) in children.iter().enumerate() {
            let Some(manifest) = self.oci_manifest(child, depth + 1)? else { continue };
            present_children.push((position, manifest));
            if is_runnable_image(child) {
                runnable_positions.push(position);
            }
        }

        // `docker save` exports only the platforms that the machine has. For example, the index lists `amd64` and
        // `arm64`, but the archive has only `amd64`. That single image is then published without the index. An
        // attestation does not count as an image, so an index of which only attestations are present gives `None`.
        let lacks_children = present_children.len() < children.len();
        if lacks_children && runnable_positions.len() <= 1 {
            let only_image =
                present_children.into_iter().find(|(position, _)| runnable_positions.contains(position));
            return Ok(only_image.map(|(_, manifest)| manifest));
        }
        let parts = Parts::Children(present_children);
        Ok(Some(Manifest { media_type, document, original, parts }))
    }

    /// Returns the configuration and the layers that the manifest of an image in an OCI layout lists.
    fn blobs_of_image(&self, manifest: &Value) -> Result<Vec<Blob>> {
        let mut blobs = vec![self.blob(&manifest["config"])?];
        for layer in manifest["layers"].as_array().into_iter().flatten() {
            blobs.push(self.blob(layer)?);
        }
        Ok(blobs)
    }

    /// Returns the blob of an OCI layout to which a descriptor refers.
    fn blob(&self, descriptor: &Value) -> Result<Blob> {
        let Some(file) = self.file(&blob_path(descriptor)) else {
            return Err(damaged("has a manifest whose layers are missing"));
        };
        if descriptor["size"].as_u64() != Some(file.content.end - file.content.start) {
            return Err(damaged(&format!(
                "has `{}` with another size than its manifest states",
                blob_path(descriptor)
            )));
        }

        let content = file.content.clone();
        let media_type = descriptor["mediaType"].as_str().unwrap_or_default();
        // An uncompressed layer has a media type such as `application/vnd.oci.image.layer.v1.tar`. If its first bytes
        // show that it is compressed nevertheless, it is published as it is.
        let is_uncompressed_layer =
            media_type.rsplit('.').next() == Some("tar") && file.compression == Compression::None;
        if is_uncompressed_layer {
            // The layer will be compressed, which changes its digest.
            let compressed_type = if media_type.contains("docker") { DOCKER_LAYER } else { OCI_LAYER };
            return Ok(Blob { content, digest: None, compressed_type: Some(compressed_type) });
        }
        let digest = descriptor["digest"].as_str().map(str::to_owned);
        Ok(Blob { content, digest, compressed_type: None })
    }

    /// Returns a file that `manifest.json` names.
    fn required_file(&self, name: &Value) -> Result<&ArchivedFile> {
        let name = name.as_str().unwrap_or_default();
        self.file(name).ok_or_else(|| damaged(&format!("lacks the file `{name}`, which its manifest lists")))
    }

    /// Builds the manifest for an entry of `manifest.json`. That entry only names the files of the configuration and
    /// the layers, so a registry would not accept it as a manifest.
    fn docker_manifest(&self, image: &Value) -> Result<Manifest> {
        let config_file = self.required_file(&image["Config"])?;
        let config_bytes = config_file.document.as_deref().unwrap_or_default();
        let mut document = json!({
            "schemaVersion": 2,
            "mediaType": DOCKER_MANIFEST,
            "config": {
                "mediaType": DOCKER_CONFIG, "size": config_bytes.len(), "digest": digest(config_bytes),
            },
        });
        let mut blobs = vec![Blob {
            content: config_file.content.clone(),
            digest: Some(digest(config_bytes)),
            compressed_type: None,
        }];
        let layers = image["Layers"].as_array().map_or_default(Vec::as_slice);
        for layer in layers {
            let layer = self.required_file(layer)?;
            if layer.compression == Compression::Zstandard {
                return Err(damaged(
                    "has layers compressed with Zstandard, which only the OCI image layout allows",
                ));
            }
            blobs.push(Blob {
                content: layer.content.clone(),
                digest: None,
                compressed_type: (layer.compression == Compression::None).then_some(DOCKER_LAYER),
            });
        }

        // The digests and sizes of the layers are known only once they are published. `Manifest::to_bytes` adds them.
        document["layers"] = layers.iter().map(|_| json!({"mediaType": DOCKER_LAYER})).collect();
        let parts = Parts::Blobs(blobs);
        Ok(Manifest { media_type: DOCKER_MANIFEST.to_owned(), document, original: None, parts })
    }
}

/// Whether a manifest in an index is an image that runs, and not an attestation about one. Docker gives an attestation
/// the platform `unknown/unknown`.
fn is_runnable_image(descriptor: &Value) -> bool {
    descriptor["platform"]["os"] != "unknown"
}

/// Returns the path at which an OCI layout has the content of a descriptor.
fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replacen(':', "/", 1))
}
