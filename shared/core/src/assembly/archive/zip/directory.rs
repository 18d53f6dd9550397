//! Finds the central directory in the last bytes of a zip, and reads it into a [`ZipIndex`]. Start at [`locate_directory`]
//! and [`read_directory`].

use std::collections::BTreeMap;
use std::io::{self, Read};

use rawzip::{
    CompressionMethod, MAX_CENTRAL_DIRECTORY_RECORD_SIZE, ReaderAt, ZipArchive, ZipFileHeaderRecord,
    ZipLocator,
};

use super::{Method, ZipEntry, ZipIndex, too_large};
use crate::assembly::archive::path::{self, canonical, unsafe_path};
use crate::assembly::limits::{MAX_DIRECTORY_BYTES, MAX_ENTRIES};
use crate::error::{Code, Error, Result};

/// How many bytes at the end of the object are fetched first. They include the longest possible end record
/// (22 bytes and a comment of up to 65,535), the zip64 records before it, and the whole central directory of
/// an assembly with some hundred files.
pub const TAIL: u64 = 128 << 10;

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

impl ZipIndex {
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

/// Refuses paths below a file or link, because whoever extracts the archive would write through the link.
fn check_no_path_below_a_file(entries: &BTreeMap<String, ZipEntry>) -> Result<()> {
    for path in entries.keys() {
        let mut folder = path::folder(path);
        while !folder.is_empty() {
            if entries.contains_key(folder) {
                return Err(unsafe_path(path, "lies below a file or link"));
            }
            folder = path::folder(folder);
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

fn too_many_entries(entries: u64) -> Error {
    too_large(format!("the zip of the cloud assembly has {entries} files; it may have at most {MAX_ENTRIES}"))
}
