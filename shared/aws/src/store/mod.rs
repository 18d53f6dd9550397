//! Reads and writes documents in S3, with conditional writes.
//!
//! Every request passes `ExpectedBucketOwner`. Every write stores a new nonce in the metadata of the object.
//! When S3 answers 412, the nonce shows whether another writer was faster, or whether the SDK has repeated a
//! write that had succeeded (rules L1, L13). After a 409 the write is tried again, a 412 is a conflict, and a
//! 404 in answer to `If-Match` means that the object is gone (rule L2).
//!
//! After versioning was enabled for a bucket, S3 may answer 404 for new objects for up to 15 minutes (S3 user guide, "Enabling
//! versioning on buckets"). So an object of the state bucket is missing only if a listing does not show it either (rule L17).

pub mod buckets;
mod entering;
pub mod estate;
pub mod journal;
pub mod protocol;
pub mod records;
pub mod run;
pub mod stack;
pub mod stack_records;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::{Builder, Region};
use aws_sdk_s3::operation::get_object::GetObjectOutput;
use aws_sdk_s3::operation::get_object::builders::GetObjectFluentBuilder;
use aws_sdk_s3::operation::list_object_versions::ListObjectVersionsOutput;
use aws_sdk_s3::primitives::{AggregatedBytes, ByteStream, ByteStreamError};
use aws_sdk_s3::types::{BucketLocationConstraint, Delete, ObjectIdentifier};
use cdkd_core::lifecycle::Pending;
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::{Code, Error, Result};
use tokio::sync::OnceCell;

use crate::clients::failure::Failure;
use crate::edge::settings;
use crate::edge::settings::Settings;

pub mod objects;

const NONCE: &str = "cdkd-write";
/// How often a write or a delete is tried if S3 answers 409 (`ConditionalRequestConflict`).
const CONFLICT_TRIES: u32 = 6;
/// How often an object is read that S3 lists but does not find.
const HIDDEN_TRIES: u32 = 12;
/// How often a change of a document is tried if other writers are faster.
const CHANGE_TRIES: u32 = 5;

/// A client of S3 for one account. It sends each request to the region of the bucket.
pub struct Store {
    config: SdkConfig,
    home: Client,
    account: String,
    state_bucket: String,
    /// The client for each bucket. The region of a bucket is looked up only once (rule E9).
    clients: RefCell<BTreeMap<String, Rc<OnceCell<Client>>>>,
}

/// An object that was read.
#[derive(Clone, Debug)]
pub struct Object {
    pub body: Vec<u8>,
    pub etag: String,
    /// The time of the last write in milliseconds since 1970, by the clock of S3 and in whole seconds.
    pub last_modified: i64,
    /// The nonce of the write that created the object, if cdkd has written it.
    pub nonce: Option<String>,
    /// The id of this version, if the bucket has versions.
    pub version: Option<String>,
}

/// An object as a listing shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub key: String,
    pub etag: String,
    /// The size in bytes.
    pub size: u64,
    /// The time of the last write in milliseconds since 1970.
    pub modified: i64,
}

impl From<aws_sdk_s3::types::Object> for Listed {
    fn from(object: aws_sdk_s3::types::Object) -> Self {
        Self {
            key: object.key.unwrap_or_default(),
            etag: object.e_tag.unwrap_or_default(),
            size: object.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
            modified: object.last_modified.map_or(0, |time| time.secs() * 1000),
        }
    }
}

/// The result of a conditional read.
#[derive(Clone, Debug)]
pub enum Changed {
    /// The object has not changed (304).
    No,
    /// The object has changed (200). This is its new content.
    Now(Vec<u8>),
    /// The object does not exist (404).
    Gone,
}

/// The condition under which an object is written.
#[derive(Clone, Copy, Debug)]
pub enum Condition<'a> {
    /// The object must not exist (`If-None-Match: *`).
    Absent,
    /// The object must have this `ETag` (`If-Match`).
    Matches(&'a str),
    Always,
}

