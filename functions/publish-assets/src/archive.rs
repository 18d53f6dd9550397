//! This module reads ranges of a file of the assembly, such as the archive of a container image.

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
use crate::work::piecemeal;

/// How many bytes are read at once while small pieces are needed.
const WINDOW: u64 = 64 << 10;
/// How many reads of a compressed file are under way at once.
const AHEAD: usize = 3;
/// How many compressed bytes are processed at once. Inflated, they are at most a thousand times as many.
const STEP: usize = 8 << 10;

/// A reader for ascending ranges of a file.
pub(crate) struct ArchiveReader<'a> {
    publishing: &'a Publishing<'a>,
    held: &'a SourceFile,
    access: Access<'a>,
    /// The offset of the window in the content of the file.
    start: u64,
    window: Vec<u8>,
}

enum Access<'a> {
    /// The content is not compressed, and begins at this offset of the object.
    Ranges(u64),
    Stream(Box<Stream<'a>>),
}

/// A compressed file, which can only be read from its beginning to its end.
struct Stream<'a> {
    pieces: LocalBoxStream<'a, Result<Vec<u8>>>,
    /// The piece that is being processed, and how many of its bytes have been.
    piece: (Vec<u8>, usize),
    decoder: Decoder,
}

/// Decompresses the zip and the archive itself, each only where there is one.
struct Decoder {
    zip: Option<DeflateDecoder<Vec<u8>>>,
    /// `docker load` also accepts archives that are compressed as a whole.
    archive: Compression,
    /// How many bytes of the zip belong to the file.
    left: u64,
}

enum Compression {
    /// The first bytes have not been read yet.
    Unknown,
    None,
    Gzip(Box<GzDecoder<Vec<u8>>>),
}

impl<'a> ArchiveReader<'a> {
    pub async fn open(publishing: &'a Publishing<'a>, held: &'a SourceFile) -> Result<Self> {
        let fetch = |len| publishing.source.fetch(publishing.invocation, held, held.offset, len);
        let beginning = fetch(WINDOW.min(held.len)).await?;
        let header = held.entry.as_ref().map_or(Ok(0), |entry| content_start(entry, &beginning))?;
        let is_deflated = held.entry.as_ref().is_some_and(|entry| entry.method == Method::Deflated);
        let content = beginning.get(usize::try_from(header).unwrap_or(usize::MAX)..).unwrap_or_default();
        let access = if is_deflated || is_gzip(content) {
            let pieces = piecemeal(0, held).into_iter().map(move |piece| {
                publishing.source.fetch(publishing.invocation, held, piece.offset, piece.len)
            });
            let decoder = Decoder {
                zip: is_deflated.then(|| DeflateDecoder::new(Vec::new())),
                archive: Compression::Unknown,
                left: held.entry.as_ref().map_or(held.len, |entry| entry.compressed_size),
            };
            let mut skipped = header;
            let pieces = stream::iter(pieces).buffered(AHEAD).map(move |piece| {
                let mut piece = piece?;
                let now = skipped.min(piece.len() as u64);
                skipped -= now;
                piece.drain(..usize::try_from(now).unwrap_or(0));
                Ok(piece)
            });
            Access::Stream(Box::new(Stream { pieces: pieces.boxed_local(), piece: (Vec::new(), 0), decoder }))
        } else {
            Access::Ranges(held.offset + header)
        };
        Ok(Self { publishing, held, access, start: 0, window: Vec::new() })
    }

    /// Whether ranges can be read in any order, and by several readers at once.
    pub fn has_random_access(&self) -> bool {
        matches!(self.access, Access::Ranges(_))
    }

    /// Returns the bytes of a range, or fewer if the file ends earlier. The range must not begin before the last one.
    pub async fn read(&mut self, range: Range<u64>) -> Result<Vec<u8>> {
        let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        match &mut self.access {
            Access::Ranges(content) => {
                let end = self.start + self.window.len() as u64;
                if range.start < self.start || range.end > end {
                    let left = self.held.size().saturating_sub(range.start);
                    let wanted = (range.end - range.start).max(WINDOW).min(left);
                    let source = self.publishing.source;
                    let invocation = self.publishing.invocation;
                    self.window = match wanted {
                        0 => Vec::new(),
                        _ => source.fetch(invocation, self.held, *content + range.start, wanted).await?,
                    };
                    self.start = range.start;
                }
            }
            Access::Stream(stream) => {
                while self.start + (self.window.len() as u64) < range.end {
                    // Earlier bytes are not needed any more.
                    let passed = range.start.saturating_sub(self.start).min(self.window.len() as u64);
                    self.window.drain(..usize::try_from(passed).unwrap_or(0));
                    self.start += passed;
                    if !stream.inflate(self.held, &mut self.window).await? {
                        break;
                    }
                }
            }
        }
        let from = usize::try_from(range.start.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let rest = self.window.get(from..).unwrap_or_default();
        Ok(rest.get(..length).unwrap_or(rest).to_vec())
    }
}

impl Stream<'_> {
    /// Appends the next bytes. Returns false at the end of the file.
    async fn inflate(&mut self, held: &SourceFile, content: &mut Vec<u8>) -> Result<bool> {
        let (piece, done) = &mut self.piece;
        if *done == piece.len() {
            let Some(next) = self.pieces.next().await else { return Ok(false) };
            *piece = next?;
            *done = 0;
            tokio::task::yield_now().await;
        }
        let rest = piece.get(*done..).unwrap_or_default();
        let step = rest.get(..STEP).unwrap_or(rest);
        self.decoder.decode(step, content).map_err(|_| broken(held, "cannot be decompressed"))?;
        *done += step.len();
        Ok(true)
    }
}

impl Decoder {
    /// Appends the content of the next bytes.
    fn decode(&mut self, piece: &[u8], content: &mut Vec<u8>) -> std::io::Result<()> {
        let own = usize::try_from(self.left).unwrap_or(usize::MAX).min(piece.len());
        let piece = piece.get(..own).unwrap_or(piece);
        self.left -= own as u64;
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
