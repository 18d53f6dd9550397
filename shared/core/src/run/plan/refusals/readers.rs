//! Finds out what a plan means for *readers*, the stacks that use its outputs through `Fn::GetStackOutput`, and for
//! stacks that only depend on it (requirements G13, G14).
//!
//! Unlike an import, such a read does not protect the output. Readers in the run are deployed before the deletes.
//! Readers outside of the run cause a warning, and refuse only the destroy of an expired stack. A *leftover* is a
//! resource that an earlier deploy has replaced or removed, but not yet deleted.
//!
//! Start with `affected_readers`, which the plan and the warnings show. A reader is either *outdated* (it keeps an old
//! value that still works) or *loses* the resource behind its value.
//!
//! There are three other entry points. `awaits_dependents` decides whether the deletes of a stack wait for other stacks
//! of the run. `check_unused` refuses an expiry. `bases` adds the losing readers to what a saved plan is compared by.
//!
//! Only an unbroken chain of imports keeps a resource from being deleted. Suppose that `Api` reads an output of `Data`
//! and exports the value, and that `Web` imports it. Neither reference protects the resource in `Data`, so both are
//! *unprotected* edges of `Data`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::dependents::has_referred_to_any;
use crate::address::StackPath;
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::next_command::NextCommand;
use crate::references::abridged;
use crate::references::deleted::DeletedResources;
use crate::references::edges::{EdgeKind, Edges, Extract};
use crate::references::export_state::root_stack_of;
use crate::references::read_values::Match;
use crate::references::readers::{self, Reader};
use crate::references::scan;
use crate::run::Action;
use crate::run::guards::plan_outline::PlanOutline;
use crate::run::guards::saved_plan::Basis;
use crate::run::plan::{Deployment, ExternalState, RunPlan, StackPlan};
use crate::schema::is_custom;
use crate::stack_plan::removal::companions::deleted_target;
use crate::stack_plan::view::{self, ReaderEffect};
use crate::stack_plan::{Operation, Step};
use crate::state::{Record, ResourceState};

/// How many stacks a message names.
const MAX_LISTED: usize = 20;

/// The value of an output after the deploy.
#[derive(Debug, PartialEq)]
enum NextValue {
    Known(Value),
    /// The value is known only during the deploy.
    Unknown,
    Removed,
}

/// The resources that are going to be deleted in the stacks from which a value may come.
struct PlannedDeletes {
    by_stack: Vec<DeletedResources>,
    /// Whether one of these stacks is certain to replace a resource.
    has_replacement: bool,
}

impl PlannedDeletes {
    /// Whether a value contains the id or an attribute of one of the deleted resources.
    fn are_named_by(&self, value: &Value) -> bool {
        self.by_stack.iter().any(|deleted| deleted.found_in(value).next().is_some())
    }
}

fn reader_view(reader: &RecordKey, output: &str, effect: ReaderEffect) -> view::Reader {
    view::Reader {
        stack: reader.stack.to_string(),
        region: reader.region.to_string(),
        output: output.to_owned(),
        effect,
        holds: None,
        is_in_cloudformation: false,
    }
}

/// Returns the output that a reader uses, as `Stack.Output`. The plan of a stack shows this form if the output belongs
/// to another stack.
fn qualified_output(reader: &Reader<'_>) -> String {
    format!("{}.{}", reader.source.stack, reader.output)
}

/// Whether a step deletes a resource from AWS, or may do so because its update may need a replacement.
fn may_delete_resource(step: &Step) -> bool {
    match step.operation {
        Operation::Delete => true,
        Operation::Retain => false,
        _ => step.may_remove_resource() && !step.retains(),
    }
}

impl StackPlan {
    /// Whether the plan deletes a resource, or may do so.
    pub(super) fn may_delete(&self) -> bool {
        self.plan().steps().any(may_delete_resource)
    }

    /// Returns the resources that the plan deletes, or may delete.
    pub(crate) fn possibly_deleted_resources(&self) -> DeletedResources {
        let steps = self.plan().steps().filter(|step| may_delete_resource(step));
        DeletedResources::from_steps(steps, self.record())
    }

    /// Whether the plan may delete a resource that has moved here, and that was in an output of its former stack.
    fn deletes_moved_resource(&self) -> bool {
        self.possibly_deleted_states().any(|state| !state.former_outputs().is_empty())
    }

