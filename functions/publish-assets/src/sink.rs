//! This module writes an object whose content arrives bit by bit. If it is larger than one part, it is
//! uploaded in parts.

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
const ON_THEIR_WAY: usize = 2;

/// A writer for one object. The object exists once [`finish`](Sink::finish) has succeeded.
pub(crate) struct Sink<'a> {
    store: &'a Store,
    bucket: &'a str,
    key: &'a str,
    content_type: &'a str,
    buffer: Vec<u8>,
    parts: Option<Parts>,
    on_their_way: JoinSet<Result<UploadPart, Refusal>>,
    done: Vec<UploadPart>,
    count: i32,
}

impl<'a> Sink<'a> {
    pub fn new(store: &'a Store, bucket: &'a str, key: &'a str, content_type: &'a str) -> Self {
        Self {
            store,
            bucket,
            key,
            content_type,
            buffer: Vec::new(),
            parts: None,
            on_their_way: JoinSet::new(),
            done: Vec::new(),
            count: 0,
        }
    }

    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Refusal> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(PART - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
            if self.buffer.len() == PART {
                self.ship().await?;
            }
        }
        Ok(())
    }

    /// Completes the object, and returns its `ETag`.
    pub async fn finish(mut self) -> Result<String, Refusal> {
        if self.parts.is_none() {
            return self.store.write(self.bucket, self.key, self.content_type, self.buffer).await;
        }
        let completed = self.complete().await;
        if completed.is_err() {
            self.give_up().await;
        }
        completed
    }

    /// Stops the upload and removes its parts.
    pub async fn give_up(mut self) {
        // A part that arrives after the end of the upload would stay.
        self.on_their_way.shutdown().await;
        if let Some(parts) = &self.parts {
            parts.give_up().await;
        }
    }

    async fn complete(&mut self) -> Result<String, Refusal> {
        if !self.buffer.is_empty() {
            self.ship().await?;
        }
        while !self.on_their_way.is_empty() {
            self.take().await?;
        }
        let done = std::mem::take(&mut self.done);
        match &self.parts {
            Some(parts) => parts.complete(done).await,
            None => Ok(String::new()),
        }
    }

    async fn ship(&mut self) -> Result<(), Refusal> {
        if self.on_their_way.len() >= ON_THEIR_WAY {
            self.take().await?;
        }
        if self.parts.is_none() {
            self.parts = Some(self.store.parts(self.bucket, self.key, self.content_type).await?);
        }
        let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(PART));
        if let Some(parts) = &self.parts {
            self.count += 1;
            self.on_their_way.spawn(parts.part(self.count, full));
        }
        Ok(())
    }

    async fn take(&mut self) -> Result<(), Refusal> {
        match self.on_their_way.join_next().await {
            Some(Ok(part)) => self.done.push(part?),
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