/// The result of a conditional write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// The object was written, and has this `ETag`.
    Yes(String),
    /// Another writer was faster (412).
    Lost,
    /// The object that was to be replaced is gone (404).
    Gone,
}

/// Waits before an object is read again that S3 lists but does not find. The first time, that is at once.
async fn wait_for_hidden(bucket: &str, key: &str, tries: u32) -> Result<()> {
    if tries >= HIDDEN_TRIES {
        return Err(Error::new(
            Code::ServiceUnavailable,
            format!("S3 lists `{key}` of bucket `{bucket}`, but does not find it"),
        )
        .hint(
            "this may happen for 15 minutes after versioning was enabled for the bucket; start again then",
        ));
    }
    if tries > 0 {
        tokio::time::sleep(settings::jitter(Duration::from_millis(25 << tries.min(8)))).await;
    }
    Ok(())
}

impl Store {
    pub fn new(config: &SdkConfig, settings: &Settings) -> Self {
        let home = Client::new(config);
        // The runs bucket is always in the region of the functions.
        let known = (settings.runs_bucket.clone(), Rc::new(OnceCell::new_with(Some(home.clone()))));
        Self {
            config: config.clone(),
            home,
            account: settings.account.to_string(),
            state_bucket: settings.state_bucket.clone(),
            clients: RefCell::new(BTreeMap::from([known])),
        }
    }

    /// Returns a client for the region of a bucket, because S3 answers requests that are signed for another
    /// region with 301.
    ///
    /// If the bucket does not exist or its region cannot be found out, this is the client for the region of
    /// the functions. The request itself then says what is wrong.
    pub(crate) fn client<'a>(&'a self, bucket: &'a str) -> Pending<'a, Result<Client>> {
        Box::pin(async move {
            let known = self.clients.borrow_mut().entry(bucket.to_owned()).or_default().clone();
            match known.get_or_try_init(|| self.locate(bucket)).await {
                Ok(client) => Ok(client.clone()),
                Err(failure) if failure.unknown() || failure.throttled() => {
                    Err(failure.into_error(&format!("find the region of bucket `{bucket}`")))
                }
                Err(_) => Ok(self.home.clone()),
            }
        })
    }

    /// Returns a client for a region, for a bucket that may not exist.
    pub(crate) fn client_in(&self, region: &cdkd_core::name::Region) -> Client {
        if self.config.region().is_some_and(|own| own.as_ref() == region.as_str()) {
            return self.home.clone();
        }
        Client::from_conf(Builder::from(&self.config).region(Region::new(region.to_string())).build())
    }

    async fn locate(&self, bucket: &str) -> std::result::Result<Client, Failure> {
        // The name of the bucket is in the path, because a host name with it would belong to another region.
        let asking = Client::from_conf(Builder::from(&self.config).force_path_style(true).build());
        let answer =
            asking.get_bucket_location().bucket(bucket).expected_bucket_owner(&self.account).send().await;
        let region = match answer {
            Ok(answer) => {
                region_of(answer.location_constraint.as_ref().map(BucketLocationConstraint::as_str))
            }
            Err(error) => {
                let told = error.raw_response().and_then(|raw| raw.headers().get("x-amz-bucket-region"));
                told.map(str::to_owned).ok_or_else(|| Failure::of(&error))?
            }
        };
        if self.config.region().is_some_and(|own| own.as_ref() == region) {
            return Ok(self.home.clone());
        }
        Ok(Client::from_conf(Builder::from(&self.config).region(Region::new(region)).build()))
    }