    /// Returns the recorded states of the resources that the plan deletes, or may delete.
    fn possibly_deleted_states(&self) -> impl Iterator<Item = &ResourceState> {
        self.plan().steps().filter(|step| may_delete_resource(step)).filter_map(|step| step.before.as_ref())
    }

    /// Whether the plan deletes a leftover.
    pub(super) fn deletes_leftovers(&self) -> bool {
        let deploy = self.record().deploy().unwrap_or_default();
        // `has_left_over` says that the last deploy has removed the resource from the template, and has yet to delete it.
        let is_leftover = |step: &Step| step.is_pending_delete() || deploy.has_left_over(&step.id);
        self.plan().deletes.iter().any(|step| may_delete_resource(step) && is_leftover(step))
    }

    /// Whether the plan may change or remove an output. The delete of a leftover or of a moved resource counts too. For
    /// example, an earlier deploy has replaced a table, and a reader may still have the name of the old table.
    pub(super) fn may_affect_readers(&self) -> bool {
        self.deletes_moved_resource()
            || self.records().into_iter().any(|(path, record)| self.may_affect_readers_at(path, record))
    }

    /// Whether the plan may affect the readers of the stack or nested stack at `path`, whose record is `record`.
    fn may_affect_readers_at(&self, path: &StackPath, record: &Record) -> bool {
        let outputs = record.outputs();
        if outputs.is_empty() {
            return false;
        }
        // A reader may have an earlier value of any output, which names the leftover.
        if self.deletes_leftovers() {
            return true;
        }
        outputs.into_iter().any(|(name, value)| self.next_value(path, &name) != NextValue::Known(value))
    }

    /// Returns the recorded value of an output of the stack or nested stack at `path`.
    fn current_value(&self, path: &StackPath, output: &str) -> Option<Value> {
        let (_, record) = self.records().into_iter().find(|(record_path, _)| *record_path == path)?;
        record.outputs().shift_remove(output)
    }

    /// Returns the value that an output will have after the run.
    fn next_value(&self, path: &StackPath, output: &str) -> NextValue {
        let Some(deployment) = self.deployment() else { return NextValue::Removed };
        let Some(part) = deployment.planned.parts.get(path) else { return NextValue::Removed };
        let Some(entry) = part.listing.entries.get(output) else { return NextValue::Removed };
        match entry.value.stored() {
            Ok(value) if !part.listing.may_change.contains_key(output) => NextValue::Known(value),
            _ => NextValue::Unknown,
        }
    }

    /// Returns the effect of the plan on a reader that is not part of the run, or `None` if it is not affected.
    fn effect_on(&self, reader: &Reader<'_>, deletes: &PlannedDeletes) -> Option<ReaderEffect> {
        // For example, the reader has read the name of a table from `Api`, and the table has since moved to this stack,
        // its `new_owner`. The table's `former_outputs` say in which outputs of `Api` it was. Only a delete of the
        // table affects the reader.
        if reader.new_owner.is_some() {
            let is_deleted =
                self.possibly_deleted_states().any(|state| reader.may_have(&state.former_outputs()));
            return is_deleted.then_some(ReaderEffect::Loses);
        }

        // A reader that already has the next value is not affected.
        let path = StackPath::below(self.key(), &reader.source).unwrap_or_default();
        let current = self.current_value(&path, reader.output);
        if let NextValue::Known(next) = &self.next_value(&path, reader.output)
            && reader.compare(Some(next)) == Match::Same
        {
            return None;
        }

        // The reader may have missed a deploy, and still have the name of a table that was replaced since. No record
        // says which resource such an earlier value refers to. So if the reader has an earlier value (`Different`), any
        // delete may affect it. If its record does not say (`Unknown`), only the delete of a leftover counts.
        let may_lose_earlier_value = match reader.compare(current.as_ref()) {
            Match::Same => false,
            Match::Different => !deletes.by_stack.is_empty(),
            Match::Unknown => self.deletes_leftovers(),
        };
        if may_lose_earlier_value {
            return Some(ReaderEffect::Loses);
        }
        self.effect_on_current_value(&path, reader.output, deletes)
    }

