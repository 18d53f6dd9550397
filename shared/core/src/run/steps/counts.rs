//! Reports what the steps of a plan have really done, for the summary of a stack in the result of a run.
//!
//! That can differ from the plan: an update may turn out to be a replacement, and a delete may still be pending. So
//! the state record after the deploy is compared with the state before each step.

use crate::provider::identifiers;
use crate::run::documents::done::{DoneStep, Work};
use crate::stack_plan::{Counts, Operation, Plan, Step};
use crate::state::Record;

impl Plan {
    /// Counts the operations that took place. `record` is the record after the deploy, and `ended` has the reports of
    /// the finished steps. A delete that is still pending is not counted.
    pub fn counts_after(&self, record: &Record, ended: &[DoneStep]) -> Counts {
        // The real operation of each create and update, or `None` if nothing has changed. `Note` means that only the
        // record has changed.
        let applied = self.applies.iter().map(|step| match (&step.before, record.resource(&step.id)) {
            (Some(before), Some(now)) if !matches!(step.operation, Operation::Adopt | Operation::Note) => {
                if before.is_replaced_by(&now) {
                    Some(Operation::Replace)
                } else if step.operation == Operation::Update || before.model() != now.model() {
                    Some(Operation::Update)
                } else {
                    (*before != now).then_some(Operation::Note)
                }
            }
            _ => Some(step.operation),
        });

        let pending_deletes = record.pending_deletes();
        let deleted =
            self.deletes.iter().filter(|step| !step.is_on_record(record, &pending_deletes)).map(|step| {
                // A planned delete leaves the physical resource alone if another entry of the record refers to it, or if
                // it has another owner.
                let operation =
                    match ended.iter().rfind(|done| done.logical_id == step.id).map(|done| done.operation) {
                        Some(Work::Retain) => Operation::Retain,
                        Some(Work::Note) => Operation::Note,
                        _ => step.operation,
                    };
                (step, Some(operation))
            });
        self.count(self.applies.iter().zip(applied).chain(deleted))
    }

    /// Returns a warning for each resource that has left the record and stays in AWS, unless a step in `ended`
    /// reports it. Reports can be missing, because an invocation that dies writes none.
    pub fn retained_unreported(&self, record: &Record, ended: &[DoneStep]) -> Vec<String> {
        let pending_deletes = record.pending_deletes();
        let is_reported = |step: &Step| {
            ended.iter().any(|done| {
                done.logical_id == step.address && matches!(done.operation, Work::Retain | Work::Note)
            })
        };
        let steps = self.steps().filter(|step| {
            step.retains()
                && !is_reported(step)
                && step.before.is_some()
                && !step.is_on_record(record, &pending_deletes)
        });

        let warning = |step: &Step| {
            let state = step.before.as_ref()?;
            let ids =
                if step.provisioner.has_parts() { identifiers(state) } else { state.cloud_control_parts() };
            let ids: Vec<String> = ids.into_iter().map(|(_, id)| format!("`{id}`")).collect();
            Some(format!("`{}` stays in AWS as {}", step.address, ids.join(" and ")))
        };
        steps.filter_map(warning).collect()
    }
}
