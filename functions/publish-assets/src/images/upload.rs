//! Uploads an image from an archive in the assembly: first the blobs that the repository lacks, and then the manifests.
//! Start at `Images::publish_archive`.

use std::collections::BTreeMap;
use std::io::Write as _;

use cdkd_aws::assets::images::{ImageRegistry, LayerUpload};
use cdkd_aws::clients::failure::Refusal;
use cdkd_core::assets::image_archive::{Blob, Manifest, Parts, PublishedPart, Scan};
use cdkd_core::assets::images::Image;
use cdkd_core::assets::tree::FileTreeEntry;
use cdkd_core::{Code, Error, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::{BYTES_PER_READ, Images, MAX_CONCURRENT_UPLOADS};
use crate::Stop;
use crate::archive::ArchiveReader;
use crate::source::SourceFile;
use crate::transcoder::broken;

impl Images<'_> {
    /// Publishes an image from the archive at `path` in the assembly, and returns its digest.
    pub(super) async fn publish_archive(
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
