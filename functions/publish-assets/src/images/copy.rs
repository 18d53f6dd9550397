//! Copies an image from another repository of the same registry, and shares its layers where ECR allows that. Start at
//! `Images::copy_from_other_repository`.

use std::collections::BTreeMap;

use cdkd_aws::assets::images::{ImageRegistry, StoredManifest};
use cdkd_aws::clients::failure::{Failure, Refusal};
use cdkd_core::Result;
use cdkd_core::assets::images::Image;
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use serde_json::Value;

use super::{BYTES_PER_READ, Images, MAX_CONCURRENT_SHARES};
use crate::Stop;

impl Images<'_> {
    /// Copies the image from another repository of the registry, and returns its digest. For example, an earlier
    /// `cdk deploy` has pushed the image to the repository of `cdk bootstrap`. Returns `None` if the registry has the
    /// image under none of its `other_names`.
    pub(super) async fn copy_from_other_repository(
        &self,
        image: &Image,
        registry: &ImageRegistry,
    ) -> Result<Option<String>, Stop> {
        for other_name in &image.other_names {
            let manifests_by_tag = match registry.manifests(&other_name.repository, &[&other_name.tag]).await
            {
                Ok(manifests_by_tag) => manifests_by_tag,
                // A repository that cannot be read, or that does not exist, has no image for cdkd.
                Err(Refusal::NoStorage | Refusal::Denied { .. }) => continue,
                Err(refusal) => return Err(refusal.into()),
            };

            if let Some(manifest) = manifests_by_tag.get(&other_name.tag) {
                let copy = ImageCopy {
                    images: self,
                    registry,
                    from: &other_name.repository,
                    to: &image.name.repository,
                };
                let digest = copy.copy_manifest(manifest, Some(&image.name.tag)).await?;
                return Ok(Some(digest));
            }
        }
        Ok(None)
    }
}

/// An image that is copied inside of a registry.
struct ImageCopy<'a> {
    images: &'a Images<'a>,
    registry: &'a ImageRegistry,
    from: &'a str,
    to: &'a str,
}

impl ImageCopy<'_> {
    /// Copies a manifest, and returns its digest. ECR accepts a manifest only if it has all that the manifest refers
    /// to, so the child manifests and the blobs are copied first. The bytes stay the same, and so does the digest.
    ///
    /// Only the top manifest gets a `tag`. A child, such as the manifest for one platform, is found by its digest.
    fn copy_manifest<'f>(
        &'f self,
        manifest: &'f StoredManifest,
        tag: Option<&'f str>,
    ) -> LocalBoxFuture<'f, Result<String, Stop>> {
        Box::pin(async move {
            let document: Value = serde_json::from_str(&manifest.text)
                .map_err(|_| Failure::unreadable().into_error("read the manifest of an image"))?;
            let children = child_digests(&document);
            if !children.is_empty() {
                for child in self.registry.manifests(self.from, &children).await?.values() {
                    self.copy_manifest(child, None).await?;
                }
            }

            let blobs = blob_sizes_by_digest(&document);
            let work = blobs.into_iter().map(|(digest, size)| self.copy_blob(digest, size));
            stream::iter(work).buffer_unordered(MAX_CONCURRENT_SHARES).try_collect::<()>().await?;
            Ok(self.registry.put_manifest(self.to, tag, &manifest.media_type, &manifest.text).await?)
        })
    }

    /// Makes a layer available in the target repository: by *sharing* it, which transfers no bytes, if ECR allows
    /// that, and otherwise by copying it.
    async fn copy_blob(&self, digest: &str, size: u64) -> Result<(), Stop> {
        // The semaphores are never closed.
        {
            let _permit = self.images.share_permits.acquire().await;
            if self.registry.share_layer(self.from, self.to, digest).await? {
                return Ok(());
            }
        }

        let _permit = self.images.upload_permits.acquire().await;
        let is_in_target = !self.registry.existing_layers(self.to, &[digest]).await?.is_empty();
        if is_in_target {
            return Ok(());
        }
        let layer = self.registry.layer(self.from, digest).await?;
        let mut upload = self.registry.begin_upload(self.to, size).await?;
        let mut position = 0;
        while position < size {
            if self.images.publishing.is_out_of_time() {
                return Err(Stop::OutOfTime);
            }

            let end = size.min(position + BYTES_PER_READ);
            upload.write(&layer.read(position..end).await?).await?;
            position = end;
        }
        upload.finish().await?;
        self.images.reusable_layer_uploads.set(self.images.reusable_layer_uploads.get() + 1);
        Ok(())
    }
}

/// Returns the digests of the manifests that a manifest lists, such as one for each platform.
fn child_digests(manifest: &Value) -> Vec<&str> {
    let children = manifest["manifests"].as_array().map_or_default(Vec::as_slice);
    children.iter().filter_map(|child| child["digest"].as_str()).collect()
}

/// Returns the digest and the size of each blob of a manifest, except the blobs that are not stored in the registry.
fn blob_sizes_by_digest(manifest: &Value) -> BTreeMap<&str, u64> {
    let layers = manifest["layers"].as_array().map_or_default(Vec::as_slice);
    let mut sizes = BTreeMap::new();
    for blob in std::iter::once(&manifest["config"]).chain(layers) {
        // The base layers of Windows images are not in the registry, but at the given URLs.
        if blob["urls"].is_null()
            && let Some(digest) = blob["digest"].as_str()
            && let Some(size) = blob["size"].as_u64()
        {
            sizes.insert(digest, size);
        }
    }
    sizes
}
