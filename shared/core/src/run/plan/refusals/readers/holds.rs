//! Finds the resources that a deploy has to keep, because a reader outside of the run still uses them. Start with
//! [`RunPlan::held_by_readers`].
//!
//! For example, `deploy Data` replaces a topic whose ARN `Web` has read. The old topic stays on record as a pending
//! delete. The first deploy of `Data` after that of `Web` deletes it. A destroy or a prune keeps nothing.
//!
//! A stack that has got a value from an SSM parameter, or from CDK's exports to other regions, counts as a reader too. No
//! record lists that as a reference, so its resources are searched for the ids.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::effect::NextValue;
use crate::address::{ResourceAddress, StackPath};
use crate::graph::reachable;
use crate::json::strings;
use crate::name::{ExportName, RecordKey};
use crate::references::deleted::DeletedResources;
use crate::references::edges::{EdgeKind, Edges, Extract};
use crate::references::export_state::root_stack_of;
use crate::references::identities::contains_name;
use crate::references::read_values::Match;
use crate::references::readers::{self, Downstream, Outputs, Reader};
use crate::references::scan;
use crate::resource_types::{facts, snapshot};
use crate::run::plan::{RunPlan, StackPlan};
use crate::stack_plan::removal::leftovers::HeldByReaders;
use crate::stack_plan::values::provenance::fingerprint;
use crate::stack_plan::{Operation, Phase, Step};
use crate::state::Record;

/// For each stack outside of the run, the ids and ARNs of deleted resources that it uses.
type NamesByUser = BTreeMap<RecordKey, BTreeSet<String>>;

/// A resource that a plan may delete, and that can stay instead.
struct Candidate<'p> {
    stack: &'p StackPlan,
    step: &'p Step,
    resource: DeletedResources,
    /// The stacks that use it directly.
    readers: BTreeSet<String>,
}

