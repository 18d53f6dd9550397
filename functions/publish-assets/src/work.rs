//! Uploads the file assets that are missing from S3, in one of three ways:
//!
//! - A file that is already an S3 object of its own is copied by S3.
//! - A small asset is built in memory. Several of them form a *group*, which shares one read of the uploaded zip.
//! - A large asset is streamed, so that memory stays bounded.
//!
//! A `Job` is one object to write. Its `Body` is a single file, or the files of a zip to build (an *archive*). A `Span`
//! is one range request that covers several neighbouring files, and `WINDOW` (8 MiB) is its largest size.
//!
//! For example, an uploaded zip has ten small folders of Lambda code side by side. The `Extent` of each job is the
//! range with the files of its folder. One span covers all ten extents, so one read is enough to build and write the
//! ten archives.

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
use crate::source::{READS_AHEAD, SourceFile, skip_bytes};
use crate::transcoder::{FinishedEntry, Transcoder};
use crate::{Publishing, Stop};

/// How many copies are under way at once.
const MAX_CONCURRENT_COPIES: usize = 32;
/// The most bytes that S3 copies in one request.
const MAX_COPY_BYTES: u64 = 5 << 30;
/// How many groups are in memory at once.
const MAX_CONCURRENT_GROUPS: usize = 2;
/// How many objects of one group are written at once.
const WRITES_PER_GROUP: usize = 16;
/// How many objects are streamed at once.
const MAX_CONCURRENT_STREAMS: usize = 2;
/// The most memory, in kilobytes, that the objects built in memory may take together. Each stream has the same limit
/// for the bytes that it reads ahead.
const MEMORY_KILOBYTES: u32 = 32 << 10;
/// The size of one read of a stream, in bytes.
const BYTES_PER_READ: u64 = 4 << 20;
/// How many bytes are converted before other uploads get their turn. A step is small, because inflating can make it a
/// thousand times as large.
const BYTES_PER_STEP: usize = 8 << 10;

impl<'a> Publishing<'a> {
    /// Writes the objects. No further object is started once time is short, or once its bucket has turned out to refuse
    /// all assets.
    pub(crate) async fn publish_files(&self, jobs: Vec<Job<'a>>) {
        let mut copies = Vec::new();
        let mut small_jobs = Vec::new();
        let mut large_jobs = Vec::new();
        for job in jobs {
            if let Some(source) = as_single_object(&job.body)
                && source.len <= MAX_COPY_BYTES
            {
                copies.push((job, source));
            } else if let Some(extent) = extent_in_zip(&job.body)
                && extent.len <= WINDOW
                && job.max_size <= WINDOW
            {
                // Both sizes count: a compressed file can be small in the zip, and large once it is inflated.
                small_jobs.push(SmallJob { job, extent });
            } else {
                large_jobs.push(job);
            }
        }

        let copies = copies.iter().map(|(job, source)| self.copy(job, source));
        concurrently(MAX_CONCURRENT_COPIES, copies).await;

        small_jobs.sort_by_key(|small_job| (small_job.zip_key(), small_job.extent));
        let groups = group_neighbours(&small_jobs);
        let memory = Semaphore::new(MEMORY_KILOBYTES as usize);
        let group_writes = groups.iter().map(|group| self.write_group(group, &memory));
        concurrently(MAX_CONCURRENT_GROUPS, group_writes).await;

        let streams = large_jobs.iter().map(|job| self.write_streamed(job));
        concurrently(MAX_CONCURRENT_STREAMS, streams).await;
    }

    /// Records the result of a write: the `ETag` in the index, or the error.
    async fn record_outcome(&self, job: &Job<'_>, outcome: Result<String, Refusal>) {
        let file = job.file;
        match outcome {
            Ok(etag) => {
                self.published.set(self.published.get() + 1);
                self.index.insert(&file.bucket, &file.key, &etag, &job.wanted).await;
            }
            Err(refusal) => self.mark_refused(address(file), file.destination(), refusal),
        }
    }

    /// Lets S3 copy a file that is an object of its own, so that this function does not have to read it.
    async fn copy(&self, job: &Job<'a>, source: &SourceFile) {
        if self.skip_if_blocked(&job.file.name, &address(job.file)) {
            return;
        }

        let object = &source.object;
        let store = &self.invocation.aws.store;
        let copied = store.copy(
            &self.assembly.bucket,
            &object.key,
            &object.etag,
            &job.file.bucket,
            &job.file.key,
            &job.content_type,
        );
        self.record_outcome(job, copied.await).await;
    }

