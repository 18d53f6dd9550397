//! Does the I/O for references between stacks, which [`cdkd_core::references`] decides.
//!
//! [`View`] reads the state records of other stacks, and caches them for one step of a run. With it, a run finds the
//! values that a template imports, and the *consumers* that import from a stack (the *producer*).
//!
//! For example, the stack `Api` (`own` in the methods) imports `VpcId`. [`View::import`] looks for the value in this order:
//!
//! 1. In the plans of the other stacks of the run. A plan has the value, or says that it is known only after the deploy.
//! 2. In the record that the *index* names. The index maps the export names of a region to their producers.
//! 3. In the *extracts* of all records of the region. An extract is the part of a record about exports and imports.
//! 4. Among the *foreign* exports, which belong to stacks that CloudFormation manages.
//!
//! This file has the view and its caches. These parts use them:
//!
//! - `exports` finds the exports that a template imports, and checks that export names are free.
//! - `outputs` reads the outputs for `Fn::GetStackOutput`.
//! - `consumers` searches for the stacks that use a producer.
//! - `handshake` carries out the reads of the handshake.

pub(crate) mod account;
pub mod cloudformation;
mod consumers;
mod exports;
mod handshake;
pub mod index;
mod outputs;
pub mod proxy;
pub(crate) mod stack_events;
pub(crate) mod through_role;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_core::input::options::Options;
use cdkd_core::input::pending::PendingOutputs;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::imported::Imported;
use cdkd_core::references::index::Index;
use cdkd_core::references::planned_stacks::{PlannedStacks, PredictedValue};
use cdkd_core::references::readers::Outputs;
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::DeployTask;
use cdkd_core::state::lock::Lock;
use cdkd_core::{Error, Result, template};
use indexmap::IndexMap;
use tokio::sync::OnceCell;

pub use self::handshake::CatalogEffects;
use crate::Invocation;
use crate::references::cloudformation::{Exports, Lookup};
use crate::store::catalog::{RegionReferences, StackCatalog};
use crate::store::records::Loaded;
use crate::tasks::{UNLIMITED, try_concurrently};

/// Adds to the error for a missing export or output why CloudFormation could not be asked for it (requirement E14).
fn with_cloudformation_refusal(error: Error, why: &str) -> Error {
    tracing::warn!(
        why,
        "no stack of cdkd has the export or output that the template needs, and CloudFormation could not be \
     searched for it"
    );
    error.detail("cloudFormation", why)
}

/// The result of reading a record, which may not exist.
type RecordReadResult = Rc<Result<Option<Loaded>>>;

/// Borrows the record from a cached read, or returns a copy of the error of that read.
fn borrow_loaded(read: &Result<Option<Loaded>>) -> Result<Option<&Loaded>> {
    match read {
        Ok(loaded) => Ok(loaded.as_ref()),
        Err(error) => Err(error.clone()),
    }
}

/// Everything that one step of a run has read about other stacks, so that it reads each document only once.
///
/// A view does not notice later changes. For example, a run that has marked an export as withdrawn needs a new view to
/// search for consumers, because another run may have recorded an import in the meantime.
pub struct View<'a> {
    invocation: &'a Invocation,
    /// The indexes that were read. `None` means that the region has no usable index.
    indexes: RefCell<BTreeMap<Region, Option<Index>>>,
    records: RefCell<BTreeMap<RecordKey, RecordReadResult>>,
    extracts: RefCell<BTreeMap<Region, Rc<RegionReferences>>>,
    /// The extracts of records that somebody has deleted although their stacks are still deployed, by region.
    deleted_record_extracts: RefCell<BTreeMap<Region, Rc<RegionReferences>>>,
    /// The listing of the records and locks in the state bucket.
    catalog: OnceCell<StackCatalog>,
    /// The locks that `read_unfamiliar_locks` has read. `None` means that a lock is gone since the listing.
    locks: OnceCell<Vec<(RecordKey, Result<Option<Lock>>)>>,
    /// The current run, if CloudFormation may be asked for an export or output that no record has. The documents of the
    /// run cache the exports that CloudFormation has listed. With `None`, CloudFormation is never asked.
    cloudformation_fallback_run: Option<&'a Run>,
    /// If one command deploys to several accounts: the outputs that its deploy in another account creates or changes.
    pending_outputs: PendingOutputs,
    /// Whether the pending outputs count as unknown, which only `ahead_of_run` sets. Otherwise they are read from the
    /// other account.
    are_pending_outputs_unknown: bool,
    /// The exports of CloudFormation in the regions for which it was asked.
    foreign_exports: RefCell<BTreeMap<Region, Rc<Lookup<Exports>>>>,
}

impl<'a> View<'a> {
    /// Creates a view that has read nothing yet, and never asks CloudFormation.
    pub fn new(invocation: &'a Invocation) -> Self {
        Self {
            invocation,
            indexes: RefCell::default(),
            records: RefCell::default(),
            extracts: RefCell::default(),
            deleted_record_extracts: RefCell::default(),
            catalog: OnceCell::new(),
            locks: OnceCell::new(),
            cloudformation_fallback_run: None,
            pending_outputs: PendingOutputs::default(),
            are_pending_outputs_unknown: false,
            foreign_exports: RefCell::default(),
        }
    }

    /// Creates a view that uses an existing listing of the records and locks.
    pub fn with_catalog(invocation: &'a Invocation, catalog: &StackCatalog) -> Self {
        Self { catalog: OnceCell::new_with(Some(catalog.clone())), ..Self::new(invocation) }
    }

