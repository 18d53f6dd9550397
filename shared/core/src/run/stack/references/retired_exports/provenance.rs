//! Infers from which resources an export comes, if its record does not say so. Start at
//! [`UnplannedStack::inferred_origins`].

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::Value;

use crate::address::{ResourceAddress, StackPath};
use crate::name::ExportName;
use crate::references::deleted::DeletedResources;
use crate::references::extract::digest;
use crate::references::origins;
use crate::run::stack::{UnplannedStack, with_withdrawn_exports_restored};
use crate::state::{Provenance, Provenances, Record};

impl UnplannedStack {
    /// Infers the *provenance* (or *origins*) of exports: the resources from which their values come. If a record lacks
    /// the provenance of any value, it is inferred for all exports of that record.
    pub(crate) fn inferred_origins(&self) -> Provenances {
        let mut inferred = Provenances::new();
        let records: Vec<_> =
            self.records().filter(|(_, record)| origins::has_value_without_provenance(record)).collect();
        if records.is_empty() {
            return inferred;
        }

        let all_resources = DeletedResources::all(&self.record);
        for (path, record) in records {
            let record = with_withdrawn_exports_restored(record);
            for (name, value) in record.importable() {
                let ids = self.resources_named_by_export(
                    path,
                    &record,
                    &all_resources,
                    ExportName::borrowed(&name),
                    &value,
                );
                // The resources are in this stack, so no other stack has passed their values on.
                let no_relaying_stacks = Vec::new();
                // A provenance names its resources by fingerprints (digests that identify the physical resources).
                let resources = all_resources
                    .fingerprints(&ids)
                    .map(|fingerprint| (fingerprint.clone(), no_relaying_stacks.clone()))
                    .collect();
                let provenance = Provenance { resources, ..Provenance::unknown(Some(digest(&value))) };
                inferred.insert(name, vec![provenance]);
            }
        }
        inferred
    }

    /// Returns the resources that an export of the stack at `path` refers to, or may refer to. They come from three
    /// sources: the resources that stay for the export if it is retired already, the resources that are named in
    /// `value`, and the references of the deployed template's outputs.
    fn resources_named_by_export(
        &self,
        path: &StackPath,
        record: &Record,
        all_resources: &DeletedResources,
        name: &ExportName,
        value: &Value,
    ) -> BTreeSet<ResourceAddress> {
        let mut ids = self.record.retired_exports().get(name).cloned().unwrap_or_default();
        ids.extend(all_resources.found_in(value).cloned());
        ids.extend(self.resources_behind_in(path, record, value));
        ids
    }

    /// Returns the resources that the deployed template names in the outputs that have this value.
    pub(crate) fn resources_behind(&self, path: &StackPath, value: &Value) -> BTreeSet<ResourceAddress> {
        self.record_at(path).map_or_default(|record| self.resources_behind_in(path, record, value))
    }

    fn resources_behind_in(
        &self,
        path: &StackPath,
        record: &Record,
        value: &Value,
    ) -> BTreeSet<ResourceAddress> {
        let mut ids = BTreeSet::new();
        let outputs = record.outputs();
        let Some(deployed) = self.deployed.templates.get(path) else {
            return ids;
        };

        // A record says neither which output was exported, nor which conditions were true. So all outputs with the same
        // value are searched for references, once with all conditions true and once with all false.
        for is_true in [true, false] {
            let conditions: IndexMap<_, _> =
                deployed.conditions.keys().map(|name| (name.clone(), is_true)).collect();
            for (output_name, logical_ids) in deployed.output_references(&conditions) {
                if outputs.get(output_name) == Some(value) {
                    ids.extend(logical_ids.into_iter().map(|logical_id| path.join(logical_id)));
                }
            }
        }
        ids
    }
}
