//! Writes a large asset while its files are still being read, so that memory stays bounded. Start at `write_streamed`.

use cdkd_core::assembly::archive::zip::content_start;
use cdkd_core::assets::archive::Writer;
use cdkd_core::assets::spans::{WINDOW, spans};
use cdkd_core::{Error, Result};
use futures::stream::{self, StreamExt as _};
use tokio::sync::Semaphore;

use super::{MEMORY_KILOBYTES, kilobytes, source_files};
use crate::plan::{Body, Job, address};
use crate::sink::Sink;
use crate::source::{READS_AHEAD, SourceFile, skip_bytes};
use crate::transcoder::{FinishedEntry, Transcoder};
use crate::{Publishing, Stop};

/// The size of one read of a stream, in bytes.
const BYTES_PER_READ: u64 = 4 << 20;
/// How many bytes are converted before other uploads get their turn. A step is small, because inflating can make it a
/// thousand times as large.
const BYTES_PER_STEP: usize = 8 << 10;

impl<'a> Publishing<'a> {
    /// Streams one large object, and records the outcome.
    pub(super) async fn write_streamed(&self, job: &Job<'a>) {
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
