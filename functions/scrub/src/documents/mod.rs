//! Reads the stored documents of stacks and runs, and collects the secrets that they *mention* through dynamic
//! references. The scrub then searches the documents for the values of exactly these secrets.
//!
//! A stack may also contain the secrets of its *producers*, the stacks from which it imports. For example, `Db` exports
//! a password and `Api` imports it. Only the template of `Db` has the reference, but the record of `Api` may have the
//! value. So the documents of producers are read too. `Db` may itself be examined in this batch, and a cache saves its
//! second read.
//!
//! A *unit* is all objects of one stack or run, and a *batch* is the units that are examined together. An object is
//! *known* if an earlier scrub found it clean. The *recent* objects of a unit are the objects of the current deploy,
//! and as many others as fit into a size limit. The search itself is in `unit.rs`.
//!
//! Start with `Documents`. The parts are:
//!
//! - `mentions` collects what documents say about secrets.
//! - `damaged_record` explains a record that cannot be parsed.

mod damaged_record;
mod mentions;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_aws::Invocation;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::Run;
use cdkd_core::scrub::backlog::Division;
use cdkd_core::scrub::clean::SecretVersions;
use cdkd_core::scrub::inventory::{Owner, StoredObject, Unit, objects_of_earlier_deploys};
use cdkd_core::{Error, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::OnceCell;

pub(crate) use self::damaged_record::damaged_record_error;
pub(crate) use self::mentions::Mentions;
use self::mentions::with_region;
use crate::repair::repair_exposed_credentials;

/// How many objects of one stack are read at the same time.
const OBJECTS_AT_ONCE: usize = 16;
/// How many bytes of producers' documents are cached when a consumer reads them before the producers are examined.
const MAX_BYTES_READ_AHEAD: u64 = 8_000_000;

/// An object with its content.
pub(crate) type Body = (StoredObject, Vec<u8>);

/// What was read of a stack.
struct ReadStack {
    /// The contents of the stack's recent objects that are not known. They wait here until the stack itself is
    /// examined, and that examination takes them out to free the memory. This is `None` from then on. It is also `None`
    /// if `read_deployed` has read the stack, which keeps no contents.
    bodies: RefCell<Option<Vec<Body>>>,
    mentions: Mentions,
    /// Whether the stack has any document. `stack_may_exist` returns this.
    exists: bool,
}

/// Reads the documents for one batch.
///
/// A stack is read for one of two reasons, and both share `read_cache`:
///
/// - It is examined itself. `read_new_objects` then calls `read_and_repair_stack`.
/// - It is a producer. `read_producer` then calls `read_and_repair_stack` too, or else `read_deployed`, which keeps no
///   contents.
pub(crate) struct Documents<'d> {
    invocation: &'d Invocation,
    run: &'d Run,
    /// The units of the batch by their stacks.
    units_by_stack: BTreeMap<&'d RecordKey, &'d Unit>,
    /// What has been read of each stack. If several consumers ask for one producer at once, the `OnceCell` lets them
    /// share one read. The `Rc` around it lets them await that read without keeping the map borrowed.
    read_cache: RefCell<BTreeMap<RecordKey, Rc<OnceCell<Rc<ReadStack>>>>>,
    /// How many bytes of producers have been cached so far. See `MAX_BYTES_READ_AHEAD`.
    bytes_read_ahead: Cell<u64>,
}

impl<'d> Documents<'d> {
    pub fn new(invocation: &'d Invocation, run: &'d Run, units: &'d [Unit]) -> Self {
        let mut units_by_stack = BTreeMap::new();
        for unit in units {
            if let Owner::Stack(key) = &unit.owner {
                units_by_stack.insert(key, unit);
            }
        }

        Self {
            invocation,
            run,
            units_by_stack,
            read_cache: RefCell::default(),
            bytes_read_ahead: Cell::new(0),
        }
    }

