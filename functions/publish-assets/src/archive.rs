//! Reads byte ranges of one file in the uploaded cloud assembly without loading the whole file. `images` uses this to
//! get the layers out of an image archive (a tarball from `docker save`).
//!
//! An uncompressed file is read with S3 range requests. A file that is deflated in the zip, or is itself gzipped, has
//! to be decompressed from its start, so its ranges must be requested in ascending order.

use std::io::Write as _;
use std::ops::Range;

use cdkd_core::Result;
use cdkd_core::assembly::archive::zip::{Method, content_start};
use flate2::write::{DeflateDecoder, GzDecoder};
use futures::StreamExt as _;
use futures::stream::{self, LocalBoxStream};

use crate::Publishing;
use crate::source::{SourceFile, skip_bytes};
use crate::transcoder::broken;
use crate::work::split_into_reads;

/// The minimum size of a range request, so that many small reads share one.
const MIN_RANGE_REQUEST_BYTES: u64 = 64 << 10;
/// How many reads of a compressed file are under way at once.
const CONCURRENT_READS: usize = 3;
/// How many compressed bytes are processed at once. Inflated, they are at most a thousand times as many.
const DECODE_STEP_BYTES: usize = 8 << 10;

/// A reader for ascending ranges of an image archive. A range counts in the uncompressed tarball.
pub(crate) struct ArchiveReader<'a> {
    publishing: &'a Publishing<'a>,
    file: &'a SourceFile,
    access: Access<'a>,
    window: Window,
}

/// The part of the uncompressed tarball that was fetched or decompressed last.
#[derive(Default)]
struct Window {
    /// The offset of the first byte in the tarball.
    start: u64,
    bytes: Vec<u8>,
}

/// How the bytes of the file are obtained.
enum Access<'a> {
    /// The content is not compressed, and begins at this offset of the object.
    Ranges(u64),
    Stream(Box<CompressedStream<'a>>),
}

/// A compressed file, which can only be read from its beginning to its end.
struct CompressedStream<'a> {
    /// The compressed bytes, fetched from S3 piece by piece.
    remaining_pieces: LocalBoxStream<'a, Result<Vec<u8>>>,
    /// The piece that is being decompressed.
    current_piece: Vec<u8>,
    /// How many bytes of that piece are done.
    decoded_len: usize,
    decoder: Decoder,
}

/// Undoes up to two layers of compression: that of the zip entry, and that of the image archive itself.
struct Decoder {
    zip_inflater: Option<DeflateDecoder<Vec<u8>>>,
    /// `docker load` also accepts archives that are compressed as a whole.
    archive_compression: Compression,
    /// How many bytes of the zip entry are still to come.
    entry_bytes_left: u64,
}

/// Whether the image archive itself is compressed.
enum Compression {
    /// The first bytes have not been read yet.
    Unknown,
    None,
    Gzip(Box<GzDecoder<Vec<u8>>>),
}

impl<'a> ArchiveReader<'a> {
    /// Opens a file. Its first bytes show whether it is compressed, which decides how it is read.
    pub async fn open(publishing: &'a Publishing<'a>, file: &'a SourceFile) -> Result<Self> {
        let first_len = MIN_RANGE_REQUEST_BYTES.min(file.len);
        let first_bytes =
            publishing.assembly.fetch(publishing.invocation, file, file.offset, first_len).await?;
        // In a zip, the entry's header comes before the content.
        let header_len = match &file.entry {
            Some(entry) => content_start(entry, &first_bytes)?,
            None => 0,
        };

        let access = if is_deflated(file) || is_gzip(skip_bytes(&first_bytes, header_len)) {
            Access::Stream(Box::new(CompressedStream::new(publishing, file, header_len)))
        } else {
            Access::Ranges(file.offset + header_len)
        };
        Ok(Self { publishing, file, access, window: Window::default() })
    }

    /// Whether ranges can be read in any order, and by several readers at once.
    pub fn has_random_access(&self) -> bool {
        matches!(self.access, Access::Ranges(_))
    }

    /// Returns the bytes of a range, or fewer if the file ends earlier. The range must not begin before the last one.
    pub async fn read(&mut self, range: Range<u64>) -> Result<Vec<u8>> {
        match &mut self.access {
            Access::Ranges(content_offset) => {
                let content_offset = *content_offset;
                if !self.window.covers(&range) {
                    self.window = self.fetch_window(content_offset, &range).await?;
                }
            }
            Access::Stream(stream) => {
                while self.window.end() < range.end {
                    self.window.discard_before(range.start);
                    let has_more = stream.decompress_next(self.file, &mut self.window.bytes).await?;
                    if !has_more {
                        break;
                    }
                }
            }
        }

        // The window now has the range, or as much of it as the file has.
        let rest = skip_bytes(&self.window.bytes, range.start.saturating_sub(self.window.start));
        let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        Ok(rest.get(..length).unwrap_or(rest).to_vec())
    }

