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

pub(crate) mod account;
pub mod cloudformation;
pub mod index;
pub mod proxy;
pub(crate) mod stack_events;
pub(crate) mod through_role;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::error::TemplateLocation;
use cdkd_core::input::options::Options;
use cdkd_core::input::pending::PendingOutputs;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{ExportName, RecordKey, Region, RoleArn};
use cdkd_core::protocol::step::{Effect, Reply};
use cdkd_core::references::deleted::DeletedResources;
use cdkd_core::references::dependents::{self, Dependents};
use cdkd_core::references::export_state::{self, DroppedExports};
use cdkd_core::references::extract::RecordReferences;
use cdkd_core::references::imported::{Foreign, Imported};
use cdkd_core::references::index::{Index, IndexEntry};
use cdkd_core::references::planned_stacks::{PlannedStacks, PredictedValue};
use cdkd_core::references::readers::Outputs;
use cdkd_core::references::resolve::{self, Resolver};
use cdkd_core::references::scan::{self, Scan};
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::DeployTask;
use cdkd_core::run::steps::prepare::ForeignExports;
use cdkd_core::state::Record;
use cdkd_core::state::lock::Lock;
use cdkd_core::template::{self, OutputRead};
use cdkd_core::{Code, Error, Result};
use indexmap::IndexMap;
use tokio::sync::OnceCell;

use crate::references::cloudformation::{Exports, Lookup, OutputValues};
use crate::store::catalog::{RegionReferences, StackCatalog};
use crate::store::protocol::{EffectHandler, LockAndJournal, unknown};
use crate::store::records::Loaded;
use crate::tasks::{UNLIMITED, concurrently, try_concurrently};
use crate::{Invocation, system};

/// Carries out the reads of other stacks that the [handshake](cdkd_core::protocol::handshake) asks for.
///
/// In the handshake, a run first writes its *intent* into its own record: what it will import, export and withdraw. It
/// then reads the other records, to see whether another run intends the opposite. Records that were cached before the
/// write would not show that, so these reads use a fresh [`View`].
pub struct CatalogEffects<'a> {
    view: View<'a>,
    /// Makes scans run one after the other. They need the same records, and so each record is read only once.
    scan_mutex: tokio::sync::Mutex<()>,
}

impl<'a> CatalogEffects<'a> {
    pub fn new(invocation: &'a Invocation) -> Self {
        Self { view: View::new(invocation), scan_mutex: tokio::sync::Mutex::default() }
    }
}

impl EffectHandler for CatalogEffects<'_> {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>> {
        Box::pin(async move {
            let invocation = self.view.invocation;
            Ok(match effect {
                Effect::ReadLock(ref key) => {
                    let object_key = key.lock(&invocation.settings.prefix);
                    // Most stacks are not locked, which only a listing can say for certain (requirement L17).
                    if !invocation.aws.store.is_listed(&invocation.settings.state_bucket, &object_key).await?
                    {
                        return Ok(Reply::Lock(None));
                    }
                    return LockAndJournal { invocation, key }.carry_out(effect.clone()).await;
                }
                Effect::ReadRecord { key, unless } => {
                    Reply::Record(invocation.state.other_records().read_if_changed(&key, unless).await?)
                }
                Effect::CheckOwners { own, names, dropped } => {
                    let _guard = self.scan_mutex.lock().await;
                    self.view.check_claims(&own, &names, &dropped).await?;
                    Reply::Done
                }
                Effect::Scan { producer, exports } => {
                    let _guard = self.scan_mutex.lock().await;
                    Reply::Scanned(self.view.consumers(&producer, exports.as_deref()).await?)
                }
                Effect::FindDependents { producer, deleted } => {
                    let _guard = self.scan_mutex.lock().await;
                    Reply::Dependents(self.view.dependents(&producer, &deleted).await?)
                }
                other => return Err(unknown(&other)),
            })
        })
    }
}

/// Adds to the error for a missing export or output why CloudFormation could not be asked for it (requirement E14).
fn with_cloudformation_refusal(error: Error, why: &str) -> Error {
    tracing::warn!(
        why,
        "no stack of cdkd has the export or output that the template needs, and CloudFormation could not be \
     searched for it"
    );
    error.detail("cloudFormation", why)
}