    /// Creates a view that asks CloudFormation for what no record has, unless the options of the run forbid
    /// it.
    pub fn for_run(invocation: &'a Invocation, run: &'a Run, task: &DeployTask) -> Self {
        Self {
            pending_outputs: task.pending_outputs.clone(),
            ..Self::before_task(invocation, run, &task.options)
        }
    }

    /// Like [`Self::for_run`], for `read-assembly`, which has the options of the run but not yet its `DeployTask`.
    pub fn before_task(invocation: &'a Invocation, run: &'a Run, options: &Options) -> Self {
        Self { cloudformation_fallback_run: options.cfn_fallback.then_some(run), ..Self::new(invocation) }
    }

    /// Like [`Self::for_run`], for planning the whole run in advance, as `prepare` and a dry run do. Other accounts may not be
    /// deployed yet, so their pending outputs count as unknown.
    pub fn ahead_of_run(invocation: &'a Invocation, run: &'a Run, task: &DeployTask) -> Self {
        Self { are_pending_outputs_unknown: true, ..Self::for_run(invocation, run, task) }
    }

    /// Finds the values that a template imports or reads from other stacks.
    ///
    /// If a stack of this run will publish the value, it comes from the plan of that stack. Otherwise the
    /// index names the producer of an export, and the producer's record has the value. If the index does not
    /// help, all records of the region are searched (requirements E19, E32, E33, E37).
    ///
    /// `dropped` are exports that stacks of this run give up, so that other stacks may take their names
    /// (requirement E29).
    pub async fn import(
        &self,
        own: &RecordKey,
        reads: &template::TemplateReads,
        planned_stacks: &PlannedStacks,
        dropped: &DroppedExports,
    ) -> Result<Imported> {
        let mut imported = Imported { may_change: planned_stacks.may_change(), ..Imported::default() };

        // These are the imported names that no plan of this run exports.
        let mut not_in_run = IndexMap::new();
        for (name, locations) in &reads.exports {
            match planned_stacks.export(own, name) {
                Some(PredictedValue::Value(found)) => {
                    imported.exports.insert(name.clone(), found);
                }
                // The value is known only after the producer is deployed, such as the ARN of a new queue.
                Some(PredictedValue::After(producer)) => {
                    imported.later_exports.insert(name.clone(), producer);
                }
                None => {
                    not_in_run.insert(name, locations);
                }
            }
        }

        if !not_in_run.is_empty() {
            self.import_exports(own, &not_in_run, dropped, &mut imported).await?;
        }

        self.read_outputs(own, reads, planned_stacks, &mut imported).await?;
        Ok(imported)
    }

    /// Reads those of the records that have not been read yet, many at the same time.
    async fn load_records(&self, keys: Vec<RecordKey>) {
        let uncached_keys: BTreeSet<RecordKey> =
            keys.into_iter().filter(|key| !self.records.borrow().contains_key(key)).collect();
        let results = self.invocation.state.other_records().load(uncached_keys.into_iter().collect()).await;
        for (key, read) in results {
            self.cache_record(key, read).await;
        }
    }

    /// Returns a record, and reads it unless it is cached.
    async fn cached_record(&self, key: &RecordKey) -> RecordReadResult {
        if let Some(cached) = self.records.borrow().get(key) {
            return Rc::clone(cached);
        }
        self.cache_record(key.clone(), self.invocation.state.other_records().read(key).await).await
    }

    /// Caches the result of reading a record. A record that somebody has replaced with an older version becomes an
    /// error, because its values may refer to resources that the stack no longer has.
    async fn cache_record(&self, key: RecordKey, read: Result<Option<Loaded>>) -> RecordReadResult {
        let read =
            Rc::new(Box::pin(self.invocation.state.lost_records().unless_overwritten(&key, read)).await);
        self.records.borrow_mut().insert(key, Rc::clone(&read));
        read
    }

    async fn catalog(&self) -> Result<&StackCatalog> {
        self.catalog.get_or_try_init(|| self.invocation.catalog.list()).await
    }

    /// Returns the extracts of a region's records.
    pub fn extracts_of<'f>(&'f self, region: &'f Region) -> Pending<'f, Result<Rc<RegionReferences>>> {
        Box::pin(async move {
            if let Some(cached) = self.extracts.borrow().get(region) {
                return Ok(Rc::clone(cached));
            }
            let (catalog, references) =
                futures::join!(self.catalog(), self.invocation.catalog.read_references_cache(region));
            let listed = catalog?.records_in_region(region);
            let extracts = Rc::new(self.invocation.catalog.extracts(region, listed, references).await);
            self.extracts.borrow_mut().insert(region.clone(), Rc::clone(&extracts));
            Ok(extracts)
        })
    }

    /// Returns the extracts of all records, with one element for each region. May update their cache in S3, `references.json`.
    pub async fn all_extracts(&self) -> Result<Vec<Rc<RegionReferences>>> {
        let all = self.catalog().await?.regions().into_iter().map(|region| async move {
            // Extracts that the view has already do not refresh the cache, so a later call does not write it again.
            let is_first_use = !self.extracts.borrow().contains_key(region);
            let extracts = self.extracts_of(region).await?;
            if is_first_use {
                self.invocation.catalog.refresh_cache_if_outdated(&extracts).await;
            }
            Ok(extracts)
        });
        try_concurrently(UNLIMITED, all).await
    }

    /// Returns the outputs that these records have now.
    pub async fn outputs(&self, keys: BTreeSet<RecordKey>) -> Result<Outputs> {
        self.load_records(keys.iter().cloned().collect()).await;
        let mut outputs = Outputs::new();
        for key in keys {
            let read = self.cached_record(&key).await;
            if let Some(loaded) = borrow_loaded(&read)? {
                outputs.insert(key, loaded.record.outputs());
            }
        }
        Ok(outputs)
    }
}