    /// Fetches a window that begins with `range`. The uncompressed content begins at `content_offset` of the S3 object.
    async fn fetch_window(&self, content_offset: u64, range: &Range<u64>) -> Result<Window> {
        let bytes_to_file_end = self.file.size().saturating_sub(range.start);
        let len = (range.end - range.start).max(MIN_RANGE_REQUEST_BYTES).min(bytes_to_file_end);
        if len == 0 {
            return Ok(Window { start: range.start, bytes: Vec::new() });
        }

        let offset = content_offset + range.start;
        let bytes =
            self.publishing.assembly.fetch(self.publishing.invocation, self.file, offset, len).await?;
        Ok(Window { start: range.start, bytes })
    }
}

impl Window {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    fn covers(&self, range: &Range<u64>) -> bool {
        self.start <= range.start && range.end <= self.end()
    }

    fn discard_before(&mut self, offset: u64) {
        let obsolete_len = offset.saturating_sub(self.start).min(self.bytes.len() as u64);
        self.bytes.drain(..usize::try_from(obsolete_len).unwrap_or(0));
        self.start += obsolete_len;
    }
}

impl<'a> CompressedStream<'a> {
    /// The first `header_len` bytes of the file are the header of its zip entry, and are dropped.
    fn new(publishing: &'a Publishing<'a>, file: &'a SourceFile, header_len: u64) -> Self {
        // Only the offset and the length of each read are used, so the index of the file does not matter.
        let fetches = split_into_reads(0, file).into_iter().map(move |piece| {
            publishing.assembly.fetch(publishing.invocation, file, piece.offset, piece.len)
        });
        let mut left_to_skip = header_len;
        let pieces = stream::iter(fetches).buffered(CONCURRENT_READS).map(move |piece| {
            let mut piece = piece?;
            let skip = left_to_skip.min(piece.len() as u64);
            left_to_skip -= skip;
            piece.drain(..usize::try_from(skip).unwrap_or(0));
            Ok(piece)
        });

        let decoder = Decoder {
            zip_inflater: is_deflated(file).then(|| DeflateDecoder::new(Vec::new())),
            archive_compression: Compression::Unknown,
            entry_bytes_left: file.stored_size(),
        };
        Self { remaining_pieces: pieces.boxed_local(), current_piece: Vec::new(), decoded_len: 0, decoder }
    }

    /// Appends the next bytes to `content`. Returns false at the end of the file.
    async fn decompress_next(&mut self, file: &SourceFile, content: &mut Vec<u8>) -> Result<bool> {
        if self.decoded_len == self.current_piece.len() {
            let Some(next) = self.remaining_pieces.next().await else { return Ok(false) };
            self.current_piece = next?;
            self.decoded_len = 0;
            // Decompressing never awaits, so other tasks get a turn before each piece.
            tokio::task::yield_now().await;
        }

        let rest = self.current_piece.get(self.decoded_len..).unwrap_or_default();
        let step_bytes = rest.get(..DECODE_STEP_BYTES).unwrap_or(rest);
        self.decoder.decode(step_bytes, content).map_err(|_| broken(file, "cannot be decompressed"))?;
        self.decoded_len += step_bytes.len();
        Ok(true)
    }
}

impl Decoder {
    /// Decompresses `piece`, and appends the result to `content`.
    fn decode(&mut self, piece: &[u8], content: &mut Vec<u8>) -> std::io::Result<()> {
        // The fetched bytes may go on beyond the end of the zip entry.
        let len_within_entry = usize::try_from(self.entry_bytes_left).unwrap_or(usize::MAX).min(piece.len());
        let piece = piece.get(..len_within_entry).unwrap_or(piece);
        self.entry_bytes_left -= len_within_entry as u64;
        let mut inflated = Vec::new();
        let archive_bytes = match &mut self.zip_inflater {
            Some(decompressor) => {
                // Without the flush, the decoder keeps some of the content until the next write.
                decompressor.write_all(piece)?;
                decompressor.flush()?;
                inflated.append(decompressor.get_mut());
                &*inflated
            }
            None => piece,
        };

        // The inflater may have produced nothing yet, and the test for gzip below needs the first bytes.
        if archive_bytes.is_empty() {
            return Ok(());
        }
        if let Compression::Unknown = self.archive_compression {
            self.archive_compression = if is_gzip(archive_bytes) {
                Compression::Gzip(Box::new(GzDecoder::new(Vec::new())))
            } else {
                Compression::None
            };
        }

        if let Compression::Gzip(gzip) = &mut self.archive_compression {
            gzip.write_all(archive_bytes)?;
            gzip.flush()?;
            content.append(gzip.get_mut());
        } else {
            content.extend_from_slice(archive_bytes);
        }
        Ok(())
    }
}

/// Whether the file is compressed in the uploaded zip.
fn is_deflated(file: &SourceFile) -> bool {
    file.entry.as_ref().is_some_and(|entry| entry.method == Method::Deflated)
}

fn is_gzip(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x1f, 0x8b])
}
