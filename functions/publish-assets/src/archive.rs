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
const WINDOW: u64 = 64 << 10;
/// How many reads of a compressed file are under way at once.
const AHEAD: usize = 3;
/// How many compressed bytes are processed at once. Inflated, they are at most a thousand times as many.
const STEP: usize = 8 << 10;

/// A reader for ascending ranges of a file.
pub(crate) struct ArchiveReader<'a> {
    publishing: &'a Publishing<'a>,
    file: &'a SourceFile,
    access: Access<'a>,
    /// The offset of the window in the content of the file.
    start: u64,
    /// The bytes that were fetched or decompressed last.
    window: Vec<u8>,
}

/// How the bytes of the file are obtained.
enum Access<'a> {
    /// The content is not compressed, and begins at this offset of the object.
    Ranges(u64),
    Stream(Box<Stream<'a>>),
}

/// A compressed file, which can only be read from its beginning to its end.
struct Stream<'a> {
    /// The compressed bytes, fetched from S3 piece by piece.
    pieces: LocalBoxStream<'a, Result<Vec<u8>>>,
    /// The piece that is being decompressed, and how many of its bytes are done.
    piece: (Vec<u8>, usize),
    decoder: Decoder,
}

/// Undoes up to two layers of compression: that of the zip entry, and that of the image archive itself.
struct Decoder {
    zip: Option<DeflateDecoder<Vec<u8>>>,
    /// `docker load` also accepts archives that are compressed as a whole.
    archive: Compression,
    /// How many bytes of the zip entry are still to come.
    left: u64,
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
        let beginning = fetch(WINDOW.min(file.len)).await?;
        // In a zip, the entry's header comes before the content.
        let header_len = file.entry.as_ref().map_or(Ok(0), |entry| content_start(entry, &beginning))?;
        let is_deflated = file.entry.as_ref().is_some_and(|entry| entry.method == Method::Deflated);
        let content = beginning.get(usize::try_from(header_len).unwrap_or(usize::MAX)..).unwrap_or_default();
        let access = if is_deflated || is_gzip(content) {
            let pieces = split_into_reads(0, file).into_iter().map(move |piece| {
                publishing.source.fetch(publishing.invocation, file, piece.offset, piece.len)
            });

            let decoder = Decoder {
                zip: is_deflated.then(|| DeflateDecoder::new(Vec::new())),
                archive: Compression::Unknown,
                left: file.entry.as_ref().map_or(file.len, |entry| entry.compressed_size),
            };

            // Drop the bytes of that header from the start of the stream.
            let mut left_to_skip = header_len;
            let pieces = stream::iter(pieces).buffered(AHEAD).map(move |piece| {
                let mut piece = piece?;
                let skip = left_to_skip.min(piece.len() as u64);
                left_to_skip -= skip;
                piece.drain(..usize::try_from(skip).unwrap_or(0));
                Ok(piece)
            });
            Access::Stream(Box::new(Stream { pieces: pieces.boxed_local(), piece: (Vec::new(), 0), decoder }))
        } else {
            Access::Ranges(file.offset + header_len)
        };
        Ok(Self { publishing, file, access, start: 0, window: Vec::new() })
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
                let end = self.start + self.window.len() as u64;
                if range.start < self.start || range.end > end {
                    let left = self.file.size().saturating_sub(range.start);
                    let wanted = (range.end - range.start).max(WINDOW).min(left);
                    let source = self.publishing.source;
                    let invocation = self.publishing.invocation;
                    self.window = match wanted {
                        0 => Vec::new(),
                        _ => {
                            source.fetch(invocation, self.file, *content_offset + range.start, wanted).await?
                        }
                    };
                    self.start = range.start;
                }
            }
            Access::Stream(stream) => {
                while self.start + (self.window.len() as u64) < range.end {
                    // Earlier bytes are not needed any more.
                    let obsolete = range.start.saturating_sub(self.start).min(self.window.len() as u64);
                    self.window.drain(..usize::try_from(obsolete).unwrap_or(0));
                    self.start += obsolete;
                    if !stream.inflate(self.file, &mut self.window).await? {
                        break;
                    }
                }
            }
        }

        // The window now has the range, or as much of it as the file has.
        let from = usize::try_from(range.start.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let rest = self.window.get(from..).unwrap_or_default();
        Ok(rest.get(..length).unwrap_or(rest).to_vec())
    }
}

impl Stream<'_> {
    /// Appends the next bytes. Returns false at the end of the file.
    async fn inflate(&mut self, file: &SourceFile, content: &mut Vec<u8>) -> Result<bool> {
        let (piece, done) = &mut self.piece;
        if *done == piece.len() {
            let Some(next) = self.pieces.next().await else { return Ok(false) };
            *piece = next?;
            *done = 0;
            tokio::task::yield_now().await;
        }

        let rest = piece.get(*done..).unwrap_or_default();
        let step = rest.get(..STEP).unwrap_or(rest);
        self.decoder.decode(step, content).map_err(|_| broken(file, "cannot be decompressed"))?;
        *done += step.len();
        Ok(true)
    }
}

impl Decoder {
    /// Decompresses `piece`, and appends the result to `content`.
    fn decode(&mut self, piece: &[u8], content: &mut Vec<u8>) -> std::io::Result<()> {
        // The fetched bytes may go on beyond the end of the zip entry.
        let own_len = usize::try_from(self.left).unwrap_or(usize::MAX).min(piece.len());
        let piece = piece.get(..own_len).unwrap_or(piece);
        self.left -= own_len as u64;
        let mut inflated = Vec::new();
        let archive = match &mut self.zip {
            Some(zip) => {
                // Without the flush, the decoder keeps some of the content until the next write.
                zip.write_all(piece)?;
                zip.flush()?;
                inflated.append(zip.get_mut());
                &*inflated
            }
            None => piece,
        };

        if archive.is_empty() {
            return Ok(());
        }
        if let Compression::Unknown = self.archive {
            let is_gzip = is_gzip(archive);
            self.archive = if is_gzip {
                Compression::Gzip(Box::new(GzDecoder::new(Vec::new())))
            } else {
                Compression::None
            };
        }

        if let Compression::Gzip(gzip) = &mut self.archive {
            gzip.write_all(archive)?;
            gzip.flush()?;
            content.append(gzip.get_mut());
        } else {
            content.extend_from_slice(archive);
        }
        Ok(())
    }
}

fn is_gzip(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x1f, 0x8b])
}
