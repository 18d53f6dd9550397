//! S3 with conditional writes. Only the state bucket has versions.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use cdkd_aws::store::s3::{ObjectApi, Range, Read, Response, Version, VersionPage};
use cdkd_aws::store::{Condition, Listed, Object};
use cdkd_core::digest::Digest;
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::timestamp::Timestamp;
use cdkd_http::Failure;

use super::faults::{self, Target, failure};
use super::{RUNS_BUCKET, SECRET, STATE_BUCKET, account};
use crate::runtime;

/// A version of an object. A delete marker has no content.
struct Stored {
    id: u64,
    content: Option<Object>,
}

#[derive(Default)]
pub struct Buckets {
    /// The versions of each object, the newest last, by bucket and key.
    objects: BTreeMap<String, BTreeMap<String, Vec<Stored>>>,
    versions: u64,
}

fn listed(key: &str, object: &Object) -> Listed {
    let Object { etag, body, last_modified, .. } = object;
    Listed { key: key.to_owned(), etag: etag.clone(), size: body.len() as u64, modified: *last_modified }
}

fn no_such_key() -> Failure {
    failure(404, "NoSuchKey", "The specified key does not exist.")
}

fn precondition_failed() -> Failure {
    failure(412, "PreconditionFailed", "At least one of the pre-conditions you specified did not hold")
}

impl Buckets {
    fn below<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Vec<Stored>)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let objects =
            self.objects.get(bucket).into_iter().flat_map(move |objects| objects.range::<str, _>(from));
        objects.take_while(move |(key, _)| key.starts_with(prefix))
    }

    pub fn current(&self, bucket: &str, key: &str) -> Option<&Object> {
        self.objects.get(bucket)?.get(key)?.last()?.content.as_ref()
    }

    /// Returns the current objects below a prefix, with their keys.
    pub fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Object)> {
        self.below(bucket, prefix)
            .filter_map(|(key, versions)| Some((key.as_str(), versions.last()?.content.as_ref()?)))
    }

    /// Returns all versions below a prefix, with their keys.
    pub fn all_versions<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Object)> {
        self.below(bucket, prefix).flat_map(|(key, all)| {
            all.iter().filter_map(|stored| Some((key.as_str(), stored.content.as_ref()?)))
        })
    }

    /// Writes an object, and returns its `ETag`. As in S3, the same content has the same one.
    pub fn write(&mut self, bucket: &str, key: &str, body: Vec<u8>, nonce: Option<&str>) -> String {
        let etag = format!("\"{}\"", &Digest::compute(&body).to_string()[..32]);
        let object = Object {
            etag: etag.clone(),
            last_modified: Timestamp::from_millis(runtime::now() / 1000 * 1000),
            nonce: nonce.map(str::to_owned),
            version: (bucket == STATE_BUCKET).then(|| (self.versions + 1).to_string()),
            body,
        };
        self.push(bucket, key, Some(object));
        etag
    }

    fn push(&mut self, bucket: &str, key: &str, content: Option<Object>) {
        self.versions += 1;
        let versions = self.objects.entry(bucket.to_owned()).or_default().entry(key.to_owned()).or_default();
        if bucket != STATE_BUCKET {
            versions.clear();
        }
        if bucket == STATE_BUCKET || content.is_some() {
            versions.push(Stored { id: self.versions, content });
        }
    }

    /// Applies the lifecycle rule of the runs bucket for the responses of handlers (`infra/template.yaml`).
    pub fn expire_responses(&mut self) {
        let now = Timestamp::from_millis(runtime::now());
        let is_old = |object: &Object| now.since(object.last_modified) >= Duration::from_hours(24);

        let old = self.list(RUNS_BUCKET, "answers/").filter(|(_, object)| is_old(object));
        let keys: Vec<String> = old.map(|(key, _)| key.to_owned()).collect();
        for key in keys {
            self.push(RUNS_BUCKET, &key, None);
        }
    }

    pub fn delete(&mut self, bucket: &str, doomed: &Version) {
        let (key, version) = doomed;
        let Some(version) = version else { return self.push(bucket, key, None) };
        if let Some(versions) = self.objects.get_mut(bucket).and_then(|objects| objects.get_mut(key)) {
            versions.retain(|stored| version != "null" && stored.id.to_string() != *version);
        }
    }

    pub fn read(&self, bucket: &str, key: &str, read: Read<'_>) -> Result<(Object, u64), Failure> {
        let found = match read.version.filter(|version| *version != "null") {
            None => self.current(bucket, key),
            version => self
                .all_versions(bucket, key)
                .find(|(found, object)| *found == key && object.version.as_deref() == version)
                .map(|(_, object)| object),
        };
        let mut object = found.ok_or_else(no_such_key)?.clone();
        if read.if_match.is_some_and(|etag| etag != object.etag) {
            return Err(precondition_failed());
        }
        if read.if_none_match == Some(&object.etag) {
            return Err(failure(304, "", ""));
        }
        let size = object.body.len() as u64;
        let (offset, length) = match read.range {
            None => return Ok((object, size)),
            Some(Range::From { offset, length }) => (offset, length),
            Some(Range::Last(length)) => (size.saturating_sub(length), length),
        };
        if offset >= size {
            return Err(failure(416, "InvalidRange", "The requested range is not satisfiable"));
        }
        let count = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        object.body = object.body.into_iter().skip(count(offset)).take(count(length)).collect();
        Ok((object, size))
    }

    fn check(&self, bucket: &str, key: &str, condition: Condition<'_>) -> Result<(), Failure> {
        match (condition, self.current(bucket, key)) {
            (Condition::Absent, Some(_)) => Err(precondition_failed()),
            (Condition::Matches(_), None) => Err(no_such_key()),
            (Condition::Matches(etag), Some(found)) if found.etag != etag => Err(precondition_failed()),
            _ => Ok(()),
        }
    }

    fn page_of_versions(&self, bucket: &str, prefix: &str) -> VersionPage {
        let mut page = VersionPage::default();
        for (key, versions) in self.below(bucket, prefix) {
            for (age, stored) in versions.iter().rev().enumerate() {
                let Some(object) = &stored.content else {
                    page.markers.push(((key.clone(), Some(stored.id.to_string())), age == 0));
                    continue;
                };
                let Listed { key, etag, size, modified } = listed(key, object);
                let version = Some(object.version.clone().unwrap_or_else(|| "null".to_owned()));
                let current = age == 0;
                page.versions.push(StoredObject {
                    key,
                    version,
                    etag,
                    size,
                    modified,
                    current,
                    known: false,
                });
            }
        }
        page
    }
}

