//! Lists, copies and uploads objects of any size in S3. cdkd uses this to publish the file assets of an app.
//!
//! A large object is written as a multipart upload ([`Parts`]), and is never in memory as a whole. S3 shows an object
//! only after its checksum is verified or its multipart upload is completed, so nobody sees half an asset (requirement
//! A7).
//!
//! The functions here fail with a `Refusal`, which tells a missing permission or bucket from other errors, so that the
//! caller can name the affected asset. They call S3 directly, and never the simulation's replacement of it.

use aws_sdk_s3::Client;
use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{
    ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart, MetadataDirective, TaggingDirective,
};
use cdkd_core::assets::published::is_upload_abandoned;
use cdkd_core::run::documents::assets::upload_changed;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Listed, NONCE, Store, object_error};
use crate::clients::failure::{Failure, Refusal};
use crate::system::from_sdk;
use crate::{settings, system};

/// An object that is written in parts. It has to be [completed](Parts::complete) or
/// [given up](Parts::give_up).
pub struct Parts {
    s3: Client,
    account: String,
    bucket: String,
    key: String,
    /// The id of the multipart upload.
    upload_id: String,
    /// A random value in the metadata of the object. It identifies the object if the response to its completion is lost.
    nonce: String,
}

/// A part that S3 has received.
pub struct UploadPart(CompletedPart);

impl Store {
    /// Lists up to 1,000 objects whose keys come after `after`, in order. An empty `after` starts at the first key.
    /// Also returns whether there are more.
    pub async fn list_page(&self, bucket: &str, after: &str) -> Result<(Vec<Listed>, bool), Refusal> {
        let s3 = self.client(bucket).await.map_err(Refusal::Other)?;
        let start_after = if after.is_empty() { None } else { Some(after.to_owned()) };
        let response = s3
            .list_objects_v2()
            .bucket(bucket)
            .set_start_after(start_after)
            .expected_bucket_owner(&self.s3.account)
            .send()
            .await
            .map_err(|error| {
                classify_failure(Failure::from_sdk(&error), "s3:ListBucket", "list", bucket, after)
            })?;

        let has_more = response.is_truncated == Some(true);
        let objects = response.contents.unwrap_or_default().into_iter().map(Listed::from).collect();
        Ok((objects, has_more))
    }

    /// Returns the `ETag` of an object, or `None` if it does not exist. Unlike `head`, this fails with a `Refusal`.
    pub async fn etag_of(&self, bucket: &str, key: &str) -> Result<Option<String>, Refusal> {
        let s3 = self.client(bucket).await.map_err(Refusal::Other)?;
        let response =
            s3.head_object().bucket(bucket).key(key).expected_bucket_owner(&self.s3.account).send().await;
        match response.map_err(|error| Failure::from_sdk(&error)) {
            Ok(response) => Ok(Some(response.e_tag.unwrap_or_default())),
            // The response has no body, so a missing bucket looks like a missing object. The next write reports it.
            Err(failure) if failure.status == Some(404) => Ok(None),
            Err(failure) => Err(classify_failure(failure, "s3:GetObject", "check", bucket, key)),
        }
    }