/// How many times a role that may have just been created is tried, once a second.
const NEW_ROLE_TRIES: u32 = 15;

/// The result of reading a record, which may not exist.
type RecordReadResult = Rc<Result<Option<Loaded>>>;

/// The names of the exports that a template imports, each with the places in the template that import it.
type ImportedNames<'t> = IndexMap<&'t ExportName, &'t Vec<TemplateLocation>>;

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

    /// Adds to `imported` the outputs that a template reads with `Fn::GetStackOutput`.
    async fn read_outputs(
        &self,
        own: &RecordKey,
        reads: &template::TemplateReads,
        planned_stacks: &PlannedStacks,
        imported: &mut Imported,
    ) -> Result<()> {
        // Sort the reads: those that the run's plans answer, those through a role, and plain reads of records.
        let mut plain_reads = Vec::new();
        let mut by_role: BTreeMap<(&RoleArn, &RecordKey), Vec<&OutputRead>> = BTreeMap::new();
        for read in reads.outputs.keys() {
            match (self.planned_output(own, read, planned_stacks)?, &read.role) {
                (Some(PredictedValue::Value(found)), _) => {
                    imported.outputs.insert(read.clone(), found);
                }
                (Some(PredictedValue::After(producer)), _) => {
                    imported.later_outputs.insert(read.clone(), producer);
                }
                (None, Some(role)) => by_role.entry((role, &read.source)).or_default().push(read),
                (None, None) => plain_reads.push(read),
            }
        }

        for ((role, source), reads) in by_role {
            self.read_with_role_and_retry(own, role, source, &reads, imported).await?;
        }

        // This fills the cache concurrently, so that the loop does not read the records one by one.
        self.load_records(plain_reads.iter().map(|read| read.source.clone()).collect()).await;
        for read in plain_reads {
            self.read_plain_output(own, read, imported).await?;
        }
        Ok(())
    }

    /// Returns what the plans say about an output, or `None` if the output has to be read from its stack.
    fn planned_output(
        &self,
        own: &RecordKey,
        read: &OutputRead,
        planned_stacks: &PlannedStacks,
    ) -> Result<Option<PredictedValue>> {
        // All stacks that this run deploys are in this account.
        if read.other_account(self.invocation.settings.account.as_str()).is_none() {
            return planned_stacks.output(own, &read.source, &read.output);
        }
        if self.are_pending_outputs_unknown && self.is_pending_output(read) {
            return Ok(Some(PredictedValue::After(read.source.clone())));
        }
        Ok(None)
    }

    /// Whether the same command also deploys to another account, and creates or changes this output there.
    fn is_pending_output(&self, read: &OutputRead) -> bool {
        let Some(other_account) = read.other_account(self.invocation.settings.account.as_str()) else {
            return false;
        };
        self.pending_outputs.has(&other_account, &read.source, &read.output)
    }

    /// Adds to `imported` an output that is read without a role: from the record of its stack, or else from CloudFormation.
    async fn read_plain_output(
        &self,
        own: &RecordKey,
        read: &OutputRead,
        imported: &mut Imported,
    ) -> Result<()> {
        let cached = self.cached_record(&read.source).await;
        let record = borrow_loaded(&cached)?.map(|loaded| &loaded.record);

        if let Some(found) = resolve::output(own, &read.source, &read.output, record)? {
            imported.outputs.insert(read.clone(), found);
            // If cdkd destroys the source at its expiry time, the reader checks it again after it has recorded its
            // read, because the destroy may begin in between.
            let last_deploy = record.and_then(Record::deploy);
            if last_deploy.is_some_and(|deploy| deploy.expires_at.is_some()) {
                imported.expiring.insert(read.source.clone());
            }
        } else {
            // The source has no record, so it may be a CloudFormation stack.
            let value = self.foreign_output(read).await?;
            imported.foreign_outputs.insert(read.clone(), value);
        }
        Ok(())
    }

    /// Asks CloudFormation for an output of a stack that has no record.
    async fn foreign_output(&self, read: &OutputRead) -> Result<String> {
        let source = &read.source;
        let name = read.output.as_str();
        let no_such_stack_error = || resolve::no_such_stack(source, name);

        if self.cloudformation_fallback_run.is_none() {
            return Err(no_such_stack_error());
        }

        match self.invocation.cloudformation.outputs(source).await? {
            Lookup::Known(Some(mut outputs)) => match outputs.remove(name) {
                Some(value) => Ok(value),
                None => Err(resolve::no_such_output(source, name, outputs.keys().map(String::as_str))),
            },
            Lookup::Known(None) => Err(no_such_stack_error()),
            Lookup::Refused(why) => Err(with_cloudformation_refusal(no_such_stack_error(), &why)),
        }
    }

    /// Adds to `imported` the exports that CloudFormation has and that no record of the region has. If the index has
    /// missed a name, call `scan_exports` first, which finds out which names no record has.
    ///
    /// Fails with an error for each name that is still missing. If CloudFormation may not be asked, all of them are.
    async fn import_foreign_exports(
        &self,
        own: &RecordKey,
        names: &ImportedNames<'_>,
        resolver: &Resolver,
        imported: &mut Imported,
    ) -> Result<()> {
        let absent = resolver.absent();
        let response = match self.cloudformation_fallback_run {
            Some(run) if !absent.is_empty() => self.cloudformation_exports(run, &own.region).await?,
            // CloudFormation is not asked, and counts as having no exports.
            _ => Rc::new(Lookup::Known(BTreeMap::new())),
        };
        let (cloudformation_exports, refusal_reason) = match &*response {
            Lookup::Known(cloudformation_exports) => (Some(cloudformation_exports), None),
            Lookup::Refused(why) => (None, Some(why)),
        };

        let mut errors = Vec::new();
        for name in absent {
            if let Some(value) = cloudformation_exports.and_then(|exports| exports.get(name)) {
                let foreign = Foreign { region: own.region.clone(), value: value.clone() };
                imported.foreign_exports.insert(name.to_owned(), foreign);
                continue;
            }

            let mut error = resolver.not_found(name);
            if let Some(location) = names.get(name).and_then(|locations| locations.first()) {
                error = error.location(location);
            }
            errors.push(match refusal_reason {
                Some(why) => with_cloudformation_refusal(error, why),
                None => error,
            });
        }
        Error::all(errors)
    }

    /// Whether a record or CloudFormation has an export. An unreadable record is assumed to have it, so that the import
    /// then reports the unreadable record.
    pub async fn has_export(&self, region: &Region, name: &ExportName) -> Result<bool> {
        let extracts = self.extracts_of(region).await?;
        for (_, extract) in extracts.iter() {
            let Ok(extract) = extract else { return Ok(true) };
            if extract.exports.contains_key(name) {
                return Ok(true);
            }
        }

        let Some(run) = self.cloudformation_fallback_run else { return Ok(false) };
        let foreign = self.cloudformation_exports(run, region).await?;
        Ok(matches!(&*foreign, Lookup::Known(exports) if exports.contains_key(name)))
    }

    /// Returns all exports that CloudFormation has in a region. If an earlier step of the run has kept them,
    /// they are not listed again.
    async fn cloudformation_exports(&self, run: &Run, region: &Region) -> Result<Rc<Lookup<Exports>>> {
        if let Some(cached) = self.foreign_exports.borrow().get(region) {
            return Ok(Rc::clone(cached));
        }

        let kept = self.invocation.runs.documents(run).foreign_exports(region).await?;
        let response = if let Some(kept) = kept {
            Lookup::Known(kept.exports)
        } else {
            // A proxy stack mirrors the exports of a record in CloudFormation, and may still have one that the record
            // has given up. So the exports of proxy stacks are left out.
            let extracts = self.extracts_of(region).await?;
            let mut proxies: Vec<&str> = Vec::new();
            for (key, extract) in extracts.iter() {
                if extract.is_ok_and(|extract| extract.has_proxy) {
                    proxies.push(key.stack.as_str());
                }
            }
            self.invocation.cloudformation.exports(region, &proxies).await?
        };

        let response = Rc::new(response);
        self.foreign_exports.borrow_mut().insert(region.clone(), Rc::clone(&response));
        Ok(response)
    }

    /// Writes the exports that CloudFormation has returned to the documents of the run, for later steps.
    /// Returns the run with the digests of these documents.
    pub async fn keep_foreign_exports(&self, mut run: Run) -> Result<Run> {
        let foreign = self.foreign_exports.borrow().clone();
        for (region, response) in foreign {
            if let Lookup::Known(exports) = &*response {
                let exports = ForeignExports { execution: run.execution.clone(), exports: exports.clone() };
                run = self.invocation.runs.documents(&run).write_foreign_exports(&region, &exports).await?;
            }
        }
        Ok(run)
    }

    /// Calls [`Self::read_with_role`], and retries a denied read of pending outputs. The deploy in the other account may have
    /// created the role a moment ago, and IAM is eventually consistent.
    async fn read_with_role_and_retry(
        &self,
        own: &RecordKey,
        role: &RoleArn,
        source: &RecordKey,
        reads: &[&OutputRead],
        imported: &mut Imported,
    ) -> Result<()> {
        let may_be_new_role = reads.iter().any(|read| self.is_pending_output(read));
        let mut tries_left = if may_be_new_role { NEW_ROLE_TRIES } else { 1 };
        while let Err(error) = self.read_with_role(own, role, source, reads, imported).await {
            tries_left -= 1;
            if tries_left == 0 || error.code() != Code::AccessDenied {
                return Err(error);
            }
            system::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Reads outputs of one stack with the credentials of a role: from its record, or from CloudFormation if the role finds none
    /// (requirement G3).
    async fn read_with_role(
        &self,
        own: &RecordKey,
        role: &RoleArn,
        source: &RecordKey,
        reads: &[&OutputRead],
        imported: &mut Imported,
    ) -> Result<()> {
        // All `reads` have the same role, which decides the account. So the first read stands for all of them.
        let Some(first_read) = reads.first() else { return Ok(()) };
        let is_in_other_account =
            first_read.other_account(self.invocation.settings.account.as_str()).is_some();

        let as_role = self.invocation.as_reader_role(role).await?;
        let loaded = as_role
            .state
            .other_records()
            .read(source)
            .await
            .map_err(|error| through_role::explain_read_error(error, first_read, role));

        // A role may be allowed to read only from CloudFormation. So a denied read counts like a missing record.
        let has_no_record = match &loaded {
            Ok(record) => record.is_none(),
            Err(error) => error.code() == Code::AccessDenied,
        };
        if has_no_record
            && self.cloudformation_fallback_run.is_some()
            && let Lookup::Known(Some(outputs)) = as_role.cloudformation.outputs(source).await?
        {
            return add_foreign_outputs(source, reads, &outputs, imported);
        }

        // CloudFormation has not helped either, so a denied read of the record is now an error.
        let loaded = loaded?;
        let record = loaded.as_ref().map(|loaded| &loaded.record);
        for &read in reads {
            let found = if is_in_other_account {
                // A stack of another account may have the same name and region as `own`. So this skips the check in
                // `resolve::output` that a stack does not read its own output.
                let record = record.ok_or_else(|| resolve::no_such_stack(source, &read.output))?;
                through_role::refuse_secret_output(read, role, record)?;
                resolve::output_in_record(source, &read.output, record)
            } else {
                resolve::output(own, source, &read.output, record)?
                    .ok_or_else(|| resolve::no_such_stack(source, &read.output))
            };

            let found = found.map_err(|error| error.detail("role", role.as_str()))?;
            imported.outputs.insert(read.clone(), found);
        }
        Ok(())
    }

    /// Adds to `imported` the exports that no stack of the run is going to publish. It asks the index, then the records of the region,
    /// and then CloudFormation.
    async fn import_exports(
        &self,
        own: &RecordKey,
        names: &ImportedNames<'_>,
        dropped: &DroppedExports,
        imported: &mut Imported,
    ) -> Result<()> {
        let index = self.cached_index(&own.region).await?;
        let mut resolver = Resolver::new(own, names.keys().copied(), index.as_ref(), dropped.clone());

        // The index is only a hint, so the record of each producer that it names has to confirm the export.
        let producers = resolver.producers();
        self.load_records(producers.iter().cloned().collect()).await;
        for key in &producers {
            let cached = self.cached_record(key).await;
            let loaded = borrow_loaded(&cached)?;
            resolver.verify(key, loaded.map(|loaded| &loaded.record));
            if let Some(etag) = loaded.and_then(|loaded| loaded.etag.clone()) {
                imported.etags.insert(key.clone(), etag);
            }
        }

        // A *miss* is a name that the index lacks, or that the record of the supposed producer does not export.
        if !resolver.misses().is_empty() {
            self.scan_exports(own, index.is_some(), &mut resolver).await?;
        }
        self.import_foreign_exports(own, names, &resolver, imported).await?;

        for (name, found) in resolver.all_found() {
            imported.exports.insert(name.to_owned(), found.clone());
        }
        imported.retired = resolver.retired;
        Ok(())
    }

    /// Searches the records of the region for exports that were not found through the index. Corrects the
    /// index, or creates it.
    async fn scan_exports(&self, own: &RecordKey, has_index: bool, resolver: &mut Resolver) -> Result<()> {
        let extracts = self.extracts_of(&own.region).await?;
        resolver.scan(extracts.iter())?;

        let mut patches: Vec<(ExportName, IndexEntry)> = Vec::new();
        for (name, found) in resolver.all_found() {
            if found.needs_index_patch {
                let entry =
                    IndexEntry { value: found.value.clone(), producer: found.producer.clone(), etag: None };
                patches.push((name.to_owned(), entry));
            }
        }

        if !has_index {
            let new_index = index_of_readable_extracts(&own.region, &extracts);
            if self.invocation.index.create_if_absent(new_index).await {
                return Ok(());
            }
            // Another writer may have created an index first. That one is corrected below.
        }

        let changed = self
            .invocation
            .index
            .change(&own.region, async |index| {
                // The index may still be missing or empty, for example if the write above has failed.
                if !has_index && index.names().next().is_none() {
                    *index = index_of_readable_extracts(&own.region, &extracts);
                }
                for (name, entry) in &patches {
                    index.patch(name, entry);
                }
                Ok(())
            })
            .await;

        // The index is only a hint, so an import does not fail because it could not be written. An index with
        // a newer version is an error all the same (requirement E11).
        match changed {
            Err(error) if error.code() == Code::UnsupportedIndexVersion => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the index of a region, or `None` if it has none or it cannot be parsed.
    async fn cached_index(&self, region: &Region) -> Result<Option<Index>> {
        if let Some(index) = self.indexes.borrow().get(region) {
            return Ok(index.clone());
        }
        let index = self.invocation.index.read(region).await?;
        self.indexes.borrow_mut().insert(region.clone(), index.clone());
        Ok(index)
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

    /// Searches all records for consumers of a stack, or only of some of its exports (requirements E21, E35).
    pub async fn consumers(&self, producer: &RecordKey, exports: Option<&[ExportName]>) -> Result<Scan> {
        let extracts_by_region = self.extracts_for_scan(producer).await?;
        scan::consumers(producer, exports, extracts_by_region.iter().flat_map(|region| region.iter()))
    }

    /// Searches all records for the stacks that hold one of the resources which a stack removes (requirement E48).
    pub async fn dependents(&self, producer: &RecordKey, deleted: &DeletedResources) -> Result<Dependents> {
        let extracts_by_region = self.extracts_for_scan(producer).await?;
        dependents::find(producer, deleted, extracts_by_region.iter().flat_map(|region| region.iter()))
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

    /// Returns the locks that other tools, such as the npm tool `cdkd`, may hold. It can also return locks of cdkd's
    /// own runs.
    ///
    /// Such a tool may import a value before it records the import, so only its lock warns of that. Call this before
    /// reading the records. In the other order, the tool could write its record and unlock between the two reads.
    pub async fn locks(&self) -> Result<Vec<(&RecordKey, Result<&Lock, &Error>)>> {
        let catalog = self.catalog().await?;
        let locks = self.locks.get_or_init(|| self.read_unfamiliar_locks(catalog)).await;

        let mut held = Vec::new();
        for (key, lock) in locks {
            match lock {
                Ok(Some(lock)) => held.push((key, Ok(lock))),
                Ok(None) => {}
                Err(error) => held.push((key, Err(error))),
            }
        }
        Ok(held)
    }

    /// Reads the listed locks, except those that are known to belong to a run of cdkd. A run of cdkd records an import
    /// before it uses the value, so its lock tells a scan nothing. The process remembers the `ETag`s of such locks, and
    /// later scans skip them.
    async fn read_unfamiliar_locks(&self, catalog: &StackCatalog) -> Vec<(RecordKey, Result<Option<Lock>>)> {
        let etags_of_cdkd_locks = &self.invocation.aws.known_locks;
        let mut still_listed_etags = BTreeSet::new();
        let mut locks_to_read = Vec::new();
        for (key, etag) in &catalog.locks {
            if etags_of_cdkd_locks.borrow().contains(etag) {
                still_listed_etags.insert(etag.clone());
            } else {
                locks_to_read.push((key, etag));
            }
        }
        // Forget the locks that are gone.
        etags_of_cdkd_locks.replace(still_listed_etags);

        let reads = locks_to_read.into_iter().map(|(key, etag)| async move {
            let lock = self.invocation.state.records().read_lock(key).await;
            let is_of_cdkd = matches!(&lock, Ok(Some(lock)) if lock.execution().is_some());
            if is_of_cdkd {
                etags_of_cdkd_locks.borrow_mut().insert(etag.clone());
            }
            (key.clone(), lock)
        });
        concurrently(crate::store::catalog::IN_FLIGHT, reads).await
    }

    /// Returns the extracts of all records, and of the deleted ones in the producer's region. Fails if another tool
    /// holds the lock of any stack but the producer, because it may be about to record an import that the scan would
    /// miss.
    async fn extracts_for_scan(&self, producer: &RecordKey) -> Result<Vec<Rc<RegionReferences>>> {
        scan::check_locks(producer, self.locks().await?, system::now())?;
        let (mut extracts_by_region, deleted_record_extracts) =
            futures::try_join!(self.all_extracts(), self.extracts_of_deleted_records(&producer.region))?;
        extracts_by_region.push(deleted_record_extracts);
        Ok(extracts_by_region)
    }

    /// Returns the extracts of the region's records that somebody has deleted, from their last versions. These stacks
    /// are still deployed, so their imports still count.
    pub fn extracts_of_deleted_records<'f>(
        &'f self,
        region: &'f Region,
    ) -> Pending<'f, Result<Rc<RegionReferences>>> {
        Box::pin(async move {
            if let Some(cached) = self.deleted_record_extracts.borrow().get(region) {
                return Ok(Rc::clone(cached));
            }

            let lost = self.invocation.state.lost_records().missing_in(region, self.catalog().await?).await?;
            let extracts = Rc::new(RegionReferences::from_lost_records(region, &lost));
            self.deleted_record_extracts.borrow_mut().insert(region.clone(), Rc::clone(&extracts));
            Ok(extracts)
        })
    }

    /// Refuses names that another stack of the region exports (requirement E4). `dropped` are exports that stacks of this
    /// run give up, so that their names are free.
    pub async fn check_claims(
        &self,
        own: &RecordKey,
        names: &[ExportName],
        dropped: &DroppedExports,
    ) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let extracts = self.extracts_of(&own.region).await?;

        let mut readable_extracts: Vec<(&RecordKey, &RecordReferences)> = Vec::new();
        for (key, extract) in extracts.iter() {
            readable_extracts.push((key, extract.map_err(Clone::clone)?));
        }
        export_state::check_name_conflicts(own, names, dropped, readable_extracts)
    }
}

/// Adds to `imported` the values that `reads` ask for. `outputs` are those of the CloudFormation stack `source`.
fn add_foreign_outputs(
    source: &RecordKey,
    reads: &[&OutputRead],
    outputs: &OutputValues,
    imported: &mut Imported,
) -> Result<()> {
    for &read in reads {
        let Some(value) = outputs.get(&read.output) else {
            return Err(resolve::no_such_output(source, &read.output, outputs.keys().map(String::as_str)));
        };
        imported.foreign_outputs.insert(read.clone(), value.clone());
    }
    Ok(())
}

/// Builds the index of a region from the extracts that are readable. Unlike `index_of` in `index.rs`, it does not fail
/// on an unreadable record, whose exports the index then lacks.
fn index_of_readable_extracts(region: &Region, extracts: &RegionReferences) -> Index {
    let mut records = Vec::new();
    for (key, extract) in extracts.iter() {
        if let Ok(extract) = extract {
            let unknown_etag = None;
            records.push((key, extract, unknown_etag));
        }
    }
    Index::rebuild(region, records)
}
