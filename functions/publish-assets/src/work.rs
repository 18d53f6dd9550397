//! This module writes the missing objects: it copies them inside S3, creates several from one read, or
//! streams them.

use std::io::Write as _;

use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::tasks::concurrently;
use cdkd_core::assembly::zip::{Method, content_start, damaged, inflate, raw};
use cdkd_core::assets::archive::{self, Writer};
use cdkd_core::assets::spans::{Span, WINDOW, spans};
use cdkd_core::{Code, Error, Result};
use flate2::write::{DeflateDecoder, DeflateEncoder};
use flate2::{Compression, Crc};
use futures::stream::{self, StreamExt as _};
use tokio::sync::Semaphore;

use crate::plan::{Body, Job, address};
use crate::sink::Sink;
use crate::source::{AHEAD, SourceFile};
use crate::{Publishing, Stop};

/// How many copies are under way at once.
const COPIES: usize = 32;
/// The most bytes that S3 copies in one request.
const MAX_COPY: u64 = 5 << 30;
/// How many ranges of the zip, each with the files of several objects, are read at once.
const GROUPS: usize = 2;
/// How many objects from one of these ranges are written at once.
const OF_A_GROUP: usize = 16;
/// How many objects are streamed at once.
const STREAMS: usize = 2;
/// The most memory, in kilobytes, for all objects that are created in memory, and for what one stream reads
/// ahead.
const MEMORY: u32 = 32 << 10;
/// The size of one read of a stream, in bytes.
const READ: u64 = 4 << 20;
/// How many bytes are processed before other work gets its turn. Inflated, they are at most a thousand times
/// as many.
const STEP: usize = 8 << 10;

impl<'a> Publishing<'a> {
    /// Writes the objects. Once time is short or one has failed, no new one is started.
    pub(crate) async fn publish(&self, jobs: Vec<Job<'a>>) {
        let mut copies = Vec::new();
        let mut small = Vec::new();
        let mut large = Vec::new();
        for job in jobs {
            match (object(&job.body), extent(&job.body)) {
                (Some(held), _) if held.len <= MAX_COPY => copies.push((job, held)),
                (_, Some(extent)) if extent.1 <= WINDOW && job.most <= WINDOW => small.push((extent, job)),
                _ => large.push(job),
            }
        }
        let copies = copies.iter().map(|(job, held)| self.copy(job, held));
        concurrently(COPIES, copies).await;

        let zip_of = |job: &Job<'a>| sources(&job.body).next().map(|held| &held.object.key);
        small.sort_by_key(|(extent, job)| (zip_of(job), *extent));
        let (extents, small): (Vec<_>, Vec<_>) = small.into_iter().unzip();
        let mut extents = extents.into_iter();
        let mut groups = Vec::new();
        for jobs in small.chunk_by(|one, other| zip_of(one) == zip_of(other)) {
            let extents: Vec<_> = extents.by_ref().take(jobs.len()).collect();
            groups.extend(spans(&extents).into_iter().map(|span| (span, jobs)));
        }
        let memory = Semaphore::new(MEMORY as usize);
        let groups = groups.iter().map(|(span, jobs)| {
            self.together(span, jobs.get(span.items.clone()).unwrap_or_default(), &memory)
        });
        concurrently(GROUPS, groups).await;

        let streams = large.iter().map(|job| self.alone(job));
        concurrently(STREAMS, streams).await;
    }

    /// Counts an object that was written, and remembers its `ETag`.
    async fn end(&self, job: &Job<'a>, outcome: Result<String, Refusal>) {
        let file = job.file;
        match outcome {
            Ok(etag) => {
                self.published.set(self.published.get() + 1);
                self.index.insert(&file.bucket, &file.key, &etag, &job.wanted).await;
            }
            Err(refusal) => self.refuse(address(file), file.destination(), refusal),
        }
    }

    /// Lets S3 copy a file below a prefix, without reading it.
    async fn copy(&self, job: &Job<'a>, held: &SourceFile) {
        if self.must_not_start(&job.file.name, &address(job.file)) {
            return;
        }
        let object = &held.object;
        let store = &self.invocation.aws.store;
        let copied = store.copy(
            &self.source.bucket,
            &object.key,
            &object.etag,
            &job.file.bucket,
            &job.file.key,
            &job.content_type,
        );
        self.end(job, copied.await).await;
    }