    /// Returns what the plan does to a reader that has the current value of an output. `None` means that the value
    /// stays, or that the output is not on record.
    fn effect_on_current_value(
        &self,
        path: &StackPath,
        output: &str,
        deletes: &PlannedDeletes,
    ) -> Option<ReaderEffect> {
        let current = self.current_value(path, output)?;
        match self.next_value(path, output) {
            NextValue::Known(next) if next == current => None,
            NextValue::Removed => Some(ReaderEffect::Loses),
            _ if deletes.are_named_by(&current) => Some(ReaderEffect::Loses),
            // The value may be only a part of the id of a replaced resource, which the search above does not find.
            NextValue::Unknown if deletes.has_replacement => Some(ReaderEffect::Loses),
            NextValue::Known(_) | NextValue::Unknown => Some(ReaderEffect::Outdated),
        }
    }
}

fn replaces_for_certain(step: &Step) -> bool {
    step.operation == Operation::Replace && !step.retains()
}

impl Deployment {
    /// Whether the deploy may make this stack stop using a value of another stack. Until that deploy, the stack still
    /// needs the resource behind the old value, so the deletes of the other stack wait.
    fn may_stop_using_values(&self) -> bool {
        if !self.planned.plan.has_steps() {
            return false;
        }

        let imports = &self.planned.plan.imports;
        let has_unknown_values = !imports.later_exports.is_empty() || !imports.later_outputs.is_empty();
        let mut reads = imports.outputs.keys();
        let reads_changing_output =
            reads.any(|read| imports.may_change.contains_key(&(read.source.clone(), read.output.clone())));
        // The record has another value than the plan, or a reference that the templates no longer have.
        let uses_old_values =
            !self.stack.holds_current_values(&self.planned) || self.stack.has_left_over_reads();
        has_unknown_values || reads_changing_output || uses_old_values
    }

    /// Whether this stack may need one of the resources that a stack on which it depends deletes.
    fn may_need_any_of(&self, deleted: &DeletedResources) -> bool {
        // The delete of a custom resource calls its handler. That Lambda function may be in any stack on which this
        // stack depends, and may be among the `deleted` resources.
        self.deletes_custom_resource()
            || self.planned.plan.steps().any(|step| has_referred_to_any(step, deleted))
    }

    fn deletes_custom_resource(&self) -> bool {
        self.planned
            .plan
            .steps()
            .any(|step| is_custom(&step.type_name) && step.operation == Operation::Delete)
    }
}

