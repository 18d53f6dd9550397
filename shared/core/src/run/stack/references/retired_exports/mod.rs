//! *Retires* an export that has left the template while other stacks still import it, instead of refusing the deploy.
//!
//! For example, `Network` no longer has a queue and its export `QueueUrl`, but `Api`, which is not in the run, still
//! imports it. The export then stays in the state record of `Network`, and the queue stays deployed. No other stack may
//! begin to import it.
//!
//! `run/steps/resolve/retire.rs` calls [`decide`] to choose the exports. Planning then calls `keep_retired`, which
//! takes their resources out of the deletes. It finds these resources by the *provenance* of each export, which
//! `inferred_origins` supplies if the record lacks it. Planning also calls `check_retired_imports`, and the clean-up
//! calls `keep_as_planned`.
//!
//! A retired export is protected like any other export. The first deploy that finds no importer *withdraws* the export
//! (begins to remove it), and scans for importers again before it deletes anything. So an import that another run adds
//! at the same time is still safe.
//!
//! This file applies the retirements to a plan; start at `keep_retired`. Its parts are:
//!
//! - `candidates` decides which exports are retired.
//! - `kept_resources` takes their resources out of the deletes.
//! - `provenance` infers the resources behind an export.

mod candidates;
mod kept_resources;
mod provenance;

use std::collections::BTreeSet;

pub use self::candidates::{Candidate, decide};
pub(crate) use self::kept_resources::keep_as_planned;
pub use self::kept_resources::keep_deployed;
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::templates::forget::forgotten_ids;
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::references::deleted::DeletedResources;
use crate::references::imported::Imported;
use crate::references::imports::RecordedReads;
use crate::references::{export_state, origins};
use crate::run::stack::{UnplannedStack, with_withdrawn_exports_restored};
use crate::stack_plan::{Operation, Plan};
use crate::state::{Provenance, Record};
use crate::template::StackTree;

/// Returns the record with the `retired` exports withdrawn, for comparison with the template. The template lacks these
/// exports too, so the plan finds no difference, and does not remove them.
pub fn without_retired<'n>(mut record: Record, retired: impl IntoIterator<Item = &'n ExportName>) -> Record {
    export_state::withdraw(&mut record, retired);
    record
}

impl UnplannedStack {
    /// Removes the deletes of the resources that the retired exports need from a plan.
    ///
    /// # Errors
    /// Returns `StackHasActiveImportsError` for an export that cannot stay as it is.
    pub(crate) fn keep_retired(&self, tree: &StackTree<'_>, plan: &mut Plan) -> Result<()> {
        let key = self.key();
        if self.exports_to_retire.is_empty() {
            return Ok(());
        }

        // `DeletedResources` serves only as an index of all recorded resources here, to find those behind an export.
        let all_resources = DeletedResources::all(&self.record);

        for (path, record) in self.records() {
            let recorded_origins = record.origins();

            // `with_withdrawn_exports_restored` restores the exports that an interrupted run had begun to remove.
            let record = with_withdrawn_exports_restored(record);
            for (name, importers) in &self.exports_to_retire {
                // The export may belong to another record of this stack or of its nested stacks.
                let Some(value) = record.export(name) else { continue };

                // The *provenance* of a value lists the resources from which it comes. It is recorded, or else planning
                // has put it into `plan.inferred` with `inferred_origins`.
                let provenance = origins::find(recorded_origins, name, &value)
                    .or_else(|| origins::find(&plan.inferred, name, &value));
                let mut needed_addresses = self.resources_to_keep_for(provenance, &all_resources);

                // A removed nested stack has to stay too, because the export is stored in its record.
                if tree.stack(path).is_err() {
                    needed_addresses.insert(path.address());
                }

                let importers = importers.join(", ");
                if let Some(obstacle) = obstacle_to_retiring(name, path, &needed_addresses, tree, plan) {
                    return Err(cannot_retire(key, name, &importers, &obstacle));
                }

                plan.warnings.push(format!(
                    "the export `{name}` of {key} is retired: the app no longer has it, but it \
                         stays for {importers}; a deploy removes it once no stack imports it. No action \
                         is needed now"
                ));
                plan.retired.insert(name.clone(), needed_addresses);
            }
        }

        let kept = keep_deployed(&mut plan.deletes, &plan.retired.values().flatten().cloned().collect());
        check_none_is_forgotten(key, tree, &kept)?;

        if !kept.is_empty() {
            let kept = kept.join(", ");
            plan.warnings.push(format!(
                "retired exports of {key} keep {kept} deployed. The exports were removed from the app, \
                 but other stacks still import them. Once no stack does, the next deploy removes the \
                 exports and these resources. No action is needed now"
            ));
        }
        Ok(())
    }