impl RunPlan<'_> {
    /// Whether [`Self::held_by_readers`] can find anything, so that the records of all stacks have to be read.
    pub fn may_take_from_readers(&self) -> bool {
        self.stacks.iter().any(|stack| !stack.reason().leaves() && stack.may_delete())
    }

    /// Returns the stacks whose current outputs [`Self::held_by_readers`] needs.
    pub fn sources_of_readers(&self, records: &[Extract<'_>]) -> BTreeSet<RecordKey> {
        let with_leftovers = self.stacks.iter().filter(|stack| stack.deletes_leftovers());
        with_leftovers.flat_map(|stack| self.outside_downstream(stack, records).sources()).collect()
    }

    /// Returns the ids and ARNs for which the resources of all other stacks have to be searched: those of what a stack
    /// deletes or replaces, if it publishes values in SSM parameters. A short name could occur by chance.
    pub fn names_to_search(&self) -> BTreeSet<String> {
        const MIN_LENGTH: usize = 12;
        let mut names = BTreeSet::new();
        for Candidate { stack, step, resource, .. } in self.candidates() {
            let is_certain = matches!(step.operation, Operation::Delete | Operation::Replace);
            if is_certain && snapshot(&step.type_name).is_none() && stack.publishes_in_ssm() {
                names
                    .extend(resource.identities().filter(|name| name.len() >= MIN_LENGTH).map(str::to_owned));
            }
        }
        names
    }

    /// Adds those of the `names` that the resources of a record use, unless its stack is in the run.
    pub fn note_names_in(
        &self,
        key: &RecordKey,
        record: &Record,
        names: &BTreeSet<String>,
        found: &mut NamesByUser,
    ) {
        let user = root_stack_of(key);
        if self.has_stack(&user) {
            return;
        }
        let texts: Vec<&str> =
            record.resource_states().flat_map(|(_, state)| strings(state.properties())).collect();
        for name in names.iter().filter(|name| texts.iter().any(|text| contains_name(text, name))) {
            found.entry(user.clone()).or_default().insert(name.clone());
        }
    }

    /// Returns what each stack has to keep. The run then has to be planned again with that.
    pub fn held_by_readers(
        &self,
        records: &[Extract<'_>],
        outputs: &Outputs,
        users_by_name: &NamesByUser,
    ) -> BTreeMap<RecordKey, HeldByReaders> {
        let mut candidates = self.candidates();
        for stack in &self.stacks {
            self.note_readers(stack, records, &mut candidates);
            self.note_importers(stack, records, &mut candidates);
            self.note_outdated_stacks(stack, records, outputs, &mut candidates);
        }

        for (user, names) in users_by_name {
            for candidate in &mut candidates {
                // The scan for consumers decides about a resource that the user may have imported, also through other stacks.
                let imports_from_owner = || {
                    let edges = Edges::from_extracts(records);
                    let importers = |stack: &RecordKey| {
                        let imports = edges.to(stack).filter(|edge| edge.kind == EdgeKind::Import);
                        imports.map(|edge| edge.consumer.clone()).collect()
                    };
                    reachable([candidate.stack.key().clone()], importers).contains(user)
                };
                let is_named = candidate.resource.identities().any(|identity| names.contains(identity));
                if is_named && !(candidate.step.is_exposed && imports_from_owner()) {
                    candidate.readers.insert(user.to_string());
                }
            }
        }

        // As for a retired export, what is connected stays too: a subnet is of no use without its route table.
        let connected = |index: &usize| {
            let is_connected = |other: &usize| candidates[*index].needs(&candidates[*other]);
            (0..candidates.len()).filter(is_connected).collect()
        };
        let mut by_reader = BTreeMap::<&String, Vec<usize>>::new();
        for (index, candidate) in candidates.iter().enumerate() {
            for reader in &candidate.readers {
                by_reader.entry(reader).or_default().push(index);
            }
        }

        let mut held = BTreeMap::<RecordKey, HeldByReaders>::new();
        for (reader, used) in by_reader {
            for index in reachable(used, connected) {
                let Candidate { stack, step, .. } = &candidates[index];
                let held_in_stack = held.entry(stack.key().clone()).or_default();
                held_in_stack.resources.extend(step.before.as_ref().map(fingerprint));
                held_in_stack.readers.insert(reader.clone());
            }
        }
        held
    }

    fn candidates(&self) -> Vec<Candidate<'_>> {
        let mut candidates = Vec::new();
        for stack in self.stacks.iter().filter(|stack| !stack.reason().leaves()) {
            // A replacement that has to delete first cannot keep the old resource.
            let can_stay = |step: &&Step| step.phase == Phase::CleanUp || !step.deletes_early();
            for step in stack.possibly_deleting_steps().filter(can_stay) {
                let resource = DeletedResources::from_steps([step], stack.record());
                candidates.push(Candidate { stack, step, resource, readers: BTreeSet::new() });
            }
        }
        candidates
    }

    /// Notes the stacks outside of the run that have read an output of `source`.
    fn note_readers(&self, source: &StackPlan, records: &[Extract<'_>], candidates: &mut [Candidate<'_>]) {
        for reader in readers::for_producer(source.key(), records) {
            if self.has_stack(reader.key) {
                continue;
            }
            let lost = source.value_lost_by(&reader);
            for candidate in &mut *candidates {
                let is_in_lost_value = lost.as_ref().is_some_and(|(value, addresses)| {
                    let is_current =
                        candidate.stack.key() == source.key() && !candidate.step.is_pending_delete();
                    candidate.is_named_by(value)
                        || (is_current && addresses.contains(&candidate.step.address))
                });
                if is_in_lost_value || candidate.is_in_earlier_value_of(&reader, source) {
                    candidate.readers.insert(root_stack_of(reader.key).to_string());
                }
            }
        }
    }

    /// Notes the importers outside of the run to which `relay` exports a value that it has read. Their imports do not
    /// protect the resource behind that value.
    fn note_importers(&self, relay: &StackPlan, records: &[Extract<'_>], candidates: &mut [Candidate<'_>]) {
        let exports: Vec<_> =
            relay.records().into_iter().flat_map(|(_, record)| record.importable()).collect();
        for candidate in candidates {
            let naming_it = exports.iter().filter(|(_, value)| candidate.is_named_by(value));
            let names: Vec<ExportName> = naming_it.map(|(name, _)| name.clone().into()).collect();
            let is_unprotected = || {
                self.edges.unprotected(candidate.stack.key()).iter().any(|edge| edge.consumer == *relay.key())
            };
            if names.is_empty() || !is_unprotected() {
                continue;
            }
            let importers =
                scan::consumers(relay.key(), Some(&names), records.iter().copied()).unwrap_or_default();
            let outside = importers.consumers.iter().filter(|importer| !self.has_stack(&importer.key));
            candidate.readers.extend(outside.map(|importer| root_stack_of(&importer.key).to_string()));
        }
    }

    /// Notes the stacks that have missed an earlier deploy of `producer`, also those behind further stacks. No record
    /// says which resources an old value refers to, so they hold all that this deploy has left over.
    fn note_outdated_stacks(
        &self,
        producer: &StackPlan,
        records: &[Extract<'_>],
        outputs: &Outputs,
        candidates: &mut [Candidate<'_>],
    ) {
        if !producer.deletes_leftovers() {
            return;
        }
        let downstream = self.outside_downstream(producer, records);
        let outdated = downstream.outdated(outputs, |reader| producer.keeps_value_of(reader));
        for candidate in candidates {
            if candidate.stack.key() == producer.key() && producer.is_leftover(candidate.step) {
                candidate.readers.extend(outdated.iter().map(|key| root_stack_of(key).to_string()));
            }
        }
    }

    fn outside_downstream<'r>(&self, producer: &'r StackPlan, records: &'r [Extract<'r>]) -> Downstream<'r> {
        Downstream::new(producer.key(), records, |consumer| !self.has_stack(consumer))
    }
}