    /// Writes an asset in one request, and returns its `ETag`. S3 compares the content with a checksum. Unlike `put`,
    /// which writes cdkd's JSON documents, it has no condition and stores no nonce.
    pub async fn write(
        &self,
        bucket: &str,
        key: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<String, Refusal> {
        let s3 = self.client(bucket).await.map_err(Refusal::Other)?;
        s3.put_object()
            .bucket(bucket)
            .key(key)
            .content_type(content_type)
            .checksum_algorithm(ChecksumAlgorithm::Crc32)
            .expected_bucket_owner(&self.s3.account)
            .body(ByteStream::from(body))
            .send()
            .await
            .map(|response| response.e_tag.unwrap_or_default())
            .map_err(|error| {
                classify_failure(Failure::from_sdk(&error), "s3:PutObject", "write", bucket, key)
            })
    }

    /// Copies an object of up to 5 GB inside S3, if it still has this `ETag`. Returns the `ETag` of the copy.
    pub async fn copy(
        &self,
        source_bucket: &str,
        source_key: &str,
        etag: &str,
        bucket: &str,
        key: &str,
        content_type: &str,
    ) -> Result<String, Refusal> {
        let s3 = self.client(bucket).await.map_err(Refusal::Other)?;
        s3.copy_object()
            .copy_source(format!("{source_bucket}/{}", encode_copy_source(source_key)))
            .copy_source_if_match(etag)
            .expected_source_bucket_owner(&self.s3.account)
            .bucket(bucket)
            .key(key)
            .content_type(content_type)
            .metadata_directive(MetadataDirective::Replace)
            // Tags are the concern of the uploader, and reading them needs another permission.
            .tagging_directive(TaggingDirective::Replace)
            .checksum_algorithm(ChecksumAlgorithm::Crc32)
            .expected_bucket_owner(&self.s3.account)
            .send()
            .await
            .map(|response| response.copy_object_result.and_then(|copy| copy.e_tag).unwrap_or_default())
            .map_err(|error| match Failure::from_sdk(&error) {
                failure if failure.status == Some(412) => {
                    Refusal::Other(upload_changed(&format!("s3://{source_bucket}/{source_key}")))
                }
                failure => classify_failure(failure, "s3:PutObject", "write", bucket, key),
            })
    }

    /// Starts to write an object in parts. The object does not exist until it is completed.
    pub async fn begin_multipart_upload(
        &self,
        bucket: &str,
        key: &str,
        content_type: &str,
    ) -> Result<Parts, Refusal> {
        let s3 = self.client(bucket).await.map_err(Refusal::Other)?;
        let nonce = settings::nonce().map_err(Refusal::Other)?;
        self.abort_abandoned_uploads(&s3, bucket, key).await;
        let response = s3
            .create_multipart_upload()
            .bucket(bucket)
            .key(key)
            .content_type(content_type)
            .metadata(NONCE, &nonce)
            .checksum_algorithm(ChecksumAlgorithm::Crc32)
            .expected_bucket_owner(&self.s3.account)
            .send()
            .await
            .map_err(|error| {
                classify_failure(Failure::from_sdk(&error), "s3:PutObject", "write", bucket, key)
            })?;
        Ok(Parts {
            s3,
            account: self.s3.account.clone(),
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            upload_id: response.upload_id.unwrap_or_default(),
            nonce,
        })
    }

    /// Aborts the multipart uploads of this key that began more than a day ago, such as those of a publisher that has
    /// died. Their parts cost money, and asset buckets have no lifecycle rule that removes them. A failure is ignored,
    /// because it does not affect the new object.
    async fn abort_abandoned_uploads(&self, s3: &Client, bucket: &str, key: &str) {
        let listing = s3
            .list_multipart_uploads()
            .bucket(bucket)
            .prefix(key)
            .expected_bucket_owner(&self.s3.account)
            .send()
            .await;
        let Ok(listing) = listing else { return };

        let now = system::now();
        for upload in listing.uploads.unwrap_or_default() {
            let began = upload.initiated.and_then(from_sdk).unwrap_or(now);
            let (Some(upload_key), Some(upload_id)) = (upload.key, upload.upload_id) else { continue };
            // The listing also has the uploads of longer keys that begin with this one.
            if upload_key == key && is_upload_abandoned(began, now) {
                let parts = Parts {
                    s3: s3.clone(),
                    account: self.s3.account.clone(),
                    bucket: bucket.to_owned(),
                    key: upload_key,
                    upload_id,
                    // Only `complete` needs the nonce.
                    nonce: String::new(),
                };
                parts.give_up().await;
            }
        }
    }
}

impl Parts {
    /// Writes a part. The first one has the number 1, and all but the last need at least 5 MB. Several parts
    /// can be written at the same time, and the returned future borrows nothing from `self`.
    pub fn upload_part(
        &self,
        number: i32,
        body: Vec<u8>,
    ) -> impl Future<Output = Result<UploadPart, Refusal>> + Send + use<> {
        let request = self
            .s3
            .upload_part()
            .bucket(&self.bucket)
            .key(&self.key)
            .upload_id(&self.upload_id)
            .part_number(number)
            .checksum_algorithm(ChecksumAlgorithm::Crc32)
            .expected_bucket_owner(&self.account)
            .body(ByteStream::from(body));
        let bucket = self.bucket.clone();
        let key = self.key.clone();
        async move {
            let response = request.send().await.map_err(|error| {
                classify_failure(Failure::from_sdk(&error), "s3:PutObject", "write", &bucket, &key)
            })?;
            Ok(UploadPart(
                CompletedPart::builder()
                    .part_number(number)
                    .set_e_tag(response.e_tag)
                    .set_checksum_crc32(response.checksum_crc32)
                    .build(),
            ))
        }
    }

