//! Follows the imports and exports of a stack to the deleted resources that their values come from. Start at
//! [`Search::find_through_imports`] and [`Search::find_through_exports`].

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{DependentStack, Dependents, How, StackRecord, UntracedValue, may_be_value};
use crate::address::ResourceAddress;
use crate::graph::reachable;
use crate::name::{ExportName, RecordKey};
use crate::references::deleted::DeletedResources;
use crate::references::export_state::root_stack_of;
use crate::references::extract::digest;
use crate::references::origins;
use crate::references::scan::{self, Consumer};
use crate::state::Provenance;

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

/// One search for the stacks that hold a resource which `producer` deletes or replaces.
pub(super) struct Search<'s> {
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
    pub(super) fn new(
        producer: &'s RecordKey,
        deleted: &'s DeletedResources,
        stacks: &'s [StackRecord<'s>],
    ) -> Self {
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
    pub(super) fn belongs_to_producer(&self, stack: &StackRecord<'_>) -> bool {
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
    pub(super) fn find_through_imports(&self, stack: &StackRecord<'_>, found: &mut Dependents) {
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
    pub(super) fn find_through_exports(&self, stack: &StackRecord<'_>) -> Vec<DependentStack> {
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
