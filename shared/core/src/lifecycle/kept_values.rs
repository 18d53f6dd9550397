//! Reads what AWS has for a property before an update first sets it, and after an update has removed it.
//! [`crate::stack_plan::changes::kept_values`] has the rules.

use serde_json::{Map, Value};

use super::engine::Engine;
use super::target::Target;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::{Subject, choose};
use crate::schema;
use crate::stack_plan::changes::kept_values::{
    PropertyUpdate, describe, is_set, kept_property_naming, newly_kept, still_kept, warning_of_kept, with_run,
};
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::ResourceState;

/// Whether cdkd can see the properties of a resource.
fn has_model(state: &ResourceState) -> bool {
    let provider = choose(Subject::Existing(state));
    !provider.is_opaque() && provider.can_read_type(state.type_name())
}

impl Target<'_> {
    pub(super) fn property_update<'u>(&'u self, state: &'u ResourceState) -> PropertyUpdate<'u> {
        PropertyUpdate {
            schema: &self.schema,
            state,
            desired: &self.desired,
            is_return: self.was_deployed_before,
            restored: self.state_to_restore,
        }
    }

    /// Adds the values that may outlast the update of `state` to the state `after` it. They count as kept until a read
    /// shows otherwise, so a run that dies in between claims too little.
    pub(super) fn note_kept_values(&self, state: &ResourceState, after: &mut ResourceState, nonce: &str) {
        let removed = self.property_update(state).values_that_may_stay();
        if !removed.is_empty() && has_model(state) {
            let removed = removed.into_iter().map(|(name, value)| (name, with_run(value, nonce)));
            after.set_kept_values(after.kept_values().into_iter().chain(removed).collect());
        }
    }

    /// Drops the found values of the properties that are no longer set, and the kept values of those that are set again.
    pub(super) fn forget_outdated_values(&self, state: &mut ResourceState) {
        let mut found = state.found_values();
        if !found.is_empty() {
            found.retain(|name, _| is_set(&self.desired, name));
            state.set_found_values(found);
        }

        let mut kept = state.kept_values();
        if !kept.is_empty() {
            kept.retain(|name, _| self.desired.get(name).is_none());
            state.set_kept_values(kept);
        }
    }
}

impl Engine<'_> {
    /// Records what AWS has for the properties that an update sets for the first time. Returns the updated state.
    pub(super) async fn record_found_values(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<ResourceState> {
        let update = target.property_update(state);
        let names = update.properties_to_read();
        // The rollback of a failed deploy is not rolled back itself, so it needs no found values.
        if target.state_to_restore.is_some() || names.is_empty() || !has_model(state) {
            return Ok(state.clone());
        }

        let live = self.live_model(state, &self.identifier(state)).await?.unwrap_or_default();
        let mut found = state.found_values();
        for name in names {
            match update.value_to_record(&name, &live) {
                Some(value) => found.insert(name, value),
                None => found.shift_remove(&name),
            };
        }

        let mut state = state.clone();
        if found != state.found_values() {
            state.set_found_values(found);
            self.change_record(vec![put(target.address, state.clone())]).await?;
        }
        Ok(state)
    }

    /// Finds out which values have outlasted the update of a resource from the state `before`, and warns of those that
    /// the plan could not foresee.
    pub(super) async fn check_removals(&self, target: &Target<'_>, before: &ResourceState) -> Result<()> {
        // A rollback makes this check at its end.
        if target.state_to_restore.is_some() {
            return Ok(());
        }

        let update = target.property_update(before);
        let foreseen = if update.is_as_measured() { update.values_that_stay() } else { Map::new() };
        let mut kept = self.values_kept_since(target.address, before).await?;
        kept.retain(|name, _| !foreseen.contains_key(name));
        if !kept.is_empty() {
            self.log.warn(target.address, warning_of_kept(target.address.as_str(), &describe(&kept), true));
        }
        Ok(())
    }

    /// Returns the kept values that a resource has gained since it was in the state `before`, and that AWS confirms.
    pub(super) async fn values_kept_since(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
    ) -> Result<Map<String, Value>> {
        let Some(state) = self.resource(address).filter(|state| !newly_kept(before, state).is_empty()) else {
            return Ok(Map::new());
        };
        Ok(newly_kept(before, &self.confirm_kept_values(address, state).await?))
    }

    /// Reads a resource, and drops the kept values from its state that AWS no longer has.
    async fn confirm_kept_values(
        &self,
        address: &ResourceAddress,
        mut state: ResourceState,
    ) -> Result<ResourceState> {
        let live = self.live_model(&state, &self.identifier(&state)).await?.unwrap_or_default();
        let kept = still_kept(&schema::lookup(state.type_name()).unwrap_or_default(), &state, &live);

        if kept != state.kept_values() {
            state.set_kept_values(kept);
            self.change_record(vec![put(address, state.clone())]).await?;
        }
        Ok(state)
    }

    /// Whether a delete has to wait, because a resource that stays still uses its resource through a kept value.
    pub(super) async fn is_held_by_kept_value(&self, step: &Step) -> Result<bool> {
        let Some(named) = step.before.as_ref().filter(|_| step.operation == Operation::Delete) else {
            return Ok(false);
        };

        let mut holders = Vec::new();
        for (address, state) in self.record().resource_states() {
            if kept_property_naming(state, named).is_some() {
                holders.push(RecordedResource::live(address, state));
            }
        }
        holders.retain(|holder| !self.is_about_to_be_deleted(holder));

        for RecordedResource { address, state, .. } in holders {
            let holder = self.confirm_kept_values(&address, state).await?;
            if let Some(property) = kept_property_naming(&holder, named) {
                let warning = format!(
                    "`{}` is not deleted, because `{address}` still uses it through its {property}, which AWS keeps; \
                     give that property another value, or remove it in AWS, and the next deploy deletes it",
                    step.address
                );
                self.log.warn(&step.address, warning);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a resource of a plan has gained kept values.
    pub(super) fn has_new_kept_values(&self, plan: &Plan) -> bool {
        plan.applies.iter().any(|step| match (&step.before, self.resource(&step.id)) {
            (Some(before), Some(current)) => !newly_kept(before, &current).is_empty(),
            _ => false,
        })
    }

    /// Fails if a rollback that the user has started has left values of the deploy that it undoes.
    pub(super) async fn check_values_are_restored(&self, plan: &Plan) -> Result<()> {
        let mut errors = Vec::new();
        for step in &plan.applies {
            let Some(before) = &step.before else { continue };
            let kept = self.values_kept_since(&step.id, before).await?;
            if !kept.is_empty() {
                let message = format!(
                    "the earlier version is deployed, but `{}` ({}) {}",
                    step.id,
                    step.type_name,
                    unrestored(&kept)
                );
                let error = Error::new(Code::ProvisioningFailed, message)
                    .hint("set the value that you want in the app, and deploy it");
                errors.push(error.detail("logicalId", &step.id));
            }
        }
        Error::all(errors)
    }
}

/// Says which values a rollback has left. The text continues a sentence that begins with the resource.
pub(super) fn unrestored(kept: &Map<String, Value>) -> String {
    format!("keeps its {}, because cdkd has no earlier value that it could send", describe(kept))
}