    /// Creates the object from its parts, which may have arrived in any order. Returns its `ETag`.
    pub async fn complete(&self, parts: Vec<UploadPart>) -> Result<String, Refusal> {
        let mut parts: Vec<CompletedPart> = parts.into_iter().map(|part| part.0).collect();
        parts.sort_by_key(|part| part.part_number);
        let response = self
            .s3
            .complete_multipart_upload()
            .bucket(&self.bucket)
            .key(&self.key)
            .upload_id(&self.upload_id)
            .expected_bucket_owner(&self.account)
            .multipart_upload(CompletedMultipartUpload::builder().set_parts(Some(parts)).build())
            .send()
            .await;
        let failure = match response {
            Ok(response) => return Ok(response.e_tag.unwrap_or_default()),
            Err(error) => Failure::from_sdk(&error),
        };
        // Unless access was denied, S3 may have created the object although the request seems to have failed.
        if failure.status != Some(403)
            && let Some(etag) = self.etag_if_completed().await
        {
            return Ok(etag);
        }
        Err(classify_failure(failure, "s3:PutObject", "write", &self.bucket, &self.key))
    }

    /// Returns the `ETag` of the object if S3 has created it from these parts, but the response was lost.
    async fn etag_if_completed(&self) -> Option<String> {
        let head = self.s3.head_object().bucket(&self.bucket).key(&self.key);
        let object = head.expected_bucket_owner(&self.account).send().await.ok()?;
        let is_ours = object.metadata.as_ref()?.get(NONCE) == Some(&self.nonce);
        if is_ours { object.e_tag } else { None }
    }

    /// Removes the parts. A failure is only logged, because nobody can see the parts, and the error that came
    /// before is more important.
    pub async fn give_up(&self) {
        let aborted = self
            .s3
            .abort_multipart_upload()
            .bucket(&self.bucket)
            .key(&self.key)
            .upload_id(&self.upload_id)
            .expected_bucket_owner(&self.account)
            .send()
            .await;
        if let Err(error) = aborted {
            let failure = Failure::from_sdk(&error);
            tracing::warn!(
                bucket = self.bucket,
                key = self.key,
                code = failure.code,
                "a failed multipart upload could not be aborted, so its parts stay in S3; the deploy is not affected by them"
            );
        }
    }
}

/// Classifies a failed request. `permission` is the IAM action to name if access was denied.
fn classify_failure(
    failure: Failure,
    permission: &'static str,
    verb: &str,
    bucket: &str,
    key: &str,
) -> Refusal {
    if failure.status == Some(403) {
        return Refusal::Denied { permission, said: failure.message };
    }
    if failure.code == "NoSuchBucket" {
        return Refusal::NoStorage;
    }
    Refusal::Other(object_error(failure, verb, bucket, key))
}

/// Encodes a key for the header that names the source of a copy. All characters are percent-encoded, except
/// the slash and those that RFC 3986 does not reserve.
fn encode_copy_source(key: &str) -> String {
    const ENCODED_CHARACTERS: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(key, ENCODED_CHARACTERS).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_sources_are_encoded() {
        assert_eq!(encode_copy_source("a/b c+ü?.json"), "a/b%20c%2B%C3%BC%3F.json");
    }
}