    /// Returns the resources of this stack from which a value comes.
    fn resources_to_keep_for(
        &self,
        provenance: Option<&Provenance>,
        all_resources: &DeletedResources,
    ) -> BTreeSet<ResourceAddress> {
        let mut addresses = BTreeSet::new();
        let Some(provenance) = provenance else { return addresses };
        for (address, _) in all_resources.listed_in(provenance) {
            // A resource that has moved away is protected in its new stack.
            let has_moved_away =
                self.record.departures().iter().any(|(departed, _)| departed.address() == address);
            if !has_moved_away {
                addresses.insert(address.clone());
            }
        }
        addresses
    }

    /// Refuses new imports of retired exports. Here this stack is the consumer, and `imported` has what it imports.
    pub(crate) fn check_retired_imports(&self, imported: &Imported) -> Result<()> {
        let new_retired_imports = imported
            .exports
            .iter()
            .filter(|(name, _)| imported.retired.contains(*name) && !self.has_recorded_import(name));
        let errors = new_retired_imports.map(|(name, found)| {
            let key = self.key();
            let producer = &found.producer;
            let message =
                format!(
                    "{key} cannot add an import of `{name}`, because {producer} has retired that export. It was removed from the \
                     app, and stays only for the stacks that already import it");
            Error::new(Code::ExportNotFound, message)
                .hint("import another export, or add this one to the app again")
                .detail("export", name.as_str())
        });
        Error::all(errors.collect())
    }

    fn has_recorded_import(&self, name: &ExportName) -> bool {
        let mut recorded_reads =
            self.records().filter_map(|(_, record)| RecordedReads::from_record(record).ok());
        recorded_reads.any(|reads| {
            reads.imports.iter().any(|import| import.export() == name)
                || reads.cfn_imports.iter().any(|import| import.export() == name)
        })
    }
}

/// Says why an export of the stack at `path` cannot keep its value, or returns `None` if it can. `needed` are the
/// resources that the export refers to.
fn obstacle_to_retiring(
    name: &ExportName,
    path: &StackPath,
    needed: &BTreeSet<ResourceAddress>,
    tree: &StackTree<'_>,
    plan: &Plan,
) -> Option<String> {
    for step in &plan.applies {
        let may_be_replaced = step.operation == Operation::Replace || step.may_replace;
        if may_be_replaced && needed.contains(&step.address) {
            return Some(format!("the deploy may replace `{}`", step.address));
        }
    }

    // A record stores outputs and exports in one map, so the output would overwrite the export.
    if tree.stack(path).is_ok_and(|stack| stack.template.outputs.contains_key(name)) {
        return Some("the export's name is now the logical id of an output in the template".to_owned());
    }
    None
}

fn cannot_retire(key: &RecordKey, name: &ExportName, importers: &str, obstacle: &str) -> Error {
    let message = format!(
        "the export `{name}` was removed from the app, but is still imported by \
         {importers}. It has to stay unchanged for them, but {key} cannot keep the \
         export, because {obstacle}"
    );
    Error::new(Code::StackHasActiveImportsError, message).hint(
        "first remove the import from the importing stacks, and deploy them; or give \
         that resource or output another logical id in the app, so that the deployed \
         one can stay for the export",
    )
}

/// Refuses templates that ask cdkd to *forget* (stop managing) a resource that is `kept` for a retired export.
fn check_none_is_forgotten(key: &RecordKey, tree: &StackTree<'_>, kept: &[ResourceAddress]) -> Result<()> {
    let mut to_forget = tree.stacks().flat_map(|(path, stack)| {
        forgotten_ids(&stack.template).map(move |logical_id| path.join(logical_id.as_str()))
    });
    if let Some(address) = to_forget.find(|address| kept.contains(address)) {
        let message = format!(
            "cdkd cannot stop managing `{address}` of {key}, because an export still refers to it. That export was removed \
             from the app, but other stacks still import it"
        );
        return Err(Error::new(Code::StackHasActiveImportsError, message)
            .hint("first remove the import from the stacks that use the export, and deploy them"));
    }
    Ok(())
}
