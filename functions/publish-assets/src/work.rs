//! Uploads the file assets that are missing from S3, in one of three ways:
//!
//! A file that is already an S3 object of its own is copied by S3. A small asset is built in memory, and several of
//! them share one read of the uploaded zip. A large asset is streamed, so that memory stays bounded.
//!
//! A `Job` is one object to write. Its `Body` is a single file, or the files of a zip to build. A `Span` is one
//! range request that covers several neighbouring files, and `WINDOW` is its largest size.

use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::tasks::concurrently;
use cdkd_core::assembly::archive::zip::{content_start, inflate, raw};
use cdkd_core::assets::archive::Writer;
use cdkd_core::assets::spans::{Span, WINDOW, spans};
use cdkd_core::{Error, Result};
use futures::stream::{self, StreamExt as _};
use tokio::sync::Semaphore;

use crate::plan::{Body, Job, address};
use crate::sink::Sink;
use crate::source::{AHEAD, SourceFile};
use crate::transcoder::{Ended, Transcoder};
use crate::{Publishing, Stop};

/// How many copies are under way at once.
const MAX_CONCURRENT_COPIES: usize = 32;
/// The most bytes that S3 copies in one request.
const MAX_COPY_BYTES: u64 = 5 << 30;
/// How many ranges of the zip, each with the files of several objects, are read at once.
const MAX_CONCURRENT_GROUPS: usize = 2;
/// How many objects from one of these ranges are written at once.
const WRITES_PER_GROUP: usize = 16;
/// How many objects are streamed at once.
const MAX_CONCURRENT_STREAMS: usize = 2;
/// The most memory, in kilobytes, for all objects that are created in memory, and for what one stream reads
/// ahead.
const MEMORY_KILOBYTES: u32 = 32 << 10;
/// The size of one read of a stream, in bytes.
const BYTES_PER_READ: u64 = 4 << 20;
/// How many bytes are processed before other work gets its turn. Inflated, they are at most a thousand times
/// as many.
const BYTES_PER_STEP: usize = 8 << 10;

impl<'a> Publishing<'a> {
    /// Writes the objects. No further object is started once time is short, or once its bucket has turned out to refuse
    /// all assets.
    pub(crate) async fn publish(&self, jobs: Vec<Job<'a>>) {
        let mut copies = Vec::new();
        let mut small_jobs = Vec::new();
        let mut large_jobs = Vec::new();
        for job in jobs {
            // An extent is the offset and the length of the asset's files in the zip.
            match (as_single_object(&job.body), extent_in_zip(&job.body)) {
                (Some(source), _) if source.len <= MAX_COPY_BYTES => copies.push((job, source)),
                (_, Some(extent @ (_, len))) if len <= WINDOW && job.max_size <= WINDOW => {
                    small_jobs.push((extent, job));
                }
                _ => large_jobs.push(job),
            }
        }

        let copies = copies.iter().map(|(job, source)| self.copy(job, source));
        concurrently(MAX_CONCURRENT_COPIES, copies).await;

        // Small objects whose files lie close together in one zip form a group, which takes one read.
        let zip_of = |job: &Job<'a>| source_files(&job.body).next().map(|source| &source.object.key);
        small_jobs.sort_by_key(|(extent, job)| (zip_of(job), *extent));
        let (extents, small_jobs): (Vec<_>, Vec<_>) = small_jobs.into_iter().unzip();
        let mut extents = extents.into_iter();
        let mut groups = Vec::new();
        for jobs in small_jobs.chunk_by(|one, other| zip_of(one) == zip_of(other)) {
            let extents: Vec<_> = extents.by_ref().take(jobs.len()).collect();
            groups.extend(spans(&extents).into_iter().map(|span| (span, jobs)));
        }

        let memory = Semaphore::new(MEMORY_KILOBYTES as usize);
        let groups = groups.iter().map(|(span, jobs)| {
            self.write_group(span, jobs.get(span.items.clone()).unwrap_or_default(), &memory)
        });
        concurrently(MAX_CONCURRENT_GROUPS, groups).await;

        let streams = large_jobs.iter().map(|job| self.write_streamed(job));
        concurrently(MAX_CONCURRENT_STREAMS, streams).await;
    }