impl RunPlan<'_> {
    /// Whether the deletes of a stack have to wait until other stacks of the run are deployed, for other reasons than
    /// its exports.
    pub(crate) fn awaits_dependents(&self, stack: &StackPlan) -> bool {
        let has_other_stacks = self.stacks.len() > 1;
        // A stack that is gone after the run, such as a pruned one, always waits for the others.
        if stack.reason().leaves() && has_other_stacks {
            return true;
        }

        // If the stack replaces a resource that has just moved here, the former stack has to give up the old resource
        // first.
        if stack.plan().applies.iter().any(|step| step.has_moved_here() && step.may_remove_resource()) {
            return true;
        }

        if !stack.may_delete() {
            return false;
        }

        // The handler of a custom resource may delete another resource, its target. If a stack of the run is about to
        // import that target, the deletes wait for the import.
        let mut deleted_targets = stack.possibly_deleted_states().filter_map(deleted_target);
        if deleted_targets.any(|target| self.is_about_to_import(&target)) {
            return true;
        }

        // Any stack of the run may have read the name of a moved resource from its former stack.
        if stack.deletes_moved_resource() && has_other_stacks {
            return true;
        }

        // An export may move into a nested stack, for example. The record of the nested stack lacks the earlier values
        // of the export, so an importer may hold any of the deleted resources.
        if stack.deployment().is_some_and(Deployment::moves_export) && has_other_stacks {
            return true;
        }

        self.has_unprotected_user(stack)
    }

    /// Whether a stack of the run imports this existing resource, as `cdk import` does.
    fn is_about_to_import(&self, resource: &ResourceState) -> bool {
        let mut steps = self.stacks.iter().flat_map(|stack| &stack.plan().applies);
        steps
            .any(|step| step.operation == Operation::Adopt && step.identifier.as_ref() == Some(resource.id()))
    }

    /// Whether a stack of the run may still use something that `stack` deletes, and that no import protects.
    fn has_unprotected_user(&self, stack: &StackPlan) -> bool {
        let key = stack.key();
        let readers: BTreeSet<_> =
            self.edges.unprotected(key).into_iter().map(|edge| &edge.consumer).collect();
        let dependents = self.edges.dependents([key]);
        let deleted = stack.possibly_deleted_resources();

        self.deployments().any(|other| {
            if readers.contains(other.stack.key()) && other.may_stop_using_values() {
                return true;
            }
            dependents.contains(other.stack.key()) && other.may_need_any_of(&deleted)
        })
    }

    /// Returns the stacks that keep an outdated value of `stack` after the run, or lose the resource behind it. They
    /// are outside of the run, except for those that still read from a stack that the run removes.
    pub(crate) fn affected_readers(
        &self,
        stack: &StackPlan,
        external: &ExternalState<'_>,
    ) -> Vec<view::Reader> {
        // `direct_readers` read an output of this stack and are outside of the run. The loop below examines them.
        let mut direct_readers = readers::for_producer(stack.key(), &external.records);
        direct_readers.retain(|reader| !self.has_stack(reader.key));

        // The stacks of these three kinds always lose a resource or an output.
        let mut affected = self.readers_of_removed_stack(stack);
        affected.extend(self.importers_behind_read(stack, external));
        affected.extend(self.indirect_readers(stack, external));
        let proxy_outputs = stack.record().proxy_outputs();
        if direct_readers.is_empty() && proxy_outputs.is_empty() {
            return affected;
        }

        // An output may pass on a value of an earlier stack, such as the name of an imported table. So the deletes of
        // all stacks on which this stack depends count too.
        let is_origin = |other: &StackPlan| {
            other.key() == stack.key() || self.edges.dependents([other.key()]).contains(stack.key())
        };
        let deletes = self.planned_deletes(is_origin);
        for reader in direct_readers {
            let Some(effect) = stack.effect_on(&reader, &deletes) else { continue };
            let output =
                if reader.new_owner.is_some() { qualified_output(&reader) } else { reader.output.to_owned() };
            affected.push(reader_view(reader.key, &output, effect));
        }

        // CloudFormation stacks may read `proxy_outputs` from the proxy stack. They lose nothing if cdkd only stops
        // managing the stack (`Forget`), because the proxy stack then stays.
        if self.config.action() != Action::Forget {
            for output in proxy_outputs {
                let effect = stack.effect_on_current_value(&StackPath::ROOT, &output, &deletes);
                if effect == Some(ReaderEffect::Loses) {
                    affected.push(view::Reader {
                        output,
                        is_in_cloudformation: true,
                        ..view::Reader::default()
                    });
                }
            }
        }
        affected
    }

    /// Returns the stacks of the run whose templates still read from `source`, if the run removes `source`.
    fn readers_of_removed_stack(&self, source: &StackPlan) -> Vec<view::Reader> {
        if !source.reason().leaves() {
            return Vec::new();
        }

        let mut readers_of_source = Vec::new();
        for Deployment { stack, planned } in self.deployments() {
            let reads = planned.parts.values().flat_map(|part| Reader::all_of(stack.key(), &part.reads));
            for reader in reads.filter(|reader| reader.producer() == *source.key()) {
                readers_of_source.push(reader_view(reader.key, reader.output, ReaderEffect::Loses));
            }
        }
        readers_of_source
    }

    /// Returns the importers of `stack` that are outside of the run, and lose a resource of another stack. For example,
    /// `stack` reads the name of a table of `Data` with `Fn::GetStackOutput`, and exports the name. `Web` imports the
    /// name, but that does not keep `Data` from deleting the table.
    fn importers_behind_read(&self, stack: &StackPlan, external: &ExternalState<'_>) -> Vec<view::Reader> {
        // `shown_exports` are the exports that change or are removed.
        let changes_exports =
            stack.deployment().is_some_and(|deployment| !deployment.shown_exports().is_empty());
        if !changes_exports {
            return Vec::new();
        }

        // These are the deletes of the stacks whose values reach `stack` without the protection of an import.
        let deletes = self.planned_deletes(|other| {
            self.edges.unprotected(other.key()).iter().any(|edge| edge.consumer == *stack.key())
        });

        let exports = stack.records().into_iter().flat_map(|(_, record)| record.importable());
        let lost_exports: Vec<ExportName> =
            exports.filter(|(_, value)| deletes.are_named_by(value)).map(|(name, _)| name.into()).collect();
        if lost_exports.is_empty() {
            return Vec::new();
        }

        // The scan fails if any record cannot be read. No importer is listed then.
        let importers = scan::consumers(stack.key(), Some(&lost_exports), external.records.iter().copied())
            .unwrap_or_default();
        let outside = importers.consumers.iter().filter(|importer| !self.has_stack(&importer.key));
        outside.map(|importer| reader_view(&importer.key, &importer.export, ReaderEffect::Loses)).collect()
    }

    /// Returns the indirect readers outside of the run, if `stack` deletes a leftover.
    ///
    /// For example, `Api` reads the name of a table from `stack` and has it as an output, which `Web` reads. The deploy
    /// that replaced the table may have updated `Api`, but not `Web`. The record of `Web` does not say which resource
    /// its value refers to, so `Web` is listed in any case.
    fn indirect_readers(&self, stack: &StackPlan, external: &ExternalState<'_>) -> Vec<view::Reader> {
        if !stack.deletes_leftovers() {
            return Vec::new();
        }
        let edges = Edges::from_extracts(&external.records);

        // A *relay* is a stack whose outputs may pass on a value of this stack.
        let relays: BTreeSet<_> =
            edges.unprotected(stack.key()).into_iter().map(|edge| &edge.producer).collect();
        let is_indirect_and_outside = |reader: &Reader<'_>| {
            relays.contains(&root_stack_of(&reader.source))
                && !self.has_stack(&reader.source)
                && !self.has_stack(reader.key)
        };
        let to_view =
            |reader: Reader<'_>| reader_view(reader.key, &qualified_output(&reader), ReaderEffect::Loses);
        readers::all_readers(&external.records).filter(is_indirect_and_outside).map(to_view).collect()
    }

    /// Collects what the included stacks of the run may delete.
    fn planned_deletes(&self, is_included: impl Fn(&StackPlan) -> bool) -> PlannedDeletes {
        let stacks: Vec<&StackPlan> =
            self.stacks.iter().filter(|stack| stack.may_delete() && is_included(stack)).collect();
        PlannedDeletes {
            by_stack: stacks.iter().map(|stack| stack.possibly_deleted_resources()).collect(),
            has_replacement: stacks.iter().flat_map(|stack| &stack.plan().applies).any(replaces_for_certain),
        }
    }

    /// Returns the stacks of cdkd that the plan of a stack may leave without a resource, each as `Stack/region`.
    pub(super) fn readers_losing_resources(
        &self,
        stack: &StackPlan,
        external: &ExternalState<'_>,
    ) -> BTreeSet<String> {
        let readers = self.affected_readers(stack, external).into_iter();
        let losing =
            readers.filter(|reader| reader.effect == ReaderEffect::Loses && !reader.is_in_cloudformation);
        losing.map(|reader| format!("{}/{}", reader.stack, reader.region)).collect()
    }

    /// Returns what the plan of each stack was made from, with the readers that it may leave without a resource. A dry
    /// run saves these bases, and the deploy of a saved plan compares them with its own.
    pub fn bases(&self, external: &ExternalState<'_>) -> Vec<(RecordKey, Basis)> {
        // An open call is a call to AWS that a stopped run has left without an outcome. The next deploy finishes the
        // call, which changes the record and the steps. A plan that was saved before that deploy can then be compared
        // only by its outline.
        let has_open_calls = self.deployments().any(|deployment| !deployment.stack.open_calls.is_empty());
        let needs_outlines = has_open_calls || self.guards.approved.is_some();

        let mut by_stack = Vec::new();
        for stack in &self.stacks {
            // The plan of a destroy, for example, has no basis.
            let Some(mut basis) = stack.basis.clone() else { continue };
            basis.losing_readers = Some(self.readers_losing_resources(stack, external));
            if needs_outlines {
                let Some(deployment) = stack.deployment() else { continue };
                let unplanned = &deployment.stack;
                basis.outline =
                    Some(PlanOutline::new(&unplanned.record, &unplanned.open_calls, stack.plan()));
            }
            by_stack.push((stack.key().clone(), basis));
        }
        by_stack
    }

    /// Returns a warning for each affected reader. A real run needs these, because nobody sees its plan.
    pub(super) fn warnings_of_readers(&self, stack: &StackPlan, external: &ExternalState<'_>) -> Vec<String> {
        // The plan of the stack has its own warning about readers in CloudFormation.
        let readers = self.affected_readers(stack, external).into_iter();
        readers
            .filter(|reader| !reader.is_in_cloudformation)
            .map(|reader| warning_of_reader(reader, stack.key()))
            .collect()
    }

    /// Returns the stacks outside of the run that depend on the stack `key` in one of these ways.
    pub(crate) fn outside_dependents(
        &self,
        key: &RecordKey,
        edges: &Edges,
        kinds: &[EdgeKind],
    ) -> Vec<String> {
        let dependents =
            edges.to(key).filter(|edge| kinds.contains(&edge.kind) && !self.has_stack(&edge.consumer));
        let dependents: BTreeSet<_> = dependents.map(|edge| edge.consumer.to_string()).collect();
        dependents.into_iter().collect()
    }

    /// Refuses the expiry of a stack that others read from or depend on.
    pub(super) fn check_unused(
        &self,
        key: &RecordKey,
        edges: &Edges,
        external: &ExternalState<'_>,
    ) -> Result<()> {
        // A record that cannot be read may be that of a reader, and so refuses the expiry too.
        readers::check_complete(key, &external.records)?;
        let dependents = self.outside_dependents(key, edges, &[EdgeKind::Read, EdgeKind::Order]);
        if dependents.is_empty() {
            return Ok(());
        }
        let message = format!(
            "{key} is not destroyed at its expiry while these stacks read from it or depend on it: {}",
            abridged(&dependents, MAX_LISTED, ", ")
        );
        Err(Error::new(Code::StackHasActiveImportsError, message).hint(format!(
            "destroy those stacks first, or destroy the expired stack anyway with {}",
            NextCommand::destroy([key])
        )))
    }
}

