//! Reads the deployed stacks from the state bucket.
//!
//! Each stack and each nested stack has a *state record*, `PREFIX/STACK/REGION/state.json`, which lists its resources and outputs. The
//! bucket also holds the locks, and the *revisions*: the templates and settings from which stacks were deployed.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::assets::marker::{self, Marker};
use cdkd_core::assets::own_storage;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::revision::lost::without_state_bucket;
use cdkd_core::revision::{Revision, RevisionSource, history};
use cdkd_core::state::Record;
use cdkd_core::state::tree::NESTED;
use cdkd_core::{Code, NextCommand};
use cdkd_http::Failure;
use futures::{StreamExt as _, stream};

use crate::Client;
use crate::error::{Error, Result};

/// How many records are read at a time.
pub(crate) const CONCURRENT_READS: usize = 16;

/// A deployed root stack. Nested stacks are not listed separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeployedStack {
    pub key: RecordKey,
    pub state: StackState,
    /// When the record was written last, in seconds since 1970.
    pub changed: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StackState {
    Deployed,
    /// A deploy has failed, and none has changed the stack since.
    DeployFailed,
    /// A run or another tool works on the stack.
    Locked,
}

impl StackState {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Deployed => "deployed",
            Self::DeployFailed => "last deploy failed",
            Self::Locked => "in work",
        }
    }
}

/// The stacks and resources that are due to be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endings {
    /// The stacks whose destroy has begun to delete resources, and has not finished.
    pub partly_destroyed: BTreeSet<RecordKey>,
    /// When stacks expire, in seconds since 1970.
    pub expiring: BTreeMap<RecordKey, i64>,
    /// The addresses of the resources that a deploy has yet to delete, by root stack.
    pub pending_deletes: BTreeMap<RecordKey, BTreeSet<String>>,
}

/// Collects the [`Endings`] record by record. It names a resource by its root stack and its address in that stack.
#[derive(Default)]
struct EndingsCollector {
    endings: Endings,
    resources_in_records: BTreeSet<(RecordKey, ResourceAddress)>,
    /// The resources that the deployed templates no longer have. A record's list of them may be out of date, so only
    /// those that are still in `resources_in_records` count.
    dropped_from_templates: BTreeSet<(RecordKey, ResourceAddress)>,
    /// The resources that the records themselves show as waiting for a delete, or whose delete has failed.
    pending_deletes: Vec<(RecordKey, ResourceAddress)>,
}

impl EndingsCollector {
    fn add_record(&mut self, key: &RecordKey, record: &Record) {
        if let Some(milliseconds) = record.deploy().and_then(|deploy| deploy.expires_at) {
            self.endings.expiring.insert(key.clone(), milliseconds / 1000);
        }
        if record.is_being_destroyed() {
            self.endings.partly_destroyed.insert(key.clone());
        }

        let root = root_stack_of(key);
        let nested_path = StackPath::below(&root, key).unwrap_or_default();
        for address in record.addresses() {
            self.resources_in_records.insert((root.clone(), nested_path.join(address)));
        }
        for address in &record.deploy().unwrap_or_default().left_over {
            self.dropped_from_templates.insert((root.clone(), nested_path.join(address)));
        }

        // A resource that has moved to another stack is only removed from the record, and is not deleted.
        let pending = record.pending_resources().filter(|(_, state)| state.destination().is_none());
        let failed_deletes = record.resource_states().filter(|(_, state)| state.failed_delete().is_some());
        for (address, _) in pending.chain(failed_deletes) {
            self.pending_deletes.push((root.clone(), nested_path.join(address)));
        }
    }

    fn into_endings(self) -> Endings {
        let mut endings = self.endings;
        let dropped_but_not_deleted =
            self.dropped_from_templates.intersection(&self.resources_in_records).cloned();
        for (root, address) in dropped_but_not_deleted.chain(self.pending_deletes) {
            endings.pending_deletes.entry(root).or_default().insert(address.into());
        }
        endings
    }
}

/// The bucket and the prefix of the state records, with a client for the bucket's region.
pub(crate) struct StateStorage {
    pub s3: aws_sdk_s3::Client,
    pub bucket: String,
    pub prefix: String,
}

