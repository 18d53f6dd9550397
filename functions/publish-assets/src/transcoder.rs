//! Converts one file of the cloud assembly, piece by piece, to the bytes that are published, and verifies its size and
//! checksum. `work` uses it while it streams an asset. A file is inflated if it leaves a zip, deflated if it enters
//! one, and otherwise copied.
//!
//! The caller passes each piece through `take_own_bytes` to `push`, empties `output`, and calls `finish` at the end.
//!
//! Two zips can be involved: the uploaded one, in which the file is `source.entry`, and the published one (the
//! *archive*), in which it is `archive_entry`.

use std::io::Write as _;

use cdkd_core::assembly::archive::zip::{Method, damaged};
use cdkd_core::assets::archive;
use cdkd_core::{Code, Error, Result};
use flate2::write::{DeflateDecoder, DeflateEncoder};
use flate2::{Compression, Crc};

use crate::plan::Body;
use crate::source::SourceFile;

/// A converter from the bytes of a file in the assembly to those in the published object.
pub(crate) struct Transcoder {
    mode: Mode,
    /// How many bytes of the source are still to come.
    source_bytes_left: u64,
    /// The checksum of the file.
    crc: Crc,
    /// How many bytes of the file's content have been seen.
    content_size: u64,
    /// How many bytes have been put into `output`. For a file in an archive, this is its compressed size.
    output_size: u64,
    /// The bytes that are ready to be written. The caller must clear them after each `push`, or they are counted again.
    pub output: Vec<u8>,
    /// The entry of the file in the published archive. The caller sets it after it has written the entry's header.
    pub archive_entry: Option<archive::OpenFile>,
}

enum Mode {
    /// The bytes stay as they are in the source.
    Copy,
    Inflate(DeflateDecoder<Vec<u8>>),
    Deflate(DeflateEncoder<Vec<u8>>),
}

/// What the archive has to know about a file after its last byte. It uses `compressed` (a size in bytes) and `crc32`
/// only for a file that was deflated here.
pub(crate) struct FinishedEntry {
    pub entry: archive::OpenFile,
    pub compressed: u64,
    pub crc32: u32,
}

impl Transcoder {
    /// `body` says whether the published object is this file alone, or an archive that contains it.
    pub fn new(body: &Body<'_>, source: &SourceFile) -> Self {
        let mode = match (body, &source.entry) {
            // The file leaves a zip in which it is compressed.
            (Body::File(_), Some(entry)) if entry.method == Method::Deflated => {
                Mode::Inflate(DeflateDecoder::new(Vec::new()))
            }
            // A plain S3 object enters an archive.
            (Body::Archive(_), None) => {
                Mode::Deflate(DeflateEncoder::new(Vec::new(), Compression::default()))
            }
            // The bytes need no conversion: the file goes from one zip into another, or is a single file that is not
            // compressed.
            _ => Mode::Copy,
        };
        let source_bytes_left = source.stored_size();
        Self {
            mode,
            source_bytes_left,
            crc: Crc::new(),
            content_size: 0,
            output_size: 0,
            output: Vec::new(),
            archive_entry: None,
        }
    }

    /// Returns the start of `bytes` that still belongs to this file. A read may extend into the next file of the zip.
    pub fn take_own_bytes<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let limit = usize::try_from(self.source_bytes_left).unwrap_or(usize::MAX);
        let own_bytes = bytes.get(..limit).unwrap_or(bytes);
        self.source_bytes_left -= own_bytes.len() as u64;
        own_bytes
    }

    /// Converts the next bytes of the file, and adds the result to `output`.
    pub fn push(&mut self, source: &SourceFile, bytes: &[u8]) -> Result<()> {
        match &mut self.mode {
            Mode::Copy => {
                self.output.extend_from_slice(bytes);
                // If compressed bytes are copied into an archive, this is not the checksum of the file, and
                // it is not used.
                self.crc.update(bytes);
                self.content_size += bytes.len() as u64;
            }
            Mode::Inflate(decoder) => {
                decoder.write_all(bytes).map_err(|_| broken(source, "cannot be decompressed"))?;
                self.output.append(decoder.get_mut());
                self.crc.update(&self.output);
                self.content_size += self.output.len() as u64;
                if self.content_size > source.size() {
                    return Err(broken(source, "is larger than its zip entry states"));
                }
            }
            Mode::Deflate(encoder) => {
                self.crc.update(bytes);
                self.content_size += bytes.len() as u64;
                // Writing to memory does not fail.
                encoder.write_all(bytes).map_err(|_| broken(source, "cannot be compressed"))?;
                self.output.append(encoder.get_mut());
            }
        }

        self.output_size += self.output.len() as u64;
        Ok(())
    }

    /// Checks the size and the checksum of the file, and returns the last bytes to write. For a file in an archive, it
    /// also returns the entry with its compressed size and CRC-32.
    pub fn finish(mut self, source: &SourceFile) -> Result<(Vec<u8>, Option<FinishedEntry>)> {
        // A file that goes from one zip into another is never inflated, so its size and checksum cannot be checked. The
        // archive takes both from the entry of the uploaded zip.
        let is_zip_to_zip_copy = self.archive_entry.is_some() && matches!(self.mode, Mode::Copy);

        let last_bytes = match self.mode {
            Mode::Copy => Vec::new(),
            Mode::Inflate(decoder) => {
                decoder.finish().map_err(|_| broken(source, "cannot be decompressed"))?
            }
            Mode::Deflate(encoder) => encoder.finish().map_err(|_| broken(source, "cannot be compressed"))?,
        };

        self.output_size += last_bytes.len() as u64;

        // If the file leaves a zip, the last bytes are inflated content that has not been counted yet. If the file
        // enters an archive, they are compressed bytes, whose content `push` has counted.
        let leaves_zip = source.entry.is_some() && self.archive_entry.is_none();
        if leaves_zip {
            self.crc.update(&last_bytes);
            self.content_size += last_bytes.len() as u64;
        }

        let crc32 = self.crc.sum();
        let has_expected_size = is_zip_to_zip_copy || self.content_size == source.size();
        if self.source_bytes_left > 0 || !has_expected_size {
            return Err(broken(source, "is cut off"));
        }

        if let Some(source_entry) = source.entry.as_ref()
            && !is_zip_to_zip_copy
            && source_entry.crc != crc32
        {
            return Err(broken(source, "does not match its checksum"));
        }

        let compressed = self.output_size;
        Ok((last_bytes, self.archive_entry.map(|entry| FinishedEntry { entry, compressed, crc32 })))
    }
}

/// Returns the error for a damaged file of the assembly. `why` completes a sentence about the file, such as "is cut
/// off".
pub(crate) fn broken(source: &SourceFile, why: &str) -> Error {
    match &source.entry {
        Some(entry) => damaged(entry, why),
        None => Error::new(Code::InvalidAssembly, format!("`{}` in the assembly {why}", source.object.key))
            .hint("the file is damaged: create it again, run `cdk synth`, and deploy again"),
    }
}
