//! Says which resources the plan of a stack deletes, or may delete. Start with `may_delete_resource`.

use crate::references::deleted::DeletedResources;
use crate::run::plan::StackPlan;
use crate::stack_plan::{Operation, Step};
use crate::state::ResourceState;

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
    pub(in crate::run::plan::refusals) fn may_delete(&self) -> bool {
        self.plan().steps().any(may_delete_resource)
    }

    /// Returns the resources that the plan deletes, or may delete.
    pub(crate) fn possibly_deleted_resources(&self) -> DeletedResources {
        let steps = self.plan().steps().filter(|step| may_delete_resource(step));
        DeletedResources::from_steps(steps, self.record())
    }

    /// Whether the plan may delete a resource that has moved here, and that was in an output of its former stack.
    pub(super) fn deletes_moved_resource(&self) -> bool {
        self.possibly_deleted_states().any(|state| !state.former_outputs().is_empty())
    }

    /// Returns the recorded states of the resources that the plan deletes, or may delete.
    pub(super) fn possibly_deleted_states(&self) -> impl Iterator<Item = &ResourceState> {
        self.plan().steps().filter(|step| may_delete_resource(step)).filter_map(|step| step.before.as_ref())
    }

    /// Whether the plan deletes a leftover.
    pub(in crate::run::plan::refusals) fn deletes_leftovers(&self) -> bool {
        let deploy = self.record().deploy().unwrap_or_default();
        // `has_left_over` says that the last deploy has removed the resource from the template, and has yet to delete it.
        let is_leftover = |step: &Step| step.is_pending_delete() || deploy.has_left_over(&step.id);
        self.plan().deletes.iter().any(|step| may_delete_resource(step) && is_leftover(step))
    }
}
