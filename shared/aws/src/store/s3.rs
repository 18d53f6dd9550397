//! Sends the requests of the [`Store`](super::Store) to S3 through the AWS SDK.
//!
//! [`ObjectApi`] lists the S3 operations that the store needs, so that the simulation can replace S3. The
//! implementation here sends each request to the region of its bucket, with `ExpectedBucketOwner`, and returns failures
//! unchanged.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use aws_config::SdkConfig;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::{Builder, Region};
use aws_sdk_s3::primitives::{ByteStream, ByteStreamError, DateTime};
use aws_sdk_s3::types::{BucketLocationConstraint, Delete, ObjectIdentifier};
use cdkd_core::lifecycle::Pending;
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::timestamp::Timestamp;
use tokio::sync::OnceCell;

use super::{Condition, Listed, NONCE, Object};
use crate::clients::failure::Failure;
use crate::settings::Settings;

pub type Response<'a, T> = Pending<'a, Result<T, Failure>>;

/// The key of an object, with the id of one of its versions, or `None` for the object itself.
pub type Version = (String, Option<String>);

/// The operations of S3 on documents. Each fails as S3 does, with its status and its code.
pub trait ObjectApi {
    /// Returns an object, or a part of it, with the size of the whole object.
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str, read: Read<'a>) -> Response<'a, (Object, u64)>;

    /// Returns the size, the `ETag` and the time of an object, without its content.
    fn head<'a>(&'a self, bucket: &'a str, key: &'a str) -> Response<'a, Listed>;

    /// Writes an object with a nonce in its metadata, and returns its `ETag`. By the nonce, the store recognizes its
    /// own write if the SDK has repeated it.
    fn put<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        body: Vec<u8>,
        nonce: &'a str,
        condition: Condition<'a>,
    ) -> Response<'a, String>;

    /// Deletes an object if it has this `ETag`.
    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, etag: &'a str) -> Response<'a, ()>;

    /// Deletes up to 1,000 objects or versions. Returns the first key that could not be deleted, with the reason.
    fn delete_all<'a>(
        &'a self,
        bucket: &'a str,
        to_delete: Vec<Version>,
    ) -> Response<'a, Option<(String, String)>>;

    /// Returns a page with at most `max_keys` objects, and the token for the next page.
    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        max_keys: Option<i32>,
        token: Option<String>,
    ) -> Response<'a, (Vec<Listed>, Option<String>)>;

    /// Returns a page of the common prefixes with the delimiter `/`, and the token for the next page.
    fn list_folders<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        token: Option<String>,
    ) -> Response<'a, (Vec<String>, Option<String>)>;

    /// Returns one page of the versions below a prefix, starting after the version `after`.
    fn list_versions<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<Version>,
    ) -> Response<'a, VersionPage>;
}

/// What a read asks for besides the key.
#[derive(Clone, Copy, Debug, Default)]
pub struct Read<'a> {
    pub version: Option<&'a str>,
    pub if_match: Option<&'a str>,
    pub if_none_match: Option<&'a str>,
    pub range: Option<Range>,
}

/// A part of an object, which is not empty.
#[derive(Clone, Copy, Debug)]
pub enum Range {
    From { offset: u64, length: u64 },
    Last(u64),
}

/// A page of the versions below a prefix.
#[derive(Debug, Default)]
pub struct VersionPage {
    pub versions: Vec<StoredObject>,
    /// The delete markers, each with whether it is the current version.
    pub markers: Vec<(Version, bool)>,
    /// The version that the next page follows, if there is one.
    pub next: Option<Version>,
}

/// A client of S3 for one account. It sends each request to the region of the bucket.
pub(super) struct S3 {
    config: SdkConfig,
    /// The client for the region of the functions.
    home_client: Client,
    pub account: String,
    /// The client for each bucket. The region of a bucket is looked up only once (requirement E9).
    clients: RefCell<BTreeMap<String, Rc<OnceCell<Client>>>>,
}

impl S3 {
    pub fn new(config: &SdkConfig, settings: &Settings) -> Self {
        let home_client = Client::new(config);
        // These buckets are always in the region of the functions.
        let clients_of_home_buckets = [settings.runs_bucket.clone(), settings.uploads_bucket()]
            .map(|bucket| (bucket, Rc::new(OnceCell::new_with(Some(home_client.clone())))));
        Self {
            config: config.clone(),
            home_client,
            account: settings.account.to_string(),
            clients: RefCell::new(BTreeMap::from(clients_of_home_buckets)),
        }
    }

    /// Returns a client for the region of a bucket, because S3 answers requests that are signed for another region with
    /// 301.
    ///
    /// If S3 refuses to name the region, for example because the bucket does not exist, this returns the client for the
    /// region of the functions. The caller's request then says what is wrong. It fails only if the lookup is throttled,
    /// gets no readable response, or meets a server error.
    pub fn client<'a>(&'a self, bucket: &'a str) -> Response<'a, Client> {
        Box::pin(async move {
            let client_cell = self.clients.borrow_mut().entry(bucket.to_owned()).or_default().clone();
            match client_cell.get_or_try_init(|| self.locate(bucket)).await {
                Ok(client) => Ok(client.clone()),
                Err(failure) if failure.unknown() || failure.throttled() => {
                    let message = format!("the region of the bucket is not known: {}", failure.message);
                    Err(Failure { message, ..failure })
                }
                Err(_) => Ok(self.home_client.clone()),
            }
        })
    }

    /// Returns a client for a region.
    pub(crate) fn client_in(&self, region: &str) -> Client {
        if self.config.region().is_some_and(|own| own.as_ref() == region) {
            return self.home_client.clone();
        }
        Client::from_conf(Builder::from(&self.config).region(Region::new(region.to_owned())).build())
    }

    /// Asks S3 for the region of a bucket, and returns a client for that region.
    async fn locate(&self, bucket: &str) -> Result<Client, Failure> {
        // The name of the bucket is in the path, because a host name with it would belong to another region.
        let client = Client::from_conf(Builder::from(&self.config).force_path_style(true).build());
        let response =
            client.get_bucket_location().bucket(bucket).expected_bucket_owner(&self.account).send().await;
        let region = match response {
            Ok(response) => {
                region_of(response.location_constraint.as_ref().map(BucketLocationConstraint::as_str))
            }
            Err(error) => {
                // S3 may name the region in a header even if it refuses the request.
                let region = error.raw_response().and_then(|raw| raw.headers().get("x-amz-bucket-region"));
                region.map(str::to_owned).ok_or_else(|| Failure::from_sdk(&error))?
            }
        };
        Ok(self.client_in(&region))
    }
}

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

/// Returns the region of a location constraint. No constraint means us-east-1, and `EU` is an old name of
/// eu-west-1.
fn region_of(constraint: Option<&str>) -> String {
    match constraint {
        None | Some("") => "us-east-1",
        Some("EU") => "eu-west-1",
        Some(region) => region,
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn e9_where_a_bucket_is() {
        let table = [
            (None, "us-east-1"),
            (Some(""), "us-east-1"),
            (Some("EU"), "eu-west-1"),
            (Some("eu-west-1"), "eu-west-1"),
            (Some("ap-south-1"), "ap-south-1"),
        ];
        for (constraint, region) in table {
            assert_eq!(region_of(constraint), region);
        }
    }
}
