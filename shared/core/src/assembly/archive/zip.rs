//! This module reads a zip of which only ranges have been fetched. A zip has each file behind a *local header*. After
//! all files come the *central directory*, which lists them with their offsets, and the *end record*, which says where
//! that directory begins. Every function takes the bytes that the caller has fetched:
//!
//! 1. Fetch the last [`TAIL`] bytes of the object, or all of it if it is smaller, and pass them to
//!    [`locate_directory`].
//! 2. If [`DirectoryRange::fits_in_tail`] says that the tail does not contain the central directory, fetch the
//!    object from [`DirectoryRange::offset`] to its end. Pass either to [`read_directory`].
//! 3. For each document, fetch the [`ZipIndex::entry_range`] and pass it to [`inflate`].
//!
//! All facts about a file come from the central directory. Of its local header, only the length is used.
//! Archives may be in the zip64 format.
//!
//! The functions fail with `InvalidAssembly` if the object is not a complete zip, with `UnsafeAssemblyPath`
//! and with `AssemblyTooLarge`.

use std::collections::BTreeMap;
use std::io::{self, Read};

use rawzip::{
    CompressionMethod, MAX_CENTRAL_DIRECTORY_RECORD_SIZE, ReaderAt, ZipArchive, ZipFileHeaderRecord,
    ZipLocator,
};

use super::path::{canonical, unsafe_path};
use crate::assembly::limits::{MAX_DIRECTORY_BYTES, MAX_DOCUMENT_BYTES, MAX_ENTRIES};
use crate::error::{Code, Error, Result};

/// How many bytes at the end of the object are fetched first. They include the longest possible end record
/// (22 bytes and a comment of up to 65,535), the zip64 records before it, and the whole central directory of
/// an assembly with some hundred files.
pub const TAIL: u64 = 128 << 10;

/// The length of a local header without its variable part (PKWARE's APPNOTE, section 4.3.7).
const LOCAL_HEADER_LENGTH: u64 = 30;

/// The range of the object that contains the central directory and the end record, which reach to the end of
/// the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryRange {
    /// The offset of the central directory in the object, in bytes.
    pub offset: u64,
    /// The number of bytes from there to the end of the object.
    pub len: u64,
}

impl DirectoryRange {
    /// Whether the last `tail` bytes of the object contain the whole range.
    pub fn fits_in_tail(self, tail: u64) -> bool {
        self.len <= tail
    }
}

/// How the content of an entry is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Stored,
    Deflated,
    /// The number of a method that cannot be read. Encrypted entries have this variant whatever their method
    /// is.
    Other(u16),
}

/// A file or a link of the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZipEntry {
    /// The canonical path, relative to the root of the assembly.
    pub path: String,
    pub method: Method,
    /// The compressed size in bytes.
    pub compressed_size: u64,
    /// The uncompressed size in bytes, as the central directory says.
    pub size: u64,
    pub crc: u32,
    /// The offset of the local header in the object, in bytes.
    pub offset: u64,
    /// The Unix mode with the file type in its high bits, such as `0o100644`.
    pub mode: u32,
    /// Whether the entry is a symbolic link. Then its content is the target (see
    /// [`super::path::link_target`]).
    pub link: bool,
    /// The length of the path as the archive has it, in bytes. It may be longer than `path`, which is canonical and
    /// lacks the top folder. `entry_range` needs it for the length of the local header.
    path_length: u64,
}

/// The files and links of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZipIndex {
    entries: BTreeMap<String, ZipEntry>,
    /// The entries of folders, whose paths end with a slash.
    folders: Vec<ZipEntry>,
    /// The offset of the central directory. All files lie before it.
    directory_offset: u64,
}

impl ZipIndex {
    /// Returns the entry at a path relative to the root of the assembly.
    pub fn get(&self, path: &str) -> Option<&ZipEntry> {
        self.entries.get(path)
    }

    /// Returns all entries, sorted by their paths, without those of folders.
    pub fn entries(&self) -> impl Iterator<Item = &ZipEntry> {
        self.entries.values()
    }

    /// Returns the entries of folders. Only the context of an image build needs them.
    pub fn folders(&self) -> &[ZipEntry] {
        &self.folders
    }