impl StackPlan {
    fn publishes_in_ssm(&self) -> bool {
        self.record().resource_states().any(|(_, state)| {
            let facts = facts(state.type_name());
            facts.plan.parameter_name.is_some() || facts.update.regional_exports.is_some()
        })
    }

    /// If the plan may change or remove the output that a reader uses, returns its current value, and the resources of
    /// this stack from which the deployed template computes it.
    fn value_lost_by(&self, reader: &Reader<'_>) -> Option<(Value, BTreeSet<ResourceAddress>)> {
        let path = StackPath::below(self.key(), &reader.source).unwrap_or_default();
        let value = self.current_value(&path, reader.output)?;
        if self.next_value(&path, reader.output) == NextValue::Known(value.clone())
            || !reader.may_have_value(&value)
        {
            return None;
        }
        let addresses =
            self.deployment().map_or_default(|deployment| deployment.stack.resources_behind(&path, &value));
        Some((value, addresses))
    }
}

impl Candidate<'_> {
    fn is_named_by(&self, value: &Value) -> bool {
        self.resource.found_in(value).next().is_some()
    }

    /// Whether a reader has got the id or an attribute of the resource from an output that no longer has it. The
    /// resource may have moved here from the stack of that output.
    fn is_in_earlier_value_of(&self, reader: &Reader<'_>, source: &StackPlan) -> bool {
        if reader.new_owner.is_some() {
            return self.step.before.as_ref().is_some_and(|state| reader.may_have(&state.former_outputs()));
        }
        let path = StackPath::below(source.key(), &reader.source).unwrap_or_default();
        reader.compare(source.current_value(&path, reader.output).as_ref()) == Match::Different
            && self.resource.identities().any(|identity| reader.has_value(&identity.into()))
    }

    /// Whether `other` has to stay if this resource does. Within a stack, a dependency in either direction counts.
    fn needs(&self, other: &Self) -> bool {
        let (Some(state), Some(other_state)) = (&self.step.before, &other.step.before) else { return false };
        if self.stack.key() != other.stack.key() {
            return other.is_named_by(&state.properties().to_string().into());
        }
        state.depends_on().any(|address| *address == other.step.address)
            || other_state.depends_on().any(|address| *address == self.step.address)
    }
}