    /// Records the result of a write: the `ETag` in the index, or the error.
    async fn note_outcome(&self, job: &Job<'a>, outcome: Result<String, Refusal>) {
        let file = job.file;
        match outcome {
            Ok(etag) => {
                self.published.set(self.published.get() + 1);
                self.index.insert(&file.bucket, &file.key, &etag, &job.wanted).await;
            }
            Err(refusal) => self.note_refusal(address(file), file.destination(), refusal),
        }
    }

    /// Lets S3 copy a file below a prefix, without reading it.
    async fn copy(&self, job: &Job<'a>, source: &SourceFile) {
        if self.must_not_start(&job.file.name, &address(job.file)) {
            return;
        }

        let object = &source.object;
        let store = &self.invocation.aws.store;
        let copied = store.copy(
            &self.source.bucket,
            &object.key,
            &object.etag,
            &job.file.bucket,
            &job.file.key,
            &job.content_type,
        );
        self.note_outcome(job, copied.await).await;
    }

    /// Writes several objects whose files are side by side in the zip.
    async fn write_group(&self, span: &Span, jobs: &[Job<'a>], memory: &Semaphore) {
        let Some((first, source)) = jobs.first().and_then(|job| Some((job, source_files(&job.body).next()?)))
        else {
            return;
        };

        if self.is_out_of_time() {
            return self.note_out_of_time(&first.file.name);
        }
        let bytes = match self.source.fetch(self.invocation, source, span.offset, span.len).await {
            Ok(bytes) => bytes,
            Err(error) => {
                return jobs.iter().for_each(|job| self.note_failure(address(job.file), error.clone()));
            }
        };

        let bytes = &bytes;
        let writes = jobs.iter().map(|job| async move {
            if self.must_not_start(&job.file.name, &address(job.file)) {
                return;
            }

            // The semaphore is never closed.
            let Ok(_permit) = memory.acquire_many(kilobytes(job.max_size)).await else { return };

            match build_in_memory(job, span, bytes) {
                Ok(body) => {
                    let bucket = &job.file.bucket;
                    let key = &job.file.key;
                    let written = self.invocation.aws.store.write(bucket, key, &job.content_type, body);
                    self.note_outcome(job, written.await).await;
                }
                Err(error) => {
                    self.note_failure(address(job.file), error.detail("asset", job.file.name.as_str()));
                }
            }
        });
        concurrently(WRITES_PER_GROUP, writes).await;
    }

    /// Streams one large object, and records the outcome.
    async fn write_streamed(&self, job: &Job<'a>) {
        if self.must_not_start(&job.file.name, &address(job.file)) {
            return;
        }

        match self.stream(job).await {
            Ok(etag) => self.note_outcome(job, Ok(etag)).await,
            Err(Stop::Refused(refusal)) => self.note_outcome(job, Err(refusal)).await,
            Err(Stop::OutOfTime) => self.note_out_of_time(&job.file.name),
        }
    }

    /// Writes one object while its files are still being read, and returns its `ETag`.
    pub(crate) async fn stream(&self, job: &Job<'_>) -> Result<String, Stop> {
        let mut sink =
            Sink::new(&self.invocation.aws.store, &job.file.bucket, &job.file.key, &job.content_type);
        match self.write_body(job, &mut sink).await {
            Ok(()) => Ok(sink.finish().await?),
            Err(stop) => {
                sink.give_up().await;
                Err(stop)
            }
        }
    }

    /// Reads the files of an object in order, and writes them to the sink as they come. An archive gets a header and a trailer around
    /// each file.
    async fn write_body(&self, job: &Job<'_>, sink: &mut Sink<'_>) -> Result<(), Stop> {
        let files: Vec<&SourceFile> = source_files(&job.body).collect();
        let mut archive = Writer::default();

        // Reads run ahead of the writes, as far as the memory allows.
        let read_ahead_memory = Semaphore::new(MEMORY_KILOBYTES as usize);
        let ranges_to_read = plan_reads(&files);
        let reads = ranges_to_read.iter().map(|range| {
            let read_ahead_memory = &read_ahead_memory;
            async move {
                // Reads get their memory in the order in which the stream needs their bytes.
                let permit = read_ahead_memory.acquire_many(kilobytes(range.len)).await;
                let bytes = self.source.fetch(self.invocation, range.file, range.offset, range.len).await?;
                Ok::<_, Error>((range, bytes, permit))
            }
        });
        let mut reads = stream::iter(reads).buffered(AHEAD);

        // A transcoder converts one file from its form in the upload to its form in the published object.
        let mut current_file: Option<Transcoder> = None;
        let refusal_to_stop = |refusal| Stop::from(self.explain(job.file.destination(), refusal));
        while let Some(read) = reads.next().await {
            let (range, bytes, _permit) = read?;
            if self.is_out_of_time() {
                return Err(Stop::OutOfTime);
            }

            for file_index in range.items.clone() {
                let Some(source) = files.get(file_index).copied() else { continue };
                let start = usize::try_from(source.offset.saturating_sub(range.offset)).unwrap_or(usize::MAX);
                let mut content =
                    bytes.get(if range.has_file_start { start } else { 0 }..).unwrap_or_default();

                // A file begins. Its header in the uploaded zip is skipped, and the published archive gets a header of its own.
                if range.has_file_start {
                    let mut transcoder = Transcoder::new(&job.body, source);
                    if let Some(entry) = &source.entry {
                        let start = usize::try_from(content_start(entry, content)?).unwrap_or(usize::MAX);
                        content = content.get(start..).unwrap_or_default();
                    }
                    if let Body::Archive(items) = &job.body
                        && let Some(item) = items.get(file_index)
                    {
                        let (header, entry) = archive.header(&item.name, item.mode, item.content)?;
                        sink.write(&header).await.map_err(refusal_to_stop)?;
                        transcoder.entry = Some(entry);
                    }
                    current_file = Some(transcoder);
                }

                let Some(transcoder) = &mut current_file else { continue };
                for step in transcoder.take_own_bytes(content).chunks(BYTES_PER_STEP) {
                    transcoder.push(source, step)?;
                    sink.write(&transcoder.out).await.map_err(refusal_to_stop)?;
                    transcoder.out.clear();
                    tokio::task::yield_now().await;
                }

                // The file ends. In an archive, a trailer follows it.
                if range.has_file_end
                    && let Some(transcoder) = current_file.take()
                {
                    let (rest, ended) = transcoder.finish(source)?;
                    sink.write(&rest).await.map_err(refusal_to_stop)?;
                    if let Some(Ended { entry, compressed, crc32 }) = ended {
                        sink.write(&archive.trailer(&entry, compressed, crc32))
                            .await
                            .map_err(refusal_to_stop)?;
                    }
                }
            }
        }

        if matches!(job.body, Body::Archive(_)) {
            sink.write(&archive.finish()).await.map_err(refusal_to_stop)?;
        }
        Ok(())
    }
}

/// Returns the files that a body is made of.
fn source_files<'b, 'a>(body: &'b Body<'a>) -> Box<dyn Iterator<Item = &'a SourceFile> + 'b> {
    match body {
        Body::File(source) => Box::new(std::iter::once(*source)),
        Body::Archive(items) => Box::new(items.iter().map(|item| item.source)),
    }
}

/// Returns the file if the asset is a plain copy of one object below a prefix.
fn as_single_object<'a>(body: &Body<'a>) -> Option<&'a SourceFile> {
    match body {
        Body::File(source) if source.entry.is_none() => Some(source),
        _ => None,
    }
}

