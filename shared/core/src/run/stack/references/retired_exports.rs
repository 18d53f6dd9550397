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

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::Value;

use crate::address::{ResourceAddress, StackPath};
use crate::assembly::templates::forget::forgotten_ids;
use crate::error::{Code, Error, Result};
use crate::graph::reachable;
use crate::name::{ExportName, RecordKey};
use crate::references::deleted::DeletedResources;
use crate::references::export_state::{self, root_stack_of};
use crate::references::extract::digest;
use crate::references::imported::Imported;
use crate::references::imports::RecordedReads;
use crate::references::origins;
use crate::references::scan::Consumer;
use crate::run::stack::{UnplannedStack, with_withdrawn_exports_restored};
use crate::stack_plan::{Operation, Plan, Step, is_wanted_in};
use crate::state::{Provenance, Provenances, Record, ResourceState};
use crate::template::StackTree;

/// A stack of a run, with the stacks that import the exports which it may retire.
#[derive(Clone, Debug)]
pub struct Candidate {
    key: RecordKey,
    /// The names that its templates import. This field and `has_stuck_delete` describe the stack as a consumer, and the
    /// two lists below describe it as a producer.
    imports: BTreeSet<ExportName>,
    /// Whether the delete of one of its resources keeps failing. That resource may use any earlier import of the stack,
    /// as a security group that cannot be deleted still uses the imported VPC.
    has_stuck_delete: bool,
    /// The cdkd stacks whose records import an export that this stack may retire. A consumer that is in the run may
    /// give its import up. The caller fills in this field and `cloudformation_importers`.
    pub consumers: Vec<Consumer>,
    /// The CloudFormation stacks that import such an export. They always count as keeping the import.
    pub cloudformation_importers: Vec<Consumer>,
}

impl Candidate {
    pub fn new(key: &RecordKey, imports: impl Iterator<Item = ExportName>) -> Self {
        Self {
            key: key.clone(),
            imports: imports.collect(),
            has_stuck_delete: false,
            consumers: Vec::new(),
            cloudformation_importers: Vec::new(),
        }
    }

    pub fn from_stack(stack: &UnplannedStack) -> Self {
        Self {
            has_stuck_delete: stack.has_stuck_delete(),
            ..Self::new(stack.key(), stack.reads().exports.into_keys())
        }
    }
}

/// The exports that one stack retires, each with the stacks that go on importing it.
type Retirements = BTreeMap<ExportName, Vec<String>>;

/// Returns for each stack the exports to retire, each with the stacks that go on importing it.
///
/// One retirement may call for another. For example, `Data` retires the export of a database, and so keeps the
/// database. The database still uses the subnets that `Data` has imported from `Network`. So `Network` has to retire
/// that export too, although no template imports it any more.
pub fn decide(stacks: &[Candidate]) -> Vec<BTreeMap<ExportName, Vec<String>>> {
    let mut retired = vec![Retirements::new(); stacks.len()];
    // The loop ends, because a round can only add retirements.
    loop {
        let retired_after_round: Vec<Retirements> =
            stacks.iter().map(|producer| exports_in_use(producer, stacks, &retired)).collect();
        if retired_after_round == retired {
            return retired;
        }
        retired = retired_after_round;
    }
}

/// Returns the exports of `producer` that are still imported after the run. `retired` has the retirements so far, one
/// entry for each of the `stacks`.
fn exports_in_use(producer: &Candidate, stacks: &[Candidate], retired: &[Retirements]) -> Retirements {
    let staying_consumers =
        producer.consumers.iter().filter(|consumer| !drops_import(consumer, stacks, retired));

    let mut exports = Retirements::new();
    for consumer in staying_consumers.chain(&producer.cloudformation_importers) {
        exports.entry(consumer.export.clone()).or_default().push(consumer.key.to_string());
    }
    exports
}

/// Whether a consumer gives its import up in this run: its templates no longer have the import, and it keeps no
/// resource that may still use it. A consumer outside of the run gives nothing up. One that retires an export keeps
/// resources for it, and so counts as keeping all of its imports.
fn drops_import(consumer: &Consumer, stacks: &[Candidate], retired: &[Retirements]) -> bool {
    for (stack, retired_in_stack) in stacks.iter().zip(retired) {
        if stack.key != root_stack_of(&consumer.key) {
            continue;
        }
        let keeps_old_resources = !retired_in_stack.is_empty() || stack.has_stuck_delete;
        if !keeps_old_resources && !stack.imports.contains(&consumer.export) {
            return true;
        }
    }
    false
}

/// Returns the record with the `retired` exports withdrawn, for comparison with the template. The template lacks these
/// exports too, so the plan finds no difference, and does not remove them.
pub fn without_retired<'n>(mut record: Record, retired: impl IntoIterator<Item = &'n ExportName>) -> Record {
    export_state::withdraw(&mut record, retired);
    record
}

/// Keeps the `needed` resources deployed: removes their steps from `deletes`, and returns the ids of all removed steps.
///
/// Steps that are connected to them by dependencies, in either direction, are removed too: a subnet needs its VPC, and
/// is of no use without its route table.
pub fn keep_deployed(deletes: &mut Vec<Step>, needed: &BTreeSet<ResourceAddress>) -> Vec<ResourceAddress> {
    if needed.is_empty() {
        return Vec::new();
    }

    // A `Note` changes only the record, so it stays in the plan.
    let steps: Vec<&Step> = deletes.iter().filter(|step| step.operation != Operation::Note).collect();
    let neighbours = neighbours_by_id(&steps);

    // `needed` has addresses, but the graph has the ids of steps. The two differ for a pending delete (`Queue#1`).
    let needed_steps = steps.iter().filter(|step| needed.contains(&step.address)).map(|step| &step.id);
    let kept = reachable(needed_steps, |id| neighbours.get(id).cloned().unwrap_or_default());
    let kept: Vec<ResourceAddress> = kept.into_iter().cloned().collect();
    deletes.retain(|step| !kept.contains(&step.id));

    // The remaining steps must not wait for steps that will never run.
    for step in deletes {
        step.needs.retain(|need| !kept.contains(need));
    }
    kept
}

