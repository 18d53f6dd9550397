//! Finds the files in the tar of an image, without holding more than its JSON documents in memory. Start with [`Scan`].

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;
use tar::{EntryType, Header, PaxExtensions};

use super::damaged;
use crate::error::{Code, Error, Result};

/// The size of a header in a tar, and the unit to which the size of a file is rounded up.
pub(super) const TAR_BLOCK_SIZE: u64 = 512;
/// The size of the largest manifest that a registry accepts, in bytes.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
/// The most memory for all JSON documents of an archive, in bytes.
const MAX_TOTAL_DOCUMENT_BYTES: usize = 16 << 20;
/// How many files an archive may have. An image has at most 127 layers.
const MAX_FILES: usize = 10_000;
/// How many bytes of a file are needed to recognize its format.
const MAGIC_LENGTH: u64 = 4;

/// The path of the top folder of an archive.
const ROOT_FOLDER: &str = "";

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
pub(super) struct ArchivedFile {
    pub(super) content: Range<u64>,
    /// How the file is compressed, by its first bytes.
    pub(super) compression: Compression,
    /// The content, if it is a JSON document.
    pub(super) document: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Compression {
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
    pub(super) fn file(&self, name: &str) -> Option<&ArchivedFile> {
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
    pub(super) fn document(&self, name: &str) -> Result<Option<(&[u8], Value)>> {
        let Some(bytes) = self.file(name).and_then(|file| file.document.as_deref()) else { return Ok(None) };
        let document = serde_json::from_slice(bytes)
            .map_err(|_| damaged(&format!("has `{name}`, which is not JSON")))?;
        Ok(Some((bytes, document)))
    }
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

fn too_large(excess: &str) -> Error {
    Error::new(Code::AssetTooLarge, format!("its tar file has {excess}")).hint(
        "create the file with `docker save IMAGE -o FILE` for this one image, and synthesize the app \
         again",
    )
}
