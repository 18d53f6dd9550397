//! Finds the stacks that still use a resource which another stack, the *producer*, is about to delete or replace
//! (requirement E48). Every delete and replacement is checked, and refused while such a stack exists.
//!
//! A stack *holds* a resource if it has imported or exports a value that comes from the resource. For example, `Data`
//! exports the ARN of a table, `Api` imports and exports it again, and `Web` imports it from `Api`. Both `Api` and
//! `Web` hold the table, even if the export has changed since, or the table has moved to another stack.
//!
//! The *provenance* of a value, which the state records store, lists the resources that the value comes from. Without
//! it, the text of the value is searched. If no record has even the text, the value may refer to any resource.
//!
//! A [`Provenance`] identifies its value by a digest, in the field `value`. It is *partial* if its list of resources
//! may be incomplete, for example because the value was imported from CloudFormation.
//!
//! [`find`] is the entry point: it checks the imports and then the exports of every other stack. The *exporter* is the
//! stack from which a consumer has imported a value. For `Web` above, the exporter is `Api`, and the producer is
//! `Data`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::deleted::DeletedResources;
use super::export_state::root_stack_of;
use super::extract::{RecordReferences, digest};
use super::imports::RecordedReads;
use super::scan::{self, Consumer, Scan};
use super::{abridged, origins};
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Error, Result};
use crate::graph::reachable;
use crate::name::{ExportName, RecordKey};
use crate::safeguard::Safeguard;
use crate::state::Provenance;

#[cfg(test)]
mod tests;

/// A stack that holds a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DependentStack {
    pub consumer: Consumer,
    pub how: How,
    /// The logical id of the resource in the stack that removes it.
    pub resource: ResourceAddress,
    /// The stacks through which the value has come, the nearest first.
    pub chain: Vec<String>,
}

/// How a stack holds a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum How {
    /// It has imported the value that the export has now.
    Imports,
    /// It has imported a value that the export has had before.
    ImportedEarlier,
    /// It has imported an earlier value, and no record says which resources that value refers to.
    MayHold,
    /// It exports a value that comes from the resource, so others can begin to import it.
    Exports,
}

/// An imported value whose provenance in the consumer's record is missing or partial. For example, an earlier version
/// of cdkd has deployed the consumer with the ARN of a queue, and has not recorded which queue that is. The producer
/// keeps the ARN in its record after the export changes, so that later checks can search the text of the ARN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UntracedValue {
    pub export: ExportName,
    /// The digest of the value. `None` stands for all values of the export.
    pub value: Option<String>,
}

impl UntracedValue {
    /// Whether this entry matches a value of an export.
    pub fn matches(&self, export: &ExportName, value: &Value) -> bool {
        self.export == export
            && self.value.as_ref().is_none_or(|imported_digest| *imported_digest == digest(value))
    }
}

/// The result of a search for dependent stacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependents {
    pub dependents: Vec<DependentStack>,
    /// The values of the producer's exports that it has to keep in its record, even if no stack is in `dependents`.
    pub untraced: BTreeSet<UntracedValue>,
}

/// Finds the stacks that hold one of the `deleted` resources. The producer and its nested stacks are ignored.
///
/// # Errors
/// Returns `StrongReferenceScanIncomplete`, which names a record that cannot be read (requirement E21).
pub fn find<'r>(
    producer: &RecordKey,
    deleted: &DeletedResources,
    records: impl IntoIterator<Item = (&'r RecordKey, Result<&'r RecordReferences, &'r Error>)>,
) -> Result<Dependents> {
    let mut stacks = Vec::new();
    for (key, record) in records {
        let incomplete = |error: &Error| scan::unreadable_error(producer, key, error);
        let record = record.map_err(incomplete)?;
        stacks.push(StackRecord { key, record, reads: record.reads.as_ref().map_err(incomplete)? });
    }

    let search = Search::new(producer, deleted, &stacks);
    let mut found = Dependents::default();
    for stack in stacks.iter().filter(|stack| !search.belongs_to_producer(stack)) {
        search.find_through_imports(stack, &mut found);
        found.dependents.extend(search.find_through_exports(stack));
    }

    // Safeguards are always on, except in tests that check what goes wrong without one.
    if !Safeguard::ProtectEarlierValues.is_on() {
        found.dependents.retain(|dependent| dependent.how != How::ImportedEarlier);
    }

    // `How` sorts the most direct kind of use first, so that is the one reported for each consumer.
    found.dependents.sort();
    found.dependents.dedup_by(|one, other| one.consumer == other.consumer);
    Ok(found)
}