    /// Writes several objects whose files are side by side in the zip.
    async fn together(&self, span: &Span, jobs: &[Job<'a>], memory: &Semaphore) {
        let Some((first, held)) = jobs.first().and_then(|job| Some((job, sources(&job.body).next()?))) else {
            return;
        };
        if self.is_out_of_time() {
            return self.note_out_of_time(&first.file.name);
        }
        let bytes = match self.source.fetch(self.invocation, held, span.offset, span.len).await {
            Ok(bytes) => bytes,
            Err(error) => return jobs.iter().for_each(|job| self.fail(address(job.file), error.clone())),
        };
        let bytes = &bytes;
        let writes = jobs.iter().map(|job| async move {
            if self.must_not_start(&job.file.name, &address(job.file)) {
                return;
            }
            // The semaphore is never closed.
            let Ok(_kept) = memory.acquire_many(kilobytes(job.most)).await else { return };
            match make(job, span, bytes) {
                Ok(body) => {
                    let bucket = &job.file.bucket;
                    let key = &job.file.key;
                    let written = self.invocation.aws.store.write(bucket, key, &job.content_type, body);
                    self.end(job, written.await).await;
                }
                Err(error) => self.fail(address(job.file), error.detail("asset", job.file.name.as_str())),
            }
        });
        concurrently(OF_A_GROUP, writes).await;
    }

    async fn alone(&self, job: &Job<'a>) {
        if self.must_not_start(&job.file.name, &address(job.file)) {
            return;
        }
        match self.stream(job).await {
            Ok(etag) => self.end(job, Ok(etag)).await,
            Err(Stop::Refused(refusal)) => self.end(job, Err(refusal)).await,
            Err(Stop::OutOfTime) => self.note_out_of_time(&job.file.name),
        }
    }

    /// Writes one object while its files are still being read, and returns its `ETag`.
    pub(crate) async fn stream(&self, job: &Job<'_>) -> Result<String, Stop> {
        let mut sink =
            Sink::new(&self.invocation.aws.store, &job.file.bucket, &job.file.key, &job.content_type);
        match self.pour(job, &mut sink).await {
            Ok(()) => Ok(sink.finish().await?),
            Err(stop) => {
                sink.give_up().await;
                Err(stop)
            }
        }
    }

    async fn pour(&self, job: &Job<'_>, sink: &mut Sink<'_>) -> Result<(), Stop> {
        let files: Vec<&SourceFile> = sources(&job.body).collect();
        let mut archive = Writer::default();
        let ahead = Semaphore::new(MEMORY as usize);
        let pulls = pulls(&files);
        let reads = pulls.iter().map(|pull| {
            let ahead = &ahead;
            async move {
                // Reads get their memory in the order in which the stream needs their bytes.
                let place = ahead.acquire_many(kilobytes(pull.len)).await;
                let bytes = self.source.fetch(self.invocation, pull.of, pull.offset, pull.len).await?;
                Ok::<_, Error>((pull, bytes, place))
            }
        });
        let mut reads = stream::iter(reads).buffered(AHEAD);
        let mut open: Option<Transcoder> = None;
        let refused = |refusal| Stop::from(self.explain(job.file.destination(), refusal));
        while let Some(read) = reads.next().await {
            let (pull, bytes, _place) = read?;
            if self.is_out_of_time() {
                return Err(Stop::OutOfTime);
            }
            for n in pull.items.clone() {
                let Some(held) = files.get(n).copied() else { continue };
                let start = usize::try_from(held.offset.saturating_sub(pull.offset)).unwrap_or(usize::MAX);
                let mut content = bytes.get(if pull.first { start } else { 0 }..).unwrap_or_default();
                if pull.first {
                    let mut coder = Transcoder::new(&job.body, held);
                    if let Some(entry) = &held.entry {
                        let start = usize::try_from(content_start(entry, content)?).unwrap_or(usize::MAX);
                        content = content.get(start..).unwrap_or_default();
                    }
                    if let Body::Archive(items) = &job.body
                        && let Some(item) = items.get(n)
                    {
                        let (header, entry) = archive.header(&item.name, item.mode, item.content)?;
                        sink.write(&header).await.map_err(refused)?;
                        coder.entry = Some(entry);
                    }
                    open = Some(coder);
                }
                let Some(coder) = &mut open else { continue };
                for step in coder.own(content).chunks(STEP) {
                    coder.push(held, step)?;
                    sink.write(&coder.out).await.map_err(refused)?;
                    coder.out.clear();
                    tokio::task::yield_now().await;
                }
                if pull.last
                    && let Some(coder) = open.take()
                {
                    let (rest, ended) = coder.finish(held)?;
                    sink.write(&rest).await.map_err(refused)?;
                    if let Some(Ended { entry, compressed, crc32 }) = ended {
                        sink.write(&archive.trailer(&entry, compressed, crc32)).await.map_err(refused)?;
                    }
                }
            }
        }
        if matches!(job.body, Body::Archive(_)) {
            sink.write(&archive.finish()).await.map_err(refused)?;
        }
        Ok(())
    }
}

/// Returns the files that a body is made of.
fn sources<'b, 'a>(body: &'b Body<'a>) -> Box<dyn Iterator<Item = &'a SourceFile> + 'b> {
    match body {
        Body::File(held) => Box::new(std::iter::once(*held)),
        Body::Archive(items) => Box::new(items.iter().map(|item| item.source)),
    }
}

/// Returns the file if the asset is a plain copy of one object below a prefix.
fn object<'a>(body: &Body<'a>) -> Option<&'a SourceFile> {
    match body {
        Body::File(held) if held.entry.is_none() => Some(held),
        _ => None,
    }
}