    /// Writes several objects whose files are side by side in the zip.
    async fn write_group(&self, group: &Group<'_>, memory: &Semaphore) {
        let Group { span, jobs } = group;
        // A group has at least one job, and `extent_in_zip` has found at least one file in each.
        let Some(SmallJob { job: first_job, .. }) = jobs.first() else { return };
        // All files of the group are in the same zip, so any of them says which S3 object to read.
        let Some(source) = source_files(&first_job.body).next() else { return };
        if self.is_out_of_time() {
            self.mark_out_of_time(&first_job.file.name);
            return;
        }

        match self.assembly.fetch(self.invocation, source, span.offset, span.len).await {
            Ok(span_bytes) => {
                let writes = jobs
                    .iter()
                    .map(|small_job| self.write_from_memory(&small_job.job, span, &span_bytes, memory));
                concurrently(WRITES_PER_GROUP, writes).await;
            }
            Err(error) => {
                for small_job in *jobs {
                    self.mark_failed(address(small_job.job.file), error.clone());
                }
            }
        }
    }

    /// Builds one object from the bytes that were read for its group, writes it, and records the outcome.
    async fn write_from_memory(&self, job: &Job<'_>, span: &Span, span_bytes: &[u8], memory: &Semaphore) {
        let file = job.file;
        if self.skip_if_blocked(&file.name, &address(file)) {
            return;
        }

        // The semaphore is never closed.
        let Ok(_permit) = memory.acquire_many(kilobytes(job.max_size)).await else { return };
        match build_in_memory(job, span, span_bytes) {
            Ok(body) => {
                let written =
                    self.invocation.aws.store.write(&file.bucket, &file.key, &job.content_type, body);
                self.record_outcome(job, written.await).await;
            }
            Err(error) => self.mark_failed(address(file), error.detail("asset", file.name.as_str())),
        }
    }

    /// Streams one large object, and records the outcome.
    async fn write_streamed(&self, job: &Job<'a>) {
        if self.skip_if_blocked(&job.file.name, &address(job.file)) {
            return;
        }

        match self.stream(job).await {
            Ok(etag) => self.record_outcome(job, Ok(etag)).await,
            Err(Stop::Failed(refusal)) => self.record_outcome(job, Err(refusal)).await,
            Err(Stop::OutOfTime) => self.mark_out_of_time(&job.file.name),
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

    /// Reads the files of an object in order, and writes them to the sink as they come.
    ///
    /// One read has either several whole files, or one piece of a large file. For example, a Lambda asset has a hundred
    /// small files and a binary of 20 MiB. One read may get all the small files, and the binary takes several reads.
    async fn write_body(&self, job: &Job<'_>, sink: &mut Sink<'_>) -> Result<(), Stop> {
        let files: Vec<&SourceFile> = source_files(&job.body).collect();
        let mut writer = BodyWriter { publishing: self, job, sink, archive: Writer::default() };

        // Reads run ahead of the writes, as far as the memory allows.
        let read_ahead_memory = Semaphore::new(MEMORY_KILOBYTES as usize);
        let ranges_to_read = plan_reads(&files);
        let reads = ranges_to_read.iter().map(|range| {
            let read_ahead_memory = &read_ahead_memory;
            async move {
                // The semaphore serves the reads in their order, so later reads cannot take the memory that the next
                // one needs.
                let permit = read_ahead_memory.acquire_many(kilobytes(range.len)).await;
                let bytes = self.assembly.fetch(self.invocation, range.file, range.offset, range.len).await?;
                Ok::<_, Error>((range, bytes, permit))
            }
        });
        let mut reads = stream::iter(reads).buffered(READS_AHEAD);

        // A transcoder converts one file from its form in the upload to its form in the published object. The
        // transcoder of a large file is kept from one read to the next.
        let mut current_file: Option<Transcoder> = None;
        while let Some(read) = reads.next().await {
            // The permit keeps the memory of this read reserved until its bytes are written.
            let (range, bytes, _permit) = read?;
            if self.is_out_of_time() {
                return Err(Stop::OutOfTime);
            }

            for file_index in range.file_indexes.clone() {
                let Some(source) = files.get(file_index).copied() else { continue };
                let mut content = bytes.as_slice();
                if range.has_file_start {
                    // Skip the files before this one, and then its header in the uploaded zip.
                    content = skip_bytes(content, source.offset.saturating_sub(range.offset));
                    if let Some(entry) = &source.entry {
                        content = skip_bytes(content, content_start(entry, content)?);
                    }
                    current_file = Some(writer.begin_file(file_index, source).await?);
                }

                // The read with the start of a file comes before its other reads, and has created the transcoder.
                let Some(transcoder) = &mut current_file else { continue };
                writer.write_content(transcoder, source, content).await?;

                if range.has_file_end
                    && let Some(transcoder) = current_file.take()
                {
                    writer.end_file(transcoder, source).await?;
                }
            }
        }
        writer.finish().await
    }
}

/// A job whose files are in one zip, and whose object is small enough to be built in memory.
struct SmallJob<'a> {
    job: Job<'a>,
    extent: Extent,
}

impl<'a> SmallJob<'a> {
    /// Returns the S3 key of the uploaded zip that has the job's files.
    fn zip_key(&self) -> Option<&'a str> {
        let source = source_files(&self.job.body).next()?;
        Some(source.object.key.as_str())
    }
}

