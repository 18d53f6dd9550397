//! Updates a resource back to its earlier properties, and decides which of its current values stay on record. Start
//! with `restore`.

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::return_if_unfinished;
use crate::lifecycle::rollback::{Rollback, changed_generator};
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::{Subject, choose};
use crate::run::documents::done::Work;
use crate::schema;
use crate::state::ResourceState;
use crate::state::tree::NESTED;

impl Rollback<'_> {
    /// Updates a resource to what its state said before the run. There is nothing to update if the resource is not on
    /// record, or if it was doubtful and turns out to be gone or to belong to somebody else.
    pub(super) async fn restore(&self, address: &ResourceAddress, before: &ResourceState) -> Result<StepEnd> {
        let Some(current) = self.engine.resource(address) else { return Ok(StepEnd::Unchanged) };
        let before = &with_current_generator(before, &current);
        // A nested stack needs no update, only its earlier state. Its resources have been rolled back by now, so its
        // outputs are what they were.
        if before.type_name() != NESTED {
            let Some(current) =
                self.engine.recheck_if_doubtful(&RecordedResource::live(address, &current)).await?
            else {
                return Ok(StepEnd::Unchanged);
            };
            return_if_unfinished!(self.engine.update(&Target::from_state(address, before)?, &current).await?);
        }
        self.restore_record(address, before).await?;

        Ok(StepEnd::Did(Work::Restore))
    }

    /// Writes the state from before the run to the record. Values that AWS decides, such as the attributes, stay as
    /// they are now.
    pub(super) async fn restore_record(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
    ) -> Result<End> {
        let mut state = before.clone();
        if let Some(current) = self.engine.resource(address).filter(|current| current.type_name() != NESTED) {
            if !current.may_deviate() {
                state.clear_deviations();
            }

            keep_current_attributes(&mut state, &current);
            keep_current_metadata(&mut state, &current);

            if choose(Subject::Existing(&current)).is_opaque() {
                // The handler or CloudFormation may have returned another physical id during the rollback.
                state.set_physical_id(current.id());
            }
            if schema::is_custom(current.type_name()) && before.id() != current.id() {
                state.change_cdkd_metadata(|metadata| metadata.undone_by.set(Some(self.nonce().to_owned())));
            }
        }
        self.engine.change_record(vec![put(address, state)]).await
    }
}

/// Gives the state from before the run the attributes that the resource has now.
fn keep_current_attributes(state: &mut ResourceState, current: &ResourceState) {
    let mut attributes = current.attributes();
    if schema::is_custom(current.type_name()) {
        // Many handlers return their data only for a create, and the earlier template still needs it.
        for (name, value) in state.attributes() {
            attributes.entry(name).or_insert(value);
        }
    }
    state.set_attributes(attributes);

    if !current.attributes().is_empty() {
        // The id of the handler's response has to match the attributes, which are the current ones.
        state.copy_response_id_from(current);
    }
}

/// Copies the metadata that describes what AWS has now into the state from before the run.
fn keep_current_metadata(state: &mut ResourceState, current: &ResourceState) {
    // The rollback has restored the kept values from before the run, so they count too.
    let kept = current.kept_values();
    if !kept.is_empty() {
        state.set_kept_values(state.kept_values().into_iter().chain(kept).collect());
    }

    state.change_cdkd_metadata(|metadata| {
        metadata.parts.clone_from(&current.cdkd_metadata().parts);
        // `residue` lists the properties that the rollback could not remove.
        metadata.residue.clone_from(&current.cdkd_metadata().residue);
        metadata.attribute_store.clone_from(&current.cdkd_metadata().attribute_store);
        metadata.stack.clone_from(&current.cdkd_metadata().stack);
        // `attempted` lists the properties that a failed update may have changed. Once a later call has succeeded
        // (`failed_call` is `None`), the current list replaces the list from before the run.
        if current.failed_call().is_none() {
            metadata.attempted.clone_from(&current.cdkd_metadata().attempted);
        }
    });
}

/// Returns the earlier state of a secret, but with its current settings for generating the value. Restoring the earlier
/// settings would generate a third value, and push the first one out of the versions that AWS keeps.
fn with_current_generator(before: &ResourceState, current: &ResourceState) -> ResourceState {
    let mut state = before.clone();
    if let Some(name) = changed_generator(before, current) {
        let mut properties = before.properties().as_object().cloned().unwrap_or_default();
        properties.shift_remove(name);
        if let Some(current_value) = current.properties().get(name) {
            properties.insert(name.to_owned(), current_value.clone());
        }
        state.set_properties(properties.into());
    }
    state
}
