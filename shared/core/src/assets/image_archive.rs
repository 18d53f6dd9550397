//! This module reads archives of container images, as `docker save` and other tools write them.
//!
//! An archive is a tar with the layers, the configuration and the manifests of an image. It has one of two layouts:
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
//! Sources: OCI Image Format Specification ("Image Layout", "Image Manifest", "Image Index"), Docker Image
//! Specification v1.2.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Value, json};
use tar::{EntryType, Header, PaxExtensions};

use crate::digest::Digest;
use crate::error::{Code, Error, Result};

/// The size of a header in a tar, and the unit to which the size of a file is rounded up.
const TAR_BLOCK_SIZE: u64 = 512;
/// The size of the largest manifest that a registry accepts, in bytes.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
/// The most memory for all JSON documents of an archive, in bytes.
const MAX_TOTAL_DOCUMENT_BYTES: usize = 16 << 20;
/// How many files an archive may have. An image has at most 127 layers.
const MAX_FILES: usize = 10_000;
/// How many bytes of a file are needed to recognize its format.
const MAGIC_LENGTH: u64 = 4;
/// How deep image indexes may be nested.
const MAX_INDEX_DEPTH: usize = 4;
/// The path of the top folder of an archive.
const ROOT_FOLDER: &str = "";

const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// Finds the files in an archive.
///
/// The caller fetches the bytes that `wanted_range` names and [supplies](Self::supply) them, until the scan wants no
/// more. The ranges follow each other, so the archive may also be a stream.
#[derive(Debug)]
pub struct Scan {
    files: BTreeMap<String, Entry>,
    /// The size of all JSON documents, in bytes.
    document_bytes: usize,
    next: NextRead,
    /// The name, link target and size that extension headers have given to the next entry, such as a name that is too
    /// long for a tar header. They replace the values in the entry's own header.
    overrides: HeaderOverrides,
}

#[derive(Debug, Default)]
struct HeaderOverrides {
    name: Option<String>,
    link: Option<String>,
    size: Option<u64>,
}

/// The bytes that a scan wants next. The numbers are offsets in the archive.
#[derive(Debug)]
enum NextRead {
    Header(u64),
    /// The content of an extension header, which describes the next entry.
    Extension {
        kind: EntryType,
        content: Range<u64>,
    },
    /// The first bytes of a file.
    Beginning {
        name: String,
        content: Range<u64>,
    },
    /// The rest of a JSON document, whose `beginning` has been read.
    Document {
        name: String,
        content: Range<u64>,
        beginning: Vec<u8>,
    },
    Nothing,
}

#[derive(Clone, Debug)]
enum Entry {
    File(ArchivedFile),
    /// A link to another file of the archive.
    Link(String),
}

#[derive(Clone, Debug)]
struct ArchivedFile {
    content: Range<u64>,
    /// How the file is compressed, by its first bytes.
    compression: Compression,
    /// The content, if it is a JSON document.
    document: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Compression {
    None,
    Gzip,
    Zstandard,
}

impl Compression {
    fn detect(beginning: &[u8]) -> Self {
        match beginning {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd] => Self::Zstandard,
            _ => Self::None,
        }
    }
}

impl Default for Scan {
    fn default() -> Self {
        Self {
            files: BTreeMap::new(),
            document_bytes: 0,
            next: NextRead::Header(0),
            overrides: HeaderOverrides::default(),
        }
    }
}

impl Scan {
    /// Returns the range of the archive to supply next, or `None` if the scan is complete.
    pub fn wanted_range(&self) -> Option<Range<u64>> {
        match &self.next {
            NextRead::Header(at) => Some(*at..at + TAR_BLOCK_SIZE),
            NextRead::Extension { content, .. } => Some(content.clone()),
            NextRead::Beginning { content, .. } => {
                Some(content.start..content.end.min(content.start + MAGIC_LENGTH))
            }
            NextRead::Document { content, beginning, .. } => {
                Some(content.start + beginning.len() as u64..content.end)
            }
            NextRead::Nothing => None,
        }
    }