    /// Returns the entry of a document (a template or a manifest), which the caller may then fetch, or `None` if the
    /// zip has no such file. Fails with `UnsafeAssemblyPath` if the entry is a link, and with `AssemblyTooLarge` if it
    /// is too large.
    pub fn document(&self, path: &str) -> Result<Option<&ZipEntry>> {
        let Some(entry) = self.get(path) else { return Ok(None) };
        if entry.link {
            return Err(unsafe_path(
                path,
                "is a symbolic link, but a template or manifest has to be a regular file",
            ));
        }
        if entry.size > MAX_DOCUMENT_BYTES {
            return Err(too_large(format!(
                "`{path}` has {} bytes; a template or manifest may have at most {MAX_DOCUMENT_BYTES}",
                entry.size
            )));
        }
        Ok(Some(entry))
    }

    /// Returns the range of the object that contains the entry, as offset and length in bytes. The range is
    /// longer than the entry, because only the local header says how long the header itself is.
    pub fn entry_range(&self, entry: &ZipEntry) -> (u64, u64) {
        // The header is followed by the path and by an extra field, whose length is a `u16`.
        let longest_header = LOCAL_HEADER_LENGTH + entry.path_length + u64::from(u16::MAX);
        let longest_entry = longest_header.saturating_add(entry.compressed_size);
        (entry.offset, longest_entry.min(self.directory_offset.saturating_sub(entry.offset)))
    }

    /// Adds the file, link or folder that a record of the central directory describes.
    fn add(&mut self, record: &ZipFileHeaderRecord<'_>) -> Result<()> {
        let entry = read_entry(record)?;
        let path = entry.path.clone();
        if record.is_dir() {
            self.folders.push(ZipEntry { path: format!("{path}/"), ..entry });
            return Ok(());
        }

        if entry.offset.saturating_add(entry.compressed_size) > self.directory_offset {
            return Err(invalid_zip("an entry overlaps its central directory").detail("path", path));
        }
        if self.entries.insert(path.clone(), entry).is_some() {
            return Err(unsafe_path(&path, "occurs twice"));
        }
        Ok(())
    }
}

/// Finds the central directory.
///
/// `tail` are the last bytes of the object, [`TAIL`] or all of them. `object_size` is the size of the whole
/// object in bytes.
pub fn locate_directory(tail: &[u8], object_size: u64) -> Result<DirectoryRange> {
    let archive = locate_archive(tail, object_size)?;
    let offset = archive.directory_offset();
    let len = object_size.saturating_sub(offset);
    if archive.entries_hint() > MAX_ENTRIES {
        return Err(too_many_entries(archive.entries_hint()));
    }
    if len > MAX_DIRECTORY_BYTES {
        return Err(too_large(format!(
            "the list of files in the zip of the cloud assembly has {len} bytes; it may have at most \
             {MAX_DIRECTORY_BYTES}"
        )));
    }
    Ok(DirectoryRange { offset, len })
}

/// Reads the central directory.
///
/// `tail` are the last bytes of the object, from [`DirectoryRange::offset`] or an earlier position. The paths
/// in the result are relative to the folder that contains `manifest.json`. This is the root of the archive,
/// or the only folder there.
pub fn read_directory(tail: &[u8], object_size: u64) -> Result<ZipIndex> {
    let archive = locate_archive(tail, object_size)?;
    let mut index = ZipIndex { directory_offset: archive.directory_offset(), ..ZipIndex::default() };
    let mut buffer = vec![0; MAX_CENTRAL_DIRECTORY_RECORD_SIZE];
    let mut records = archive.entries(&mut buffer);
    let mut entry_count = 0;
    while let Some(record) =
        records.next_entry().map_err(|_| invalid_zip("its central directory is damaged"))?
    {
        entry_count += 1;
        if entry_count > MAX_ENTRIES {
            return Err(too_many_entries(entry_count));
        }
        if !is_ignored(record.file_path().as_bytes()) {
            index.add(&record)?;
        }
    }
    if entry_count != archive.entries_hint() {
        return Err(invalid_zip(&format!(
            "it announces {} entries but has {entry_count}",
            archive.entries_hint()
        )));
    }
    check_no_path_below_a_file(&index.entries)?;
    Ok(without_top_folder(index))
}

/// Whether an entry is no part of the assembly: the root folder itself, or a resource fork that the Finder of macOS has packed.
fn is_ignored(raw_path: &[u8]) -> bool {
    matches!(raw_path, b"./" | b".") || raw_path.starts_with(b"__MACOSX/")
}

