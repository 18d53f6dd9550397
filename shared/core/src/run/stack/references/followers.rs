//! Finds out which stacks *follow* a run, and which of them need a deploy.
//!
//! With `onExportChange: follow`, the consumers of a run's exports and outputs join the run with their stored
//! templates, so that they get the new values. They are locked, ordered and planned like all other stacks. A follower
//! that uses no outdated value is not deployed after all.

use std::collections::{BTreeMap, BTreeSet};

use crate::address::ResourceAddress;
use crate::assembly::SelectedStack;
use crate::error::{Error, Result};
use crate::name::{ExportName, RecordKey, Region};
use crate::references::edges::{Edge, EdgeKind};
use crate::references::export_state::root_stack_of;
use crate::references::extract::RecordReferences;
use crate::references::imports::Reads;
use crate::revision::{Revision, required_resources};
use crate::run::stack::{Planned, UnplannedStack};
use crate::safeguard::Safeguard;
use crate::state::{CfnImport, Import, OutputRead};
use crate::state::{Provenance, Record};

/// Maps each stack to the stacks whose values it uses, according to its record. A nested stack is treated as its
/// root.
#[derive(Clone, Debug, Default)]
pub struct Producers(pub BTreeMap<RecordKey, BTreeSet<RecordKey>>);

impl Producers {
    /// Adds the records of stacks. Unreadable records are ignored, because the scan for consumers refuses any delete
    /// that they might forbid. `selected` are the stacks of the run, which may export a name for the first time.
    pub fn add<'r>(
        &mut self,
        records: impl IntoIterator<Item = (&'r RecordKey, Result<&'r RecordReferences, &'r Error>)>,
        selected: &[SelectedStack],
    ) {
        let records: Vec<_> =
            records.into_iter().filter_map(|(key, record)| Some((key, record.ok()?))).collect();

        // Find the stacks that export each name, or are about to. A record below version 9 does not say which of its outputs are
        // exports (`says_exports`), and so owns no names.
        let mut exporters: BTreeMap<(&Region, &ExportName), Vec<RecordKey>> = BTreeMap::new();
        for (key, record) in records.iter().filter(|(_, record)| record.says_exports) {
            for name in record.exports.keys().chain(&record.withdrawing) {
                exporters.entry((&key.region, name)).or_default().push((*key).clone());
            }
        }

        for stack in selected {
            for name in &stack.exports {
                exporters.entry((&stack.region, name)).or_default().push(stack.key());
            }
        }

        for (key, reads) in
            records.iter().filter_map(|(key, record)| Some((*key, record.reads.as_ref().ok()?)))
        {
            // The producers of a stack are the stacks that it imports from, the stacks through which these values were
            // passed on (`relaying_stacks`), the present exporters of the names, and the stacks whose outputs it reads.
            let import_sources = reads
                .imports
                .iter()
                .map(|import| (import.source_stack.as_str(), import.source_region.as_str()));
            let relaying_stacks =
                reads.holds.values().flatten().flat_map(|held| held.resources.values()).flatten();
            let source_names =
                import_sources.chain(relaying_stacks.map(|stack| (stack.as_str(), key.region.as_str())));
            let source_keys = source_names.filter_map(|(stack, region)| RecordKey::parse(stack, region).ok());
            // An export may have moved since it was imported, so the stack that has it now is a producer too.
            let imported_names = reads.imports.iter().map(Import::export);
            let imported_names = imported_names.chain(reads.cfn_imports.iter().map(CfnImport::export));
            let present_exporters =
                imported_names.filter_map(|name| exporters.get(&(&key.region, name))).flatten().cloned();
            let present_exporters =
                if Safeguard::FollowExportNames.is_on() { present_exporters.collect() } else { Vec::new() };
            let root = root_stack_of(key);
            let output_read_edges =
                Edge::from_reads(key, reads).into_iter().filter(|edge| edge.kind == EdgeKind::Read);
            let producers: Vec<RecordKey> = source_keys
                .chain(present_exporters)
                .chain(output_read_edges.map(|edge| edge.producer))
                .map(|producer| root_stack_of(&producer))
                .filter(|producer| *producer != root)
                .collect();
            self.0.entry(root).or_default().extend(producers);
        }
    }

