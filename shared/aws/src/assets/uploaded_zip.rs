//! Reads single files from the zip of a cloud assembly in S3, without downloading the whole zip.
//!
//! An assembly can have gigabytes of assets, while most functions need only a template. A zip has its directory at the end, so this
//! module first reads the *tail* of the object, and then fetches each file with a range request.

use std::borrow::Cow;

use cdkd_core::Result;
use cdkd_core::assembly::archive::parts;
use cdkd_core::assembly::archive::parts::{Parts, ZipObject};
use cdkd_core::assembly::archive::zip::{TAIL, ZipIndex, inflate, locate_directory, read_directory};

use crate::Invocation;

/// A zip whose directory has been read. A read fails with `RunDocumentChanged` if the object has changed (requirement U4).
pub struct UploadedZip<'a> {
    invocation: &'a Invocation,
    bucket: String,
    pub object: ZipObject,
    pub directory: ZipIndex,
    /// The end of the object, which contains the directory. For a small zip, this is the whole object.
    tail: Vec<u8>,
    /// The offset of the tail in the object.
    tail_offset: u64,
}

impl<'a> UploadedZip<'a> {
    /// Opens the current version of the object. Returns `None` if it does not exist.
    pub async fn find(invocation: &'a Invocation, bucket: &str, key: &str) -> Result<Option<Self>> {
        let store = &invocation.aws.store;
        // This asks for the last `TAIL` bytes. The same response has the `ETag` and the size of the whole object.
        if let Some((tail, etag, size)) = store.tail(bucket, key, TAIL).await? {
            let object = ZipObject { key: key.to_owned(), etag, size };
            return Self::with_tail(invocation, bucket, object, tail).await.map(Some);
        }

        // A range request finds nothing if the object is missing, but also if it is empty. An empty object goes on to
        // `with_tail`, which refuses it as an invalid zip, so that it is not reported as missing.
        let Some(empty) = store.head(bucket, key).await? else { return Ok(None) };
        let object = ZipObject { key: key.to_owned(), etag: empty.etag, size: 0 };
        Self::with_tail(invocation, bucket, object, Vec::new()).await.map(Some)
    }

    /// Opens a version of the object that an earlier step has found.
    pub async fn open(invocation: &'a Invocation, bucket: &str, object: ZipObject) -> Result<Self> {
        let tail_offset = object.size.saturating_sub(TAIL);
        let tail = read_range(invocation, bucket, &object, tail_offset, TAIL.min(object.size)).await?;
        Self::with_tail(invocation, bucket, object, tail).await
    }

    /// Reads the directory of a zip, given the last bytes of the object.
    async fn with_tail(
        invocation: &'a Invocation,
        bucket: &str,
        object: ZipObject,
        mut tail: Vec<u8>,
    ) -> Result<Self> {
        let mut tail_offset = object.size.saturating_sub(TAIL);
        let directory_range = locate_directory(&tail, object.size)?;
        // The range reaches from the start of the directory to the end of the object. If a large directory begins
        // before the tail, that range becomes the tail.
        if !directory_range.fits_in_tail(tail.len() as u64) {
            tail_offset = directory_range.offset;
            tail = read_range(invocation, bucket, &object, tail_offset, directory_range.len).await?;
        }
        let directory = read_directory(&tail, object.size)?;
        Ok(Self { invocation, bucket: bucket.to_owned(), object, directory, tail, tail_offset })
    }

    /// Returns the content of a template or a manifest, or `None` if the zip does not have it. Fails if the file is a
    /// symbolic link or too large.
    pub async fn document(&self, path: &str) -> Result<Option<Vec<u8>>> {
        let Some(entry) = self.directory.document(path)? else { return Ok(None) };
        let (offset, length) = self.directory.entry_range(entry);
        let bytes = match self.in_tail(offset, length) {
            Some(bytes) => Cow::Borrowed(bytes),
            None => {
                Cow::Owned(read_range(self.invocation, &self.bucket, &self.object, offset, length).await?)
            }
        };
        inflate(entry, &bytes).map(Some)
    }

    /// Returns the list of further zips, if the assembly was uploaded in several parts.
    pub async fn parts(&self) -> Result<Parts> {
        match self.document(parts::PARTS_FILE).await? {
            Some(list) => Parts::parse(&list),
            None => Ok(Parts::default()),
        }
    }

    /// Returns the bytes of the zip, if it is so small that the tail contains all of them.
    pub fn bytes_if_small(&self) -> Option<Vec<u8>> {
        (self.object.size <= TAIL).then(|| self.tail.clone())
    }

    /// Returns `length` bytes of the object from `offset`, if the tail contains all of them.
    fn in_tail(&self, offset: u64, length: u64) -> Option<&[u8]> {
        let start = usize::try_from(offset.checked_sub(self.tail_offset)?).ok()?;
        let end = start.checked_add(usize::try_from(length).ok()?)?;
        self.tail.get(start..end)
    }
}

/// Reads `length` bytes of an uploaded object from `offset`. Returns fewer only if the object ends earlier.
async fn read_range(
    invocation: &Invocation,
    bucket: &str,
    object: &ZipObject,
    offset: u64,
    length: u64,
) -> Result<Vec<u8>> {
    invocation.aws.store.range_of_upload(bucket, &object.key, &object.etag, offset, length).await
}
