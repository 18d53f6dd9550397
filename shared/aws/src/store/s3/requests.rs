//! Implements [`ObjectApi`] with the AWS SDK. It sends each request to the region of its bucket, with `ExpectedBucketOwner`, and
//! returns failures unchanged.

use aws_sdk_s3::primitives::{ByteStream, ByteStreamError, DateTime};
use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::timestamp::Timestamp;

use super::client::S3;
use super::{ObjectApi, Range, Read, Response, Version, VersionPage};
use crate::clients::failure::Failure;
use crate::store::{Condition, Listed, NONCE, Object};

impl ObjectApi for S3 {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str, read: Read<'a>) -> Response<'a, (Object, u64)> {
        Box::pin(async move {
            let range = read.range.map(range_header);
            let request = self.client(bucket).await?.get_object().bucket(bucket).key(key).set_range(range);
            let mut response = request
                .set_version_id(read.version.map(str::to_owned))
                .set_if_match(read.if_match.map(str::to_owned))
                .set_if_none_match(read.if_none_match.map(str::to_owned))
                .expected_bucket_owner(&self.account)
                .send()
                .await
                .map_err(|error| Failure::from_sdk(&error))?;
            // The body is read piece by piece, because `ByteStream::collect` would need the memory twice.
            let mut body =
                Vec::with_capacity(usize::try_from(size_or_zero(response.content_length)).unwrap_or(0));
            while let Some(piece) = response.body.next().await {
                body.extend_from_slice(&piece.map_err(|error| body_failure(&error))?);
            }
            let size = response.content_range.as_deref().and_then(total_size).unwrap_or(body.len() as u64);
            let object = Object {
                etag: response.e_tag.unwrap_or_default(),
                last_modified: timestamp(response.last_modified),
                nonce: response.metadata.and_then(|mut metadata| metadata.remove(NONCE)),
                version: response.version_id,
                body,
            };
            Ok((object, size))
        })
    }

