//! Writes, changes and deletes an object under a condition. Start at [`Store::put`].
//!
//! Every write stores a new nonce in the metadata of the object. A conditional write can fail in three ways (requirement L2):
//!
//! - 409: another request for the key was under way. The write is tried again.
//! - 412: the condition does not hold. The nonce shows whether another writer was faster, or whether the SDK has
//!   repeated a write that had succeeded (requirements L1, L13).
//! - 404, in answer to `If-Match`: the object is gone.

use std::time::Duration;

use cdkd_core::lifecycle::Pending;
use cdkd_core::{Code, Error, Result};

use super::{Condition, Object, Store, Written, object_error, pause};
use crate::settings;
use crate::store::s3::ObjectApi;

/// How many times a write or a delete is tried if S3 answers 409 (`ConditionalRequestConflict`).
const CONFLICT_TRIES: u32 = 6;
const CONFLICT_PAUSE: Duration = Duration::from_millis(40);

/// How many times a change of a document is tried if other writers are faster.
const CHANGE_TRIES: u32 = 5;
const CHANGE_PAUSE: Duration = Duration::from_millis(50);

impl Store {
    /// Writes a document if the condition holds. A condition that does not hold is not an error, so the caller has to
    /// check the result.
    pub fn put<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        body: Vec<u8>,
        condition: Condition<'a>,
    ) -> Pending<'a, Result<Written>> {
        Box::pin(async move {
            let nonce = settings::nonce()?;
            let mut tries = 0;
            loop {
                tries += 1;
                let failure = match request!(self.put(bucket, key, body.clone(), &nonce, condition)).await {
                    Ok(etag) => return Ok(Written::Yes(etag)),
                    Err(failure) => failure,
                };
                match failure.status {
                    Some(409) if failure.code == "ConditionalRequestConflict" && tries < CONFLICT_TRIES => {
                        // Another request for this key was under way. It may have been an earlier try of this
                        // write, which has then succeeded.
                        if let Some(etag) = self.etag_if_written_with(bucket, key, &nonce).await? {
                            return Ok(Written::Yes(etag));
                        }
                        pause(CONFLICT_PAUSE, tries).await;
                    }
                    Some(412) => {
                        // The SDK may have repeated a request that had succeeded. The object then has this nonce.
                        return Ok(match self.etag_if_written_with(bucket, key, &nonce).await? {
                            Some(etag) => Written::Yes(etag),
                            None => Written::ConditionFailed,
                        });
                    }
                    Some(404)
                        if matches!(condition, Condition::Matches(_)) && failure.code != "NoSuchBucket" =>
                    {
                        return Ok(Written::Gone);
                    }
                    _ => return Err(object_error(failure, "write", bucket, key)),
                }
            }
        })
    }

    /// Returns the `ETag` of the object if the write with this nonce has created it.
    async fn etag_if_written_with(&self, bucket: &str, key: &str, nonce: &str) -> Result<Option<String>> {
        let object = self.get(bucket, key).await?;
        Ok(object.filter(|object| object.nonce.as_deref() == Some(nonce)).map(|object| object.etag))
    }

    /// Changes a document that several writers share. If another one was faster, the document is read and changed again, up to
    /// five times in total. Returns whether it was written.
    ///
    /// `change` gets the content of the document, or `None` if there is none. It returns the new content, or `None` if nothing
    /// changes.
    ///
    /// Fails with the errors of `change`, and with `StateConflict` after the last attempt.
    pub async fn change(
        &self,
        bucket: &str,
        key: &str,
        change: impl AsyncFnMut(Option<&[u8]>) -> Result<Option<Vec<u8>>>,
    ) -> Result<bool> {
        self.change_known(bucket, key, None, change).await
    }

    /// Does the same as [`Self::change`], but its first try uses `earlier_read` instead of reading the document. If
    /// `change` returns `None` for that copy, the current document is never read.
    pub async fn change_known(
        &self,
        bucket: &str,
        key: &str,
        mut earlier_read: Option<Object>,
        mut change: impl AsyncFnMut(Option<&[u8]>) -> Result<Option<Vec<u8>>>,
    ) -> Result<bool> {
        for attempt in 0..CHANGE_TRIES {
            let found = match earlier_read.take() {
                Some(object) => Some(object),
                None => self.get(bucket, key).await?,
            };
            let Some(body) = change(found.as_ref().map(|object| object.body.as_slice())).await? else {
                return Ok(false);
            };
            let condition = match &found {
                Some(object) => Condition::Matches(&object.etag),
                None => Condition::Absent,
            };
            if let Written::Yes(_) = self.put(bucket, key, body, condition).await? {
                return Ok(true);
            }
            pause(CHANGE_PAUSE, attempt).await;
        }
        Err(Error::new(
            Code::StateConflict,
            format!("`{key}` in the bucket `{bucket}` could not be updated, because other deploys keep writing to it"),
        )
        .hint("if your command failed, run it again. Otherwise no action is needed: cdkd repairs this file \
         with the next write"))
    }

    /// Deletes an object if it still has this `ETag`. Returns `false` if it has another one. If the object is
    /// gone, it counts as deleted, because the response to a first try may have been lost.
    pub(crate) async fn delete_matching(&self, bucket: &str, key: &str, etag: &str) -> Result<bool> {
        let mut tries = 0;
        loop {
            tries += 1;
            let Err(failure) = request!(self.delete(bucket, key, etag)).await else { return Ok(true) };
            match failure.status {
                Some(409) if tries < CONFLICT_TRIES => {
                    pause(CONFLICT_PAUSE, tries).await;
                }
                Some(412 | 404) if failure.code != "NoSuchBucket" => {
                    return Ok(self.head(bucket, key).await?.is_none());
                }
                _ => return Err(object_error(failure, "delete", bucket, key)),
            }
        }
    }
}