/// Says what the deploy of `producer` means for one of its readers.
fn warning_of_reader(reader: view::Reader, producer: &RecordKey) -> String {
    let view::Reader { stack: name, region, output, effect, .. } = reader;
    let consequence = match effect {
        ReaderEffect::Outdated => {
            "keeps the old value if this deploy changes it. In that case, deploy the reading \
                     stack again; otherwise no action is needed"
        }
        ReaderEffect::Loses => {
            "keeps the value that it has read. The output, or the resource that it refers to, \
                     may no longer exist after this deploy. Update the reading stack too, or destroy it \
                     if it is no longer needed"
        }
    };

    // An output with a dot is one of another stack; see `qualified_output`.
    let link_words = if output.contains('.') { ", whose value may come from" } else { " of" };
    format!("{name} ({region}) reads the output `{output}`{link_words} {producer}, and {consequence}")
}

/// Returns a warning that names the readers of a destroyed stack. `destroyed_stacks` lists all stacks of the destroy.
pub fn warning_of_destroy(
    key: &RecordKey,
    destroyed_stacks: &[RecordKey],
    records: &[Extract<'_>],
) -> Option<String> {
    let readers = readers::for_producer(key, records)
        .into_iter()
        .filter(|reader| !destroyed_stacks.contains(&root_stack_of(reader.key)));
    let names: BTreeSet<String> = readers.map(|reader| reader.key.to_string()).collect();
    let names = Vec::from_iter(names);
    (!names.is_empty()).then(|| {
        format!(
            "these stacks read outputs of {key}, and keep their values after its destroy: {}. Remove these `Fn::GetStackOutput` \
             references before you deploy them again",
            abridged(&names, MAX_LISTED, ", ")
        )
    })
}

/// Returns a warning that names the outputs which CloudFormation stacks may read from the proxy stack of a stack.
pub fn warning_of_proxy_readers(key: &RecordKey, record: &Record) -> Option<String> {
    let outputs = Vec::from_iter(record.proxy_outputs());
    (!outputs.is_empty()).then(|| {
        format!(
            "CloudFormation stacks may read these outputs of {key}: {}. cdkd does not update such \
             stacks, so they keep their old values; update any such stack yourself. If there is none, \
             no action is needed",
            abridged(&outputs, MAX_LISTED, ", ")
        )
    })
}