/// The parts of a stack's state record that the search needs.
struct StackRecord<'r> {
    key: &'r RecordKey,
    record: &'r RecordReferences,
    reads: &'r RecordedReads,
}

impl StackRecord<'_> {
    /// Returns the export names that the stack imports from `region`, each with the name of the exporting stack. That
    /// name is `None` for an import from CloudFormation.
    fn imports<'s>(&'s self, region: &'s str) -> impl Iterator<Item = (&'s ExportName, Option<&'s str>)> {
        let from_cdkd =
            self.reads.imports.iter().filter(|import| import.source_region.eq_ignore_ascii_case(region));
        let from_cloudformation =
            self.reads.cfn_imports.iter().filter(|import| import.source_region.eq_ignore_ascii_case(region));
        let from_cdkd = from_cdkd.map(|import| (import.export(), Some(import.source_stack.as_str())));
        from_cdkd.chain(from_cloudformation.map(|import| (import.export(), None)))
    }

    /// Returns the current value of an export, even if a run has withdrawn the export in order to remove it.
    fn current_value(&self, export: &ExportName) -> Option<&Value> {
        self.record.exports.get(export).or_else(|| self.record.withdrawn.get(export))
    }

    /// Returns the earlier values of an export that the record remembers.
    fn earlier_values(&self, export: &ExportName) -> &[Value] {
        self.record.earlier.get(export).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// Returns the names of all exports that the stack has, is withdrawing, or remembers.
    fn export_names(&self) -> impl Iterator<Item = &ExportName> {
        self.record.exports.keys().chain(&self.record.withdrawing).chain(&self.record.superseded)
    }

    /// Whether a consumer may have imported a value of `export` that this record no longer has. The text of that value
    /// can then not be searched.
    fn lacks_imported_value(&self, export: &ExportName, imported_value: &Provenance) -> bool {
        let current = self.current_value(export);
        let earlier = self.earlier_values(export);
        let has_digest = imported_value.value.is_some();
        if has_digest {
            return !current.into_iter().chain(earlier).any(|value| may_be_value(imported_value, value));
        }

        // The consumer has recorded no digest, so it may have any value that the export has had. A value is missing if
        // the export is listed in `superseded` or `withdrawing`, but the value is not stored. That happens in the
        // extracts of records that earlier versions of cdkd have cached.
        let lacks_earlier_values = self.record.superseded.contains(export) && earlier.is_empty();
        let lacks_withdrawn_value = self.record.withdrawing.contains(export) && current.is_none();
        lacks_earlier_values || lacks_withdrawn_value
    }
}

/// A deleted resource that a value refers to.
struct HeldResource {
    address: ResourceAddress,
    /// The stacks that have passed the value on, the nearest first.
    chain: Vec<String>,
}

impl HeldResource {
    fn without_chain(address: &ResourceAddress) -> Self {
        Self { address: address.clone(), chain: Vec::new() }
    }

    /// Returns the finding that `stack` holds this resource through `export`.
    fn into_dependent(self, stack: &RecordKey, export: &ExportName, how: How) -> DependentStack {
        let consumer = Consumer { key: stack.clone(), export: export.clone() };
        DependentStack { consumer, how, resource: self.address, chain: self.chain }
    }
}

/// Whether an imported value may be `value`. It may be any value if the consumer has recorded no digest.
fn may_be_value(imported_value: &Provenance, value: &Value) -> bool {
    imported_value.value.as_ref().is_none_or(|imported_digest| *imported_digest == digest(value))
}

/// One search for the stacks that hold a resource which `producer` deletes or replaces.
struct Search<'s> {
    producer: &'s RecordKey,
    deleted: &'s DeletedResources,
    /// For each export name, this has the stacks of the region that export it or did so earlier.
    exporters: BTreeMap<&'s ExportName, Vec<&'s StackRecord<'s>>>,
    /// The root stacks whose exports may pass on a value of the deleted resources: mainly the producer, and the stacks
    /// that import from it, directly or through others. The text of a current export value is searched only in these
    /// stacks. So an unrelated stack that happens to export the same text does not block a delete.
    downstream: BTreeSet<RecordKey>,
}