/// Returns the offset and the length of the range in the zip that contains a whole body. `None` means that it
/// is not in one zip.
fn extent_in_zip(body: &Body<'_>) -> Option<(u64, u64)> {
    let mut start = u64::MAX;
    let mut end = 0;
    let first = source_files(body).next()?;
    for source in source_files(body) {
        if !source.is_beside(first) {
            return None;
        }
        start = start.min(source.offset);
        end = end.max(source.offset + source.len);
    }
    Some((start, end.checked_sub(start)?))
}

/// Creates an object from a range of the zip that contains all its files.
fn build_in_memory(job: &Job<'_>, span: &Span, span_bytes: &[u8]) -> Result<Vec<u8>> {
    let bytes_from = |source: &SourceFile| {
        let start = usize::try_from(source.offset.saturating_sub(span.offset)).unwrap_or(usize::MAX);
        span_bytes.get(start..).unwrap_or_default()
    };
    match &job.body {
        Body::File(source) => match &source.entry {
            Some(entry) => inflate(entry, bytes_from(source)),
            None => Ok(bytes_from(source).to_vec()),
        },
        Body::Archive(items) => {
            let mut archive = Writer::default();
            let mut body = Vec::with_capacity(usize::try_from(job.max_size).unwrap_or(0));
            for item in items {
                let (header, entry) = archive.header(&item.name, item.mode, item.content)?;
                body.extend_from_slice(&header);
                if let Some(zip_entry) = &item.source.entry {
                    body.extend_from_slice(raw(zip_entry, bytes_from(item.source))?);
                }

                // The size and checksum arguments matter only for a file that is compressed while it is written.
                body.extend_from_slice(&archive.trailer(&entry, 0, 0));
            }
            body.extend_from_slice(&archive.finish());
            Ok(body)
        }
    }
}

