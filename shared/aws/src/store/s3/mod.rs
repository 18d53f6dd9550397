//! Sends the requests of the [`Store`](super::Store) to S3 through the AWS SDK.
//!
//! Start at [`ObjectApi`]. It lists the S3 operations that the store needs, so that the simulation can replace S3. The parts:
//!
//! - `client.rs` finds the client for the region of a bucket.
//! - `requests.rs` implements the operations.

mod client;
mod requests;

use cdkd_core::lifecycle::Pending;
use cdkd_core::scrub::inventory::StoredObject;

use crate::clients::failure::Failure;
use crate::store::{Condition, Listed, Object};

pub(super) use client::S3;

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
