//! This module opens an assembly whose documents are in memory.

use super::archive::zip::{TAIL, ZipIndex, inflate, locate_directory, read_directory};
use super::reader::AssemblyReader;
use super::stacks::select::Request;
use super::stacks::selection::Selection;
use crate::error::{Code, Error, Result};

/// An assembly in memory. Code that has to fetch documents uses an [`AssemblyReader`] directly.
pub trait Source {
    /// Returns the document at a canonical path, or `None` if there is none.
    fn document(&self, path: &str) -> Result<Option<Vec<u8>>>;
}

/// Reads the assembly and selects its stacks.
pub fn open(source: &impl Source, request: Request) -> Result<Selection> {
    let mut reader = AssemblyReader::new(request);
    loop {
        let needed = reader.needed_paths();
        if needed.is_empty() {
            return reader.finish();
        }
        for path in needed {
            reader.supply_fetched(&path, source.document(&path))?;
        }
    }
}

/// A zip in memory. It is read in the same ranges as one in S3.
#[derive(Debug)]
pub struct ZipBytes<'a> {
    bytes: &'a [u8],
    index: ZipIndex,
}

impl<'a> ZipBytes<'a> {
    /// Reads the central directory of the zip.
    pub fn new(bytes: &'a [u8]) -> Result<Self> {
        let size = bytes.len() as u64;
        let mut tail = bytes_in_range(bytes, size.saturating_sub(TAIL), TAIL);
        let directory = locate_directory(tail, size)?;
        // The central directory, which lists the entries, is near the end of a zip. If it is too large for the last
        // `TAIL` bytes, the tail is read again from the directory's start.
        if !directory.fits_in_tail(tail.len() as u64) {
            tail = bytes_in_range(bytes, directory.offset, directory.len);
        }
        Ok(Self { bytes, index: read_directory(tail, size)? })
    }

    pub fn index(&self) -> &ZipIndex {
        &self.index
    }
}

impl Source for ZipBytes<'_> {
    fn document(&self, path: &str) -> Result<Option<Vec<u8>>> {
        let Some(entry) = self.index.document(path)? else { return Ok(None) };
        let (offset, len) = self.index.entry_range(entry);
        inflate(entry, bytes_in_range(self.bytes, offset, len)).map(Some)
    }
}

/// Returns the bytes of a range, without the part that lies behind the end.
fn bytes_in_range(bytes: &[u8], offset: u64, len: u64) -> &[u8] {
    let end = offset.saturating_add(len).min(bytes.len() as u64);
    let (Ok(start), Ok(end)) = (usize::try_from(offset), usize::try_from(end)) else { return &[] };
    bytes.get(start..end).unwrap_or_default()
}

/// Creates the error for an address at which there is no assembly, or none that cdkd may read.
pub fn assembly_not_found(address: &str) -> Error {
    Error::new(
        Code::AssemblyNotFound,
        format!("there is no assembly at `{address}`, or cdkd may not read it"),
    )
    .hint(
        "check the address, and that cdkd's roles may read the bucket; upload the content of `cdk.out` \
         as a zip, or under a prefix that ends with `/`",
    )
    .detail("assembly", address)
}
