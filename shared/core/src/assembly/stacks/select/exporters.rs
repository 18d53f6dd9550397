//! Adds the stacks whose exports a selected stack imports by name, although no manifest declares that dependency
//! (requirement E13). Start with `include_exporters`.

use std::collections::{BTreeMap, BTreeSet};

use super::{AppExport, StackSelector, add_notice};
use crate::error::Result;
use crate::name::Region;

/// An import of a selected stack that no other selected stack exports.
struct UnresolvedImport<'a> {
    consumer: usize,
    region: Region,
    export: &'a str,
}

/// What to do about the unresolved imports. An exporter is either added to the selection, or its export has to exist already.
#[derive(Default)]
struct ExporterChoice {
    stacks_to_add: BTreeSet<usize>,
    expected_exports: BTreeSet<AppExport>,
    notices: Vec<String>,
}

impl StackSelector {
    /// Returns the stacks whose templates have to be read because they may export what a selected stack imports. These
    /// are the unread stacks of this account in the regions of the unresolved imports.
    ///
    /// An import that CDK has generated is never unresolved, because the manifest declares its exporter as a
    /// dependency. So the list is usually empty unless the app calls `Fn.importValue` itself.
    pub(crate) fn possible_exporters(&self) -> Vec<usize> {
        if self.request.exclusively {
            return Vec::new();
        }
        let unresolved = self.unresolved_imports();
        let regions: BTreeSet<&Region> = unresolved.iter().map(|import| &import.region).collect();

        let mut candidates = Vec::new();
        for index in 0..self.assembly.stacks.len() {
            if !self.selected.contains(&index)
                && !self.has_links(index)
                && self.key_in_own_account(index).is_some_and(|key| regions.contains(&key.region))
            {
                candidates.push(index);
            }
        }
        candidates
    }

    /// Adds the [`Exporters`](super::Exporters) of what the selected stacks import, and the stacks on which those
    /// depend. Returns whether it added any exporter. If so, the templates of the added stacks have to be
    /// read, and this function has to be called again.
    ///
    /// Fails with `AmbiguousStack` if two selected stacks have the same name and region, and with
    /// `InvalidAssembly` if a name or region is not valid.
    pub(crate) fn include_exporters(&mut self) -> Result<bool> {
        if self.request.exclusively {
            return Ok(false);
        }

        let choice = self.choose_exporters();
        let has_added_any = !choice.stacks_to_add.is_empty();
        self.selected.extend(choice.stacks_to_add);
        // Each choice covers all unresolved imports, so it replaces the expected exports of the one before.
        self.expected_exports = choice.expected_exports;
        for notice in choice.notices {
            add_notice(&mut self.notices, notice);
        }

        self.include_manifest_dependencies();
        self.check_record_keys()?;
        Ok(has_added_any)
    }

    /// Looks for the exporter of each unresolved import among the stacks that are not selected.
    fn choose_exporters(&self) -> ExporterChoice {
        let unselected_exporters = self.unselected_exporters();

        let mut choice = ExporterChoice::default();
        for UnresolvedImport { consumer, region, export } in self.unresolved_imports() {
            // If no stack of the app has the export, it has to come from a stack outside of the app.
            let Some(exporters) = unselected_exporters.get(&(region, export)) else { continue };
            let exporters = self.prefer_stage_of(consumer, exporters);
            // If several stacks still export the name, none is added.
            let &[exporter] = exporters.as_slice() else {
                choice.notices.push(self.ambiguous_import_notice(consumer, export, &exporters));
                continue;
            };

            // `unselected_exporters` lists only stacks that have a key.
            let Some(producer) = self.key(exporter) else { continue };
            let app_export = AppExport { producer, name: export.into() };
            if self.request.exporters.selects_producer_of(&app_export) {
                choice.stacks_to_add.insert(exporter);
                choice.notices.push(format!(
                    "stack {} is included: {} imports `{export}` from it",
                    self.label(exporter),
                    self.label(consumer)
                ));
            } else {
                choice.expected_exports.insert(app_export);
            }
        }
        choice
    }

    /// Returns the stacks of this account that are not selected, by the region and the name of each of their exports.
    fn unselected_exporters(&self) -> BTreeMap<(Region, &str), Vec<usize>> {
        let mut exporters: BTreeMap<(Region, &str), Vec<usize>> = BTreeMap::new();
        for (&index, links) in self.links.iter().filter(|(index, _)| !self.selected.contains(index)) {
            let Some(key) = self.key_in_own_account(index) else { continue };
            for export in &links.exports {
                exporters.entry((key.region.clone(), export.as_str())).or_default().push(index);
            }
        }
        exporters
    }

    /// Returns the `exporters` that are in the stage of the consumer, or all of them if none is. For example,
    /// `Dev/Data` and `Prod/Data` both export `TableName`. An import in `Prod/Api` then means `Prod/Data`.
    fn prefer_stage_of(&self, consumer: usize, exporters: &[usize]) -> Vec<usize> {
        let stage = self.folder(consumer);
        let in_same_stage: Vec<usize> =
            exporters.iter().copied().filter(|index| self.folder(*index) == stage).collect();
        if in_same_stage.is_empty() { exporters.to_vec() } else { in_same_stage }
    }

    fn ambiguous_import_notice(&self, consumer: usize, export: &str, exporters: &[usize]) -> String {
        let consumer_label = self.label(consumer);
        let labels: Vec<String> = exporters.iter().map(|index| self.label(*index)).collect();
        format!(
            "{consumer_label} imports `{export}`, which several stacks export: {}. cdkd \
             cannot tell which one is meant, and adds none to this deploy. If that stack is \
             already deployed, no action is needed; otherwise name it in the command too",
            labels.join(" and ")
        )
    }

    /// Returns the imports of the selected stacks that no other selected stack exports.
    fn unresolved_imports(&self) -> Vec<UnresolvedImport<'_>> {
        let keys = self.selected_keys();
        let exporters = self.index_by_name(&keys, |links| &links.exports);
        let mut unresolved = Vec::new();
        for (index, key) in &keys {
            let Some(links) = self.links.get(index) else { continue };
            for import in &links.imports {
                let producers = exporters.get(&(&key.region, import.as_str()));
                let has_other_producer = producers.into_iter().flatten().any(|producer| producer != index);
                if !has_other_producer {
                    unresolved.push(UnresolvedImport {
                        consumer: *index,
                        region: key.region.clone(),
                        export: import.as_str(),
                    });
                }
            }
        }
        unresolved
    }

    /// The folder of the manifest that has the stack, which identifies its stage.
    fn folder(&self, index: usize) -> Option<&str> {
        self.assembly.stacks.get(index).map(|stack| stack.folder.as_str())
    }
}
