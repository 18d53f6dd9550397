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
use crate::source::SourceFile;
use crate::transcoder::broken;
use crate::work::split_into_reads;

/// The minimum size of a range request, so that many small reads share one.
const MIN_RANGE_REQUEST_BYTES: u64 = 64 << 10;
/// How many reads of a compressed file are under way at once.
const CONCURRENT_READS: usize = 3;
/// How many compressed bytes are processed at once. Inflated, they are at most a thousand times as many.
const DECODE_STEP_BYTES: usize = 8 << 10;

/// A reader for ascending ranges of a file.
pub(crate) struct ArchiveReader<'a> {
    publishing: &'a Publishing<'a>,
    file: &'a SourceFile,
    access: Access<'a>,
    /// The offset of the window in the content of the file.
    window_start: u64,
    /// The *window*: the bytes that were fetched or decompressed last.
    window: Vec<u8>,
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
    /// The piece that is being decompressed, and how many of its bytes are done.
    current_piece: (Vec<u8>, usize),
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
        let fetch = |len| publishing.source.fetch(publishing.invocation, file, file.offset, len);
        let first_bytes = fetch(MIN_RANGE_REQUEST_BYTES.min(file.len)).await?;
        // In a zip, the entry's header comes before the content.
        let header_len = file.entry.as_ref().map_or(Ok(0), |entry| content_start(entry, &first_bytes))?;
        let is_deflated = file.entry.as_ref().is_some_and(|entry| entry.method == Method::Deflated);
        let first_content_bytes =
            first_bytes.get(usize::try_from(header_len).unwrap_or(usize::MAX)..).unwrap_or_default();
        let access = if is_deflated || is_gzip(first_content_bytes) {
            let fetches = split_into_reads(0, file).into_iter().map(move |piece| {
                publishing.source.fetch(publishing.invocation, file, piece.offset, piece.len)
            });

            let decoder = Decoder {
                zip_inflater: is_deflated.then(|| DeflateDecoder::new(Vec::new())),
                archive_compression: Compression::Unknown,
                entry_bytes_left: file.entry.as_ref().map_or(file.len, |entry| entry.compressed_size),
            };

            // Drop the header of the zip entry from the start of the stream.
            let mut left_to_skip = header_len;
            let pieces = stream::iter(fetches).buffered(CONCURRENT_READS).map(move |piece| {
                let mut piece = piece?;
                let skip = left_to_skip.min(piece.len() as u64);
                left_to_skip -= skip;
                piece.drain(..usize::try_from(skip).unwrap_or(0));
                Ok(piece)
            });
            Access::Stream(Box::new(CompressedStream {
                remaining_pieces: pieces.boxed_local(),
                current_piece: (Vec::new(), 0),
                decoder,
            }))
        } else {
            Access::Ranges(file.offset + header_len)
        };
        Ok(Self { publishing, file, access, window_start: 0, window: Vec::new() })
    }

    /// Whether ranges can be read in any order, and by several readers at once.
    pub fn has_random_access(&self) -> bool {
        matches!(self.access, Access::Ranges(_))
    }

    /// Returns the bytes of a range, or fewer if the file ends earlier. The range must not begin before the last one.
    pub async fn read(&mut self, range: Range<u64>) -> Result<Vec<u8>> {
        let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        match &mut self.access {
            Access::Ranges(content_offset) => {
                let window_end = self.window_start + self.window.len() as u64;
                if range.start < self.window_start || range.end > window_end {
                    let bytes_to_file_end = self.file.size().saturating_sub(range.start);
                    let fetch_len =
                        (range.end - range.start).max(MIN_RANGE_REQUEST_BYTES).min(bytes_to_file_end);
                    let source = self.publishing.source;
                    let invocation = self.publishing.invocation;
                    self.window = match fetch_len {
                        0 => Vec::new(),
                        _ => {
                            source
                                .fetch(invocation, self.file, *content_offset + range.start, fetch_len)
                                .await?
                        }
                    };
                    self.window_start = range.start;
                }
            }
            Access::Stream(stream) => {
                while self.window_start + (self.window.len() as u64) < range.end {
                    // Earlier bytes are not needed any more.
                    let obsolete_len =
                        range.start.saturating_sub(self.window_start).min(self.window.len() as u64);
                    self.window.drain(..usize::try_from(obsolete_len).unwrap_or(0));
                    self.window_start += obsolete_len;
                    if !stream.inflate(self.file, &mut self.window).await? {
                        break;
                    }
                }
            }
        }

        // The window now has the range, or as much of it as the file has.
        let offset_in_window =
            usize::try_from(range.start.saturating_sub(self.window_start)).unwrap_or(usize::MAX);
        let rest = self.window.get(offset_in_window..).unwrap_or_default();
        Ok(rest.get(..length).unwrap_or(rest).to_vec())
    }
}

impl CompressedStream<'_> {
    /// Appends the next bytes. Returns false at the end of the file.
    async fn inflate(&mut self, file: &SourceFile, content: &mut Vec<u8>) -> Result<bool> {
        let (piece, decoded_len) = &mut self.current_piece;
        if *decoded_len == piece.len() {
            let Some(next) = self.remaining_pieces.next().await else { return Ok(false) };
            *piece = next?;
            *decoded_len = 0;
            tokio::task::yield_now().await;
        }

        let rest = piece.get(*decoded_len..).unwrap_or_default();
        let step_bytes = rest.get(..DECODE_STEP_BYTES).unwrap_or(rest);
        self.decoder.decode(step_bytes, content).map_err(|_| broken(file, "cannot be decompressed"))?;
        *decoded_len += step_bytes.len();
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

        if archive_bytes.is_empty() {
            return Ok(());
        }
        if let Compression::Unknown = self.archive_compression {
            let is_gzip = is_gzip(archive_bytes);
            self.archive_compression = if is_gzip {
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

fn is_gzip(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x1f, 0x8b])
}