/// Converts a record of the central directory. Fails if its path is unsafe.
fn read_entry(record: &ZipFileHeaderRecord<'_>) -> Result<ZipEntry> {
    let raw_path = record.file_path();
    let mode = record.mode();
    let is_encrypted = record.flags().is_encrypted();
    let method = match record.compression_method() {
        CompressionMethod::STORE if !is_encrypted => Method::Stored,
        CompressionMethod::DEFLATE if !is_encrypted => Method::Deflated,
        unreadable => Method::Other(unreadable.as_u16()),
    };
    Ok(ZipEntry {
        path: canonical(raw_path.as_bytes())?,
        method,
        compressed_size: record.compressed_size_hint(),
        size: record.uncompressed_size_hint(),
        crc: record.crc32(),
        offset: record.local_header_offset(),
        mode: mode.value(),
        link: mode.is_symlink(),
        path_length: raw_path.as_bytes().len() as u64,
    })
}

/// Decompresses an entry and returns its content.
///
/// `bytes` is the range that [`ZipIndex::entry_range`] returned. The function reads no more than the size in
/// the central directory and checks the CRC. Fails with `AssemblyTooLarge` if the entry has more content than
/// this size, and with `InvalidAssembly` if it is cut off or damaged.
pub fn inflate(entry: &ZipEntry, bytes: &[u8]) -> Result<Vec<u8>> {
    let compressed = raw(entry, bytes)?;
    // One more byte is read, to notice an entry that is larger than the directory says.
    let limit = entry.size.saturating_add(1);
    let mut content = Vec::new();
    let outcome = match entry.method {
        Method::Stored => compressed.take(limit).read_to_end(&mut content),
        Method::Deflated => {
            flate2::bufread::DeflateDecoder::new(compressed).take(limit).read_to_end(&mut content)
        }

        // `raw` has refused this already, and `check_method` returns the same error.
        Method::Other(_) => return check_method(entry).map(|()| content),
    };
    outcome.map_err(|_| damaged(entry, "cannot be decompressed"))?;

    check_size_and_checksum(entry, &content)?;
    Ok(content)
}

/// Compares the decompressed content of an entry with what the central directory says about it.
fn check_size_and_checksum(entry: &ZipEntry, content: &[u8]) -> Result<()> {
    let size = content.len() as u64;
    if size > entry.size {
        return Err(too_large(format!(
            "`{}` decompresses to more than the {} bytes that the zip states",
            entry.path, entry.size
        )));
    }
    if size < entry.size {
        return Err(damaged(entry, "decompresses to less than the zip states"));
    }
    // Unlike that of `rawzip`, this checksum uses the instructions that processors have for it.
    let mut checksum = flate2::Crc::new();
    checksum.update(content);
    if checksum.sum() != entry.crc {
        return Err(damaged(entry, "does not match its checksum"));
    }
    Ok(())
}

/// Returns the content of an entry as it is in the archive, without decompressing it.
///
/// `bytes` is the range that [`ZipIndex::entry_range`] returned. Fails with `InvalidAssembly` if the content
/// is cut off, encrypted, or compressed by another method than DEFLATE.
pub fn raw<'a>(entry: &ZipEntry, bytes: &'a [u8]) -> Result<&'a [u8]> {
    check_method(entry)?;
    compressed(entry, bytes).ok_or_else(|| damaged(entry, "is cut off or has no local header"))
}

/// Returns where the content of an entry begins, as the number of bytes after [`ZipEntry::offset`]. `bytes`
/// starts at that offset and includes at least the local header.
pub fn content_start(entry: &ZipEntry, bytes: &[u8]) -> Result<u64> {
    check_method(entry)?;
    local_header_length(bytes).map(|start| start as u64).ok_or_else(|| damaged(entry, "has no local header"))
}

/// Refuses entries that are encrypted or compressed by an unusual method.
pub fn check_method(entry: &ZipEntry) -> Result<()> {
    match entry.method {
        Method::Stored | Method::Deflated => Ok(()),
        Method::Other(method) => Err(damaged(
            entry,
            &format!(
                "is encrypted or uses an unsupported compression (method {method}); cdkd reads only \
                 stored and deflated files"
            ),
        )),
    }
}

/// Creates the error for an entry that cannot be read.
pub fn damaged(entry: &ZipEntry, why: &str) -> Error {
    Error::new(Code::InvalidAssembly, format!("`{}` in the zip {why}", entry.path))
        .hint("create the zip again, without encryption and with the default compression, as `zip -r` does")
        .detail("path", entry.path.as_str())
}