/// Returns the offset and the length of the range in the zip that contains a whole body. `None` means that it
/// is not in one zip.
fn extent(body: &Body<'_>) -> Option<(u64, u64)> {
    let mut start = u64::MAX;
    let mut end = 0;
    let first = sources(body).next()?;
    for held in sources(body) {
        if !held.is_beside(first) {
            return None;
        }
        start = start.min(held.offset);
        end = end.max(held.offset + held.len);
    }
    Some((start, end.checked_sub(start)?))
}

/// Creates an object from a range of the zip that contains all its files.
fn make(job: &Job<'_>, span: &Span, bytes: &[u8]) -> Result<Vec<u8>> {
    let from = |held: &SourceFile| {
        let start = usize::try_from(held.offset.saturating_sub(span.offset)).unwrap_or(usize::MAX);
        bytes.get(start..).unwrap_or_default()
    };
    match &job.body {
        Body::File(held) => match &held.entry {
            Some(entry) => inflate(entry, from(held)),
            None => Ok(from(held).to_vec()),
        },
        Body::Archive(items) => {
            let mut archive = Writer::default();
            let mut body = Vec::with_capacity(usize::try_from(job.most).unwrap_or(0));
            for item in items {
                let (header, entry) = archive.header(&item.name, item.mode, item.content)?;
                body.extend_from_slice(&header);
                if let Some(of_zip) = &item.source.entry {
                    body.extend_from_slice(raw(of_zip, from(item.source))?);
                }
                body.extend_from_slice(&archive.trailer(&entry, 0, 0));
            }
            body.extend_from_slice(&archive.finish());
            Ok(body)
        }
    }
}

/// One read of a stream.
pub(crate) struct StreamRead<'a> {
    of: &'a SourceFile,
    pub offset: u64,
    pub len: u64,
    /// The positions of the files that it contains: several whole files, or one of which it contains a piece.
    items: std::ops::Range<usize>,
    /// Whether it contains the beginning of its files.
    first: bool,
    /// Whether it contains the end of its files.
    last: bool,
}

/// Returns the reads for these files, in their order.
fn pulls<'a>(files: &[&'a SourceFile]) -> Vec<StreamRead<'a>> {
    // Files below a prefix, and those of different zips, are in separate objects.
    if !files.iter().all(|held| files.first().is_some_and(|first| held.is_beside(first))) {
        return files.iter().enumerate().flat_map(|(n, held)| piecemeal(n, held)).collect();
    }
    let ranges: Vec<(u64, u64)> = files.iter().map(|held| (held.offset, held.len)).collect();
    let mut pulls = Vec::new();
    for span in spans(&ranges) {
        let Some(of) = files.get(span.items.start).copied() else { continue };
        if span.len > WINDOW {
            pulls.extend(piecemeal(span.items.start, of));
        } else {
            let offset = span.offset;
            let len = span.len;
            pulls.push(StreamRead { of, offset, len, items: span.items, first: true, last: true });
        }
    }
    pulls
}

/// Returns the reads for one file.
pub(crate) fn piecemeal(n: usize, of: &SourceFile) -> Vec<StreamRead<'_>> {
    let end = of.offset + of.len;
    let pieces = of.len.div_ceil(READ).max(1);
    let piece = |number: u64| {
        let offset = of.offset + number * READ;
        let first = number == 0;
        let last = number + 1 == pieces;
        StreamRead { of, offset, len: READ.min(end - offset), items: n..n + 1, first, last }
    };
    (0..pieces).map(piece).collect()
}