    /// Returns the stacks that import or read from any of these.
    pub fn consumers_of<'p>(
        &'p self,
        stacks: &'p BTreeSet<RecordKey>,
    ) -> impl Iterator<Item = &'p RecordKey> {
        self.0.iter().filter(|(_, producers)| !producers.is_disjoint(stacks)).map(|(key, _)| key)
    }
}

/// Returns a resource of the revision that a failed destroy or deploy has deleted. A redeploy would create it again,
/// so such a stack does not follow. `record` includes the resources of nested stacks.
pub(crate) fn deleted_resource(record: &Record, revision: &Revision) -> Option<ResourceAddress> {
    // In these two cases a resource may be missing: a moved resource goes back, and accepted drift is meant to be
    // reverted.
    if record.has_unfinished_moves() || record.deploy().is_some_and(|deploy| deploy.has_accepted_changes) {
        return None;
    }
    let templates =
        revision.templates.iter().filter(|(path, _)| path.is_empty() || record.view(path).is_some());
    let mut ids = templates
        .flat_map(|(path, template)| required_resources(template).map(|logical_id| path.join(logical_id)));
    ids.find(|id| record.view(id).is_none())
}

impl UnplannedStack {
    /// Whether a record of the stack lists an import, or a read of an output, that its templates do not have.
    pub fn has_left_over_reads(&self) -> bool {
        let outputs_in_templates = self.reads().outputs;
        let is_in_templates = |recorded_read: &OutputRead| {
            outputs_in_templates.keys().any(|read| {
                read.output == recorded_read.output_name
                    && read.source.stack.as_str() == recorded_read.source_stack
                    && read.source.region.as_str() == recorded_read.source_region
            })
        };
        let recorded_reads = self.records().filter_map(|(_, record)| Reads::from_record(record).ok());
        self.has_left_over_imports()
            || recorded_reads.flat_map(|reads| reads.output_reads).any(|read| !is_in_templates(&read))
    }

    /// Whether a record of the stack lists an import that its templates do not have. A deploy that fails without a rollback leaves such
    /// imports.
    pub fn has_left_over_imports(&self) -> bool {
        let imports_in_templates = self.reads().exports;
        let recorded_reads = self.records().filter_map(|(_, record)| Reads::from_record(record).ok());
        recorded_reads
            .flat_map(|reads| reads.imports)
            .any(|import| !imports_in_templates.contains_key(import.export()))
    }

    /// Whether the recorded values of the stack's imports and output reads are those of the plan, and come from the
    /// same stacks.
    pub fn holds_current_values(&self, planned: &Planned) -> bool {
        self.records().all(|(path, record)| {
            let (Ok(recorded), Some(part)) = (Reads::from_record(record), planned.parts.get(path)) else {
                return false;
            };
            let mut planned_output_values = part.reads.read_values.iter();
            if planned_output_values.any(|(read, value)| recorded.read_values.get(read) != Some(value)) {
                return false;
            }

            // `holds` lists the values that the stack has got through each import, each with the resources behind it.
            // Every recorded value has to be the planned one.
            part.reads.imports.iter().all(|import| {
                let name = import.export();
                let planned_value = part.reads.holds.get(name).and_then(|values| values.first());
                let is_current = |held: &Provenance| {
                    planned_value.is_some_and(|planned_value| {
                        held.value == planned_value.value
                            && held
                                .resources
                                .keys()
                                .all(|resource| planned_value.resources.contains_key(resource))
                    })
                };

                (recorded.imports.contains(import)
                    || recorded.cfn_imports.iter().any(|cfn_import| cfn_import.export_name == *name))
                    && recorded.holds.get(name).is_some_and(|values| values.iter().all(is_current))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::{consumer, key};

    #[test]
    fn nested_stacks_count_as_their_roots() {
        let imports = [("Web~Api", ("X", "Net~Vpc")), ("Net", ("X", "Net~Vpc")), ("Far", ("Y", "Web"))];
        let records = imports
            .map(|(name, import)| (key(name), RecordReferences::from_record(&consumer(name, &[import]))));
        let mut producers = Producers::default();
        producers.add(records.iter().map(|(key, record)| (key, Ok(record))), &[]);
        assert_eq!(producers.consumers_of(&[key("Net")].into()).collect::<Vec<_>>(), [&key("Web")]);
    }
}
