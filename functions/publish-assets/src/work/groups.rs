//! Builds small assets in memory, from one read of the uploaded zip for each group. `group_neighbours` forms the
//! groups, and `write_group` writes one.
//!
//! For example, an uploaded zip has ten small folders of Lambda code side by side. The `Extent` of each job is the
//! range with the files of its folder. One span covers all ten extents, so one read is enough to build and write the
//! ten archives.

use cdkd_aws::tasks::concurrently;
use cdkd_core::Result;
use cdkd_core::assembly::archive::zip::{inflate, raw};
use cdkd_core::assets::archive::Writer;
use cdkd_core::assets::spans::{Span, spans};
use tokio::sync::Semaphore;

use super::{SmallJob, kilobytes, source_files};
use crate::Publishing;
use crate::plan::{Body, Job, address};
use crate::source::{SourceFile, skip_bytes};

/// How many objects of one group are written at once.
const WRITES_PER_GROUP: usize = 16;

/// Small jobs whose files lie so close together in one zip that one read gets them all.
pub(super) struct Group<'a> {
    span: Span,
    jobs: &'a [SmallJob<'a>],
}

/// Divides jobs into groups. They must be sorted by zip and extent.
pub(super) fn group_neighbours<'a>(small_jobs: &'a [SmallJob<'a>]) -> Vec<Group<'a>> {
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

impl Publishing<'_> {
    /// Writes several objects whose files are side by side in the zip.
    pub(super) async fn write_group(&self, group: &Group<'_>, memory: &Semaphore) {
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