/// A converter from the bytes of a file in the assembly to those in the published object.
struct Transcoder {
    mode: Mode,
    /// How many bytes of the source are still to come.
    left: u64,
    /// The checksum of the file.
    crc: Crc,
    size: u64,
    /// How many bytes have been written.
    compressed: u64,
    /// The bytes that are ready to be written.
    out: Vec<u8>,
    /// The entry of the file, if it is part of an archive.
    entry: Option<archive::OpenFile>,
}

enum Mode {
    /// The bytes stay as they are in the source.
    Copy,
    Inflate(DeflateDecoder<Vec<u8>>),
    Deflate(DeflateEncoder<Vec<u8>>),
}

/// What the archive has to know about a file after its last byte.
struct Ended {
    entry: archive::OpenFile,
    compressed: u64,
    crc32: u32,
}

impl Transcoder {
    fn new(body: &Body<'_>, held: &SourceFile) -> Self {
        let mode = match (body, &held.entry) {
            (Body::File(_), Some(entry)) if entry.method == Method::Deflated => {
                Mode::Inflate(DeflateDecoder::new(Vec::new()))
            }
            (Body::Archive(_), None) => {
                Mode::Deflate(DeflateEncoder::new(Vec::new(), Compression::default()))
            }
            _ => Mode::Copy,
        };
        let left = held.entry.as_ref().map_or(held.len, |entry| entry.compressed_size);
        Self { mode, left, crc: Crc::new(), size: 0, compressed: 0, out: Vec::new(), entry: None }
    }

    /// Returns those of the bytes that belong to the file.
    fn own<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let own = usize::try_from(self.left).map_or(bytes, |left| bytes.get(..left).unwrap_or(bytes));
        self.left -= own.len() as u64;
        own
    }

    fn push(&mut self, held: &SourceFile, bytes: &[u8]) -> Result<()> {
        match &mut self.mode {
            Mode::Copy => {
                self.out.extend_from_slice(bytes);
                // If compressed bytes are copied into an archive, this is not the checksum of the file, and
                // it is not used.
                self.crc.update(bytes);
                self.size += bytes.len() as u64;
            }
            Mode::Inflate(decoder) => {
                decoder.write_all(bytes).map_err(|_| broken(held, "does not inflate"))?;
                self.out.append(decoder.get_mut());
                self.crc.update(&self.out);
                self.size += self.out.len() as u64;
                if self.size > held.size() {
                    return Err(broken(held, "inflates to more than it states"));
                }
            }
            Mode::Deflate(encoder) => {
                self.crc.update(bytes);
                self.size += bytes.len() as u64;
                // Writing to memory does not fail.
                encoder.write_all(bytes).map_err(|_| broken(held, "cannot be compressed"))?;
                self.out.append(encoder.get_mut());
            }
        }
        self.compressed += self.out.len() as u64;
        Ok(())
    }

    /// Returns the last bytes. For a file in an archive, also returns the entry with its compressed size and
    /// CRC-32.
    fn finish(mut self, held: &SourceFile) -> Result<(Vec<u8>, Option<Ended>)> {
        let raw_copy = self.entry.is_some() && matches!(self.mode, Mode::Copy);
        let rest = match self.mode {
            Mode::Copy => Vec::new(),
            Mode::Inflate(decoder) => decoder.finish().map_err(|_| broken(held, "does not inflate"))?,
            Mode::Deflate(encoder) => encoder.finish().map_err(|_| broken(held, "cannot be compressed"))?,
        };
        self.compressed += rest.len() as u64;
        if held.entry.is_some() && self.entry.is_none() {
            self.crc.update(&rest);
            self.size += rest.len() as u64;
        }
        let crc32 = self.crc.sum();
        let fits = raw_copy || self.size == held.size();
        if self.left > 0 || !fits {
            return Err(broken(held, "is cut off"));
        }
        if let Some(entry) = held.entry.as_ref()
            && !raw_copy
            && entry.crc != crc32
        {
            return Err(broken(held, "does not match its checksum"));
        }
        let compressed = self.compressed;
        Ok((rest, self.entry.map(|entry| Ended { entry, compressed, crc32 })))
    }
}

pub(crate) fn broken(held: &SourceFile, why: &str) -> Error {
    match &held.entry {
        Some(entry) => damaged(entry, why),
        None => Error::new(Code::InvalidAssembly, format!("`{}` in the assembly {why}", held.object.key))
            .hint("upload the assembly again"),
    }
}

/// Converts bytes to the kilobytes that a semaphore counts, but never to more than it has.
fn kilobytes(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).clamp(1, MEMORY)
}