impl Client {
    /// Returns a client for the region of the state bucket, that bucket, and the key of a record in it.
    ///
    /// # Errors
    /// Fails if cdkd is not installed.
    pub async fn locate_record(&self, key: &RecordKey) -> Result<(aws_sdk_s3::Client, String, String)> {
        let StateStorage { s3, bucket, prefix } = self.state_storage().await?;
        Ok((s3, bucket, key.state(&prefix)))
    }

    /// Returns all deployed stacks, sorted by name and region.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn stacks(&self) -> Result<Vec<DeployedStack>> {
        let storage = self.state_storage().await?;
        let record_write_times = self.list_write_times(&storage, &format!("{}/", storage.prefix)).await?;
        let template_write_times =
            self.list_write_times(&storage, &format!("cdkd-templates/{}/", storage.prefix)).await?;
        Ok(stacks_from_object_keys(&storage.prefix, &record_write_times, &template_write_times))
    }

    /// Returns the deployed stacks that have no record under `prefix` in `bucket`. cdkd would not find these stacks if
    /// it used that location for its state. An unreadable bucket is treated as empty.
    ///
    /// # Errors
    /// Fails as [`Client::stacks`].
    pub async fn stacks_missing_at(&self, bucket: &str, prefix: &str) -> Result<Vec<RecordKey>> {
        let mut objects_at_location = BTreeMap::new();
        if let Ok(storage) = self.storage_at(bucket.to_owned(), prefix.to_owned()).await {
            objects_at_location =
                self.list_write_times(&storage, &format!("{prefix}/")).await.unwrap_or_default();
        }

        let keys = self.stacks().await?.into_iter().map(|stack| stack.key);
        Ok(keys.filter(|key| !objects_at_location.contains_key(&key.state(prefix))).collect())
    }

    /// Takes stacks that [`Client::stacks`] does not list, and returns those that really do not exist. An unlisted stack does exist if it
    /// has stored templates and has only lost its record, or if its record is at `PREFIX/STACK/state.json`, as in schema version 1.
    ///
    /// # Errors
    /// Fails as [`Client::stacks`].
    pub async fn without_any_record(&self, unlisted: Vec<RecordKey>) -> Result<Vec<RecordKey>> {
        if unlisted.is_empty() {
            return Ok(unlisted);
        }
        let storage = self.state_storage().await?;

        let mut missing = Vec::new();
        for key in unlisted {
            let stored_templates = self.list_write_times(&storage, &key.templates(&storage.prefix)).await?;
            let records_of_version_1 =
                self.list_write_times(&storage, &key.legacy_state(&storage.prefix)).await?;
            if stored_templates.is_empty() && records_of_version_1.is_empty() {
                missing.push(key);
            }
        }
        Ok(missing)
    }

    /// Finds a deployed stack. `region` is needed if the name is deployed in several. With a region, the stack is not checked to exist.
    ///
    /// # Errors
    /// Fails with `StackNotFound` or `AmbiguousStack`.
    pub async fn find_stack(&self, name: &str, region: Option<&str>) -> Result<RecordKey> {
        if let Some(region) = region {
            return Ok(RecordKey::parse(name, region)?);
        }
        let storage = self.state_storage().await?;
        let found = self.list_write_times(&storage, &format!("{}/{name}/", storage.prefix)).await?;
        let found: Vec<RecordKey> = stacks_from_object_keys(&storage.prefix, &found, &BTreeMap::new())
            .into_iter()
            .map(|stack| stack.key)
            .collect();
        match found.as_slice() {
            [one] => Ok(one.clone()),
            [] => Err(not_found(format!("no stack `{name}` is deployed"))),
            several => {
                let regions: Vec<&str> = several.iter().map(|key| key.region.as_str()).collect();
                let message = format!("`{name}` is deployed in {}", regions.join(", "));
                Err(Error::with_code(Code::AmbiguousStack, message).hint("add `--region`"))
            }
        }
    }

    /// Returns the image repository of a region, if its asset storage is set up.
    ///
    /// # Errors
    /// Fails if the marker cannot be read.
    pub async fn asset_repository(&self, region: &Region) -> Result<Option<String>> {
        Ok(self.asset_storage(region).await?.map(|storage| storage.repository))
    }

    /// Returns the asset bucket and the image repository of a region, from the marker that `cdkd-bootstrap` writes to the state bucket.
    ///
    /// # Errors
    /// Fails if the marker cannot be read.
    pub async fn asset_storage(&self, region: &Region) -> Result<Option<cdkd_core::assets::table::Storage>> {
        let storage = self.state_storage().await?;
        let body = self.object_of(&storage.s3, &storage.bucket, &marker::key(region)).await?;
        let Some(body) = body else { return Ok(None) };
        Ok(Some(Marker::parse(&body, region)?.storage))
    }

    /// Reads the record of a stack.
    ///
    /// # Errors
    /// Fails with `StackNotFound` if there is none.
    pub async fn record(&self, key: &RecordKey) -> Result<Record> {
        let storage = self.state_storage().await?;
        let body = self.object_of(&storage.s3, &storage.bucket, &key.state(&storage.prefix)).await?;
        let body = body.ok_or_else(|| not_found(format!("{key} is not deployed")))?;
        Ok(Record::parse(&body, key)?)
    }

    /// Reads the template with which a stack or a nested stack was deployed last. Returns `None` if another tool has deployed it.
    ///
    /// # Errors
    /// Fails if the state bucket refuses it.
    pub async fn deployed_template(&self, key: &RecordKey) -> Result<Option<Vec<u8>>> {
        let root = root_stack_of(key);
        let records = match self.records(&root).await {
            Err(error) if error.is(Code::UnsupportedStateVersion) => return Ok(None),
            records => records?,
        };
        let Ok(mut revision) = self.revision_of(&root, &records).await? else { return Ok(None) };

        let nested_path = StackPath::below(&root, key).unwrap_or_default();
        Ok(revision.templates.remove(&nested_path).map(|template| format!("{template:#}").into_bytes()))
    }

    /// Reads the records of a stack and its nested stacks, by path. There are none if the stack is not deployed.
    ///
    /// # Errors
    /// Fails if one of them cannot be read.
    pub async fn records(&self, root: &RecordKey) -> Result<BTreeMap<StackPath, Record>> {
        let mut records = BTreeMap::new();
        let mut paths_to_read = vec![StackPath::ROOT];
        while let Some(path) = paths_to_read.pop() {
            let record = match self.record(&path.record_key(root)).await {
                Err(error) if path.is_root() && error.is(Code::StackNotFound) => break,
                record => record?,
            };
            let nested = record.resource_states().filter(|(_, state)| state.type_name() == NESTED);
            paths_to_read.extend(nested.map(|(logical_id, _)| path.child(logical_id)));
            records.insert(path, record);
        }
        Ok(records)
    }

    /// Whether a stack has a journal, which means that a run has made changes that may not be in the record yet.
    pub(crate) async fn has_journal(&self, key: &RecordKey) -> Result<bool> {
        let storage = self.state_storage().await?;
        Ok(!self.list_write_times(&storage, &key.journal(&storage.prefix)).await?.is_empty())
    }

    /// Reads the revision that belongs to these records. The outer error means that S3 could not be read. The inner one
    /// says why the records have no usable revision, as after a deploy by another tool.
    pub(crate) async fn revision_of(
        &self,
        root: &RecordKey,
        records: &BTreeMap<StackPath, Record>,
    ) -> Result<cdkd_core::Result<Revision>> {
        let storage = self.state_storage().await?;
        let mut objects = BTreeMap::new();
        let source = RevisionSource::from_records(root, &storage.prefix, records.iter());
        for object_key in source.object_keys() {
            if let Some(body) = self.listed_object(&storage, &object_key).await? {
                objects.insert(object_key, body);
            }
        }
        Ok(source.read(&objects))
    }

    /// Returns the custom buckets and repositories from which deployed stacks take their assets. `log` gets a line for each record that is
    /// not JSON.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn own_asset_storage(&self, log: &dyn Fn(&str)) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        self.each_record(|object_key, _, body| match serde_json::from_slice(body) {
            Ok(record) => names.extend(own_storage::in_record(&record, &self.account)),
            Err(_) => log(&format!(
                "The state file `{object_key}` is not JSON, so cdkd cannot tell which asset bucket and \
                 repository its stack uses. The upgrade continues. If that stack publishes assets to a \
                 custom bucket or repository, name it with `--parameter AssetStorage=…`; otherwise the \
                 upgrade needs nothing more."
            )),
        })
        .await?;
        Ok(names)
    }

    /// Returns the stacks whose destroy has begun to delete, and has not ended.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn partly_destroyed(&self) -> Result<BTreeSet<RecordKey>> {
        Ok(self.endings().await?.partly_destroyed)
    }

    /// Returns the incomplete destroys, the expiry dates and the pending deletes of all stacks.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn endings(&self) -> Result<Endings> {
        let mut collector = EndingsCollector::default();
        self.each_record(|_, key, body| {
            if let Some(key) = key
                && let Ok(record) = Record::parse(body, &key)
            {
                collector.add_record(&key, &record);
            }
        })
        .await?;
        Ok(collector.into_endings())
    }

    /// Reads all state records. `visit` gets the object key, the stack if the key is well-formed, and the body.
    pub(crate) async fn each_record(
        &self,
        mut visit: impl FnMut(&str, Option<RecordKey>, &[u8]),
    ) -> Result<()> {
        let storage = &self.state_storage().await?;
        let objects = self.list_write_times(storage, &format!("{}/", storage.prefix)).await?;
        let read = |object_key| async move { (object_key, self.listed_object(storage, object_key).await) };
        let object_keys =
            objects.keys().map(String::as_str).filter(|object_key| object_key.ends_with("/state.json"));
        let mut records = stream::iter(object_keys).map(read).buffered(CONCURRENT_READS);
        while let Some((object_key, body)) = records.next().await {
            if let Some(body) = body? {
                visit(object_key, stack_of(&storage.prefix, object_key), &body);
            }
        }
        Ok(())
    }

    /// Reads an object of the state bucket, or returns `None` if it does not exist. S3 may list a new object that it
    /// does not find yet (requirement L17). So after a miss, this lists the key, and reads once more if it is there.
    pub(crate) async fn listed_object(&self, storage: &StateStorage, key: &str) -> Result<Option<Vec<u8>>> {
        let read = || self.object_of(&storage.s3, &storage.bucket, key);
        match read().await? {
            None if self.list_write_times(storage, key).await?.contains_key(key) => read().await,
            found => Ok(found),
        }
    }

    /// Lists the objects below a prefix, each with the time of its last write in seconds since 1970.
    pub(crate) async fn list_write_times(
        &self,
        storage: &StateStorage,
        prefix: &str,
    ) -> Result<BTreeMap<String, i64>> {
        let list = storage.s3.list_objects_v2().bucket(&storage.bucket).prefix(prefix);
        let mut pages = list.expected_bucket_owner(&self.account).into_paginator().send();
        let mut times = BTreeMap::new();
        while let Some(page) = pages.next().await {
            let page =
                page.map_err(|error| Error::from_sdk(&error, &format!("list `{}`", storage.bucket)))?;
            for object in page.contents.unwrap_or_default() {
                let Some(key) = object.key else { continue };
                times.insert(key, object.last_modified.map_or(0, |time| time.secs()));
            }
        }
        Ok(times)
    }

    pub(crate) async fn state_storage(&self) -> Result<StateStorage> {
        let installation = self.installation().await?.ok_or_else(|| self.not_installed())?;
        let bucket = installation.outputs.get("StateBucket").cloned().unwrap_or_default();
        let prefix = installation.parameters.get("StatePrefix").cloned().unwrap_or_default();
        self.storage_at(bucket, prefix).await
    }

    async fn storage_at(&self, bucket: String, prefix: String) -> Result<StateStorage> {
        let region = self.region_of(&bucket).await?;
        let config = self.config.to_builder().region(aws_config::Region::new(region.to_string())).build();
        Ok(StateStorage { s3: aws_sdk_s3::Client::new(&config), bucket, prefix })
    }

    /// Returns the region of a bucket. The state bucket may be in another region than the installation.
    async fn region_of(&self, bucket: &str) -> Result<Region> {
        let head = self.s3.head_bucket().bucket(bucket).expected_bucket_owner(&self.account).send().await;
        let reported = match &head {
            Ok(response) => response.bucket_region().map(str::to_owned),
            // S3 answers requests to another region with 301, and names the region.
            Err(error) => {
                let headers = error.raw_response().map(aws_smithy_runtime_api::http::Response::headers);
                headers.and_then(|headers| headers.get("x-amz-bucket-region")).map(str::to_owned)
            }
        };
        if let Some(region) = reported.and_then(|region| region.parse::<Region>().ok()) {
            return Ok(region);
        }
        let Err(error) = head else { return Ok(self.region.clone()) };

        let failure = Failure::from_sdk(&error);
        if failure.status == Some(404) {
            let message = format!("the state bucket `{bucket}` does not exist");
            return Err(Error::new(&failure.code, message).hint(without_state_bucket()));
        }
        Err(Error::from_sdk(&error, &format!("look for the state bucket `{bucket}`")))
    }
}

