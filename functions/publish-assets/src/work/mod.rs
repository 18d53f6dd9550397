//! Uploads the file assets that are missing from S3, in one of three ways:
//!
//! - A file that is already an S3 object of its own is copied by S3.
//! - A small asset is built in memory. Several of them form a *group*, which shares one read of the uploaded zip.
//! - A large asset is streamed, so that memory stays bounded.
//!
//! A `Job` is one object to write. Its `Body` is a single file, or the files of a zip to build (an *archive*). A `Span`
//! is one range request that covers several neighbouring files, and `WINDOW` (8 MiB) is its largest size.
//!
//! Start at `publish_files`, which chooses the way for each job.
//!
//! - `groups` builds and writes the small assets.
//! - `streaming` writes the large assets.

mod groups;
mod streaming;

use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::tasks::concurrently;
use cdkd_core::Result;
use cdkd_core::assets::spans::WINDOW;
use tokio::sync::Semaphore;

use self::groups::group_neighbours;
pub(crate) use self::streaming::split_into_reads;
use crate::Publishing;
use crate::plan::{Body, Job, address};
use crate::source::SourceFile;

/// How many copies are under way at once.
const MAX_CONCURRENT_COPIES: usize = 32;
/// The most bytes that S3 copies in one request.
const MAX_COPY_BYTES: u64 = 5 << 30;
/// How many groups are in memory at once.
const MAX_CONCURRENT_GROUPS: usize = 2;
/// How many objects are streamed at once.
const MAX_CONCURRENT_STREAMS: usize = 2;
/// The most memory, in kilobytes, that the objects built in memory may take together. Each stream has the same limit
/// for the bytes that it reads ahead.
const MEMORY_KILOBYTES: u32 = 32 << 10;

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

/// Converts bytes to permits of a memory semaphore, which counts kilobytes. The result is at most `MEMORY_KILOBYTES`,
/// because a request for more permits than the semaphore has would wait forever.
fn kilobytes(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).clamp(1, MEMORY_KILOBYTES)
}
