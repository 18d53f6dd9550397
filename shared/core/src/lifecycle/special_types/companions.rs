//! Keeps a *companion* from emptying a resource that stays (requirement P35). A companion is a custom resource whose
//! delete empties or deletes another resource, such as the CDK's `Custom::S3AutoDeleteObjects`.
//!
//! The plan handles most cases. `delete` checks again here, because the plan cannot foresee a rollback, a failed
//! create, or that the resource now belongs to somebody else.

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::host::Reach;
use crate::protocol::recorded::RecordedResource;
use crate::resource_types::OnDelete;
use crate::stack_plan::ownership::Ownership;
use crate::stack_plan::removal::companions::{deleted_target, on_delete, works_on};
use crate::stack_plan::{Operation, Step};
use crate::state::ResourceState;

impl Engine<'_> {
    /// Sets `to_delete` to the resources that these steps delete in AWS, without those that they retain. `delete_all`
    /// calls this before its first step, because the checks in this file read that list.
    pub(crate) fn set_upcoming_deletes(&self, deletes: &[Step]) {
        self.set_upcoming_removals(deletes.iter().filter(|step| step.operation == Operation::Delete));
    }

    /// Sets `to_delete` to the resources of all these steps, also those that are retained. This is for a caller that
    /// asks what leaves the stack, whereas `set_upcoming_deletes` is for one that asks what disappears from AWS.
    pub(super) fn set_upcoming_removals<'s>(&self, steps: impl Iterator<Item = &'s Step>) {
        self.to_delete.replace(steps.filter_map(RecordedResource::from_delete_step).collect());
    }

    /// Whether a resource is in `to_delete`. One of the two functions above, or a rollback, must have set that list.
    pub(in crate::lifecycle) fn is_about_to_be_deleted(&self, resource: &RecordedResource) -> bool {
        self.to_delete.borrow().iter().any(|doomed| doomed.is(resource))
    }

    /// Whether this stack or another one has a resource on record, and is not about to delete it.
    async fn is_kept_by_a_stack(&self, resource: &RecordedResource) -> Result<bool> {
        for physical in self.physical_resources(&resource.address, &resource.state) {
            let other_entries = self.other_entries_for(&physical.identity, resource);
            let is_kept_by_this_stack = other_entries.iter().any(|entry| !self.is_about_to_be_deleted(entry));
            if is_kept_by_this_stack
                || self.other_owner(&physical.identity, Reach::StackCatalog).await?.is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the delete of a companion would empty or delete a resource that has to stay.
    pub(crate) async fn would_empty_what_stays(&self, companion: &RecordedResource) -> Result<bool> {
        let state = &companion.state;
        if let Some(target) = deleted_target(state) {
            return self.must_deleted_target_stay(companion, &target).await;
        }

        // The handler does not delete its target as a whole. So the delete may go ahead if the handler keeps the data
        // (`KeepsData`), or deletes it because the app asks for that (`DeletesData`).
        if on_delete(state) != OnDelete::EmptiesForDelete {
            return Ok(false);
        }
        // The handler empties its target, which is right only if this stack is about to delete the target.
        let target_to_delete =
            self.to_delete.borrow().iter().find(|recorded| works_on(state, &recorded.state)).cloned();
        let Some(target) = target_to_delete else { return Ok(true) };

        // The data also stays if the target belongs to somebody else, or if another entry of the record shares it.
        // Unlike in `is_kept_by_a_stack`, an entry counts even if it is about to be deleted too.
        for physical in self.physical_resources(&target.address, &target.state) {
            let is_shared = !self.other_entries_for(&physical.identity, &target).is_empty();
            if is_shared || matches!(self.ownership(&target, &physical).await?, Ownership::Foreign(_)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the `target` that a companion would delete, such as a log group, has to stay.
    async fn must_deleted_target_stay(
        &self,
        companion: &RecordedResource,
        target: &ResourceState,
    ) -> Result<bool> {
        // If the create of the companion has failed, nobody knows whether the target has existed before.
        if companion.taint().is_some() {
            return Ok(true);
        }

        // A successor is another companion of the target that stays.
        let has_successor = self.record().resource_states().any(|(id, other)| {
            let other = RecordedResource::live(id, other);
            works_on(&other.state, target) && !other.is(companion) && !self.is_about_to_be_deleted(&other)
        });
        if has_successor {
            return Ok(true);
        }

        // The target is no entry of the record, so it is looked up under the empty (`detached`) address.
        self.is_kept_by_a_stack(&RecordedResource::live(ResourceAddress::detached(), target)).await
    }
}