impl<'s> Search<'s> {
    fn new(producer: &'s RecordKey, deleted: &'s DeletedResources, stacks: &'s [StackRecord<'s>]) -> Self {
        let stacks_in_region: Vec<&'s StackRecord<'s>> =
            stacks.iter().filter(|stack| stack.key.region == producer.region).collect();

        let mut search = Self { producer, deleted, exporters: BTreeMap::new(), downstream: BTreeSet::new() };
        for &stack in &stacks_in_region {
            for name in stack.export_names().collect::<BTreeSet<_>>() {
                search.exporters.entry(name).or_default().push(stack);
            }
        }
        search.downstream = search.find_downstream(&stacks_in_region);
        search
    }

    /// Returns the root stacks that may have exported a value of the deleted resources, and all stacks that import from
    /// them, directly or through others.
    fn find_downstream(&self, stacks_in_region: &[&StackRecord<'_>]) -> BTreeSet<RecordKey> {
        let importers = self.importers_by_root_stack(stacks_in_region);
        let downstream_of =
            |first: Vec<RecordKey>| reachable(first, |key| importers.get(key).cloned().unwrap_or_default());

        // The resources may have been exported by the producer, or by a stack from which they have moved to it.
        let mut start_stacks = vec![self.producer.clone()];
        for name in &self.deleted.former_stacks {
            start_stacks.push(RecordKey::new(name.clone(), self.producer.region.clone()));
        }

        // A retired export has left the template, and stays for its consumers. It may pass on a value that its stack no
        // longer imports. For example, `Api` has stopped importing the table of `Data`, but its retired export still
        // has the table's ARN. So a stack with a retired export counts as downstream, unless the producer itself
        // imports from that stack, directly or through others.
        for stack in stacks_in_region.iter().filter(|stack| !stack.record.retired.is_empty()) {
            let root = root_stack_of(stack.key);
            let is_upstream_of_producer = downstream_of(vec![root.clone()]).contains(self.producer);
            if !is_upstream_of_producer {
                start_stacks.push(root);
            }
        }

        downstream_of(start_stacks).into_iter().collect()
    }

    /// Returns, for each root stack, the root stacks that import from it.
    fn importers_by_root_stack(
        &self,
        stacks_in_region: &[&StackRecord<'_>],
    ) -> BTreeMap<RecordKey, Vec<RecordKey>> {
        let mut importers: BTreeMap<RecordKey, Vec<RecordKey>> = BTreeMap::new();
        for stack in stacks_in_region {
            for (export, source) in stack.imports(self.producer.region.as_str()) {
                for (_, exporter) in self.possible_exporters(export, source) {
                    importers.entry(root_stack_of(exporter.key)).or_default().push(root_stack_of(stack.key));
                }
            }
        }
        importers
    }

    /// Whether a record is that of the producer, or of a stack that is nested in it.
    fn belongs_to_producer(&self, stack: &StackRecord<'_>) -> bool {
        root_stack_of(stack.key) == *self.producer
    }

    /// Returns the exports that an import may refer to, each with its stack.
    ///
    /// `source` is the stack from which the consumer has read the value. It is `None` for an import from
    /// CloudFormation, and then any stack with the export matches. The npm tool `cdkd` masks a stack name or an export
    /// name that contains a secret. A masked name matches any name.
    fn possible_exporters(
        &self,
        export: &ExportName,
        source: Option<&str>,
    ) -> Vec<(&'s ExportName, &'s StackRecord<'s>)> {
        let is_source = |stack: &StackRecord<'_>| {
            source.is_none_or(|source| source == stack.key.stack.as_str() || scan::is_redacted(source))
        };
        let mut exporters = Vec::new();

        if scan::is_redacted(export) {
            for (&name, stacks) in &self.exporters {
                for &stack in stacks {
                    if is_source(stack) {
                        exporters.push((name, stack));
                    }
                }
            }
            return exporters;
        }

        // An export name can move to another stack after it was imported. So if `source` no longer exports the name,
        // the other stacks that have it match too. While the name is moving, both stacks export it, and only `source`
        // matches.
        let Some((&name, stacks)) = self.exporters.get_key_value(export) else { return exporters };
        let source_still_exports =
            stacks.iter().any(|stack| is_source(stack) && stack.record.exports.contains_key(export));
        for &stack in stacks {
            // `says_exports` is false for a record below version 9, which owns no names and so cannot take one over.
            let has_taken_name_over = stack.record.says_exports && !source_still_exports;
            if is_source(stack) || has_taken_name_over {
                exporters.push((name, stack));
            }
        }
        exporters
    }

    /// Adds to `found` the deleted resources that a stack holds through its imports. Also adds the untraced values that
    /// the stack has imported from the producer.
    fn find_through_imports(&self, stack: &StackRecord<'_>, found: &mut Dependents) {
        // If the record does not say which value was imported, it may be any that the export has had.
        let no_digest = None;
        let any_value = [Provenance::unknown(no_digest)];
        for (imported_name, source) in stack.imports(self.producer.region.as_str()) {
            let exporters = self.possible_exporters(imported_name, source);
            // `holds` has one provenance for each value of the export that the consumer may still use.
            let imported_values = stack.reads.holds.get(imported_name).map_or(&any_value[..], Vec::as_slice);

            for imported_value in imported_values {
                // The consumer's own record may say from which resources the value comes.
                if let Some(resource) = self.deleted_in_provenance(imported_value) {
                    let is_current = exporters.iter().any(|(name, exporter)| {
                        exporter.current_value(name).map(digest) == imported_value.value
                    });
                    let how = if is_current { How::Imports } else { How::ImportedEarlier };
                    found.dependents.push(resource.into_dependent(stack.key, imported_name, how));
                }

                // The exporter's record may know more, because it has the text of the value and its own provenance for
                // it.
                for &(export, exporter) in &exporters {
                    if imported_value.is_partial && self.belongs_to_producer(exporter) {
                        let export = export.to_owned();
                        let value = imported_value.value.clone();
                        found.untraced.insert(UntracedValue { export, value });
                    }
                    if let Some((how, mut resource)) =
                        self.deleted_in_imported_value(exporter, export, imported_value)
                    {
                        resource.chain.insert(0, exporter.key.stack.to_string());
                        found.dependents.push(resource.into_dependent(stack.key, export, how));
                    }
                }
            }
        }
    }

    /// Looks up an imported value in the exporter's record. Returns a deleted resource that the value refers to.
    fn deleted_in_imported_value(
        &self,
        exporter: &StackRecord<'_>,
        export: &ExportName,
        imported_value: &Provenance,
    ) -> Option<(How, HeldResource)> {
        // The consumer may have the current value. The resources behind an unchanged value can change: a table that is
        // deleted and created again under the same name has the same ARN. So the exporter's record is checked even if
        // the consumer's own provenance is complete.
        if let Some(value) = exporter.current_value(export)
            && may_be_value(imported_value, value)
            && let Some(resource) = self.deleted_in_current_value(exporter, export, value)
        {
            return Some((How::Imports, resource));
        }

        // A complete provenance lists all resources of the value, and `find_through_imports` has checked that list.
        if !imported_value.is_partial {
            return None;
        }

        // The consumer may have an earlier value. Its resources are unknown if the exporter has not kept both the value
        // and its provenance.
        let mut has_unknown_resources = exporter.lacks_imported_value(export, imported_value);
        for value in
            exporter.earlier_values(export).iter().filter(|value| may_be_value(imported_value, value))
        {
            if let Some(resource) = self.deleted_in_value(exporter, export, value) {
                return Some((How::ImportedEarlier, resource));
            }
            has_unknown_resources |= origins::find(&exporter.record.origins, export, value).is_none();
        }

        if !has_unknown_resources || !self.is_downstream(exporter) {
            return None;
        }
        // The value may refer to any of the deleted resources. The refusal needs only one as an example.
        let example = self.deleted.addresses_of_deleted().next()?;
        Some((How::MayHold, HeldResource::without_chain(example)))
    }

    /// Returns the deleted resources that the current exports of a stack refer to.
    fn find_through_exports(&self, stack: &StackRecord<'_>) -> Vec<DependentStack> {
        let mut dependents = Vec::new();
        // Exports are visible only within their region, and a record below version 9 does not list its exports.
        if stack.key.region != self.producer.region || !stack.record.says_exports {
            return dependents;
        }

        for export in stack.export_names() {
            // An export that is only remembered has no current value, so nobody can begin to import it.
            let Some(value) = stack.current_value(export) else { continue };
            if let Some(resource) = self.deleted_in_value(stack, export, value) {
                dependents.push(resource.into_dependent(stack.key, export, How::Exports));
            }
        }
        dependents
    }

    fn is_downstream(&self, stack: &StackRecord<'_>) -> bool {
        self.downstream.contains(&root_stack_of(stack.key))
    }

    /// Returns a deleted resource from which a value comes according to its provenance.
    fn deleted_in_provenance(&self, provenance: &Provenance) -> Option<HeldResource> {
        let (address, chain) = self.deleted.listed_in(provenance).next()?;
        Some(HeldResource { address: address.clone(), chain: chain.to_vec() })
    }

    /// Returns a deleted resource that a value of an export refers to.
    fn deleted_in_value(
        &self,
        exporter: &StackRecord<'_>,
        export: &ExportName,
        value: &Value,
    ) -> Option<HeldResource> {
        let provenance = origins::find(&exporter.record.origins, export, value);
        if let Some(provenance) = provenance {
            let resource = self.deleted_in_provenance(provenance);
            if resource.is_some() || !provenance.is_partial {
                return resource;
            }
        }

        // The provenance is missing or partial, so only the text of the value can tell. If the exporter is not
        // downstream, its current value cannot have come from the producer. An earlier value can: the exporter may have
        // imported from the producer back then, and dropped that import since.
        let may_come_from_producer =
            self.is_downstream(exporter) || exporter.earlier_values(export).contains(value);
        if !may_come_from_producer {
            return None;
        }
        self.deleted.found_in(value).next().map(HeldResource::without_chain)
    }

    /// Like [`Self::deleted_in_value`], but for the current value of an export. For the producer's own exports, it
    /// first asks the plan (`DeletedResources::exports`), which may know of references that the record does not have.
    fn deleted_in_current_value(
        &self,
        exporter: &StackRecord<'_>,
        export: &ExportName,
        value: &Value,
    ) -> Option<HeldResource> {
        if self.belongs_to_producer(exporter)
            && let Some(address) = self.deleted.exports.get(export)
        {
            return Some(HeldResource::without_chain(address));
        }
        self.deleted_in_value(exporter, export, value)
    }
}