/// Returns the compressed content, which follows the local header, or `None` if `bytes` lacks a part of it.
fn compressed<'a>(entry: &ZipEntry, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let start = local_header_length(bytes)?;
    let end = start.checked_add(usize::try_from(entry.compressed_size).ok()?)?;
    bytes.get(start..end)
}

/// Returns the length of the local header with which `bytes` begins.
fn local_header_length(bytes: &[u8]) -> Option<usize> {
    let header = bytes.get(..usize::try_from(LOCAL_HEADER_LENGTH).ok()?)?;
    if !header.starts_with(b"PK\x03\x04") {
        return None;
    }

    // The file name and the extra field follow the fixed part, which ends with their lengths.
    let name_length = u16::from_le_bytes(header.get(26..28)?.try_into().ok()?);
    let extra_field_length = u16::from_le_bytes(header.get(28..30)?.try_into().ok()?);
    Some(header.len() + usize::from(name_length) + usize::from(extra_field_length))
}

/// Refuses paths below a file or link, because whoever extracts the archive would write through the link.
fn check_no_path_below_a_file(entries: &BTreeMap<String, ZipEntry>) -> Result<()> {
    for path in entries.keys() {
        let mut folder = super::path::folder(path);
        while !folder.is_empty() {
            if entries.contains_key(folder) {
                return Err(unsafe_path(path, "lies below a file or link"));
            }
            folder = super::path::folder(folder);
        }
    }
    Ok(())
}

/// Makes all paths relative to the top folder if it contains everything and has the manifest. For example, somebody has
/// zipped the folder `cdk.out` itself instead of its content.
fn without_top_folder(index: ZipIndex) -> ZipIndex {
    let Some((top, _)) = index.entries.keys().next().and_then(|path| path.split_once('/')) else {
        return index;
    };
    let top = format!("{top}/");
    let contains_everything = index.entries.keys().all(|path| path.starts_with(&top));
    if !contains_everything || !index.entries.contains_key(&format!("{top}manifest.json")) {
        return index;
    }

    let strip_top =
        |entry: ZipEntry| Some(ZipEntry { path: entry.path.strip_prefix(&top)?.to_owned(), ..entry });
    let mut entries = BTreeMap::new();
    for entry in index.entries.into_values().filter_map(strip_top) {
        entries.insert(entry.path.clone(), entry);
    }
    ZipIndex { entries, folders: index.folders.into_iter().filter_map(strip_top).collect(), ..index }
}

/// Finds the end record in the last bytes of an object.
fn locate_archive(tail: &[u8], object_size: u64) -> Result<ZipArchive<FetchedPart<'_>>> {
    let start = object_size
        .checked_sub(tail.len() as u64)
        .ok_or_else(|| invalid_zip("it was changed while it was read"))?;
    let mut buffer = vec![0; rawzip::RECOMMENDED_BUFFER_SIZE];
    ZipLocator::new()
        .max_search_space(tail.len() as u64)
        .locate_in_reader(FetchedPart { start, bytes: tail }, &mut buffer, object_size)
        .map_err(|_| invalid_zip("its end record is missing or cut off"))
}

/// The part of an object that has been fetched. It is read with offsets in the whole object.
struct FetchedPart<'a> {
    start: u64,
    bytes: &'a [u8],
}

impl ReaderAt for FetchedPart<'_> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let not_fetched_error =
            || io::Error::new(io::ErrorKind::UnexpectedEof, "before the bytes that were fetched");
        let offset_in_part = usize::try_from(offset.checked_sub(self.start).ok_or_else(not_fetched_error)?)
            .map_err(|_| not_fetched_error())?;
        self.bytes.get(offset_in_part..).unwrap_or_default().read(buffer)
    }
}

fn invalid_zip(why: &str) -> Error {
    Error::new(Code::InvalidAssembly, format!("the cloud assembly is not a readable zip: {why}"))
        .hint("archive the content of `cdk.out` as a zip and upload it again")
}

fn too_large(message: String) -> Error {
    Error::new(Code::AssemblyTooLarge, message).hint(
        "upload `cdk.out` as a folder (an S3 prefix) instead of a zip, and remove from it what `cdk \
         synth` did not write",
    )
}

