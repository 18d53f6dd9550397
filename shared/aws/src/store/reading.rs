//! Reads objects, whole or in part. Start at [`Store::get`].
//!
//! After versioning was enabled for a bucket, S3 may answer 404 for new objects for up to 15 minutes (S3 user guide,
//! "Enabling versioning on buckets"). Such an object is *hidden*. So an object of the state bucket is missing only if a
//! listing does not show it either (requirement L17). `get`, `get_if_changed` and `get_listed_version` check that. The
//! other reads, such as `head` and `range`, believe the first 404.

use std::time::Duration;

use cdkd_core::lifecycle::Pending;
use cdkd_core::run::documents::assets::upload_changed;
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::{Code, Error, Result};

use super::{Changed, Listed, Object, Store, bucket_error, object_error, pause};
use crate::clients::failure::Failure;
use crate::store::s3::{ObjectApi, Range, Read};

/// How many times cdkd tries to read a *hidden* object: one that S3 lists, but answers with 404.
const HIDDEN_TRIES: u32 = 12;
const HIDDEN_PAUSE: Duration = Duration::from_millis(25);

impl Store {
    /// Reads an object. Returns `None` if it does not exist. In the state bucket, it waits for a *hidden* object, which
    /// S3 lists but answers with 404.
    pub fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> Pending<'a, Result<Option<Object>>> {
        Box::pin(async move {
            for tries in 0.. {
                let found = self.get_version(bucket, key, None).await?;
                if found.is_some() {
                    return Ok(found);
                }
                let is_hidden = Box::pin(self.wait_if_hidden(bucket, key, tries)).await?;
                if !is_hidden {
                    break;
                }
            }
            Ok(None)
        })
    }

    /// Whether an object for which S3 has answered 404 is listed all the same (requirement L17). If so, this waits, and
    /// the caller reads the object again.
    async fn wait_if_hidden(&self, bucket: &str, key: &str, tries: u32) -> Result<bool> {
        if bucket != self.state_bucket || !self.is_listed(bucket, key).await? {
            return Ok(false);
        }
        wait_for_hidden_object(bucket, key, tries).await?;
        Ok(true)
    }

    /// Whether a listing shows an object.
    pub async fn is_listed(&self, bucket: &str, key: &str) -> Result<bool> {
        // The key serves as the prefix. It sorts before all longer keys, so a listing of one object is enough.
        let (listed, _) = request!(self.list(bucket, key, Some(1), None)).await.map_err(|failure| {
            bucket_error(failure, &format!("look for `{key}` in bucket `{bucket}`"), bucket)
        })?;
        Ok(listed.first().is_some_and(|object| object.key == key))
    }

    /// Reads a version that a listing has shown. Returns `None` if it was deleted since.
    pub async fn get_listed_version(&self, bucket: &str, key: &str, version: &str) -> Result<Option<Object>> {
        for tries in 0.. {
            let found = self.get_version(bucket, key, Some(version)).await?;
            if found.is_some() {
                return Ok(found);
            }
            if !self.is_version_listed(bucket, key, version).await? {
                break;
            }
            wait_for_hidden_object(bucket, key, tries).await?;
        }
        Ok(None)
    }

    async fn is_version_listed(&self, bucket: &str, key: &str, version: &str) -> Result<bool> {
        let mut is_listed = false;
        let check_version = |stored: StoredObject| {
            is_listed |= stored.key == key && stored.version.as_deref() == Some(version);
        };
        self.all_versions(bucket, key, check_version).await?;
        Ok(is_listed)
    }

    /// Reads a version of an object, or the current one if `version` is `None`. Returns `None` after the first 404,
    /// even if the object is only hidden. `get` and `get_listed_version` check for that, and are right for most callers.
    pub async fn get_version(
        &self,
        bucket: &str,
        key: &str,
        version: Option<&str>,
    ) -> Result<Option<Object>> {
        Ok(match self.read(bucket, key, Read { version, ..Read::default() }).await? {
            ReadOutcome::Content { object, .. } => Some(object),
            ReadOutcome::NoContent { .. } => None,
        })
    }

    /// Reads an object unless it still has this `ETag`.
    pub(crate) async fn get_if_changed(&self, bucket: &str, key: &str, etag: &str) -> Result<Changed> {
        for tries in 0.. {
            match self.read(bucket, key, Read { if_none_match: Some(etag), ..Read::default() }).await? {
                ReadOutcome::Content { object, .. } => return Ok(Changed::Now(object.body)),
                ReadOutcome::NoContent { status: 304 } => return Ok(Changed::No),
                ReadOutcome::NoContent { .. } => {}
            }
            let is_hidden = Box::pin(self.wait_if_hidden(bucket, key, tries)).await?;
            if !is_hidden {
                break;
            }
        }
        Ok(Changed::Gone)
    }

    /// Reads `length` bytes of an object from `offset`, or fewer at its end. Returns `None` if the object
    /// does not exist.
    pub async fn range(&self, bucket: &str, key: &str, offset: u64, length: u64) -> Result<Option<Vec<u8>>> {
        if length == 0 {
            return Ok(Some(Vec::new()));
        }
        let read = Read { range: Some(Range::From { offset, length }), ..Read::default() };
        Ok(match self.read(bucket, key, read).await? {
            ReadOutcome::Content { object, .. } => Some(object.body),
            // The object ends before the range.
            ReadOutcome::NoContent { status: 416 } => Some(Vec::new()),
            ReadOutcome::NoContent { .. } => None,
        })
    }

    /// Reads `length` bytes of an uploaded object from `offset`, or fewer at its end.
    ///
    /// Fails with `RunDocumentChanged` if the object is gone, no longer has this `ETag`, or ends before `offset`.
    pub async fn range_of_upload(
        &self,
        bucket: &str,
        key: &str,
        etag: &str,
        offset: u64,
        length: u64,
    ) -> Result<Vec<u8>> {
        if length == 0 {
            return Ok(Vec::new());
        }
        let read =
            Read { if_match: Some(etag), range: Some(Range::From { offset, length }), ..Read::default() };
        match self.read(bucket, key, read).await? {
            ReadOutcome::Content { object, .. } => Ok(object.body),
            ReadOutcome::NoContent { .. } => Err(upload_changed(&format!("s3://{bucket}/{key}"))),
        }
    }

    /// Reads the last bytes of an object. Returns them with its `ETag` and its size, or `None` if it does not exist or is empty.
    pub async fn tail(&self, bucket: &str, key: &str, length: u64) -> Result<Option<(Vec<u8>, String, u64)>> {
        let read = Read { range: Some(Range::Last(length)), ..Read::default() };
        let ReadOutcome::Content { object, total_size } = self.read(bucket, key, read).await? else {
            return Ok(None);
        };
        Ok(Some((object.body, object.etag, total_size)))
    }

    async fn read(&self, bucket: &str, key: &str, read: Read<'_>) -> Result<ReadOutcome> {
        match request!(self.get(bucket, key, read)).await {
            Ok((object, total_size)) => Ok(ReadOutcome::Content { object, total_size }),
            Err(Failure { status: Some(status @ (304 | 404 | 412 | 416)), code, .. })
                if code != "NoSuchBucket" =>
            {
                Ok(ReadOutcome::NoContent { status })
            }
            Err(failure) => Err(object_error(failure, "read", bucket, key)),
        }
    }

    /// Returns the size, the `ETag` and the time of an object without reading it, or `None` if S3 answers 404.
    pub async fn head(&self, bucket: &str, key: &str) -> Result<Option<Listed>> {
        match request!(self.head(bucket, key)).await {
            Ok(object) => Ok(Some(object)),
            Err(failure) if failure.status == Some(404) => Ok(None),
            Err(failure) => Err(object_error(failure, "check", bucket, key)),
        }
    }
}

/// The response to a read.
enum ReadOutcome {
    /// The object, or the requested part of it.
    Content { object: Object, total_size: u64 },
    /// The HTTP status says why: the object is not modified (304), does not exist (404), has another `ETag` (412), or
    /// ends before the range (416).
    NoContent { status: u16 },
}

/// Waits before the next read of a hidden object. The first retry has no pause. Fails after too many tries.
async fn wait_for_hidden_object(bucket: &str, key: &str, tries: u32) -> Result<()> {
    if tries >= HIDDEN_TRIES {
        return Err(Error::new(
            Code::ServiceUnavailable,
            format!("S3 lists `{key}` of bucket `{bucket}`, but does not find it when cdkd reads it"),
        )
        .hint(
            "this may happen for 15 minutes after versioning was enabled for the bucket; try again after that",
        ));
    }
    if tries > 0 {
        // The pause stops growing after the eighth try.
        pause(HIDDEN_PAUSE, tries.min(8)).await;
    }
    Ok(())
}
