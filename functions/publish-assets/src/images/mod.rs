//! Publishes the container images of a deploy to ECR. For each image, it takes the first way that works:
//!
//! 1. The repository has the tag already.
//! 2. Another repository of the registry has the image. Its layers are shared or copied.
//! 3. The assembly has an archive of the image. Its layers are uploaded.
//! 4. The assembly has a `Dockerfile`. The image is built in the account ([`crate::builds`]).
//!
//! `Images::missing` finds the images that ECR lacks, and `Images::publish` publishes them. A *blob* is a layer or
//! the configuration of an image. The *index* is cdkd's list of the assets that it has published.
//!
//! - `missing` compares the images with what ECR has.
//! - `copy` copies an image from another repository.
//! - `upload` uploads an image from an archive.

mod copy;
mod missing;
mod upload;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::assets::images::{ImageRegistry, registry_host};
use cdkd_aws::tasks::concurrently;
use cdkd_core::assembly::manifests::asset_manifest::ImageSource;
use cdkd_core::assets::images::Image;
use cdkd_core::assets::published::AssetToPublish;
use cdkd_core::name::Region;
use cdkd_core::{Code, Error, Result};
use tokio::sync::Semaphore;

use crate::builds::Builds;
use crate::{Address, Publishing, Stop};

/// How many images are published at once. Most of them wait for a build, or for one of the limits below.
const MAX_CONCURRENT_IMAGES: usize = 64;
/// How many archives are read at once.
const MAX_CONCURRENT_ARCHIVES: usize = 2;
/// How many layers are *shared* at once. ECR then lets one repository use the layer of another, so no bytes are
/// transferred, and no memory is needed.
const MAX_CONCURRENT_SHARES: usize = 16;
/// How many layers are uploaded at once. Each needs the memory of a few parts.
const MAX_CONCURRENT_UPLOADS: usize = 2;
/// How many bytes of a layer are read at once.
const BYTES_PER_READ: u64 = 4 << 20;

/// The registries to which images are published, and what is shared by all uploads.
pub(crate) struct Images<'a> {
    publishing: &'a Publishing<'a>,
    /// The registries by region and account.
    registries: BTreeMap<(Region, String), ImageRegistry>,
    /// The three semaphores enforce the limits `MAX_CONCURRENT_ARCHIVES`, `MAX_CONCURRENT_SHARES` and
    /// `MAX_CONCURRENT_UPLOADS` across all images.
    archive_permits: Semaphore,
    share_permits: Semaphore,
    upload_permits: Semaphore,
    pub builds: Builds<'a>,
    /// How many layers this invocation has uploaded that the next invocation can skip. These uploads count as progress,
    /// even if no image is complete. A layer can be skipped only if its digest is known before the upload.
    pub reusable_layer_uploads: Cell<usize>,
}

impl<'a> Images<'a> {
    /// `execution` is the ARN of the execution that publishes.
    pub fn new(publishing: &'a Publishing<'a>, images: &[Image], execution: &'a str) -> Self {
        let invocation = publishing.invocation;
        let registries_needed =
            images.iter().map(|image| region_and_account(invocation, image)).collect::<BTreeSet<_>>();
        let registries = registries_needed.into_iter().map(|(region, account)| {
            let registry = ImageRegistry::new(invocation, &region, &account);
            ((region, account), registry)
        });
        Self {
            publishing,
            registries: registries.collect(),
            archive_permits: Semaphore::new(MAX_CONCURRENT_ARCHIVES),
            share_permits: Semaphore::new(MAX_CONCURRENT_SHARES),
            upload_permits: Semaphore::new(MAX_CONCURRENT_UPLOADS),
            builds: Builds::new(publishing, execution),
            reusable_layer_uploads: Cell::new(0),
        }
    }

    fn registry(&self, image: &Image) -> Result<&ImageRegistry> {
        self.registries.get(&region_and_account(self.publishing.invocation, image)).ok_or_else(|| {
            Error::new(
                Code::InternalError,
                format!("cdkd has not connected to the ECR registry for the image `{}`", image.title),
            )
        })
    }

    fn address(&self, image: &Image) -> Address {
        address(self.publishing.invocation, image)
    }

    /// Publishes the images. Once time is short, no new one is started.
    pub async fn publish(&self, images: Vec<&Image>) {
        let work = images.into_iter().map(|image| async move {
            let address = self.address(image);
            if self.publishing.skip_if_blocked(&image.title, &address) {
                return;
            }

            match self.publish_one(image).await {
                Ok(digest) => {
                    self.publishing.published.set(self.publishing.published.get() + 1);
                    let Address { storage, name } = address;
                    let no_size_or_checksum = AssetToPublish::default();
                    self.publishing.index.insert(&storage, &name, &digest, &no_size_or_checksum).await;
                }
                Err(Stop::OutOfTime) => self.publishing.mark_out_of_time(&image.title),
                Err(Stop::Failed(refusal)) => {
                    self.publishing.mark_refused(address, image.destination(), refusal);
                }
            }
        });
        concurrently(MAX_CONCURRENT_IMAGES, work).await;
    }

    /// Publishes an image, and returns its digest.
    async fn publish_one(&self, image: &Image) -> Result<String, Stop> {
        let registry = self.registry(image)?;
        if let Some(digest) = self.copy_from_other_repository(image, registry).await? {
            return Ok(digest);
        }

        match &image.source {
            ImageSource::Archive(path) => self.publish_archive(image, registry, path).await,
            ImageSource::Build(build) => {
                let (_, account) = region_and_account(self.publishing.invocation, image);
                self.builds.build(image, &account, build).await?;
                let manifests = registry.manifests(&image.name.repository, &[&image.name.tag]).await?;
                Ok(manifests.get(&image.name.tag).map_or_default(|manifest| manifest.digest.clone()))
            }

            // `read-assembly` has refused any image that an executable would have to produce.
            ImageSource::Executable(_) => Err(Error::new(
                Code::InternalError,
                format!(
                    "cdkd tried to publish the image `{}`, which has no source that cdkd \
                    supports",
                    image.title
                ),
            )
            .into()),
        }
    }
}

/// Returns the region and the account of the registry to which an image is published.
fn region_and_account(invocation: &Invocation, image: &Image) -> (Region, String) {
    let own_account = invocation.settings.account.as_str();
    (image.region.clone(), image.role_account.clone().unwrap_or_else(|| own_account.to_owned()))
}

/// Returns where an image is published. `storage` is the repository, as in
/// `123456789012.dkr.ecr.eu-west-1.amazonaws.com/assets`, and `name` is the tag.
pub(crate) fn address(invocation: &Invocation, image: &Image) -> Address {
    let (region, account) = region_and_account(invocation, image);
    let storage = format!("{}/{}", registry_host(&account, &region), image.name.repository);
    Address { storage, name: image.name.tag.clone() }
}