    /// Takes the bytes of the range that was wanted.
    ///
    /// Fails with `InvalidAssembly` if the archive is damaged or ends early, and with `AssetTooLarge` if it has too many
    /// files or documents.
    pub fn supply(&mut self, bytes: &[u8]) -> Result<()> {
        let wanted_length = self.wanted_range().map_or(0, |range| range.end - range.start);
        // Two empty blocks usually mark the end of a tar, but an archive may lack them. So the scan is also complete if
        // there are no bytes where the next header would begin.
        if bytes.is_empty() && matches!(self.next, NextRead::Header(_)) {
            self.next = NextRead::Nothing;
            return Ok(());
        }
        if bytes.len() as u64 != wanted_length {
            return Err(damaged("ends in the middle of a file"));
        }
        self.next = match std::mem::replace(&mut self.next, NextRead::Nothing) {
            NextRead::Header(at) => self.read_header(at, bytes)?,
            NextRead::Extension { kind, content } => {
                self.read_extension(kind, bytes)?;
                NextRead::Header(next_header_offset(&content))
            }
            NextRead::Beginning { name, content } => self.read_beginning(name, content, bytes)?,
            NextRead::Document { name, content, beginning: mut document } => {
                document.extend_from_slice(bytes);
                self.add_document(name, content, document)?
            }
            NextRead::Nothing => NextRead::Nothing,
        };
        Ok(())
    }

    /// Reads the first bytes of a file, and returns what has to be read next. A small file that begins like JSON is
    /// read to its end. Of any other file, only the range and the compression are stored.
    fn read_beginning(&mut self, name: String, content: Range<u64>, beginning: &[u8]) -> Result<NextRead> {
        let size = content.end - content.start;
        let begins_like_json = matches!(beginning.first(), Some(b'{' | b'['));
        if begins_like_json && size <= MAX_DOCUMENT_BYTES {
            return Ok(NextRead::Document { name, content, beginning: beginning.to_vec() });
        }

        let next = NextRead::Header(next_header_offset(&content));
        let compression = Compression::detect(beginning);
        self.insert(name, Entry::File(ArchivedFile { content, compression, document: None }))?;
        Ok(next)
    }

    /// Keeps a JSON document in memory, and returns what has to be read next.
    fn add_document(&mut self, name: String, content: Range<u64>, document: Vec<u8>) -> Result<NextRead> {
        self.document_bytes += document.len();
        if self.document_bytes > MAX_TOTAL_DOCUMENT_BYTES {
            return Err(too_large(&format!(
                "more than {MAX_TOTAL_DOCUMENT_BYTES} bytes of manifests and other metadata"
            )));
        }

        let next = NextRead::Header(next_header_offset(&content));
        let file = ArchivedFile { content, compression: Compression::None, document: Some(document) };
        self.insert(name, Entry::File(file))?;
        Ok(next)
    }

    fn insert(&mut self, name: String, entry: Entry) -> Result<()> {
        if self.files.len() >= MAX_FILES {
            return Err(too_large(&format!("more than {MAX_FILES} files")));
        }
        self.files.insert(name, entry);
        Ok(())
    }