/// The range of an uploaded zip that contains all files of an asset, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Extent {
    offset: u64,
    len: u64,
}

/// Small jobs whose files lie so close together in one zip that one read gets them all.
struct Group<'a> {
    span: Span,
    jobs: &'a [SmallJob<'a>],
}

/// Divides jobs into groups. They must be sorted by zip and extent.
fn group_neighbours<'a>(small_jobs: &'a [SmallJob<'a>]) -> Vec<Group<'a>> {
    let mut groups = Vec::new();
    for jobs_of_zip in small_jobs.chunk_by(|job, next_job| job.zip_key() == next_job.zip_key()) {
        let ranges: Vec<(u64, u64)> =
            jobs_of_zip.iter().map(|job| (job.extent.offset, job.extent.len)).collect();
        for span in spans(&ranges) {
            let jobs = jobs_of_zip.get(span.items.clone()).unwrap_or_default();
            groups.push(Group { span, jobs });
        }
    }
    groups
}

/// Writes the files of a streamed object to its sink. In an archive, each file gets a header and a trailer.
struct BodyWriter<'w, 's> {
    publishing: &'w Publishing<'w>,
    job: &'w Job<'w>,
    sink: &'w mut Sink<'s>,
    /// Unused if the object is a single file.
    archive: Writer,
}

impl BodyWriter<'_, '_> {
    /// Returns the transcoder for the next file. In an archive, also writes the file's header.
    async fn begin_file(&mut self, file_index: usize, source: &SourceFile) -> Result<Transcoder, Stop> {
        let mut transcoder = Transcoder::new(&self.job.body, source);
        if let Body::Archive(items) = &self.job.body
            && let Some(item) = items.get(file_index)
        {
            let (header, entry) = self.archive.header(&item.name, item.mode, item.content)?;
            self.write(&header).await?;
            transcoder.archive_entry = Some(entry);
        }
        Ok(transcoder)
    }

    /// Converts and writes the next bytes of a file. `content` may go on beyond the end of the file.
    async fn write_content(
        &mut self,
        transcoder: &mut Transcoder,
        source: &SourceFile,
        content: &[u8],
    ) -> Result<(), Stop> {
        for step in transcoder.take_own_bytes(content).chunks(BYTES_PER_STEP) {
            transcoder.push(source, step)?;
            self.write(&transcoder.output).await?;
            transcoder.output.clear();
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Writes the last bytes of a file. In an archive, also writes its trailer.
    async fn end_file(&mut self, transcoder: Transcoder, source: &SourceFile) -> Result<(), Stop> {
        let (last_bytes, finished_entry) = transcoder.finish(source)?;
        self.write(&last_bytes).await?;
        if let Some(FinishedEntry { entry, compressed, crc32 }) = finished_entry {
            let trailer = self.archive.trailer(&entry, compressed, crc32);
            self.write(&trailer).await?;
        }
        Ok(())
    }

    /// Writes the central directory if the object is an archive.
    async fn finish(&mut self) -> Result<(), Stop> {
        if matches!(self.job.body, Body::Archive(_)) {
            let directory = std::mem::take(&mut self.archive).finish();
            self.write(&directory).await?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        // The refusal becomes an error here, while it is known which bucket has refused. For example, `builds` streams
        // the context of an image to the runs bucket, and its caller would blame the image's repository. The result is
        // a `Refusal::Other`, so `mark_refused` fails only this asset.
        let written = self.sink.write(bytes).await;
        written.map_err(|refusal| {
            Stop::from(self.publishing.refusal_error(self.job.file.destination(), refusal))
        })
    }
}

/// Returns the files that a body is made of.
fn source_files<'b, 'a>(body: &'b Body<'a>) -> Box<dyn Iterator<Item = &'a SourceFile> + 'b> {
    match body {
        Body::File(source) => Box::new(std::iter::once(*source)),
        Body::Archive(items) => Box::new(items.iter().map(|item| item.source)),
    }
}

/// Returns the file if the asset is a single file that is an S3 object of its own, and not in a zip.
fn as_single_object<'a>(body: &Body<'a>) -> Option<&'a SourceFile> {
    match body {
        Body::File(source) if source.entry.is_none() => Some(source),
        _ => None,
    }
}

/// Returns the range of the zip that contains a whole body, or `None` if its files are not all in one zip.
fn extent_in_zip(body: &Body<'_>) -> Option<Extent> {
    let mut start = u64::MAX;
    let mut end = 0;
    let first = source_files(body).next()?;
    for source in source_files(body) {
        if !source.is_in_same_zip(first) {
            return None;
        }
        start = start.min(source.offset);
        end = end.max(source.offset + source.len);
    }
    Some(Extent { offset: start, len: end.checked_sub(start)? })
}

/// Creates an object from a range of the zip that contains all its files.
fn build_in_memory(job: &Job<'_>, span: &Span, span_bytes: &[u8]) -> Result<Vec<u8>> {
    let bytes_from = |source: &SourceFile| skip_bytes(span_bytes, source.offset.saturating_sub(span.offset));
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
                // Every file of a small job is in the uploaded zip, and so has an entry.
                if let Some(zip_entry) = &item.source.entry {
                    body.extend_from_slice(raw(zip_entry, bytes_from(item.source))?);
                }

                // The file is copied as it is, so its header already has its size and checksum. The trailer needs them
                // only for a file that is compressed while it is written.
                let (unused_size, unused_crc32) = (0, 0);
                body.extend_from_slice(&archive.trailer(&entry, unused_size, unused_crc32));
            }
            body.extend_from_slice(&archive.finish());
            Ok(body)
        }
    }
}

