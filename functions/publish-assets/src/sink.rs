//! Uploads an S3 object whose content arrives piece by piece, with bounded memory. `work` uses it for large assets. An
//! object smaller than one part takes a single request, and a larger one a multipart upload.

use cdkd_aws::clients::failure::Refusal;
use cdkd_aws::store::Store;
use cdkd_aws::store::objects::{Parts, UploadPart};
use cdkd_core::{Code, Error};
use tokio::task::JoinSet;

/// The size of a part in bytes. S3 requires at least 5 MB. All parts have the same size, which limits the use
/// of memory.
pub(crate) const PART: usize = 8 << 20;
/// The largest number of parts that S3 accepts.
const MAX_PARTS: u64 = 10_000;
/// The largest size of an object, in bytes.
pub(crate) const MAX_OBJECT: u64 = PART as u64 * MAX_PARTS;
/// How many parts are being uploaded while the next one is filled.
const PARTS_IN_FLIGHT: usize = 2;

/// A writer for one object. The object exists once [`finish`](Sink::finish) has succeeded.
pub(crate) struct Sink<'a> {
    store: &'a Store,
    bucket: &'a str,
    key: &'a str,
    content_type: &'a str,
    buffer: Vec<u8>,
    /// The multipart upload, once the first part is full.
    multipart_upload: Option<Parts>,
    running_uploads: JoinSet<Result<UploadPart, Refusal>>,
    uploaded_parts: Vec<UploadPart>,
    last_part_number: i32,
}

impl<'a> Sink<'a> {
    pub fn new(store: &'a Store, bucket: &'a str, key: &'a str, content_type: &'a str) -> Self {
        Self {
            store,
            bucket,
            key,
            content_type,
            buffer: Vec::new(),
            multipart_upload: None,
            running_uploads: JoinSet::new(),
            uploaded_parts: Vec::new(),
            last_part_number: 0,
        }
    }

    /// Adds bytes to the object. After a failure, the caller has to call `give_up`, or the uploaded parts stay in S3.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Refusal> {
        while !bytes.is_empty() {
            let (fitting, rest) = bytes.split_at(bytes.len().min(PART - self.buffer.len()));
            self.buffer.extend_from_slice(fitting);
            bytes = rest;
            if self.buffer.len() == PART {
                self.upload_buffer().await?;
            }
        }
        Ok(())
    }

    /// Completes the object, and returns its `ETag`.
    pub async fn finish(mut self) -> Result<String, Refusal> {
        if self.multipart_upload.is_none() {
            return self.store.write(self.bucket, self.key, self.content_type, self.buffer).await;
        }
        let etag_or_refusal = self.complete_multipart_upload().await;
        if etag_or_refusal.is_err() {
            self.give_up().await;
        }
        etag_or_refusal
    }

    /// Stops the upload and removes its parts.
    pub async fn give_up(mut self) {
        // A part that arrives after the end of the upload would stay.
        self.running_uploads.shutdown().await;
        if let Some(multipart_upload) = &self.multipart_upload {
            multipart_upload.give_up().await;
        }
    }

    async fn complete_multipart_upload(&mut self) -> Result<String, Refusal> {
        if !self.buffer.is_empty() {
            self.upload_buffer().await?;
        }
        while !self.running_uploads.is_empty() {
            self.wait_for_part().await?;
        }

        let uploaded_parts = std::mem::take(&mut self.uploaded_parts);
        match &self.multipart_upload {
            Some(multipart_upload) => multipart_upload.complete(uploaded_parts).await,
            // Not reached, because `finish` calls this only if there is a multipart upload.
            None => Ok(String::new()),
        }
    }

    /// Starts to upload the buffer as the next part.
    async fn upload_buffer(&mut self) -> Result<(), Refusal> {
        if self.running_uploads.len() >= PARTS_IN_FLIGHT {
            self.wait_for_part().await?;
        }
        if self.multipart_upload.is_none() {
            self.multipart_upload =
                Some(self.store.begin_multipart_upload(self.bucket, self.key, self.content_type).await?);
        }

        let part_bytes = std::mem::replace(&mut self.buffer, Vec::with_capacity(PART));
        if let Some(multipart_upload) = &self.multipart_upload {
            self.last_part_number += 1;
            self.running_uploads.spawn(multipart_upload.upload_part(self.last_part_number, part_bytes));
        }
        Ok(())
    }

    /// Waits until one of the running part uploads has finished.
    async fn wait_for_part(&mut self) -> Result<(), Refusal> {
        match self.running_uploads.join_next().await {
            Some(Ok(part)) => self.uploaded_parts.push(part?),
            Some(Err(error)) => {
                let message = format!(
                    "the upload of a part of the asset `{}` to S3 stopped unexpectedly: {error}",
                    self.key
                );
                return Err(Refusal::Other(Error::new(Code::InternalError, message)));
            }
            None => {}
        }
        Ok(())
    }
}
