//! Restores a setting that the delete of one custom resource takes from its *neighbours*: the other custom resources of
//! the same type that work on the same target. For example, the delete of a `Custom::S3BucketNotifications` also undoes
//! the `NotificationConfiguration` that another one has set on the same bucket. The `shared_setting` of a type in
//! [`crate::resource_types`] names such a setting.
//!
//! Before the delete, `delete` calls `mark_neighbours_for_update`. It lists the setting in `changed_by_hand` of each
//! neighbour, which makes the next update send it although the template has not changed. After all deletes, the
//! clean-up or the rollback calls `write_shared_settings`, which makes those updates.

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::recorded::put;
use crate::resource_types::{companion, facts};
use crate::state::ResourceState;

impl Engine<'_> {
    /// Marks the shared setting as changed in the neighbours of a custom resource that is about to be deleted.
    pub(crate) async fn mark_neighbours_for_update(
        &self,
        address: &ResourceAddress,
        deleted: &ResourceState,
    ) -> Result<()> {
        let type_name = deleted.type_name();
        let Some(setting) = facts(type_name).delete.shared_setting else { return Ok(()) };
        // The facts about a companion (a custom resource that works on another resource) say how it names its target.
        let Some(companion) = companion(type_name) else { return Ok(()) };

        // A pending delete is an old resource of the address, whose current resource may stay.
        let is_about_to_be_deleted = |neighbour: &ResourceAddress| {
            self.to_delete.borrow().iter().any(|doomed| doomed.address == neighbour && !doomed.is_pending)
        };

        let mut changes = Vec::new();
        for (other, state) in self.record().resource_states() {
            let is_neighbour = other != address
                && state.type_name() == type_name
                && companion.has_same_target(state.properties(), deleted.properties());
            // Deletes run concurrently, and `put` writes a whole state. It could bring a neighbour back into the record
            // that has just been deleted, so the neighbours that are about to be deleted are skipped.
            if is_neighbour && !is_about_to_be_deleted(other) {
                let mut state = state.clone();
                state.add_changed_by_hand([setting]);
                changes.push(put(other, state));
            }
        }

        if !changes.is_empty() {
            self.change_record(changes).await?;
        }
        Ok(())
    }

    /// Updates the marked neighbours, so that they write their settings again.
    pub(crate) async fn write_shared_settings(&self) -> Result<End> {
        let ids: Vec<ResourceAddress> = self
            .record()
            .resource_states()
            .filter(|(_, state)| has_lost_setting(state))
            .map(|(id, _)| id.to_owned())
            .collect();

        for id in ids {
            // An earlier invocation may have begun the update. Its success removes the mark, so the state is read
            // again.
            return_if_unfinished!(self.recover_calls_of_this_run(&id).await?);
            if let Some(state) = self.resource(&id).filter(has_lost_setting) {
                return_if_unfinished!(self.update(&Target::from_state(&id, &state)?, &state).await?);
            }
        }
        Ok(End::Done)
    }
}

/// Whether [`Engine::mark_neighbours_for_update`] has marked a custom resource.
fn has_lost_setting(state: &ResourceState) -> bool {
    state.changed_by_hand().any(|name| facts(state.type_name()).delete.shared_setting == Some(name))
}
