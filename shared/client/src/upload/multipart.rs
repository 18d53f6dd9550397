//! Sends an archive to S3, with a multipart upload if it is large. Start with `put`.
//!
//! In the module `parts`, a *part* is the archive of one asset. In this file, it is a piece of an S3 multipart upload.

use std::io::{Read, Seek};
use std::path::Path;

use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use cdkd_http::Failure;
use futures::stream;
use futures::stream::{StreamExt as _, TryStreamExt as _};

use super::{MULTIPART_SIZE, Meter, OnProgress};
use crate::Client;
use crate::error::{Error, Result};
use crate::package::unusable;
use crate::session::time_limits::for_upload;

const PARTS_AT_ONCE: usize = 4;

/// The bytes of an upload.
pub(super) trait Content: Read + Seek + Send {
    /// Returns the number of bytes, and rewinds to the start.
    fn size(&mut self) -> Result<u64> {
        let size = self.seek(std::io::SeekFrom::End(0)).and_then(|size| self.rewind().map(|()| size));
        size.map_err(|error| unusable(Path::new("the archive"), &error))
    }

    fn next_part(&mut self) -> Result<Vec<u8>> {
        let mut part = Vec::new();
        Read::take(self, MULTIPART_SIZE)
            .read_to_end(&mut part)
            .map_err(|error| unusable(Path::new("the archive"), &error))?;
        Ok(part)
    }
}

impl<T: Read + Seek + Send> Content for T {}

/// The first bytes of another object, which S3 copies to the start of a multipart upload.
#[derive(Clone, Copy)]
pub(super) struct CopiedStart<'k> {
    pub(super) source_key: &'k str,
    pub(super) length: u64,
}

impl Client {
    /// Writes an object, with a multipart upload if it is large.
    pub(super) async fn put(
        &self,
        bucket: &str,
        key: &str,
        mut body: Box<dyn Content>,
        report: OnProgress<'_>,
    ) -> Result<()> {
        let size = body.size()?;
        if size > MULTIPART_SIZE {
            return self.upload_parts(bucket, key, None, body, report).await;
        }
        report("uploading", 0, size);
        let put = self.s3.put_object().bucket(bucket).key(key).expected_bucket_owner(&self.account);
        let whole = body.next_part()?;
        let limits = for_upload(whole.len());
        let sent = put.body(ByteStream::from(whole)).customize().config_override(limits).send().await;
        sent.map(drop).map_err(|error| {
            self.explain(Failure::from_sdk(&error), &format!("upload the assembly to `{bucket}`"))
        })
    }

    /// Creates an object with a multipart upload: first `copied_start`, if there is one, and then `new_content`.
    pub(super) async fn upload_parts(
        &self,
        bucket: &str,
        key: &str,
        copied_start: Option<CopiedStart<'_>>,
        mut new_content: Box<dyn Content>,
        report: OnProgress<'_>,
    ) -> Result<()> {
        let doing = &format!("upload the assembly to `{bucket}`");
        let create = self.s3.create_multipart_upload().bucket(bucket).key(key);
        let created = create.expected_bucket_owner(&self.account).send().await;
        let created = created.map_err(|error| self.explain(Failure::from_sdk(&error), doing))?;
        let id = created.upload_id.unwrap_or_default();
        let upload = &MultipartUpload { s3: &self.s3, bucket, key, id, doing };

        let copied = async {
            match copied_start {
                Some(start) => upload.copy_first_part(start).await.map(Some),
                None => Ok(None),
            }
        };

        let total = new_content.size()?;
        let mut meter = Meter { doing: "uploading", done: 0, total, report };
        meter.add(0);

        // Each part is read only when its upload starts, to save memory.
        let first_number: i32 = if copied_start.is_some() { 2 } else { 1 };
        let part_count = usize::try_from(total.div_ceil(MULTIPART_SIZE)).unwrap_or(usize::MAX);
        let sends = (first_number..).take(part_count).map(move |number| {
            let piece = new_content.next_part();
            async move {
                let piece = piece?;
                let length = piece.len();
                let part = upload.send_part(number, piece).await?;
                Ok::<_, Error>((part, length))
            }
        });
        let uploaded = stream::iter(sends).buffered(PARTS_AT_ONCE).map_ok(|(part, length)| {
            meter.add(length);
            part
        });

        let (copied, uploaded): (_, Vec<_>) = tokio::try_join!(copied, uploaded.try_collect())?;
        upload.complete(copied.into_iter().chain(uploaded).collect()).await
    }
}

/// An S3 multipart upload that has been created, and waits for its parts.
struct MultipartUpload<'u> {
    s3: &'u aws_sdk_s3::Client,
    bucket: &'u str,
    key: &'u str,
    id: String,
    /// Completes the sentence "could not …" in an error.
    doing: &'u str,
}

impl MultipartUpload<'_> {
    async fn copy_first_part(&self, start: CopiedStart<'_>) -> Result<CompletedPart> {
        let request = self
            .s3
            .upload_part_copy()
            .bucket(self.bucket)
            .key(self.key)
            .upload_id(&self.id)
            .part_number(1)
            .copy_source(format!("{}/{}", self.bucket, start.source_key))
            .copy_source_range(format!("bytes=0-{}", start.length.saturating_sub(1)));
        let response = request.send().await.map_err(|error| Error::from_sdk(&error, self.doing))?;

        let e_tag = response.copy_part_result.and_then(|part| part.e_tag);
        Ok(CompletedPart::builder().part_number(1).set_e_tag(e_tag).build())
    }

    async fn send_part(&self, number: i32, content: Vec<u8>) -> Result<CompletedPart> {
        let limits = for_upload(content.len());
        let request =
            self.s3.upload_part().bucket(self.bucket).key(self.key).upload_id(&self.id).part_number(number);
        let sent = request.body(ByteStream::from(content)).customize().config_override(limits).send().await;
        let response = sent.map_err(|error| Error::from_sdk(&error, self.doing))?;
        Ok(CompletedPart::builder().part_number(number).set_e_tag(response.e_tag).build())
    }

    async fn complete(&self, parts: Vec<CompletedPart>) -> Result<()> {
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts)).build();
        let request =
            self.s3.complete_multipart_upload().bucket(self.bucket).key(self.key).upload_id(&self.id);
        let sent = request.multipart_upload(parts).send().await;
        sent.map(drop).map_err(|error| Error::from_sdk(&error, self.doing))
    }
}
