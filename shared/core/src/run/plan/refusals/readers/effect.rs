//! Decides what the plan of a stack does to one reader, by comparing the value that the reader has with the next one.
//! Start with `effect_on`.

use serde_json::Value;

use crate::address::StackPath;
use crate::references::deleted::DeletedResources;
use crate::references::export_state::root_stack_of;
use crate::references::read_values::Match;
use crate::references::readers::Reader;
use crate::run::plan::{RunPlan, StackPlan};
use crate::stack_plan::view::ReaderEffect;
use crate::stack_plan::{Operation, Step};
use crate::state::Record;

/// The value of an output after the deploy.
#[derive(Debug, PartialEq)]
pub(super) enum NextValue {
    Known(Value),
    /// The value is known only during the deploy.
    Unknown,
    Removed,
}

/// The resources that are going to be deleted in the stacks from which a value may come.
pub(super) struct PlannedDeletes {
    by_stack: Vec<DeletedResources>,
    /// Whether one of these stacks is certain to replace a resource.
    has_replacement: bool,
}

impl PlannedDeletes {
    /// Whether a value contains the id or an attribute of one of the deleted resources.
    pub(super) fn are_named_by(&self, value: &Value) -> bool {
        self.by_stack.iter().any(|deleted| deleted.found_in(value).next().is_some())
    }
}

impl StackPlan {
    /// Whether the plan may change or remove an output. The delete of a leftover or of a moved resource counts too. For
    /// example, an earlier deploy has replaced a table, and a reader may still have the name of the old table.
    pub(in crate::run::plan::refusals) fn may_affect_readers(&self) -> bool {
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
    pub(super) fn current_value(&self, path: &StackPath, output: &str) -> Option<Value> {
        let (_, record) = self.records().into_iter().find(|(record_path, _)| *record_path == path)?;
        record.outputs().shift_remove(output)
    }

    /// Returns the value that an output will have after the run.
    pub(super) fn next_value(&self, path: &StackPath, output: &str) -> NextValue {
        let Some(deployment) = self.deployment() else { return NextValue::Removed };
        let Some(stack) = deployment.planned.parts.get(path) else { return NextValue::Removed };
        let outputs = &stack.listing;
        let Some(entry) = outputs.entries.get(output) else { return NextValue::Removed };
        match entry.value.stored() {
            Ok(value) if !outputs.may_change.contains_key(output) => NextValue::Known(value),
            _ => NextValue::Unknown,
        }
    }

    /// Whether a reader already has the value that an output of this stack will have after the run.
    pub(super) fn keeps_value_of(&self, reader: &Reader<'_>) -> bool {
        if root_stack_of(&reader.source) != *self.key() {
            return false;
        }
        let path = StackPath::below(self.key(), &reader.source).unwrap_or_default();
        let NextValue::Known(next) = self.next_value(&path, reader.output) else { return false };
        reader.compare(Some(&next)) == Match::Same
    }

    /// Returns the effect of the plan on a reader that is not part of the run, or `None` if it is not affected.
    pub(super) fn effect_on(&self, reader: &Reader<'_>, deletes: &PlannedDeletes) -> Option<ReaderEffect> {
        // If the resource behind the value has moved to this stack, only its delete affects the reader, because the
        // output belongs to another stack. For example, the reader has read the name of a table from `Api`, and this
        // stack is the table's `new_owner`. The table's `former_outputs` say which outputs of `Api` named the table.
        if reader.new_owner.is_some() {
            let is_deleted =
                self.possibly_deleted_states().any(|state| reader.may_have(&state.former_outputs()));
            return is_deleted.then_some(ReaderEffect::Loses);
        }

        if self.keeps_value_of(reader) {
            return None;
        }
        let path = StackPath::below(self.key(), &reader.source).unwrap_or_default();
        let current = self.current_value(&path, reader.output);

        // The reader may have missed a deploy, and still have the name of a table that was replaced since.
        let may_lose_earlier_value = match reader.compare(current.as_ref()) {
            Match::Same => false,
            // The reader is known to have an earlier value. No record says which resource that value names, so any
            // delete may affect the reader.
            Match::Different => !deletes.by_stack.is_empty(),
            // Nothing shows that the reader has an earlier value, so it is judged by the current value below. Only the
            // delete of a leftover counts here, because an earlier value may name it while the current one does not.
            Match::Unknown => self.deletes_leftovers(),
        };
        if may_lose_earlier_value {
            return Some(ReaderEffect::Loses);
        }
        self.effect_on_current_value(&path, reader.output, deletes)
    }

    /// Returns what the plan does to a reader that has the current value of an output. `None` means that the value
    /// stays, or that the output is not on record.
    pub(super) fn effect_on_current_value(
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

impl RunPlan<'_> {
    /// Collects what the included stacks of the run may delete.
    pub(super) fn planned_deletes(&self, is_included: impl Fn(&StackPlan) -> bool) -> PlannedDeletes {
        let stacks: Vec<&StackPlan> =
            self.stacks.iter().filter(|stack| stack.may_delete() && is_included(stack)).collect();
        PlannedDeletes {
            by_stack: stacks.iter().map(|stack| stack.possibly_deleted_resources()).collect(),
            has_replacement: stacks.iter().flat_map(|stack| &stack.plan().applies).any(replaces_for_certain),
        }
    }
}

fn replaces_for_certain(step: &Step) -> bool {
    step.operation == Operation::Replace && !step.retains()
}
