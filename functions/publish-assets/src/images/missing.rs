//! Finds the images that have to be published, by comparing their tags in ECR with the index. Start at
//! `Images::missing`.

use std::collections::BTreeMap;
use std::rc::Rc;

use cdkd_aws::assets::images::StoredManifest;
use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::tasks::{UNLIMITED, concurrently};
use cdkd_core::assembly::manifests::asset_manifest::ImageSource;
use cdkd_core::assets::images::{Image, tagged_name};
use cdkd_core::assets::published::AssetToPublish;

use super::Images;
use crate::Address;

impl Images<'_> {
    /// Returns the images that have to be published. If a repository cannot be read, its images are recorded as
    /// failed instead.
    pub async fn missing<'i>(&self, images: &'i [Image]) -> Vec<&'i Image> {
        let mut images_by_repository: BTreeMap<String, Vec<&Image>> = BTreeMap::new();
        for image in images {
            images_by_repository.entry(self.address(image).storage).or_default().push(image);
        }
        let checks = images_by_repository.values().map(|images| self.missing_in_repository(images));
        concurrently(UNLIMITED, checks).await.into_iter().flatten().collect()
    }

    /// Does the work of [`Self::missing`] for images that all belong in one repository.
    async fn missing_in_repository<'i>(&self, images: &[&'i Image]) -> Vec<&'i Image> {
        let Some(first_image) = images.first() else { return Vec::new() };
        let tags: Vec<&str> = images.iter().map(|image| image.name.tag.as_str()).collect();
        let response = match self.registry(first_image) {
            Ok(registry) => registry.manifests(&first_image.name.repository, &tags).await,
            Err(error) => Err(Refusal::Other(error)),
        };
        let manifests_by_tag = match response {
            Ok(manifests_by_tag) => manifests_by_tag,
            Err(refusal) => {
                let error = Rc::new(self.publishing.refusal_error(first_image.destination(), refusal));
                let failed = images.iter().map(|image| (self.address(image), Rc::clone(&error)));
                self.publishing.failed.borrow_mut().extend(failed);
                return Vec::new();
            }
        };

        let checks = images.iter().map(|&image| {
            let stored_manifest = manifests_by_tag.get(&image.name.tag);
            async move { if self.is_published(image, stored_manifest).await { None } else { Some(image) } }
        });
        concurrently(UNLIMITED, checks).await.into_iter().flatten().collect()
    }

    /// Whether the image that ECR has under the tag (`stored_manifest`) is the one to publish. If the index lacks an
    /// image that was built from a `Dockerfile`, this also adds it to the index.
    async fn is_published(&self, image: &Image, stored_manifest: Option<&StoredManifest>) -> bool {
        let Some(stored_manifest) = stored_manifest else { return false };
        let tag = &image.name.tag;

        // An image has no expected size or checksum to compare.
        let asset = AssetToPublish::default();
        let Address { storage, .. } = self.address(image);
        let index = &self.publishing.index;
        // `collect-garbage` is deleting the image, so it is about to disappear.
        if self.publishing.being_deleted.assets.contains(&tagged_name(&image.name.repository, tag)) {
            return false;
        }

        // The index remembers which digest cdkd has published. Another one means that the tag was overwritten since.
        if let Some(published) = index.published_to(&storage)
            && published.contains(tag)
        {
            return published.is_unchanged(tag, &stored_manifest.digest, &asset);
        }

        // ECR has the tag, but the index does not know it. For example, CodeBuild has pushed the image after the
        // invocation that started the build had ended.
        //
        // Every build gives another digest, so there is nothing to compare, and a built image is accepted. An image
        // from an archive is published again, which skips the layers that ECR already has.
        let is_build = matches!(image.source, ImageSource::Build(_));
        if is_build {
            index.insert(&storage, tag, &stored_manifest.digest, &asset).await;
        }
        is_build
    }
}
