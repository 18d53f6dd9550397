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
    /// Returns the steps that delete a resource, or may do so. A replacement whose old resource is held does not.
    pub(super) fn possibly_deleting_steps(&self) -> impl Iterator<Item = &Step> {
        let plan = self.plan();
        plan.steps().filter(|step| may_delete_resource(step) && !plan.spared_leftovers.is_held(step))
    }

    /// Whether the plan deletes a resource, or may do so.
    pub(in crate::run::plan::refusals) fn may_delete(&self) -> bool {
        self.possibly_deleting_steps().next().is_some()
    }

    /// Returns the resources that the plan deletes, or may delete.
    pub(crate) fn possibly_deleted_resources(&self) -> DeletedResources {
        DeletedResources::from_steps(self.possibly_deleting_steps(), self.record())
    }

    /// Whether the plan may delete a resource that has moved here, and that was in an output of its former stack.
    pub(super) fn deletes_moved_resource(&self) -> bool {
        self.possibly_deleted_states().any(|state| !state.former_outputs().is_empty())
    }

    /// Returns the recorded states of the resources that the plan deletes, or may delete.
    pub(super) fn possibly_deleted_states(&self) -> impl Iterator<Item = &ResourceState> {
        self.possibly_deleting_steps().filter_map(|step| step.before.as_ref())
    }

    /// Whether the plan deletes a leftover.
    pub(in crate::run::plan::refusals) fn deletes_leftovers(&self) -> bool {
        self.plan().deletes.iter().any(|step| may_delete_resource(step) && self.is_leftover(step))
    }

    /// Whether an earlier deploy has replaced the resource of a step or removed it from the template.
    pub(super) fn is_leftover(&self, step: &Step) -> bool {
        step.is_pending_delete()
            || self.record().deploy().is_some_and(|deploy| deploy.has_left_over(&step.id))
    }
}