    /// Returns the recent objects of a unit that no earlier search has found clean, and what they and the unit's
    /// known objects mention.
    pub async fn read_new_objects(&self, unit: &Unit, region: &Region) -> Result<(Vec<Body>, Mentions)> {
        if let Owner::Stack(key) = &unit.owner {
            let cell = self.cache_cell(key);
            let stack = cell.get_or_try_init(|| self.read_and_repair_stack(unit, region)).await?;
            // A consumer may have read this stack first, through `read_deployed`. The cache then has no contents, and
            // the unit is read below.
            if let Some(bodies) = stack.bodies.take() {
                return Ok((bodies, stack.mentions.clone()));
            }
        }

        self.read_unit(unit, region).await
    }

    /// Reads a stack like [`Self::read_unit`]. If the stack mentions any secret, this also calls `repair.rs`, which
    /// moves plaintext credentials of custom resources to Secrets Manager. That is a write, unless the scrub is a dry
    /// run. The references to the moved credentials are added to the mentions.
    async fn read_and_repair_stack(&self, unit: &Unit, region: &Region) -> Result<Rc<ReadStack>> {
        let (bodies, mut mentions) = self.read_unit(unit, region).await?;
        let has_secrets = !mentions.generated.is_empty() || !mentions.secrets.is_empty();
        if has_secrets && let Owner::Stack(key) = &unit.owner {
            let new_references = repair_exposed_credentials(self.invocation, self.run, key, &bodies).await?;
            mentions.secrets.extend(new_references);
        }

        Ok(Rc::new(ReadStack { bodies: RefCell::new(Some(bodies)), mentions, exists: true }))
    }

    /// Reads the unit's recent objects that are not known. Returns them, and what the unit mentions.
    async fn read_unit(&self, unit: &Unit, region: &Region) -> Result<(Vec<Body>, Mentions)> {
        let mut mentions = Mentions::default();
        // An earlier scrub has stored which secrets the known objects mention.
        mentions.secrets.extend(unit.secrets.iter().map(SecretVersions::secret));
        // The documents of a run may have the secrets of its stacks, so these count as its producers.
        if let Owner::Run { stacks, .. } = &unit.owner {
            mentions.producers.extend(stacks.iter().cloned());
        }

        let bodies = self.read_mentions(&recent_objects_not_known(unit), &mut mentions, region).await?;
        Ok((bodies, mentions))
    }

    /// Reads objects, adds what they mention to `mentions`, and returns them with their contents.
    pub async fn read_mentions(
        &self,
        objects: &[&StoredObject],
        mentions: &mut Mentions,
        region: &Region,
    ) -> Result<Vec<Body>> {
        let bodies = self.read(objects).await?;

        for (object, body) in &bodies {
            mentions.add(object, body, &self.invocation.settings.prefix, region)?;
        }
        Ok(bodies)
    }

    /// Reads the objects, and skips any that no longer exist.
    pub async fn read(&self, objects: &[&StoredObject]) -> Result<Vec<Body>> {
        let bodies: Vec<Option<Body>> = futures::stream::iter(objects.iter().copied())
            .map(|object| self.read_if_exists(object))
            .buffered(OBJECTS_AT_ONCE)
            .try_collect()
            .await?;
        Ok(bodies.into_iter().flatten().collect())
    }

    async fn read_if_exists(&self, object: &StoredObject) -> Result<Option<Body>> {
        let store = &self.invocation.aws.store;
        let settings = &self.invocation.settings;

        // Only the objects of the state bucket have versions.
        let found = match &object.version {
            Some(version) => store.get_listed_version(&settings.state_bucket, &object.key, version).await?,
            None => store.get(&settings.runs_bucket, &object.key).await?,
        };
        Ok(found.map(|found| (object.clone(), found.body)))
    }

    /// Whether a producer has documents, or could not be read. The report names only such producers. Any other name is
    /// just a text from the consumer's record, and may contain a secret.
    pub async fn stack_may_exist(&self, key: &RecordKey) -> bool {
        match self.read_producer(key).await {
            Ok(stack) => stack.exists,
            Err(_) => true,
        }
    }