/// The buckets as the store of a function sees them.
pub struct Api;

fn request<'a, T: 'a>(
    verb: &'static str,
    target: Target,
    key: &'a str,
    effect: impl FnOnce(&mut Buckets) -> Result<T, Failure> + 'a,
) -> Response<'a, T> {
    Box::pin(async move {
        let account = account();
        let target =
            if target == Target::Write && key.ends_with("/state.json") { Target::Record } else { target };
        let effect = || {
            if target == Target::Record {
                account.tell(|| format!("    {verb} {key}"));
            }
            effect(&mut account.s3.borrow_mut())
        };
        faults::serve(account.lambda.caller().as_deref(), target, || format!("{verb} {key}"), effect).await
    })
}

impl ObjectApi for Api {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str, read: Read<'a>) -> Response<'a, (Object, u64)> {
        request("get", Target::Read, key, move |s3| s3.read(bucket, key, read))
    }

    fn head<'a>(&'a self, bucket: &'a str, key: &'a str) -> Response<'a, Listed> {
        request("head", Target::Read, key, move |s3| {
            s3.current(bucket, key)
                .map(|object| listed(key, object))
                .ok_or_else(|| failure(404, "NotFound", ""))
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
        request("put", Target::Write, key, move |s3| {
            s3.check(bucket, key, condition)?;
            account().look_for(&[SECRET], &body, || format!("s3://{bucket}/{key}"));
            let etag = s3.write(bucket, key, body, Some(nonce));
            // The SDK repeats a write whose response was lost, and then the condition fails.
            if fastrand::u8(..) == 0 {
                s3.check(bucket, key, condition)?;
            }
            Ok(etag)
        })
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, etag: &'a str) -> Response<'a, ()> {
        request("delete", Target::Write, key, move |s3| {
            s3.check(bucket, key, Condition::Matches(etag))?;
            s3.push(bucket, key, None);
            Ok(())
        })
    }

    fn delete_all<'a>(
        &'a self,
        bucket: &'a str,
        doomed: Vec<Version>,
    ) -> Response<'a, Option<(String, String)>> {
        request("delete versions in", Target::Write, bucket, move |s3| {
            for version in &doomed {
                s3.delete(bucket, version);
            }
            Ok(None)
        })
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        most: Option<i32>,
        token: Option<String>,
    ) -> Response<'a, (Vec<Listed>, Option<String>)> {
        request("list", Target::Read, prefix, move |s3| {
            let most = most.and_then(|most| usize::try_from(most).ok()).unwrap_or(1000);
            let mut rest = s3
                .list(bucket, prefix)
                .skip_while(|(key, _)| token.as_deref().is_some_and(|from| *key < from));
            let page = rest.by_ref().take(most).map(|(key, object)| listed(key, object)).collect();
            Ok((page, rest.next().map(|(key, _)| key.to_owned())))
        })
    }

    fn list_folders<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        _token: Option<String>,
    ) -> Response<'a, (Vec<String>, Option<String>)> {
        request("list folders of", Target::Read, prefix, move |s3| {
            let folder =
                |key: &str| Some(format!("{prefix}{}/", key.strip_prefix(prefix)?.split_once('/')?.0));
            let mut folders: Vec<String> =
                s3.list(bucket, prefix).filter_map(|(key, _)| folder(key)).collect();
            folders.dedup();
            Ok((folders, None))
        })
    }

    fn list_versions<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        _after: Option<Version>,
    ) -> Response<'a, VersionPage> {
        request("list versions of", Target::Read, prefix, move |s3| Ok(s3.page_of_versions(bucket, prefix)))
    }
}
