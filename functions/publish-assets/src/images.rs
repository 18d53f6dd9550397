//! Publishes the container images of a deploy to ECR. For each image, it takes the first way that works:
//!
//! 1. The repository has the tag already.
//! 2. Another repository of the registry has the image. Its layers are shared or copied.
//! 3. The assembly has an archive of the image. Its layers are uploaded.
//! 4. The assembly has a `Dockerfile`. The image is built in the account ([`crate::builds`]).
//!
//! `Images::missing` finds the images that ECR lacks, and `Images::publish` publishes them. A *blob* is a layer or
//! the configuration of an image. The *index* is cdkd's list of the assets that it has published.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::rc::Rc;

use cdkd_aws::Invocation;
use cdkd_aws::assets::images::{ImageRegistry, LayerUpload, StoredManifest, registry_host};
use cdkd_aws::clients::failure::{Failure, Refusal};
use cdkd_aws::tasks::{UNLIMITED, concurrently};
use cdkd_core::assembly::manifests::asset_manifest::ImageSource;
use cdkd_core::assets::image_archive::{Blob, Manifest, Parts, PublishedPart, Scan};
use cdkd_core::assets::images::{Image, tagged_name};
use cdkd_core::assets::published::AssetToPublish;
use cdkd_core::assets::tree::FileTreeEntry;
use cdkd_core::name::Region;
use cdkd_core::{Code, Error, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::archive::ArchiveReader;
use crate::builds::Builds;
use crate::source::SourceFile;
use crate::transcoder::broken;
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
                Ok(manifests.get(&image.name.tag).map(|manifest| manifest.digest.clone()).unwrap_or_default())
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

    /// Copies the image from another repository of the registry, and returns its digest. For example, an earlier
    /// `cdk deploy` has pushed the image to the repository of `cdk bootstrap`. Returns `None` if the registry has the
    /// image under none of its `other_names`.
    async fn copy_from_other_repository(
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

    /// Publishes an image from the archive at `path` in the assembly, and returns its digest.
    async fn publish_archive(
        &self,
        image: &Image,
        registry: &ImageRegistry,
        path: &str,
    ) -> Result<String, Stop> {
        let FileTreeEntry::File(file) = self.publishing.assembly.tree.find(path)? else {
            return Err(Error::new(
                Code::InvalidAssembly,
                format!(
                    "the uploaded cloud assembly has no file `{path}`, which is the \
                archive of a container image"
                ),
            )
            .hint("run `cdk synth` again, and deploy all of `cdk.out` without removing files")
            .detail("path", path)
            .into());
        };

        // The semaphore is never closed.
        let _permit = self.archive_permits.acquire().await;
        let mut reader = ArchiveReader::open(self.publishing, file).await?;
        let with_image_title = |error: Error| {
            let message =
                format!("the `TarballImageAsset` `{}` cannot be published: {}", image.title, error.message());
            error.with_message(message)
        };

        // The scan asks for one range of the archive after another, until it knows the image's manifest.
        let mut scan = Scan::default();
        while let Some(range) = scan.wanted_range() {
            if self.publishing.is_out_of_time() {
                return Err(Stop::OutOfTime);
            }
            scan.supply(&reader.read(range).await?).map_err(with_image_title)?;
        }

        let manifest = scan.image().map_err(with_image_title)?;
        let archive = Archive { images: self, registry, file, repository: &image.name.repository };
        let blobs = archive.upload_blobs(&manifest).await?;
        Ok(archive.put_manifest(&manifest, &blobs, Some(&image.name.tag)).await?.digest)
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
    let children = manifest["manifests"].as_array().map(Vec::as_slice).unwrap_or_default();
    children.iter().filter_map(|child| child["digest"].as_str()).collect()
}

/// Returns the digest and the size of each blob of a manifest, except the blobs that are not stored in the registry.
fn blob_sizes_by_digest(manifest: &Value) -> BTreeMap<&str, u64> {
    let layers = manifest["layers"].as_array().map(Vec::as_slice).unwrap_or_default();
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

/// An image that is published from an archive.
struct Archive<'a> {
    images: &'a Images<'a>,
    registry: &'a ImageRegistry,
    file: &'a SourceFile,
    repository: &'a str,
}

impl Archive<'_> {
    /// Uploads the blobs of a manifest and its children, unless the repository has them already. Returns all of these
    /// blobs, uploaded or not, by their offsets in the archive.
    async fn upload_blobs(&self, manifest: &Manifest) -> Result<BTreeMap<u64, PublishedPart>, Stop> {
        let mut blobs = BTreeMap::new();
        collect_blobs(manifest, &mut blobs);
        let known_digests: Vec<&str> = blobs.values().filter_map(|blob| blob.digest.as_deref()).collect();
        let digests_in_repository = self.registry.existing_layers(self.repository, &known_digests).await?;

        let mut published = BTreeMap::new();
        let mut missing = Vec::new();
        for blob in blobs.into_values() {
            if let Some(digest) = &blob.digest
                && digests_in_repository.contains(digest)
            {
                let size = blob.content.end - blob.content.start;
                published.insert(blob.content.start, PublishedPart { digest: digest.clone(), size });
            } else {
                missing.push(blob);
            }
        }

        let mut reader = ArchiveReader::open(self.images.publishing, self.file).await?;
        if reader.has_random_access() {
            let work = missing.into_iter().map(|blob| async move {
                let mut reader = ArchiveReader::open(self.images.publishing, self.file).await?;
                Ok::<_, Stop>((blob.content.start, self.upload_blob(&mut reader, blob).await?))
            });
            let uploads = stream::iter(work).buffer_unordered(MAX_CONCURRENT_UPLOADS);
            published.extend(uploads.try_collect::<Vec<_>>().await?);
        } else {
            // A compressed archive can only be read from front to back.
            for blob in missing {
                published.insert(blob.content.start, self.upload_blob(&mut reader, blob).await?);
            }
        }
        Ok(published)
    }

    /// Uploads one layer or configuration from the archive, and gzips it if the manifest needs that.
    async fn upload_blob(&self, reader: &mut ArchiveReader<'_>, blob: &Blob) -> Result<PublishedPart, Stop> {
        // The semaphore is never closed.
        let _permit = self.images.upload_permits.acquire().await;
        let size = blob.content.end - blob.content.start;
        let mut upload = self.registry.begin_upload(self.repository, size).await?;
        // A blob has a `compressed_type` only if it has to be gzipped for the upload.
        let mut encoder =
            blob.compressed_type.is_some().then(|| GzEncoder::new(Vec::new(), Compression::fast()));
        let mut position = blob.content.start;
        while position < blob.content.end {
            if self.images.publishing.is_out_of_time() {
                return Err(Stop::OutOfTime);
            }

            let end = blob.content.end.min(position + BYTES_PER_READ);
            let bytes = reader.read(position..end).await?;
            if (bytes.len() as u64) < end - position {
                return Err(broken(self.file, "is cut off").into());
            }
            write_to_layer(&mut upload, encoder.as_mut(), &bytes).await?;
            position = end;
        }

        if let Some(encoder) = encoder {
            // Writing to memory does not fail.
            upload.write(&encoder.finish().unwrap_or_default()).await?;
        }
        let published = upload.finish().await?;
        // Some digests are not known in advance, for example that of a layer which is gzipped here. The next invocation
        // cannot look such a layer up, and uploads it again. So only a blob with a known digest counts as progress.
        if let Some(expected_digest) = &blob.digest {
            if *expected_digest != published.digest {
                return Err(broken(self.file, "has a layer that does not match its digest").into());
            }
            self.images.reusable_layer_uploads.set(self.images.reusable_layer_uploads.get() + 1);
        }
        Ok(published)
    }

    /// Publishes a manifest after its children, which get no `tag`. `blobs` is the result of `upload_blobs`. The
    /// manifest gets the digests and sizes from there, because gzipping a layer changes both.
    fn put_manifest<'f>(
        &'f self,
        manifest: &'f Manifest,
        blobs: &'f BTreeMap<u64, PublishedPart>,
        tag: Option<&'f str>,
    ) -> LocalBoxFuture<'f, Result<PublishedPart, Stop>> {
        Box::pin(async move {
            let parts = match &manifest.parts {
                Parts::Blobs(parts) => {
                    parts.iter().filter_map(|blob| blobs.get(&blob.content.start).cloned()).collect()
                }
                Parts::Children(children) => {
                    let mut published = Vec::new();
                    for (_, child) in children {
                        published.push(self.put_manifest(child, blobs, None).await?);
                    }
                    published
                }
            };

            let bytes = manifest.to_bytes(&parts);
            let text = String::from_utf8_lossy(&bytes);
            let digest =
                self.registry.put_manifest(self.repository, tag, &manifest.media_type, &text).await?;
            Ok(PublishedPart { digest, size: bytes.len() as u64 })
        })
    }
}

/// Adds bytes to a layer upload, through the gzip encoder if there is one.
async fn write_to_layer(
    upload: &mut LayerUpload<'_>,
    encoder: Option<&mut GzEncoder<Vec<u8>>>,
    bytes: &[u8],
) -> Result<(), Refusal> {
    let Some(encoder) = encoder else { return upload.write(bytes).await };
    // Compressing keeps the thread busy. So it is done in small chunks, and other uploads get a turn after each.
    for chunk in bytes.chunks(256 << 10) {
        // Writing to memory does not fail.
        let _ = encoder.write_all(chunk);
        upload.write(&std::mem::take(encoder.get_mut())).await?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Collects the blobs to which a manifest and its children refer, by their offsets in the archive.
fn collect_blobs<'m>(manifest: &'m Manifest, blobs: &mut BTreeMap<u64, &'m Blob>) {
    match &manifest.parts {
        Parts::Blobs(parts) => blobs.extend(parts.iter().map(|blob| (blob.content.start, blob))),
        Parts::Children(children) => children.iter().for_each(|(_, child)| collect_blobs(child, blobs)),
    }
}