impl DependentStack {
    /// Returns the stacks from the producer to the dependent stack.
    fn path_from(&self, producer: &RecordKey) -> Vec<String> {
        let mut stacks: Vec<String> = self.chain.iter().rev().cloned().collect();
        // The chain may begin with the producer or one of its nested stacks. Otherwise the producer is put in front.
        let starts_at_producer = stacks.first().is_some_and(|first| {
            let (root, _) = StackPath::split_stack_name(first);
            root == producer.stack.as_str()
        });
        if !starts_at_producer {
            stacks.insert(0, producer.stack.to_string());
        }
        stacks.push(self.consumer.key.stack.to_string());
        stacks
    }

    fn describe(&self, producer: &RecordKey) -> String {
        let Self { consumer: Consumer { key, export }, resource, .. } = self;
        let relation = match self.how {
            How::Imports => format!("imports `{export}`, which refers to"),
            How::ImportedEarlier => {
                format!("was last deployed with an earlier value of `{export}` that refers to")
            }
            How::MayHold => {
                format!("was last deployed with an earlier, unknown value of `{export}` that may refer to")
            }
            How::Exports => format!("exports `{export}`, which refers to"),
        };
        let chain = self.path_from(producer).join(" → ");
        format!("{key} {relation} `{resource}`, which is replaced or deleted ({chain})")
    }
}