/// One range request of a streamed asset.
pub(crate) struct StreamRead<'a> {
    /// The first file in the range. It says which S3 object to read.
    file: &'a SourceFile,
    /// The start of the range in that S3 object.
    pub offset: u64,
    pub len: u64,
    /// The positions of the range's files among the files of the asset. The range has several whole files, or one piece
    /// of a single file.
    file_indexes: std::ops::Range<usize>,
    /// This is true for whole files, and for the first piece of a large file.
    has_file_start: bool,
    /// This is true for whole files, and for the last piece of a large file.
    has_file_end: bool,
}

/// Returns the reads for these files, in their order. Neighbours in a zip share a read, and a large file is split into
/// several reads.
fn plan_reads<'a>(files: &[&'a SourceFile]) -> Vec<StreamRead<'a>> {
    let Some(first_file) = files.first() else { return Vec::new() };
    let mut ranges_to_read = Vec::new();

    // Files can share a read only if they are in the same S3 object.
    if !files.iter().all(|source| source.is_in_same_zip(first_file)) {
        for (file_index, source) in files.iter().copied().enumerate() {
            ranges_to_read.extend(split_into_reads(file_index, source));
        }
        return ranges_to_read;
    }

    let ranges: Vec<(u64, u64)> = files.iter().map(|source| (source.offset, source.len)).collect();
    for span in spans(&ranges) {
        let Some(file) = files.get(span.items.start).copied() else { continue };
        if span.len > WINDOW {
            // `spans` joins files only up to `WINDOW`, so a longer span is a single large file.
            ranges_to_read.extend(split_into_reads(span.items.start, file));
        } else {
            ranges_to_read.push(StreamRead {
                file,
                offset: span.offset,
                len: span.len,
                file_indexes: span.items,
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
    // An empty file gets one read too, because `write_body` begins and ends a file only in a read.
    let piece_count = file.len.div_ceil(BYTES_PER_READ).max(1);
    let read_of_piece = |number: u64| {
        let offset = file.offset + number * BYTES_PER_READ;
        let has_file_start = number == 0;
        let has_file_end = number + 1 == piece_count;
        StreamRead {
            file,
            offset,
            len: BYTES_PER_READ.min(end - offset),
            file_indexes: file_index..file_index + 1,
            has_file_start,
            has_file_end,
        }
    };
    (0..piece_count).map(read_of_piece).collect()
}

/// Converts bytes to permits of a memory semaphore, which counts kilobytes. The result is at most `MEMORY_KILOBYTES`,
/// because a request for more permits than the semaphore has would wait forever.
fn kilobytes(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).clamp(1, MEMORY_KILOBYTES)
}