    /// Reads an object. Returns `None` if it does not exist.
    pub fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> Pending<'a, Result<Option<Object>>> {
        Box::pin(async move {
            for tries in 0.. {
                let found = self.get_version(bucket, key, None).await?;
                if found.is_some() || !Box::pin(self.is_hidden(bucket, key, tries)).await? {
                    return Ok(found);
                }
            }
            Ok(None)
        })
    }

    /// Whether an object of the state bucket exists that S3 has not found (rule L17). Then the caller reads it again.
    async fn is_hidden(&self, bucket: &str, key: &str, tries: u32) -> Result<bool> {
        if bucket != self.state_bucket || !self.is_listed(bucket, key).await? {
            return Ok(false);
        }
        wait_for_hidden(bucket, key, tries).await.map(|()| true)
    }

    /// Whether a listing shows an object.
    pub async fn is_listed(&self, bucket: &str, key: &str) -> Result<bool> {
        let s3 = self.client(bucket).await?;
        let list = s3.list_objects_v2().bucket(bucket).prefix(key).max_keys(1);
        let listed = list.expected_bucket_owner(&self.account).send().await.map_err(|error| {
            bucket_error(Failure::of(&error), &format!("look for `{key}` in bucket `{bucket}`"), bucket)
        })?;
        Ok(listed.contents().first().and_then(|object| object.key()) == Some(key))
    }

    /// Reads a version that a listing has shown. Returns `None` if it was deleted since.
    pub async fn get_listed(&self, bucket: &str, key: &str, version: &str) -> Result<Option<Object>> {
        for tries in 0.. {
            let found = self.get_version(bucket, key, Some(version)).await?;
            if found.is_some() {
                return Ok(found);
            }
            let mut is_listed = false;
            let see = |stored: StoredObject| {
                is_listed |= stored.key == key && stored.version.as_deref() == Some(version);
            };
            self.all_versions(bucket, key, see).await?;
            if !is_listed {
                break;
            }
            wait_for_hidden(bucket, key, tries).await?;
        }
        Ok(None)
    }

    /// Reads a version of an object, or the current one. Returns `None` if it does not exist.
    pub async fn get_version(
        &self,
        bucket: &str,
        key: &str,
        version: Option<&str>,
    ) -> Result<Option<Object>> {
        let version = version.map(str::to_owned);
        let Found::Yes(answer) = self.read(bucket, key, |get| get.set_version_id(version)).await? else {
            return Ok(None);
        };
        Ok(Some(Object {
            etag: answer.e_tag.unwrap_or_default(),
            last_modified: answer.last_modified.map_or(0, |time| time.secs() * 1000),
            nonce: answer.metadata.and_then(|mut metadata| metadata.remove(NONCE)),
            version: answer.version_id,
            body: collect(answer.body, bucket, key).await?,
        }))
    }

    /// Reads an object unless it still has this `ETag`.
    pub async fn get_if_changed(&self, bucket: &str, key: &str, etag: &str) -> Result<Changed> {
        for tries in 0.. {
            match self.read(bucket, key, |get| get.if_none_match(etag)).await? {
                Found::Yes(answer) => return Ok(Changed::Now(collect(answer.body, bucket, key).await?)),
                Found::No(304) => return Ok(Changed::No),
                Found::No(_) if !Box::pin(self.is_hidden(bucket, key, tries)).await? => break,
                Found::No(_) => {}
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
        Ok(match self.read(bucket, key, |get| get.range(bytes(offset, length))).await? {
            Found::Yes(answer) => Some(collect(answer.body, bucket, key).await?),
            // The object ends before the range.
            Found::No(416) => Some(Vec::new()),
            Found::No(_) => None,
        })
    }

    /// Reads `length` bytes of an object from `offset`, or fewer at its end. Returns `None` if the object is
    /// gone or no longer has this `ETag`.
    pub async fn range_if_match(
        &self,
        (bucket, key, etag): (&str, &str, &str),
        offset: u64,
        length: u64,
    ) -> Result<Option<Vec<u8>>> {
        if length == 0 {
            return Ok(Some(Vec::new()));
        }
        let part = |get: GetObjectFluentBuilder| get.if_match(etag).range(bytes(offset, length));
        let Found::Yes(mut answer) = self.read(bucket, key, part).await? else { return Ok(None) };
        // `collect` would need the memory twice.
        let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or(0));
        while let Some(piece) = answer.body.next().await {
            bytes.extend_from_slice(&piece.map_err(|error| unread(&error, bucket, key))?);
        }
        Ok(Some(bytes))
    }

    /// Reads the last bytes of an object. Returns them with its `ETag` and its size, or `None` if it does not exist or is empty.
    pub async fn tail(&self, bucket: &str, key: &str, length: u64) -> Result<Option<(Vec<u8>, String, u64)>> {
        let Found::Yes(answer) = self.read(bucket, key, |get| get.range(format!("bytes=-{length}"))).await?
        else {
            return Ok(None);
        };
        let size = answer.content_range.as_deref().and_then(|range| range.rsplit('/').next()?.parse().ok());
        let bytes = collect(answer.body, bucket, key).await?;
        let size = size.unwrap_or(bytes.len() as u64);
        Ok(Some((bytes, answer.e_tag.unwrap_or_default(), size)))
    }

    /// Begins to read an object. `ask` adds what the request wants besides.
    async fn read(
        &self,
        bucket: &str,
        key: &str,
        ask: impl FnOnce(GetObjectFluentBuilder) -> GetObjectFluentBuilder,
    ) -> Result<Found> {
        let s3 = self.client(bucket).await?;
        let get = s3.get_object().bucket(bucket).key(key).expected_bucket_owner(&self.account);
        match ask(get).send().await {
            Ok(answer) => Ok(Found::Yes(Box::new(answer))),
            Err(error) => match Failure::of(&error) {
                Failure { status: Some(status @ (304 | 404 | 412 | 416)), code, .. }
                    if code != "NoSuchBucket" =>
                {
                    Ok(Found::No(status))
                }
                failure => Err(bucket_error(failure, &format!("read `{key}` of bucket `{bucket}`"), bucket)),
            },
        }
    }

    /// Returns the size of an object in bytes, or `None` if it does not exist.
    pub async fn size(&self, bucket: &str, key: &str) -> Result<Option<u64>> {
        Ok(self.find(bucket, key).await?.map(|object| object.size))
    }

    /// Returns the size and the `ETag` of an object, or `None` if it does not exist.
    pub async fn find(&self, bucket: &str, key: &str) -> Result<Option<Listed>> {
        let s3 = self.client(bucket).await?;
        let answer =
            s3.head_object().bucket(bucket).key(key).expected_bucket_owner(&self.account).send().await;
        match answer {
            Ok(answer) => Ok(Some(Listed {
                key: key.to_owned(),
                etag: answer.e_tag.unwrap_or_default(),
                size: answer.content_length.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
                modified: answer.last_modified.map_or(0, |time| time.secs() * 1000),
            })),
            Err(error) => {
                let failure = Failure::of(&error);
                if failure.status == Some(404) {
                    return Ok(None);
                }
                Err(bucket_error(failure, &format!("look at `{key}` of bucket `{bucket}`"), bucket))
            }
        }
    }

    /// Writes a document if the condition holds.
    pub fn put<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        body: Vec<u8>,
        condition: Condition<'a>,
    ) -> Pending<'a, Result<Written>> {
        Box::pin(async move {
            let s3 = self.client(bucket).await?;
            let nonce = settings::nonce()?;
            let mut tries = 0;
            loop {
                tries += 1;
                let request = s3
                    .put_object()
                    .bucket(bucket)
                    .key(key)
                    .expected_bucket_owner(&self.account)
                    .content_type("application/json")
                    .metadata(NONCE, &nonce)
                    .body(ByteStream::from(body.clone()));
                let request = match condition {
                    Condition::Absent => request.if_none_match("*"),
                    Condition::Matches(etag) => request.if_match(etag),
                    Condition::Always => request,
                };
                let failure = match request.send().await {
                    Ok(answer) => return Ok(Written::Yes(answer.e_tag.unwrap_or_default())),
                    Err(error) => Failure::of(&error),
                };
                match failure.status {
                    Some(409) if failure.code == "ConditionalRequestConflict" && tries < CONFLICT_TRIES => {
                        // Another request for this key was under way. It may have been an earlier try of this
                        // write, which has then succeeded.
                        if let Some(etag) = self.written_by(bucket, key, &nonce).await? {
                            return Ok(Written::Yes(etag));
                        }
                        tokio::time::sleep(settings::jitter(Duration::from_millis(40 << tries))).await;
                    }
                    Some(412) => {
                        return Ok(match self.written_by(bucket, key, &nonce).await? {
                            Some(etag) => Written::Yes(etag),
                            None => Written::Lost,
                        });
                    }
                    Some(404)
                        if matches!(condition, Condition::Matches(_)) && failure.code != "NoSuchBucket" =>
                    {
                        return Ok(Written::Gone);
                    }
                    _ => {
                        return Err(bucket_error(
                            failure,
                            &format!("write `{key}` of bucket `{bucket}`"),
                            bucket,
                        ));
                    }
                }
            }
        })
    }

    /// Returns the `ETag` of the object if the write with this nonce has created it.
    async fn written_by(&self, bucket: &str, key: &str, nonce: &str) -> Result<Option<String>> {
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

    /// Does the same as [`Self::change`], but first tries it with a version that was read earlier.
    pub async fn change_known(
        &self,
        bucket: &str,
        key: &str,
        mut known: Option<Object>,
        mut change: impl AsyncFnMut(Option<&[u8]>) -> Result<Option<Vec<u8>>>,
    ) -> Result<bool> {
        for attempt in 0..CHANGE_TRIES {
            let found = if known.is_some() { known.take() } else { self.get(bucket, key).await? };
            let Some(body) = change(found.as_ref().map(|object| object.body.as_slice())).await? else {
                return Ok(false);
            };
            let condition =
                found.as_ref().map_or(Condition::Absent, |object| Condition::Matches(&object.etag));
            if let Written::Yes(_) = self.put(bucket, key, body, condition).await? {
                return Ok(true);
            }
            tokio::time::sleep(settings::jitter(Duration::from_millis(50 << attempt))).await;
        }
        Err(Error::new(
            Code::StateConflict,
            format!("`{key}` is written faster than it can be brought up to date"),
        )
        .hint("it is derived from other documents, and mends itself with the next write"))
    }

    /// Deletes an object if it still has this `ETag`. Returns `false` if it has another one. If the object is
    /// gone, it counts as deleted, because the answer to a first try may have been lost.
    pub async fn delete_matching(&self, bucket: &str, key: &str, etag: &str) -> Result<bool> {
        let s3 = self.client(bucket).await?;
        let mut tries = 0;
        loop {
            tries += 1;
            let answer = s3
                .delete_object()
                .bucket(bucket)
                .key(key)
                .if_match(etag)
                .expected_bucket_owner(&self.account)
                .send()
                .await;
            let failure = match answer {
                Ok(_) => return Ok(true),
                Err(error) => Failure::of(&error),
            };
            match failure.status {
                Some(409) if tries < CONFLICT_TRIES => {
                    tokio::time::sleep(settings::jitter(Duration::from_millis(40 << tries))).await;
                }
                Some(412 | 404) if failure.code != "NoSuchBucket" => {
                    return Ok(self.find(bucket, key).await?.is_none());
                }
                _ => {
                    return Err(bucket_error(
                        failure,
                        &format!("delete `{key}` of bucket `{bucket}`"),
                        bucket,
                    ));
                }
            }
        }
    }

    /// Lists all objects below a prefix in the order of their keys.
    pub fn list<'a>(&'a self, bucket: &'a str, prefix: &'a str) -> Pending<'a, Result<Vec<Listed>>> {
        Box::pin(async move {
            let s3 = self.client(bucket).await?;
            let mut found = Vec::new();
            let mut token = None;
            loop {
                let answer = s3
                    .list_objects_v2()
                    .bucket(bucket)
                    .prefix(prefix)
                    .set_continuation_token(token)
                    .expected_bucket_owner(&self.account)
                    .send()
                    .await
                    .map_err(|error| {
                        bucket_error(
                            Failure::of(&error),
                            &format!("list `{prefix}` of bucket `{bucket}`"),
                            bucket,
                        )
                    })?;
                for object in answer.contents.unwrap_or_default() {
                    found.push(Listed::from(object));
                }
                token = answer.next_continuation_token;
                if token.is_none() {
                    return Ok(found);
                }
            }
        })
    }

    /// Lists one page of the versions below a prefix. The markers are the key and the version id at which the
    /// page before has ended.
    async fn list_versions(
        &self,
        bucket: &str,
        prefix: &str,
        (key_marker, version_marker): (Option<String>, Option<String>),
    ) -> Result<ListObjectVersionsOutput> {
        self.client(bucket)
            .await?
            .list_object_versions()
            .bucket(bucket)
            .prefix(prefix)
            .set_key_marker(key_marker)
            .set_version_id_marker(version_marker)
            .expected_bucket_owner(&self.account)
            .send()
            .await
            .map_err(|error| {
                bucket_error(Failure::of(&error), &format!("list versions of `{prefix}`"), bucket)
            })
    }

    /// Lists the keys below a prefix whose objects are deleted, as far as the bucket has versioning.
    pub async fn list_deleted(&self, bucket: &str, prefix: &str) -> Result<Vec<String>> {
        let mut markers = (None, None);
        let mut found = Vec::new();
        loop {
            let page = self.list_versions(bucket, prefix, markers).await?;
            let deleted = page.delete_markers.unwrap_or_default().into_iter();
            found.extend(deleted.filter(|marker| marker.is_latest == Some(true)).filter_map(|it| it.key));
            if page.is_truncated != Some(true) {
                return Ok(found);
            }
            markers = (page.next_key_marker, page.next_version_id_marker);
        }
    }

    /// Lists all versions of the objects below a prefix, also of those that are deleted. Each key has its versions in one
    /// piece, the newest first (AWS SDK documentation, `ListObjectVersions`). `each` gets one after the other, because
    /// there may be hundreds of thousands.
    pub async fn all_versions(
        &self,
        bucket: &str,
        prefix: &str,
        mut each: impl FnMut(StoredObject),
    ) -> Result<()> {
        let mut markers = (None, None);
        loop {
            let page = self.list_versions(bucket, prefix, markers).await?;
            for version in page.versions.unwrap_or_default() {
                each(StoredObject {
                    key: version.key.unwrap_or_default(),
                    version: Some(version.version_id.unwrap_or_else(|| "null".to_owned())),
                    etag: version.e_tag.unwrap_or_default(),
                    size: version.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0),
                    modified: version.last_modified.map_or(0, |time| time.secs() * 1000),
                    current: version.is_latest == Some(true),
                    known: false,
                });
            }
            if page.is_truncated != Some(true) {
                return Ok(());
            }
            markers = (page.next_key_marker, page.next_version_id_marker);
        }
    }

    /// Permanently removes single versions of objects, given as keys and ids.
    pub async fn remove_versions(&self, bucket: &str, versions: &[(String, String)]) -> Result<()> {
        for page in versions.chunks(1000) {
            let doomed = page.iter().map(|(key, version)| (Some(key.clone()), Some(version.clone())));
            self.delete_versions(bucket, "", doomed.collect()).await?;
        }
        Ok(())
    }

    /// Deletes objects of a bucket without versions.
    pub async fn remove_objects(&self, bucket: &str, keys: &[&str]) -> Result<()> {
        for page in keys.chunks(1000) {
            let doomed = page.iter().map(|key| (Some((*key).to_owned()), None));
            self.delete_versions(bucket, "", doomed.collect()).await?;
        }
        Ok(())
    }

    /// Permanently removes all versions below a prefix, so that old documents do not pile up (rule L10).
    /// `keep_current` keeps the current version of each key.
    pub fn purge<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        keep_current: bool,
    ) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            let mut markers = (None, None);
            loop {
                let page = self.list_versions(bucket, prefix, markers).await?;
                let versions = page.versions.unwrap_or_default().into_iter().filter_map(|version| {
                    let kept = keep_current && version.is_latest == Some(true);
                    (!kept).then_some((version.key, version.version_id))
                });
                let deleted =
                    page.delete_markers.unwrap_or_default().into_iter().map(|m| (m.key, m.version_id));
                let doomed: Vec<_> = versions.chain(deleted).collect();
                self.delete_versions(bucket, prefix, doomed).await?;
                if page.is_truncated != Some(true) {
                    return Ok(());
                }
                markers = (page.next_key_marker, page.next_version_id_marker);
            }
        })
    }

    /// Deletes up to 1,000 versions, which is one page of a listing.
    async fn delete_versions(
        &self,
        bucket: &str,
        prefix: &str,
        doomed: Vec<(Option<String>, Option<String>)>,
    ) -> Result<()> {
        let s3 = self.client(bucket).await?;
        let mut objects = Vec::new();
        for (key, version) in doomed {
            let object = ObjectIdentifier::builder().key(key.unwrap_or_default()).set_version_id(version);
            objects.push(object.build().map_err(|error| {
                Error::new(Code::InternalError, format!("a listing without keys: {error}"))
            })?);
        }
        if objects.is_empty() {
            return Ok(());
        }
        let batch = Delete::builder().set_objects(Some(objects)).quiet(true).build().map_err(|error| {
            Error::new(Code::InternalError, format!("a batch of deletes that S3 does not take: {error}"))
        })?;
        let answer = s3
            .delete_objects()
            .bucket(bucket)
            .delete(batch)
            .expected_bucket_owner(&self.account)
            .send()
            .await
            .map_err(|error| {
                bucket_error(Failure::of(&error), &format!("delete versions of `{prefix}`"), bucket)
            })?;
        match answer.errors.unwrap_or_default().first() {
            None => Ok(()),
            Some(error) => Err(Error::new(
                Code::AccessDenied,
                format!(
                    "could not delete a version of `{}`: {}",
                    error.key.as_deref().unwrap_or_default(),
                    error.message.as_deref().unwrap_or_default()
                ),
            )),
        }
    }
}