impl Dependents {
    /// Removes the dependent stacks that match a predicate from the result, and returns them.
    pub fn take(&mut self, is_taken: impl Fn(&DependentStack) -> bool) -> Vec<DependentStack> {
        self.dependents.extract_if(.., |dependent| is_taken(dependent)).collect()
    }

    /// Refuses to remove the resources if any stack holds one.
    ///
    /// # Errors
    /// Returns `StackHasActiveImportsError`, which names each dependent stack with its chain of stacks.
    pub fn refuse(&self, producer: &RecordKey) -> Result<()> {
        if self.dependents.is_empty() {
            return Ok(());
        }

        let list: Vec<String> =
            self.dependents.iter().map(|dependent| dependent.describe(producer)).collect();
        let message = format!(
            "{producer} cannot delete or replace resources that other stacks still use: {}",
            abridged(&list, 50, "; ")
        );

        let consumers = self.dependents.iter().map(|dependent| dependent.consumer.clone()).collect();
        let scan = Scan { consumers, ..Scan::default() };
        let chains: Vec<_> = self
            .dependents
            .iter()
            .take(scan::MAX_NAMED_CONSUMERS)
            .map(|dependent| dependent.path_from(producer))
            .collect();

        let hint = format!(
            "add `--update-consumers` to your deploy, which also gives these stacks the new values. If they \
             are no longer needed, destroy them: {}",
            scan::destroy_commands(self.dependents.iter().map(|dependent| &dependent.consumer.key))
        );
        Err(scan::refusal(producer, &scan, message).hint_to_destroy_consumers(hint).detail("chains", chains))
    }
}
