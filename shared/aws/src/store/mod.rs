//! Everything that cdkd keeps in S3: state records, locks, journals, revisions and the working files of runs.
//!
//! This file has [`Store`], on which the submodules build. It reads, lists and deletes objects, and writes them
//! conditionally, so that concurrent runs never overwrite each other.
//!
//! Every request passes `ExpectedBucketOwner`. Every write stores a new nonce in the metadata of the object. A
//! conditional write can fail in three ways (requirement L2):
//!
//! - 409: another request for the key was under way. The write is tried again.
//! - 412: the condition does not hold. The nonce shows whether another writer was faster, or whether the SDK has
//!   repeated a write that had succeeded (requirements L1, L13).
//! - 404, in answer to `If-Match`: the object is gone.
//!
//! After versioning was enabled for a bucket, S3 may answer 404 for new objects for up to 15 minutes (S3 user guide,
//! "Enabling versioning on buckets"). Such an object is *hidden*. So an object of the state bucket is missing only if a
//! listing does not show it either (requirement L17). `get`, `get_if_changed` and `get_listed_version` check that. The
//! other reads, such as `head` and `range`, believe the first 404.

pub mod buckets;
pub mod catalog;
mod early;
mod entering;
pub mod journal;
mod log;
pub mod lost_records;
pub mod objects;
pub mod other_stacks;
pub mod owners;
pub mod protocol;
pub mod records;
pub mod revisions;
pub mod run;
pub mod s3;
pub mod stack;
pub mod stack_records;
pub mod state;

use std::rc::Rc;
use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_s3::Client;
use cdkd_core::lifecycle::Pending;
use cdkd_core::revision::lost::missing_bucket_hint;
use cdkd_core::run::documents::assets::upload_changed;
use cdkd_core::schedule::backoff_from;
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use crate::clients::failure::Failure;
use crate::settings::{self, Settings};
use crate::store::s3::{ObjectApi, Range, Read, S3, Version, VersionPage};
use crate::system;

/// The name of the metadata field that has the nonce of a write.
const NONCE: &str = "cdkd-write";
/// How many times a write or a delete is tried if S3 answers 409 (`ConditionalRequestConflict`).
const CONFLICT_TRIES: u32 = 6;
const CONFLICT_PAUSE: Duration = Duration::from_millis(40);
/// How many times cdkd tries to read a *hidden* object: one that S3 lists, but answers with 404.
const HIDDEN_TRIES: u32 = 12;
const HIDDEN_PAUSE: Duration = Duration::from_millis(25);
/// How many times a change of a document is tried if other writers are faster.
const CHANGE_TRIES: u32 = 5;
const CHANGE_PAUSE: Duration = Duration::from_millis(50);
/// The most keys that S3 accepts in one `DeleteObjects` request.
const MAX_KEYS_PER_DELETE: usize = 1000;

/// The objects of one account.
pub struct Store {
    s3: S3,
    /// A stand-in that gets the requests instead of S3, as in the simulation.
    replacement: Option<Rc<dyn ObjectApi>>,
    state_bucket: String,
}

/// Makes a request of [`ObjectApi`]. S3 is not called through a trait object, so that a function contains only the operations of
/// the SDK that it uses.
macro_rules! request {
    ($store:ident.$operation:ident($($argument:expr),*)) => {
        match &$store.replacement {
            Some(objects) => objects.$operation($($argument),*),
            None => $store.s3.$operation($($argument),*),
        }
    };
}

/// An object that was read.
#[derive(Clone, Debug)]
pub struct Object {
    pub body: Vec<u8>,
    pub etag: String,
    /// The time of the last write, by the clock of S3 and in whole seconds.
    pub last_modified: Timestamp,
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
    /// The time of the last write.
    pub modified: Timestamp,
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
    ConditionFailed,
    /// The object that was to be replaced is gone (404).
    Gone,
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

/// Waits before another try. `first_pause` is the pause of attempt 0.
async fn pause(first_pause: Duration, attempt: u32) {
    system::sleep(settings::jitter(backoff_from(first_pause, attempt))).await;
}

impl Store {
    pub(crate) fn new(
        config: &SdkConfig,
        settings: &Settings,
        replacement: Option<Rc<dyn ObjectApi>>,
    ) -> Self {
        Self { s3: S3::new(config, settings), replacement, state_bucket: settings.state_bucket.clone() }
    }

    /// Returns a store with other credentials, or for another account.
    pub(crate) fn with(&self, config: &SdkConfig, settings: &Settings) -> Self {
        Self::new(config, settings, self.replacement.clone())
    }

    /// Returns a client for the region of a bucket.
    pub(crate) async fn client(&self, bucket: &str) -> Result<Client> {
        self.s3.client(bucket).await.map_err(|failure| failure.into_error(&format!("use bucket `{bucket}`")))
    }

    /// Returns a client for a region, for a bucket that may not exist.
    pub(crate) fn client_in(&self, region: &cdkd_core::name::Region) -> Client {
        self.s3.client_in(region.as_str())
    }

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