/// Returns the dependencies among `steps` as an undirected graph.
fn neighbours_by_id<'s>(steps: &[&'s Step]) -> BTreeMap<&'s ResourceAddress, Vec<&'s ResourceAddress>> {
    let mut neighbours: BTreeMap<&ResourceAddress, Vec<&ResourceAddress>> =
        steps.iter().map(|&step| (&step.id, Vec::new())).collect();
    for &step in steps {
        for need in &step.needs {
            // A dependency that is not among the steps connects nothing.
            let Some(neighbours_of_need) = neighbours.get_mut(&need) else { continue };
            neighbours_of_need.push(&step.id);
            neighbours.entry(&step.id).or_default().push(need);
        }
    }
    neighbours
}

/// Removes the resources that the plan has kept for retired exports from `deletes`, a list that was computed again
/// after the updates.
///
/// For example, the plan has kept a route table because it was connected to the subnet of a retired export. The updates
/// may have removed that dependency from the record, so the subnet no longer leads to the route table. Therefore every
/// resource for which the plan has no step is kept too.
pub(crate) fn keep_as_planned(deletes: &mut Vec<Step>, plan: &Plan) {
    if plan.retired.is_empty() {
        return;
    }
    let planned: BTreeSet<&ResourceAddress> = plan.steps().map(|step| &step.address).collect();
    let unplanned = deletes.iter().map(|step| &step.address).filter(|id| !planned.contains(id));
    let needed = plan.retired.values().flatten().chain(unplanned).cloned().collect();
    keep_deployed(deletes, &needed);
}

impl UnplannedStack {
    /// Whether the stack keeps a resource that has left its templates, and whose delete has failed.
    ///
    /// A custom resource does not count: as in CloudFormation, it no longer protects its imports once its delete has failed.
    fn has_stuck_delete(&self) -> bool {
        let has_failed = |(_, state): &(&ResourceAddress, &ResourceState)| {
            state.failed_delete().is_some() && !state.is_custom_leftover()
        };
        let is_unwanted =
            |address: &ResourceAddress| self.tree().is_ok_and(|tree| !is_wanted_in(&tree, address));

        let has_failed_delete = self.record.pending_resources().any(|pending| has_failed(&pending))
            || self.record.resource_states().filter(has_failed).any(|(address, _)| is_unwanted(address));
        // A stack that the run removes, as in a prune, abandons such a resource, and so keeps no import for it.
        has_failed_delete && !self.reason().leaves()
    }

    /// Returns the exports that the stack imports only for a resource whose delete keeps failing. The producers retire
    /// these exports even if the input does not ask for that. Otherwise each deploy of a producer that has removed such
    /// an export would be refused.
    pub fn imports_of_leftovers(&self) -> BTreeSet<ExportName> {
        if !self.has_stuck_delete() {
            return BTreeSet::new();
        }

        let imports_in_templates = self.reads().exports;
        let imports = self
            .records()
            .filter_map(|(_, record)| RecordedReads::from_record(record).ok())
            .flat_map(|reads| reads.imports);
        imports
            .map(|import| import.export().clone())
            .filter(|name| !imports_in_templates.contains_key(name))
            .collect()
    }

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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::testing::{key, record};
    use crate::stack_plan;

    #[test]
    fn e46_a_stack_that_retires_an_export_goes_on_importing() {
        let stack = |name: &str, consumer: Option<(&str, &str)>| Candidate {
            consumers: Vec::from_iter(
                consumer.map(|(stack, export)| Consumer { key: key(stack), export: export.into() }),
            ),
            ..Candidate::new(&key(name), std::iter::empty())
        };
        let retired = |stacks: &[Candidate]| -> Vec<ExportName> {
            decide(stacks).into_iter().flat_map(BTreeMap::into_keys).collect()
        };
        let chain =
            [stack("Net", Some(("Mid", "net"))), stack("Mid", Some(("Far", "mid"))), stack("Far", None)];
        assert!(retired(&chain).is_empty());
        assert_eq!(retired(&chain[..2]), ["net", "mid"]);
    }

    #[test]
    fn e46_what_is_deleted_before_or_after_a_named_resource_stays_with_it() {
        let resource_state = |needs: &[&str]| json!({ "physicalId": "p", "resourceType": "AWS::SQS::Queue", "dependencies": needs });
        let states = json!({
            "Vpc": resource_state(&[]), "Subnet": resource_state(&["Vpc"]), "Table": resource_state(&[]), "Association": resource_state(&["Subnet", "Table"]),
            "Stays": resource_state(&[]), "Policy": resource_state(&["Stays"]), "Apart": resource_state(&[]),
        });
        let record = record("Net", json!({ "resources": states }));
        let mut deletes = stack_plan::deletes(&key("Net"), &record, |id| id == "Stays").unwrap();
        let mut kept = keep_deployed(&mut deletes, &["Subnet".into(), "Stays".into()].into());
        kept.sort();
        assert_eq!(kept, ["Association", "Subnet", "Table", "Vpc"]);
        assert_eq!(deletes.iter().map(|step| &*step.id).collect::<BTreeSet<_>>(), ["Apart", "Policy"].into());
    }
}