/// One range request of a streamed asset.
pub(crate) struct StreamRead<'a> {
    file: &'a SourceFile,
    pub offset: u64,
    pub len: u64,
    /// The indexes of the files in this range: several whole files, or a single file of which it has one piece.
    items: std::ops::Range<usize>,
    /// Whether it contains the beginning of its files.
    has_file_start: bool,
    /// Whether it contains the end of its files.
    has_file_end: bool,
}

/// Returns the reads for these files, in their order.
fn plan_reads<'a>(files: &[&'a SourceFile]) -> Vec<StreamRead<'a>> {
    // Files below a prefix, and those of different zips, are in separate objects.
    if !files.iter().all(|source| files.first().is_some_and(|first| source.is_beside(first))) {
        return files
            .iter()
            .enumerate()
            .flat_map(|(file_index, source)| split_into_reads(file_index, source))
            .collect();
    }

    let ranges: Vec<(u64, u64)> = files.iter().map(|source| (source.offset, source.len)).collect();
    let mut ranges_to_read = Vec::new();
    for span in spans(&ranges) {
        let Some(file) = files.get(span.items.start).copied() else { continue };
        if span.len > WINDOW {
            ranges_to_read.extend(split_into_reads(span.items.start, file));
        } else {
            let offset = span.offset;
            let len = span.len;
            ranges_to_read.push(StreamRead {
                file,
                offset,
                len,
                items: span.items,
                has_file_start: true,
                has_file_end: true,
            });
        }
    }
    ranges_to_read
}

/// Splits one file into reads. `file_index` is its index among the files of the asset.
pub(crate) fn split_into_reads(file_index: usize, file: &SourceFile) -> Vec<StreamRead<'_>> {
    let end = file.offset + file.len;
    let piece_count = file.len.div_ceil(BYTES_PER_READ).max(1);
    let read_of_piece = |number: u64| {
        let offset = file.offset + number * BYTES_PER_READ;
        let has_file_start = number == 0;
        let has_file_end = number + 1 == piece_count;
        StreamRead {
            file,
            offset,
            len: BYTES_PER_READ.min(end - offset),
            items: file_index..file_index + 1,
            has_file_start,
            has_file_end,
        }
    };
    (0..piece_count).map(read_of_piece).collect()
}

/// Converts bytes to the kilobytes that a semaphore counts, but never to more than it has.
fn kilobytes(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).clamp(1, MEMORY_KILOBYTES)
}
