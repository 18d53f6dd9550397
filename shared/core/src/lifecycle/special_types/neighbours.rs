//! The delete of some resources takes something along that another one of the stack still needs.

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, finish};
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::recorded::put;
use crate::resource_types::{companion, facts};
use crate::state::ResourceState;

impl Engine<'_> {
    /// Notes in the other companions of the same resource that the handler of this one is about to remove their settings too.
    pub(crate) async fn note_shared_setting(
        &self,
        address: &ResourceAddress,
        deleted: &ResourceState,
    ) -> Result<()> {
        let type_name = deleted.type_name();
        let Some((setting, companion)) = facts(type_name).delete.shared_setting.zip(companion(type_name))
        else {
            return Ok(());
        };
        let is_doomed = |address: &ResourceAddress| {
            self.to_delete.borrow().iter().any(|doomed| doomed.address == address && !doomed.is_pending)
        };
        let mut changes = Vec::new();
        for (other, state) in self.record().resource_states() {
            let is_neighbour = other != address
                && state.type_name() == type_name
                && companion.has_same_target(state.properties(), deleted.properties());
            // The note would put one back on record that is being deleted at the same time.
            if is_neighbour && !is_doomed(other) {
                let mut state = state.clone();
                state.add_changed_by_hand([setting]);
                changes.push(put(other, state));
            }
        }
        if !changes.is_empty() {
            self.change(changes).await?;
        }
        Ok(())
    }

    /// Writes those settings again, after all deletes.
    pub(crate) async fn write_shared_settings(&self) -> Result<End> {
        let has_lost_setting = |state: &ResourceState| {
            state.changed_by_hand().any(|name| facts(state.type_name()).delete.shared_setting == Some(name))
        };
        let ids: Vec<ResourceAddress> = self
            .record()
            .resource_states()
            .filter(|(_, state)| has_lost_setting(state))
            .map(|(id, _)| id.to_owned())
            .collect();
        for id in ids {
            finish!(self.recover_calls(&id, true).await?);
            if let Some(state) = self.resource(&id).filter(has_lost_setting) {
                finish!(self.update(&Target::from_state(&id, &state)?, &state).await?);
            }
        }
        Ok(End::Done)
    }
}