/// The answer to a read: an object whose content follows, or the HTTP status that says why there is none.
enum Found {
    Yes(Box<GetObjectOutput>),
    No(u16),
}

/// Returns the header for `length` bytes from `offset`.
fn bytes(offset: u64, length: u64) -> String {
    format!("bytes={offset}-{}", offset.saturating_add(length - 1))
}

async fn collect(body: ByteStream, bucket: &str, key: &str) -> Result<Vec<u8>> {
    body.collect().await.map(AggregatedBytes::to_vec).map_err(|error| unread(&error, bucket, key))
}

fn unread(error: &ByteStreamError, bucket: &str, key: &str) -> Error {
    Error::new(Code::ServiceUnavailable, format!("could not read `{key}` of bucket `{bucket}`: {error}"))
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

fn bucket_error(failure: Failure, doing: &str, bucket: &str) -> Error {
    if failure.code == "NoSuchBucket" || (failure.status == Some(404) && failure.code.is_empty()) {
        return Error::new(Code::BucketUnavailable, format!("could not {doing}: the bucket does not exist"))
            .hint("run `cdkdctl bootstrap`, or correct the bucket's name")
            .detail("bucket", bucket);
    }
    if failure.status == Some(403) {
        return Error::new(Code::BucketUnavailable, format!("could not {doing}: S3 denied access"))
            .hint("the bucket may belong to another account, or the function's role lacks the permission")
            .detail("bucket", bucket);
    }
    failure.into_error(doing)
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