    /// Reads the tar header at the offset `header_offset`, and returns what has to be read after it.
    fn read_header(&mut self, header_offset: u64, block: &[u8]) -> Result<NextRead> {
        if block.iter().all(|byte| *byte == 0) {
            return Ok(NextRead::Nothing);
        }
        let header = Header::from_byte_slice(block);
        if header.cksum().map_err(|_| not_a_tar_error())? != header_checksum(block) {
            return Err(not_a_tar_error());
        }

        let kind = header.entry_type();
        let is_extension = is_extension_header(kind);
        let size_in_header = header.entry_size().map_err(|_| not_a_tar_error())?;
        // Several extension headers may precede one entry. An overriding size is meant for that entry, not for them.
        let size = if is_extension { size_in_header } else { self.overrides.size.unwrap_or(size_in_header) };
        let content_start = header_offset + TAR_BLOCK_SIZE;
        let content = content_start..content_start.checked_add(size).ok_or_else(not_a_tar_error)?;
        // A damaged header may state a huge size. The offsets of the padding and of the next header must not overflow.
        if content.end > u64::MAX - 2 * TAR_BLOCK_SIZE {
            return Err(not_a_tar_error());
        }

        if is_extension {
            if size > MAX_DOCUMENT_BYTES {
                return Err(damaged("has a file name that is too long"));
            }
            return Ok(NextRead::Extension { kind, content });
        }

        let overrides = std::mem::take(&mut self.overrides);
        let name = overrides.name.unwrap_or_else(|| lossy_text(&header.path_bytes()));
        let name = normalized(ROOT_FOLDER, &name);
        if kind.is_symlink() || kind.is_hard_link() {
            let target =
                overrides.link.unwrap_or_else(|| lossy_text(&header.link_name_bytes().unwrap_or_default()));
            // The target of a symbolic link is relative to the link's folder, and that of a hard link to the root.
            let link_folder = name.rsplit_once('/').map_or(ROOT_FOLDER, |(folder, _)| folder);
            let base_folder = if kind.is_symlink() { link_folder } else { ROOT_FOLDER };
            let target = normalized(base_folder, &target);
            self.insert(name, Entry::Link(target))?;
            return Ok(NextRead::Header(next_header_offset(&content)));
        }

        if kind.is_file() || kind.is_contiguous() {
            return Ok(NextRead::Beginning { name, content });
        }
        // Any other entry, such as a folder, is no part of an image.
        Ok(NextRead::Header(next_header_offset(&content)))
    }