    /// Adds the secrets of the producers in `mentions`, and of their producers in turn. For example, `Web` imports from
    /// `Api`, which passes on a password that it imports from `Db`.
    pub async fn add_secrets_of_producers(&self, mentions: &mut Mentions) -> Result<()> {
        let mut visited_producers = BTreeSet::new();

        while let Some(key) = mentions.producers.difference(&visited_producers).next().cloned() {
            let producer = self.read_producer(&key).await.map_err(|error| {
                let message = format!(
                    "this stack uses outputs of {key}, which may contain secrets, and {key} could not be scanned: {}",
                    error.message()
                );
                Error::new(error.code(), message)
            })?;

            let passed_on = &producer.mentions;
            mentions.secrets.extend(passed_on.secrets.iter().map(|secret| with_region(secret, &key.region)));
            mentions.producers.extend(passed_on.producers.iter().cloned());
            for generated in &passed_on.generated {
                mentions.add_generated(generated.clone());
            }
            visited_producers.insert(key);
        }
        Ok(())
    }

    /// Reads a producer, at most once.
    async fn read_producer(&self, key: &RecordKey) -> Result<Rc<ReadStack>> {
        self.cache_cell(key).get_or_try_init(|| self.read_uncached_producer(key)).await.cloned()
    }

    /// Reads what a producer mentions. If it belongs to this batch and the cache has room, its recent objects are read
    /// and kept, so that its own examination can reuse them. Otherwise only its current deploy is read.
    async fn read_uncached_producer(&self, key: &RecordKey) -> Result<Rc<ReadStack>> {
        if let Some(unit) = self.units_by_stack.get(key) {
            let size: u64 = recent_objects_not_known(unit).iter().map(|object| object.size).sum();
            if self.bytes_read_ahead.get() + size <= MAX_BYTES_READ_AHEAD {
                self.bytes_read_ahead.set(self.bytes_read_ahead.get() + size);
                return self.read_and_repair_stack(unit, &key.region).await;
            }
        }
        self.read_deployed(key).await
    }

    fn cache_cell(&self, key: &RecordKey) -> Rc<OnceCell<Rc<ReadStack>>> {
        Rc::clone(self.read_cache.borrow_mut().entry(key.clone()).or_default())
    }

    /// Reads the current records, revisions and templates of a stack, and keeps only what they mention.
    async fn read_deployed(&self, root: &RecordKey) -> Result<Rc<ReadStack>> {
        let store = &self.invocation.aws.store;
        let settings = &self.invocation.settings;
        let mut keys = vec![root.clone()];
        keys.extend(self.invocation.state.records().list_nested_keys(root).await?);

        let mut mentions = Mentions::default();
        let mut exists = false;
        for key in keys {
            for object_key in self.keys_of_current_deploy(&key).await? {
                let Some(object) = store.get(&settings.state_bucket, &object_key).await? else { continue };
                // `Mentions::add` does not use `size` or `known`.
                let stored = StoredObject {
                    key: object_key,
                    version: object.version,
                    etag: object.etag,
                    size: 0,
                    modified: object.last_modified,
                    current: true,
                    known: false,
                };
                mentions.add(&stored, &object.body, &settings.prefix, &key.region)?;
                exists = true;
            }
        }
        Ok(Rc::new(ReadStack { bodies: RefCell::new(None), mentions, exists }))
    }

    /// Returns the object keys of the templates, the revision and the record from a stack's latest deploy.
    async fn keys_of_current_deploy(&self, key: &RecordKey) -> Result<Vec<String>> {
        let store = &self.invocation.aws.store;
        let settings = &self.invocation.settings;

        let templates = store.list(&settings.state_bucket, &key.templates(&settings.prefix)).await?;
        let keys_of_earlier_deploys =
            objects_of_earlier_deploys(templates.iter().map(|object| (object.key.as_str(), object.modified)));

        let mut object_keys: Vec<String> = templates.into_iter().map(|object| object.key).collect();
        object_keys.retain(|object_key| !keys_of_earlier_deploys.contains(object_key));
        object_keys.push(key.state(&settings.prefix));
        Ok(object_keys)
    }
}

/// Returns the recent objects that are not known. The old objects of a large unit are left out, because `unit.rs` reads
/// them in slices.
fn recent_objects_not_known(unit: &Unit) -> Vec<&StoredObject> {
    let mut objects = Division::new(unit).recent;
    objects.retain(|object| !object.known);
    objects
}