    /// Lists all objects below a prefix in the order of their keys.
    pub fn list<'a>(&'a self, bucket: &'a str, prefix: &'a str) -> Pending<'a, Result<Vec<Listed>>> {
        Box::pin(async move {
            let mut found = Vec::new();
            let mut token = None;
            loop {
                let (page, next_token) = request!(self.list(bucket, prefix, None, token))
                    .await
                    .map_err(|failure| object_error(failure, "list", bucket, prefix))?;
                found.extend(page);
                token = next_token;
                if token.is_none() {
                    return Ok(found);
                }
            }
        })
    }

    /// Lists the names of the folders that are directly in a folder.
    pub(crate) async fn folders(&self, bucket: &str, folder: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut token = None;
        loop {
            let (page, next_token) = request!(self.list_folders(bucket, folder, token))
                .await
                .map_err(|failure| object_error(failure, "list", bucket, folder))?;
            for prefix in &page {
                if let Some(relative_path) = prefix.strip_prefix(folder)
                    && let Some(name) = relative_path.strip_suffix('/')
                {
                    names.push(name.to_owned());
                }
            }
            token = next_token;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    /// Lists one page of the versions below a prefix, starting after the version `after`.
    async fn list_versions(&self, bucket: &str, prefix: &str, after: Option<Version>) -> Result<VersionPage> {
        let page = request!(self.list_versions(bucket, prefix, after)).await;
        page.map_err(|failure| bucket_error(failure, &format!("list versions of `{prefix}`"), bucket))
    }

    /// Lists the keys below a prefix whose current version is a delete marker.
    pub async fn list_deleted(&self, bucket: &str, prefix: &str) -> Result<Vec<String>> {
        let mut after = None;
        let mut found = Vec::new();
        loop {
            let page = self.list_versions(bucket, prefix, after).await?;
            for ((key, _version_id), is_current) in page.markers {
                if is_current {
                    found.push(key);
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(found);
            }
        }
    }

    /// Calls `visit` for every version of the objects below a prefix, including deleted objects. The versions of a key
    /// are consecutive, the newest first (AWS SDK documentation, `ListObjectVersions`). They are not collected, because
    /// there may be hundreds of thousands.
    pub async fn all_versions(
        &self,
        bucket: &str,
        prefix: &str,
        mut visit: impl FnMut(StoredObject),
    ) -> Result<()> {
        let mut after = None;
        loop {
            let page = self.list_versions(bucket, prefix, after).await?;
            page.versions.into_iter().for_each(&mut visit);
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Permanently removes single versions of objects, given as keys and ids.
    pub async fn remove_versions(&self, bucket: &str, versions: &[(String, String)]) -> Result<()> {
        for page in versions.chunks(MAX_KEYS_PER_DELETE) {
            let to_delete = page.iter().map(|(key, version)| (key.clone(), Some(version.clone())));
            self.delete_versions(bucket, "", to_delete.collect()).await?;
        }
        Ok(())
    }

    /// Deletes objects of a bucket without versioning. Unlike `delete_matching`, this has no condition.
    pub async fn remove_objects(&self, bucket: &str, keys: &[&str]) -> Result<()> {
        for page in keys.chunks(MAX_KEYS_PER_DELETE) {
            let to_delete = page.iter().map(|key| ((*key).to_owned(), None));
            self.delete_versions(bucket, "", to_delete.collect()).await?;
        }
        Ok(())
    }

    /// Permanently removes all versions and delete markers below a prefix, so that old documents do not pile up
    /// (requirement L10). `keep_current` keeps the current version of each object that exists.
    pub fn purge<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        keep_current: bool,
    ) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            let mut after = None;
            loop {
                let page = self.list_versions(bucket, prefix, after).await?;
                let mut to_delete = Vec::new();
                for object in page.versions {
                    let is_kept = keep_current && object.current;
                    if !is_kept {
                        to_delete.push((object.key, object.version));
                    }
                }
                to_delete.extend(page.markers.into_iter().map(|(marker, _is_current)| marker));

                self.delete_versions(bucket, prefix, to_delete).await?;
                after = page.next;
                if after.is_none() {
                    return Ok(());
                }
            }
        })
    }

    /// Deletes up to 1,000 versions, which is one page of a listing. `prefix` is used only in the error message.
    async fn delete_versions(&self, bucket: &str, prefix: &str, to_delete: Vec<Version>) -> Result<()> {
        if to_delete.is_empty() {
            return Ok(());
        }
        match request!(self.delete_all(bucket, to_delete)).await {
            Ok(None) => Ok(()),
            Ok(Some((key, why))) => {
                let message =
                    format!("could not delete a version of `{key}` in the bucket `{bucket}`: {why}");
                let hint = "remove what denies `s3:DeleteObjectVersion` to cdkd, such as a bucket policy or an object lock, and try again";
                Err(Error::new(Code::AccessDenied, message).hint(hint))
            }
            Err(failure) => Err(bucket_error(failure, &format!("delete versions of `{prefix}`"), bucket)),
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

fn object_error(failure: Failure, verb: &str, bucket: &str, key: &str) -> Error {
    bucket_error(failure, &format!("{verb} `{key}` of bucket `{bucket}`"), bucket)
}

fn bucket_error(failure: Failure, doing: &str, bucket: &str) -> Error {
    let is_404_without_code = failure.status == Some(404) && failure.code.is_empty();
    if failure.code == "NoSuchBucket" || is_404_without_code {
        return Error::new(Code::BucketUnavailable, format!("could not {doing}: the bucket does not exist"))
            .hint(missing_bucket_hint(bucket))
            .detail("bucket", bucket);
    }
    if failure.status == Some(403) {
        return Error::new(Code::BucketUnavailable, format!("could not {doing}: S3 denied access"))
            .hint(format!("check that the bucket `{bucket}` belongs to this account, and that its policy and its KMS key \
                allow cdkd's IAM roles"))
            .detail("bucket", bucket);
    }
    failure.into_error(doing)
}
