//! Finds exports through the index, in the records of a region and in CloudFormation, and checks that export names are
//! free. Start with `View::import_exports`.

use std::collections::BTreeMap;
use std::rc::Rc;

use cdkd_core::error::TemplateLocation;
use cdkd_core::name::{ExportName, RecordKey, Region};
use cdkd_core::references::export_state::{self, DroppedExports};
use cdkd_core::references::extract::RecordReferences;
use cdkd_core::references::imported::{Foreign, Imported};
use cdkd_core::references::index::{Index, IndexEntry};
use cdkd_core::references::resolve::Resolver;
use cdkd_core::run::Run;
use cdkd_core::run::steps::prepare::ForeignExports;
use cdkd_core::{Code, Error, Result};
use indexmap::IndexMap;

use super::{View, borrow_loaded, with_cloudformation_refusal};
use crate::references::cloudformation::{Exports, Lookup};
use crate::store::catalog::RegionReferences;

/// The names of the exports that a template imports, each with the places in the template that import it.
type ImportedNames<'t> = IndexMap<&'t ExportName, &'t Vec<TemplateLocation>>;

impl View<'_> {
    /// Adds to `imported` the exports that no stack of the run is going to publish. It asks the index, then the records of the region,
    /// and then CloudFormation.
    pub(super) async fn import_exports(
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
