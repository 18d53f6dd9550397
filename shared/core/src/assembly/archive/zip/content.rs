//! Reads the content of one entry from the bytes that were fetched for it, and checks it. Start at [`inflate`].

use std::io::Read;

use super::{LOCAL_HEADER_LENGTH, Method, ZipEntry, too_large};
use crate::error::{Code, Error, Result};

/// Decompresses an entry and returns its content.
///
/// `bytes` is the range that [`super::ZipIndex::entry_range`] returned. The function reads no more than the size in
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
/// `bytes` is the range that [`super::ZipIndex::entry_range`] returned. Fails with `InvalidAssembly` if the content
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