    /// Reads the content of an extension header, which gives the next entry a long name, a long link target or a size.
    fn read_extension(&mut self, kind: EntryType, content: &[u8]) -> Result<()> {
        if kind.is_gnu_longname() {
            self.overrides.name = Some(text_without_nul(content));
        } else if kind.is_gnu_longlink() {
            self.overrides.link = Some(text_without_nul(content));
        } else if kind.is_pax_local_extensions() {
            for field in PaxExtensions::new(content) {
                let field = field.map_err(|_| not_a_tar_error())?;
                match field.key_bytes() {
                    b"path" => self.overrides.name = Some(text_without_nul(field.value_bytes())),
                    b"linkpath" => self.overrides.link = Some(text_without_nul(field.value_bytes())),
                    b"size" => {
                        let size = text_without_nul(field.value_bytes()).parse();
                        self.overrides.size = Some(size.map_err(|_| not_a_tar_error())?);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Finds a file by its name, and follows links.
    fn file(&self, name: &str) -> Option<&ArchivedFile> {
        let mut name = normalized(ROOT_FOLDER, name);
        // Links may form a cycle. A chain without a cycle takes at most as many steps as the archive has entries.
        for _ in 0..MAX_FILES.min(self.files.len()) {
            match self.files.get(&name)? {
                Entry::File(file) => return Some(file),
                Entry::Link(target) => name.clone_from(target),
            }
        }
        None
    }

    /// Returns the bytes and the parsed content of a JSON document, or `None` if the archive lacks it.
    fn document(&self, name: &str) -> Result<Option<(&[u8], Value)>> {
        let Some(bytes) = self.file(name).and_then(|file| file.document.as_deref()) else { return Ok(None) };
        let document = serde_json::from_slice(bytes)
            .map_err(|_| damaged(&format!("has `{name}`, which is not JSON")))?;
        Ok(Some((bytes, document)))
    }

    /// Returns the manifest of the image to publish. If the archive has several images, the last one is chosen. That is
    /// the image whose name `docker load` prints last.
    ///
    /// Fails with `InvalidAssembly` if the archive has no image, or lacks a part of the image.
    pub fn image(&self) -> Result<Manifest> {
        if let Some((_, index)) = self.document("index.json")? {
            let manifests = index["manifests"].as_array().map(Vec::as_slice).unwrap_or_default();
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
        let layers = image["Layers"].as_array().map(Vec::as_slice).unwrap_or_default();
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

/// Whether a tar header has no file of its own, but describes the entries after it.
fn is_extension_header(kind: EntryType) -> bool {
    kind.is_gnu_longname()
        || kind.is_gnu_longlink()
        || kind.is_pax_local_extensions()
        || kind.is_pax_global_extensions()
}

fn lossy_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn text_without_nul(bytes: &[u8]) -> String {
    lossy_text(bytes.strip_suffix(b"\0").unwrap_or(bytes))
}

/// Returns the sum of the bytes of a tar header. The field for the checksum itself counts as eight spaces.
fn header_checksum(block: &[u8]) -> u32 {
    const CHECKSUM_FIELD: Range<usize> = 148..156;

    let mut sum = 0;
    for (offset, byte) in block.iter().enumerate() {
        sum += u32::from(if CHECKSUM_FIELD.contains(&offset) { b' ' } else { *byte });
    }
    sum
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

/// Returns the offset of the header that follows this content.
fn next_header_offset(content: &Range<u64>) -> u64 {
    content.start + (content.end - content.start).div_ceil(TAR_BLOCK_SIZE) * TAR_BLOCK_SIZE
}

/// Returns a path without `.` and `..`. It is relative to a folder, unless it begins with `/`.
fn normalized(folder: &str, path: &str) -> String {
    let mut segments: Vec<&str> = Vec::new();
    let base = if path.starts_with('/') { ROOT_FOLDER } else { folder };
    for segment in base.split('/').chain(path.split('/')) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    segments.join("/")
}

fn not_a_tar_error() -> Error {
    damaged("is not a tar file")
}

fn damaged(why: &str) -> Error {
    Error::new(Code::InvalidAssembly, format!("its tar file {why}"))
        .hint("create the file again with `docker save IMAGE -o FILE`, and synthesize the app again")
}

fn too_large(excess: &str) -> Error {
    Error::new(Code::AssetTooLarge, format!("its tar file has {excess}")).hint(
        "create the file with `docker save IMAGE -o FILE` for this one image, and synthesize the app \
         again",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file of an archive, or a link if there is a target.
    enum File<'a> {
        Content(&'a [u8]),
        Link(&'a str),
    }
    use File::{Content, Link};

    const GZIP: &[u8] = &[0x1f, 0x8b, 8, 0, 1, 2, 3];

    fn archive(files: &[(&str, File<'_>)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, file) in files {
            let mut header = Header::new_gnu();
            match file {
                Content(bytes) => {
                    header.set_size(bytes.len() as u64);
                    archive.append_data(&mut header, name, *bytes).unwrap();
                }
                Link(target) => {
                    header.set_entry_type(EntryType::Symlink);
                    header.set_size(0);
                    archive.append_link(&mut header, name, target).unwrap();
                }
            }
        }
        archive.into_inner().unwrap()
    }

    fn scan(archive: &[u8]) -> Result<Scan> {
        let mut scan = Scan::default();
        let mut position = 0;
        while let Some(range) = scan.wanted_range() {
            assert!(range.start >= position, "the archive may be a stream");
            position = range.end;
            let at = |offset: u64| usize::try_from(offset).unwrap().min(archive.len());
            scan.supply(&archive[at(range.start)..at(range.end)])?;
        }
        Ok(scan)
    }

    fn image(files: &[(&str, File<'_>)]) -> Result<Manifest> {
        scan(&archive(files))?.image()
    }

    fn blobs(manifest: &Manifest) -> &[Blob] {
        match &manifest.parts {
            Parts::Blobs(blobs) => blobs,
            Parts::Children(_) => panic!("an index"),
        }
    }

    fn descriptor(bytes: &[u8], media_type: &str) -> Value {
        json!({"mediaType": media_type, "digest": digest(bytes), "size": bytes.len()})
    }

    fn path(bytes: &[u8]) -> String {
        format!("blobs/sha256/{}", Digest::compute(bytes))
    }

    /// Returns the manifest of an image with one layer, and the files that an OCI layout has for it.
    fn oci<'a>(config: &'a [u8], layer: &'a [u8], layer_type: &str) -> (Vec<u8>, [(String, &'a [u8]); 2]) {
        let manifest = json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": descriptor(config, "application/vnd.oci.image.config.v1+json"),
            "layers": [descriptor(layer, layer_type)],
        });
        (manifest.to_string().into_bytes(), [(path(config), config), (path(layer), layer)])
    }

    #[test]
    fn an_entry_whose_padding_ends_beyond_all_offsets_is_refused() {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Directory);
        header.set_size(u64::MAX - TAR_BLOCK_SIZE);
        header.set_cksum();

        let error = scan(header.as_bytes()).err().unwrap();

        assert_eq!(error.message(), "its tar file is not a tar file");
    }

    #[test]
    fn an_archive_of_docker_save_gets_a_manifest_for_its_compressed_layers() {
        let long = format!("{}/layer.tar", "a".repeat(120));
        let images = json!([
            {"Config": "other.json", "Layers": []},
            {"Config": "c.json", "RepoTags": ["app:1"], "Layers": ["1/layer.tar", long, "3.tar.gz"]},
        ]);
        let images = images.to_string();
        let config = br#"{"os": "linux"}"#;
        let files = [
            ("1/layer.tar", Content(b"first layer")),
            (&*long, Link("../1/layer.tar")),
            ("3.tar.gz", Content(GZIP)),
            ("c.json", Content(config)),
            ("manifest.json", Content(images.as_bytes())),
        ];
        let tar = archive(&files);
        let manifest = scan(&tar).unwrap().image().unwrap();
        let found: Vec<_> = blobs(&manifest)
            .iter()
            .map(|blob| {
                let content =
                    usize::try_from(blob.content.start).unwrap()..usize::try_from(blob.content.end).unwrap();
                (&tar[content], blob.compressed_type.is_some())
            })
            .collect();
        assert_eq!(
            found,
            [(&config[..], false), (b"first layer", true), (b"first layer", true), (GZIP, false)]
        );

        let published = ["sha256:c", "sha256:1", "sha256:1", "sha256:3"]
            .map(|digest| PublishedPart { digest: digest.into(), size: 7 });
        let written: Value = serde_json::from_slice(&manifest.to_bytes(&published)).unwrap();
        let layer = |digest: &str| json!({"mediaType": DOCKER_LAYER, "digest": digest, "size": 7});
        assert_eq!(written["layers"], json!([layer("sha256:1"), layer("sha256:1"), layer("sha256:3")]));
        assert_eq!(written["config"]["digest"], "sha256:c");
        assert_eq!(
            (manifest.media_type.as_str(), &written["mediaType"]),
            (DOCKER_MANIFEST, &json!(DOCKER_MANIFEST))
        );
    }

    #[test]
    fn a_manifest_of_an_oci_layout_changes_only_if_a_layer_is_compressed() {
        let config = br#"{"os": "linux"}"#;
        for (layer, layer_type, compressed) in [
            (GZIP, "application/vnd.oci.image.layer.v1.tar+gzip", None),
            (b"plain layer", "application/vnd.oci.image.layer.v1.tar", Some(OCI_LAYER)),
            (b"plain layer", "application/vnd.docker.image.rootfs.diff.tar", Some(DOCKER_LAYER)),
        ] {
            let (manifest, parts) = oci(config, layer, layer_type);
            let index = json!({"manifests": [descriptor(&manifest, "")]}).to_string();
            let name = path(&manifest);
            let mut files = vec![("index.json", Content(index.as_bytes())), (&name, Content(&manifest))];
            files.extend(parts.iter().map(|(name, bytes)| (&**name, Content(bytes))));
            let found = image(&files).unwrap();
            let [config_blob, layer_blob] = blobs(&found) else { panic!() };
            assert_eq!(config_blob.digest, Some(digest(config)));
            assert_eq!(
                (layer_blob.compressed_type, layer_blob.digest.is_none()),
                (compressed, compressed.is_some())
            );

            let published = |digest: String| PublishedPart { digest, size: 9 };
            if compressed.is_none() {
                assert_eq!(found.to_bytes(&[published(digest(config)), published(digest(layer))]), manifest);
            } else {
                let written = found.to_bytes(&[published(digest(config)), published("sha256:new".into())]);
                let written: Value = serde_json::from_slice(&written).unwrap();
                let expected = json!({"mediaType": compressed, "digest": "sha256:new", "size": 9});
                assert_eq!(written["layers"], json!([expected]));
            }
        }
    }

    #[test]
    fn an_index_keeps_the_platforms_that_the_archive_has() {
        let gzip = "application/vnd.oci.image.layer.v1.tar+gzip";
        let platforms = [("arm64", br#"{"a": 1}"#), ("amd64", br#"{"b": 1}"#), ("unknown", br#"{"c": 1}"#)];
        let images = platforms.map(|(name, config)| (name, oci(config, GZIP, gzip)));
        let index = json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json",
            "manifests": images.iter().map(|(name, (manifest, _))| {
                let mut descriptor = descriptor(manifest, "m");
                let os = if *name == "unknown" { "unknown" } else { "linux" };
                descriptor["platform"] = json!({"os": os, "architecture": name});
                descriptor
            }).collect::<Value>(),
        });
        let index = index.to_string().into_bytes();
        let top = json!({"manifests": [descriptor(&index, "")]}).to_string();
        let with = |present: &[&str]| {
            let name = path(&index);
            let mut files = vec![("index.json".to_owned(), top.as_bytes()), (name, &index)];
            for (platform, (manifest, parts)) in &images {
                if present.contains(platform) {
                    files.push((path(manifest), manifest));
                    files.extend(parts.iter().map(|(name, bytes)| (name.clone(), *bytes)));
                }
            }
            let files: Vec<_> = files.iter().map(|(name, bytes)| (&**name, Content(bytes))).collect();
            image(&files)
        };
        let published = |manifest: &Manifest| match &manifest.parts {
            Parts::Children(children) => {
                let published: Vec<PublishedPart> = children
                    .iter()
                    .map(|(_, child)| {
                        let bytes = child.original.clone().unwrap();
                        PublishedPart { digest: digest(&bytes), size: bytes.len() as u64 }
                    })
                    .collect();
                (published.len(), manifest.to_bytes(&published) == index)
            }
            Parts::Blobs(_) => (0, false),
        };
        assert_eq!(published(&with(&["arm64", "amd64", "unknown"]).unwrap()), (3, true));
        assert_eq!(published(&with(&["arm64", "amd64"]).unwrap()), (2, false));
        // One platform is published as a single image, as `docker push` does.
        for present in [&["amd64"][..], &["amd64", "unknown"]] {
            let manifest = with(present).unwrap();
            assert_eq!(manifest.original.as_ref(), Some(&images[1].1.0));
        }
        assert!(with(&["unknown"]).unwrap_err().message().contains("has no image"));
    }

    #[test]
    fn f5_a_damaged_archive_is_refused() {
        let config = Content(b"{}");
        let missing = json!([{"Config": "c.json", "Layers": ["gone.tar"]}]).to_string();
        let whole = archive(&[("c.json", config), ("manifest.json", Content(missing.as_bytes()))]);
        let (manifest, _) = oci(b"{}", GZIP, "g");
        let index = json!({"manifests": [descriptor(&manifest, "")]}).to_string();
        let name = path(&manifest);
        let without_layers =
            archive(&[("index.json", Content(index.as_bytes())), (&name, Content(&manifest))]);
        let table: &[(&[u8], &str)] = &[
            (&whole, "lacks the file `gone.tar`"),
            (&whole[..513], "ends in the middle of a file"),
            (&[7; 1024], "is not a tar file"),
            (b"", "has no image"),
            (&without_layers, "whose layers are missing"),
            (&archive(&[("a", Link("b")), ("b", Link("a")), ("manifest.json", Link("a"))]), "has no image"),
            (&archive(&[("index.json", Content(b"{not"))]), "which is not JSON"),
        ];
        for (archive, why) in table {
            let error = scan(archive).and_then(|scan| scan.image()).unwrap_err();
            assert_eq!(error.code(), Code::InvalidAssembly);
            assert!(error.message().contains(why), "{error}");
        }
    }
}