    fn head<'a>(&'a self, bucket: &'a str, key: &'a str) -> Response<'a, Listed> {
        Box::pin(async move {
            let request = self.client(bucket).await?.head_object().bucket(bucket).key(key);
            let response = request.expected_bucket_owner(&self.account).send().await;
            let response = response.map_err(|error| Failure::from_sdk(&error))?;
            Ok(Listed {
                key: key.to_owned(),
                etag: response.e_tag.unwrap_or_default(),
                size: size_or_zero(response.content_length),
                modified: timestamp(response.last_modified),
            })
        })
    }

    fn put<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        body: Vec<u8>,
        nonce: &'a str,
        condition: Condition<'a>,
    ) -> Response<'a, String> {
        Box::pin(async move {
            let request = self.client(bucket).await?.put_object().bucket(bucket).key(key);
            let request = request
                .expected_bucket_owner(&self.account)
                .content_type("application/json")
                .metadata(NONCE, nonce)
                .body(ByteStream::from(body));
            let request = match condition {
                Condition::Absent => request.if_none_match("*"),
                Condition::Matches(etag) => request.if_match(etag),
                Condition::Always => request,
            };
            let response = request.send().await.map_err(|error| Failure::from_sdk(&error))?;
            Ok(response.e_tag.unwrap_or_default())
        })
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, etag: &'a str) -> Response<'a, ()> {
        Box::pin(async move {
            let request = self.client(bucket).await?.delete_object().bucket(bucket).key(key).if_match(etag);
            let response = request.expected_bucket_owner(&self.account).send().await;
            response.map(drop).map_err(|error| Failure::from_sdk(&error))
        })
    }

    fn delete_all<'a>(
        &'a self,
        bucket: &'a str,
        to_delete: Vec<Version>,
    ) -> Response<'a, Option<(String, String)>> {
        Box::pin(async move {
            let objects = to_delete
                .into_iter()
                .map(|(key, id)| ObjectIdentifier::builder().key(key).set_version_id(id).build());
            let batch = objects
                .collect::<Result<_, _>>()
                .and_then(|objects| Delete::builder().set_objects(Some(objects)).quiet(true).build())
                .map_err(|error| Failure::new(400, "", error.to_string()))?;
            let request = self.client(bucket).await?.delete_objects().bucket(bucket).delete(batch);
            let response = request.expected_bucket_owner(&self.account).send().await;
            let errors = response.map_err(|error| Failure::from_sdk(&error))?.errors.unwrap_or_default();
            Ok(errors
                .into_iter()
                .next()
                .map(|error| (error.key.unwrap_or_default(), error.message.unwrap_or_default())))
        })
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        max_keys: Option<i32>,
        token: Option<String>,
    ) -> Response<'a, (Vec<Listed>, Option<String>)> {
        Box::pin(async move {
            let request = self.client(bucket).await?.list_objects_v2().bucket(bucket).prefix(prefix);
            let request = request.set_max_keys(max_keys).set_continuation_token(token);
            let response = request.expected_bucket_owner(&self.account).send().await;
            let page = response.map_err(|error| Failure::from_sdk(&error))?;
            let objects = page.contents.unwrap_or_default().into_iter().map(Listed::from);
            Ok((objects.collect(), page.next_continuation_token))
        })
    }

    fn list_folders<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        token: Option<String>,
    ) -> Response<'a, (Vec<String>, Option<String>)> {
        Box::pin(async move {
            let request = self.client(bucket).await?.list_objects_v2().bucket(bucket).prefix(prefix);
            let request = request.delimiter("/").set_continuation_token(token);
            let response = request.expected_bucket_owner(&self.account).send().await;
            let page = response.map_err(|error| Failure::from_sdk(&error))?;
            let folders =
                page.common_prefixes.unwrap_or_default().into_iter().filter_map(|folder| folder.prefix);
            Ok((folders.collect(), page.next_continuation_token))
        })
    }

    fn list_versions<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<Version>,
    ) -> Response<'a, VersionPage> {
        Box::pin(async move {
            let mut request = self.client(bucket).await?.list_object_versions().bucket(bucket).prefix(prefix);
            if let Some((key, version_id)) = after {
                request = request.key_marker(key).set_version_id_marker(version_id);
            }
            let response = request.expected_bucket_owner(&self.account).send().await;
            let page = response.map_err(|error| Failure::from_sdk(&error))?;
            let versions = page.versions.unwrap_or_default().into_iter().map(|version| StoredObject {
                key: version.key.unwrap_or_default(),
                // `null` is S3's id for a version that was written while the bucket had no versioning.
                version: Some(version.version_id.unwrap_or_else(|| "null".to_owned())),
                etag: version.e_tag.unwrap_or_default(),
                size: size_or_zero(version.size),
                modified: timestamp(version.last_modified),
                current: version.is_latest == Some(true),
                // `known` means that an earlier scrub has found the version clean, which S3 cannot tell.
                known: false,
            });

            let mut markers = Vec::new();
            for marker in page.delete_markers.unwrap_or_default() {
                let Some(key) = marker.key else { continue };
                let is_current = marker.is_latest == Some(true);
                markers.push(((key, marker.version_id), is_current));
            }

            let next = if page.is_truncated == Some(true) {
                Some((page.next_key_marker.unwrap_or_default(), page.next_version_id_marker))
            } else {
                None
            };
            Ok(VersionPage { versions: versions.collect(), markers, next })
        })
    }
}

impl From<aws_sdk_s3::types::Object> for Listed {
    fn from(object: aws_sdk_s3::types::Object) -> Self {
        Self {
            key: object.key.unwrap_or_default(),
            etag: object.e_tag.unwrap_or_default(),
            size: size_or_zero(object.size),
            modified: timestamp(object.last_modified),
        }
    }
}

fn range_header(range: Range) -> String {
    match range {
        Range::From { offset, length } => format!("bytes={offset}-{}", offset.saturating_add(length - 1)),
        Range::Last(length) => format!("bytes=-{length}"),
    }
}

/// Returns the size of the whole object from a `Content-Range` header such as `bytes 0-99/1234`.
fn total_size(content_range: &str) -> Option<u64> {
    content_range.rsplit('/').next()?.parse().ok()
}

fn size_or_zero(size: Option<i64>) -> u64 {
    size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0)
}

fn timestamp(time: Option<DateTime>) -> Timestamp {
    time.map_or(Timestamp::EPOCH, |time| Timestamp::from_secs(time.secs()))
}

fn body_failure(error: &ByteStreamError) -> Failure {
    Failure::unanswered("", error.to_string())
}