fn too_many_entries(entries: u64) -> Error {
    too_large(format!("the zip of the cloud assembly has {entries} files; it may have at most {MAX_ENTRIES}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assembly::source::{Source as _, ZipBytes};
    use crate::assembly::testing::{File, with_stated_size, zip};
    use proptest::prelude::*;

    fn open(bytes: &[u8]) -> Result<Vec<String>> {
        Ok(ZipBytes::new(bytes)?.index().entries().map(|entry| entry.path.clone()).collect())
    }

    fn code_of<T: std::fmt::Debug>(result: Result<T>) -> Code {
        result.unwrap_err().code()
    }

    #[test]
    fn documents_are_read_from_stored_and_deflated_entries() {
        let long = "{\"a\": 1}".repeat(1000);
        let bytes = zip(&[
            File::new("manifest.json", b"{}").stored(),
            File::new("a/b.json", long.as_bytes()),
            File::new("empty", b""),
        ]);
        let source = ZipBytes::new(&bytes).unwrap();
        assert_eq!(source.document("manifest.json").unwrap().unwrap(), b"{}");
        assert_eq!(source.document("a/b.json").unwrap().unwrap(), long.as_bytes());
        assert_eq!(source.document("empty").unwrap().unwrap(), b"");
        assert_eq!(source.document("a"), Ok(None));
        let entry = source.index().get("a/b.json").unwrap();
        assert_eq!(
            (entry.method, entry.size, entry.mode, entry.link),
            (Method::Deflated, 8000, 0o100_644, false)
        );
    }

    #[test]
    fn bytes_before_the_archive_are_ignored() {
        let bytes = [b"#!/bin/sh\n".to_vec(), zip(&[File::new("manifest.json", b"{}")])].concat();
        assert_eq!(ZipBytes::new(&bytes).unwrap().document("manifest.json").unwrap().unwrap(), b"{}");
    }

    #[test]
    fn a_top_folder_that_contains_the_manifest_is_the_root() {
        let table: &[(&[&str], &[&str])] = &[
            (&["cdk.out/manifest.json", "cdk.out/a/b"], &["a/b", "manifest.json"]),
            (&["cdk.out/manifest.json", "README"], &["README", "cdk.out/manifest.json"]),
            (&["cdk.out/a/manifest.json"], &["cdk.out/a/manifest.json"]),
            (&["x/manifest.json", "__MACOSX/x/._manifest.json"], &["manifest.json"]),
            (&["./", "./manifest.json"], &["manifest.json"]),
        ];
        for (packed, expected) in table {
            let files: Vec<File<'_>> = packed.iter().map(|path| File::new(path, b"")).collect();
            assert_eq!(open(&zip(&files)).unwrap(), *expected, "{packed:?}");
        }
    }

    #[test]
    fn paths_that_leave_the_assembly_are_refused() {
        let tables: &[&[&str]] = &[
            &["manifest.json", "../evil"],
            &["a/../../evil"],
            &["/etc/passwd"],
            &["a\\b"],
            &["C:/a"],
            &["a\0b"],
            &["../dir/"],
            &["manifest.json", "manifest.json"],
            &["a/b", "a//b"],
            &["a", "a/b"],
        ];
        for packed in tables {
            let files: Vec<File<'_>> = packed.iter().map(|path| File::new(path, b"x")).collect();
            assert_eq!(code_of(open(&zip(&files))), Code::UnsafeAssemblyPath, "{packed:?}");
        }
    }

    #[test]
    fn a_link_is_not_read_as_a_document() {
        let bytes = zip(&[File::link("manifest.json", "/etc/passwd"), File::link("asset.1/tool", "../../x")]);
        let source = ZipBytes::new(&bytes).unwrap();
        assert_eq!(code_of(source.document("manifest.json")), Code::UnsafeAssemblyPath);
        let link = source.index().get("asset.1/tool").unwrap();
        assert!(link.link);
        let (offset, len) = source.index().entry_range(link);
        let range = usize::try_from(offset).unwrap()..usize::try_from(offset + len).unwrap();
        let target = inflate(link, &bytes[range]).unwrap();
        assert_eq!(code_of(super::super::path::link_target(&link.path, &target)), Code::UnsafeAssemblyPath);
        // A path that leads through a link is refused.
        let through = zip(&[File::link("a", ".."), File::new("a/manifest.json", b"{}")]);
        assert_eq!(code_of(open(&through)), Code::UnsafeAssemblyPath);
    }

    #[test]
    fn zip_bombs_are_refused() {
        let document = |bytes: &[u8]| ZipBytes::new(bytes).unwrap().document("a");
        let zeros = vec![0; 4 << 20];
        let honest = zip(&[File::new("a", &zeros)]);
        assert!(document(&honest).unwrap() == Some(zeros), "only the size counts, and not the compression");
        for stated in [0, 1, 1000, 900_000] {
            let lying = with_stated_size(honest.clone(), stated);
            assert_eq!(code_of(document(&lying)), Code::AssemblyTooLarge, "states {stated}");
        }
        let large = with_stated_size(honest, 11 << 20);
        assert_eq!(code_of(document(&large)), Code::AssemblyTooLarge, "document");
        // A stored file may have a wrong size too.
        let stored = with_stated_size(zip(&[File::new("a", b"12345").stored()]), 3);
        assert_eq!(code_of(document(&stored)), Code::AssemblyTooLarge);
    }

    #[test]
    fn damaged_entries_are_refused() {
        let bytes = zip(&[File::new("a", b"12345").stored()]);
        let content = bytes.windows(5).position(|window| window == b"12345").unwrap();
        let mut flipped = bytes.clone();
        flipped[content] = b'2';
        let error = ZipBytes::new(&flipped).unwrap().document("a").unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly);
        assert!(error.message().contains("checksum"), "{error}");
        let short = with_stated_size(bytes.clone(), 6);
        assert_eq!(code_of(ZipBytes::new(&short).unwrap().document("a")), Code::InvalidAssembly);
        let mut method = bytes;
        let record = method.windows(4).position(|window| window == b"PK\x01\x02").unwrap();
        method[record + 10] = 93;
        assert_eq!(code_of(ZipBytes::new(&method).unwrap().document("a")), Code::InvalidAssembly);
    }

    #[test]
    fn a_zip_that_is_cut_off_is_refused() {
        let bytes = zip(&[File::new("manifest.json", b"{}"), File::new("b", b"12345")]);
        for len in 0..bytes.len() {
            assert_eq!(code_of(open(&bytes[..len])), Code::InvalidAssembly, "{len} of {}", bytes.len());
        }
        assert_eq!(code_of(open(b"{\"version\": \"55.0.0\"}")), Code::InvalidAssembly);
        assert_eq!(
            code_of(locate_directory(&bytes, 3)),
            Code::InvalidAssembly,
            "tail longer than the object"
        );
    }

    #[test]
    fn zip64_and_a_directory_beyond_the_tail_work_and_too_many_entries_do_not() {
        let pack = |count: u32| {
            let paths: Vec<String> = (0..count).map(|n| format!("asset/{n}")).collect();
            let mut files: Vec<File<'_>> = paths.iter().map(|path| File::new(path, b"").stored()).collect();
            files.push(File::new("manifest.json", b"{}"));
            zip(&files)
        };
        let bytes = pack(70_000);
        let tail = &bytes[bytes.len() - usize::try_from(TAIL).unwrap()..];
        assert!(!locate_directory(tail, bytes.len() as u64).unwrap().fits_in_tail(TAIL));
        let source = ZipBytes::new(&bytes).unwrap();
        assert_eq!(source.index().entries().count(), 70_001);
        assert_eq!(source.document("manifest.json").unwrap().unwrap(), b"{}");
        assert_eq!(code_of(open(&pack(100_000))), Code::AssemblyTooLarge);
    }

    fn read_all(bytes: &[u8]) {
        if let Ok(source) = ZipBytes::new(bytes) {
            let paths: Vec<String> = source.index().entries().map(|entry| entry.path.clone()).collect();
            for path in paths {
                let _ = source.document(&path);
            }
        }
    }

    proptest! {
        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300), more in 0u64..1000) {
            read_all(&bytes);
            let _ = read_directory(&bytes, bytes.len() as u64 + more);
            let _ = read_directory(&bytes, u64::MAX - more);
            let ended = [&bytes[..], b"PK\x05\x06", &bytes[..]].concat();
            read_all(&ended);
        }

        #[test]
        fn damaged_archives_do_not_panic(hits in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..6)) {
            let mut bytes = zip(&[File::new("x/manifest.json", b"{}"), File::new("x/b", &[7; 500]), File::link("x/c", "b")]);
            for (place, byte) in hits {
                let place = place.index(bytes.len());
                bytes[place] = byte;
            }
            read_all(&bytes);
        }
    }
}