fn not_found(message: String) -> Error {
    Error::with_code(Code::StackNotFound, message).hint(format!("{} lists all stacks", NextCommand::status()))
}

/// Returns the stack to which the object key of a record or a lock belongs. During its first deploy, a stack may have only a lock.
fn stack_of(prefix: &str, object_key: &str) -> Option<RecordKey> {
    let below_prefix = object_key.strip_prefix(prefix)?.strip_prefix('/')?;
    let segments: Vec<&str> = below_prefix.split('/').collect();
    match segments.as_slice() {
        [stack, region, "state.json" | "lock.json"] => RecordKey::parse(stack, region).ok(),
        _ => None,
    }
}

/// Derives the stacks and their states from the listings of records, locks and templates, without reading any object.
fn stacks_from_object_keys(
    prefix: &str,
    record_write_times: &BTreeMap<String, i64>,
    template_write_times: &BTreeMap<String, i64>,
) -> Vec<DeployedStack> {
    let keys = record_write_times.keys().filter_map(|object_key| stack_of(prefix, object_key));
    let root_stacks: BTreeSet<RecordKey> = keys.filter(|key| key.stack.parent().is_none()).collect();
    let histories = history::from_object_keys(template_write_times.keys().map(String::as_str), prefix);

    let mut stacks = Vec::new();
    for key in root_stacks {
        let record_written_at = record_write_times.get(&key.state(prefix));
        let lock_written_at = record_write_times.get(&key.lock(prefix));
        let changed = record_written_at.or(lock_written_at).copied().unwrap_or_default();

        // A failed deploy writes a failure marker, which the next successful one deletes. Earlier versions of cdkd write neither that nor
        // a history, but store the template of a failed deploy as `attempted.json`. It counts unless it is older than the record.
        let attempted_at = if histories.contains_key(&key) {
            None
        } else {
            template_write_times.get(&key.attempted_template(prefix))
        };
        let has_failed = template_write_times.contains_key(&history::failure_marker(&key, prefix))
            || attempted_at.is_some_and(|attempted_at| *attempted_at >= changed);

        let state = if lock_written_at.is_some() {
            StackState::Locked
        } else if has_failed {
            StackState::DeployFailed
        } else {
            StackState::Deployed
        };
        stacks.push(DeployedStack { key, state, changed });
    }
    stacks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_tells_which_stacks_are_deployed() {
        let times =
            |keys: &[(&str, i64)]| keys.iter().map(|(key, time)| ((*key).to_owned(), *time)).collect();
        let records = times(&[
            ("a/b/Net/eu-west-1/state.json", 5),
            ("a/b/Net/us-east-1/lock.json", 9),
            ("a/b/Net/us-east-1/state.json", 5),
            ("a/b/Web/eu-west-1/state.json", 5),
            ("a/b/Web~Child/eu-west-1/state.json", 5),
            ("a/b/_index/eu-west-1/exports.json", 5),
            ("a/b/New/eu-west-1/lock.json", 5),
            ("a/b/Mended/eu-west-1/state.json", 5),
            ("a/b/Scrubbed/eu-west-1/state.json", 9),
        ]);
        let templates = times(&[
            ("cdkd-templates/a/b/Net/eu-west-1/attempted.json", 4),
            ("cdkd-templates/a/b/Web/eu-west-1/attempted.json", 6),
            ("cdkd-templates/a/b/Mended/eu-west-1/attempted.json", 5),
            ("cdkd-templates/a/b/Mended/eu-west-1/history/0000000005000~deploy~new~run.json", 5),
            ("cdkd-templates/a/b/Scrubbed/eu-west-1/attempted.json", 6),
            ("cdkd-templates/a/b/Scrubbed/eu-west-1/history/failed.json", 6),
        ]);
        let told = stacks_from_object_keys("a/b", &records, &templates);
        let told: Vec<String> =
            told.iter().map(|stack| format!("{} {}", stack.key, stack.state.name())).collect();
        assert_eq!(
            told,
            [
                "Mended (eu-west-1) deployed",
                "Net (eu-west-1) deployed",
                "Net (us-east-1) in work",
                "New (eu-west-1) in work",
                "Scrubbed (eu-west-1) last deploy failed",
                "Web (eu-west-1) last deploy failed",
            ]
        );
    }
}
