//! Protects a resource that is moving from one stack to another (requirement P33).
//!
//! During a move, both state records list the resource: the source as a *departure*, and the destination as an
//! *arrival*. A deploy can be interrupted in between. So `create` and `delete` call these functions, which read the
//! other stack's record first.

use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::Engine;
use crate::lifecycle::steps::StepEnd;
use crate::name::{RecordKey, StackName};
use crate::protocol::recorded::RecordedResource;
use crate::resource_types::facts;
use crate::run::documents::done::Work;
use crate::run::moves::old_id_in_use;
use crate::state::{Record, ResourceLocation, ResourceState};

impl Engine<'_> {
    /// Removes a resource from the record after it has moved to another stack. This stack then deletes the resource's
    /// former dependencies, so this fails until the destination has been deployed with the new ones. If the destination
    /// does not have the resource at all, this warns, and the resource stays in AWS without a stack. A destination that
    /// the same run destroys counts as having no record.
    pub(crate) async fn forget_moved_resource(
        &self,
        moved: &RecordedResource,
        new_location: &ResourceLocation,
    ) -> Result<StepEnd> {
        let RecordedResource { address: logical_id, state, .. } = moved;
        let destination_record = self.record_of_stack(&new_location.stack).await?;
        let Some(destination_record) = destination_record.filter(|record| record.owns(state)) else {
            let type_name = state.type_name();
            let id = state.id();
            let warning = format!(
                "an earlier deploy was interrupted while it moved `{logical_id}` to `{new_location}`, and that \
                 stack does not have the resource, or is destroyed too. The {type_name} `{id}` now leaves this \
                 stack, which does not delete it. If it still exists after this run and no stack has it, delete \
                 it yourself"
            );
            self.log.warn(logical_id, warning);
            return Ok(self.change_record(moved.changes_to_remove()).await?.did(Work::Retain));
        };

        // An arrival is `published` once the deploy of the destination has published its outputs.
        let is_move_unfinished = |arrived: &ResourceState| {
            arrived.has_same_id(state) && arrived.arrival().is_some_and(|arrival| !arrival.published)
        };
        if destination_record.resource_states().any(|(_, arrived)| is_move_unfinished(arrived)) {
            let message = format!(
                "an earlier deploy began to move the resource `{logical_id}` to the stack `{}`, as \
                 `{new_location}`, but did not finish deploying that stack",
                new_location.stack
            );
            let hint = format!(
                "deploy `{}` and `{}` in one command, which finishes the move. If the app no longer has one \
                 of these stacks, deploy only the other",
                self.key().stack,
                new_location.stack
            );
            return Err(Error::new(Code::CannotMove, message)
                .hint(hint)
                .detail("logicalId", logical_id.as_str()));
        }

        Ok(self.change_record(moved.changes_to_remove()).await?.did(Work::Note))
    }

    /// Refuses to create a resource under a logical id whose earlier resource has moved to another stack, together with
    /// its data. A departure does not count if its destination does not have the resource, or if `is_exempt` returns
    /// true for it. `create` exempts a resource that a rollback does not want back. The reuse of a pending delete
    /// exempts all resources but the one that it reuses.
    pub(crate) async fn check_departures(
        &self,
        address: &ResourceAddress,
        is_exempt: &dyn Fn(&ResourceState) -> bool,
    ) -> Result<()> {
        for RecordedResource { state, .. } in self.resources_of(address) {
            let Some(new_location) = state.destination() else { continue };
            if is_exempt(&state) {
                continue;
            }

            let destination_record = self.record_of_stack(&new_location.stack).await?;
            if destination_record.is_some_and(|record| record.owns(&state)) {
                let old_location = ResourceLocation::new(&self.key().stack, address);
                return Err(old_id_in_use(&old_location, &new_location).detail("logicalId", address));
            }
        }
        Ok(())
    }

    /// Refuses to delete a moved resource while its former stack still lists the departure. Resources and exports of
    /// that stack may still refer to it. An attachment, which is only a setting of another resource, may always be deleted.
    pub(crate) async fn check_former_stack(&self, moved: &RecordedResource) -> Result<()> {
        let RecordedResource { address: logical_id, state, .. } = moved;
        if facts(state.type_name()).identity.is_attachment {
            return Ok(());
        }
        // Each delete comes here, also that of a resource which has never moved.
        let Some(former_stack) = state.former_stack() else { return Ok(()) };

        let former_record = self.record_of_stack(&former_stack).await?;
        if former_record.is_some_and(|record| record.has_departure_of(state)) {
            let message = format!(
                "`{logical_id}` cannot be deleted yet: it was moved from the stack `{former_stack}`, which may \
                 still use it"
            );
            let hint =
                format!("deploy `{former_stack}`, or destroy it if the app no longer has it; then try again");
            return Err(Error::new(Code::CannotMove, message)
                .hint(hint)
                .detail("logicalId", logical_id.as_str()));
        }
        Ok(())
    }

    /// Reads the record of another stack in the same region.
    async fn record_of_stack(&self, stack: &StackName) -> Result<Option<Record>> {
        self.host.other_stack(&RecordKey::new(stack.clone(), self.key().region.clone())).await
    }
}
