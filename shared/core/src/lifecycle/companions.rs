//! Keeps handlers from emptying a resource that stays (requirement P35). The plan knows most such cases, but
//! not those of a rollback or a failed create, and not that a resource has become somebody else's.

use super::engine::{Engine, RecordedResource};
use super::host::Reach;
use crate::error::Result;
use crate::plan::companions::{deleted_target, on_delete, works_on};
use crate::plan::ownership::Ownership;
use crate::plan::{Operation, Plan, Step};
use crate::resource_types::OnDelete;
use crate::state::ResourceState;
use crate::template::DeletionPolicy;

impl Engine<'_> {
    /// Notes the resources that a clean-up or a destroy deletes.
    pub(super) fn expect_deletes(&self, deletes: &[Step]) {
        let steps = deletes.iter().filter(|step| step.operation == Operation::Delete);
        let recorded = |step: &Step| {
            Some(RecordedResource {
                is_pending: step.id != step.logical_id,
                ..RecordedResource::live(&step.logical_id, step.before.as_ref()?)
            })
        };
        self.to_delete.replace(steps.filter_map(recorded).collect());
    }

    /// Notes the resources that a rollback deletes: those that the run has created, and that no policy retains.
    pub(super) fn expect_rollback(&self, plan: &Plan) {
        let existed = |state: &ResourceState| {
            plan.steps().filter_map(|step| step.before.as_ref()).any(|old| old.has_same_id(state))
        };
        let mut created = Vec::new();
        for step in plan.applies.iter().filter(|step| step.operation != Operation::Adopt) {
            let is_retained = |state: &ResourceState| {
                state.deletion_policy() == Some(DeletionPolicy::Retain)
                    || self.is_in_retained_stack(plan, &step.id)
                    || step.before.is_some() && state.update_replace_policy() == Some(DeletionPolicy::Retain)
            };
            let state = self.resource(&step.id).filter(|state| !existed(state) && !is_retained(state));
            created.extend(state.map(|state| RecordedResource::live(&step.id, &state)));
        }
        self.to_delete.replace(created);
    }

    /// Whether this stack or another one has a resource on record, and is not about to delete it.
    async fn is_kept_by_a_stack(&self, resource: &RecordedResource) -> Result<bool> {
        let stays = |user: &RecordedResource| self.to_delete.borrow().iter().all(|doomed| !doomed.is(user));
        for physical in self.physical_resources(&resource.logical_id, &resource.state) {
            if self.other_users(&physical.identity, resource).iter().any(stays)
                || self.other_owner(&physical.identity, Reach::Estate).await?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the handler of a resource state would empty a resource that is not about to be deleted.
    pub(super) async fn would_empty_what_stays(&self, state: &ResourceState) -> Result<bool> {
        if let Some(target) = deleted_target(state) {
            return self.is_kept_by_a_stack(&RecordedResource::live("", &target)).await;
        }
        if on_delete(state) != OnDelete::EmptiesForDelete {
            return Ok(false);
        }
        let target =
            self.to_delete.borrow().iter().find(|recorded| works_on(state, &recorded.state)).cloned();
        let Some(target) = target else { return Ok(true) };
        for physical in self.physical_resources(&target.logical_id, &target.state) {
            let is_shared = !self.other_users(&physical.identity, &target).is_empty();
            if is_shared || matches!(self.ownership(&target, &physical).await?, Ownership::Foreign(_)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
