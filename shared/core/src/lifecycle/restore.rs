//! Takes the resource of an earlier deploy into use again, as the plan of a [rollback](crate::plan::restoration) says, or one that
//! a [rollback has retained](crate::plan::undone_creates).

use serde_json::Value;

use super::apply::Deploy;
use super::create::superseded;
use super::engine::{Engine, RecordedResource, put};
use super::host::Reach;
use super::target::Target;
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::plan::live::compare::{changed_properties, compare, deployed};
use crate::plan::ownership::{Ownership, by_marks, can_be_marked, has_generated_id};
use crate::plan::restoration::{Earlier, no_longer_fits};
use crate::plan::{RequiredChange, Step};
use crate::protocol::call::{End, attributes};
use crate::resource_types::holds_data;
use crate::state::ResourceState;

impl Deploy<'_> {
    /// Gives a logical id its earlier resource. Returns `None` if the step has none, it is back already, or it is gone after all.
    pub(super) async fn restore(&self, step: &Step, target: &Target<'_>) -> Result<Option<End>> {
        let engine = self.engine;
        let id = target.logical_id;
        let Some(physical_id) = &step.restores else { return Ok(None) };
        let record = engine.record().clone();
        let undone_create = self.plan.undone_creates.get(id);
        let earlier = match undone_create {
            Some(left) if record.view(id).is_some_and(|state| state.has_same_id(left)) => None,
            Some(left) => Some(Earlier::Retained(left)),
            None => self.restoration.and_then(|restoration| restoration.earlier(id, &record)),
        };
        let (found, mut changes) = match earlier {
            None => return Ok(None),
            Some(Earlier::Retained(left)) => (engine.find_retained(target, left).await?, Vec::new()),
            Some(Earlier::Pending(place, state)) => {
                let pending = RecordedResource::pending(place, state);
                engine.check_departures(place, &|other| !other.has_same_id(state)).await?;
                (engine.find_pending(&pending).await?.map(|state| target.noted(&state)), pending.leaves())
            }
        };
        let Some(state) = found else {
            engine.log.warn(
                id,
                format!("`{id}` cannot get `{physical_id}` back, because that has been deleted since"),
            );
            return Ok(None);
        };
        // If the earlier resource no longer fits the template, the step goes on without it. But a rollback
        // must not put an empty resource in the place of one with data.
        match target.required_change(&state) {
            RequiredChange::Replace { .. } if undone_create.is_some() || !holds_data(target.type_name()) => {
                return Ok(None);
            }
            RequiredChange::Replace { because } if earlier.is_some_and(Earlier::is_dispensable) => {
                let because = because.join(", ");
                engine.log.warn(
                    id,
                    format!("`{id}` does not get `{physical_id}` back, because it has another {because} now"),
                );
                return Ok(None);
            }
            RequiredChange::Replace { because } => {
                return Err(no_longer_fits(&state, &because).detail("logicalId", id));
            }
            _ => {}
        }
        changes.push(put(id, state.clone()));
        changes.extend(record.view(id).map(|current| superseded(target, current)));
        engine.change(changes).await?;
        engine.update(target, &state).await.map(Some)
    }
}

impl Engine<'_> {
    /// Returns the state of a resource that waits for its delete, unless it is gone.
    async fn find_pending(&self, pending: &RecordedResource) -> Result<Option<ResourceState>> {
        let Some(state) = self.confirm(pending).await? else { return Ok(None) };
        let live = self.read(&state, state.resource_type(), &self.identifier(&state)).await?;
        Ok(live.map(|_| state))
    }

    /// Returns the state of a resource that has left the record, unless it is gone. It says which properties have changed since.
    async fn find_retained(
        &self,
        target: &Target<'_>,
        retained: &ResourceState,
    ) -> Result<Option<ResourceState>> {
        let earlier = Earlier::Retained(retained);
        let mut state =
            if earlier.has_properties() { target.noted(retained) } else { target.after(retained) };
        if !earlier.can_be_read() {
            // Its parts are written again, whatever has become of them. If another stack has one, the create refuses that.
            for part in self.physical_resources(target.logical_id, retained) {
                state.set_stale(&part.identifier);
            }
            state.set_incomplete(true);
            return Ok(self.other_stack_with(target, &state).await?.is_none().then_some(state));
        }
        let Some(live) = self.live_model(&state, &self.identifier(&state)).await? else { return Ok(None) };
        if let Some(why) = self.why_it_is_foreign(target, &state, &live).await? {
            let id = target.logical_id;
            let message = format!("`{id}` cannot get `{}` back, because {why}", retained.physical_id());
            return Err(Error::new(Code::ProvisioningFailed, message)
                .hint("if it is the right resource, take it over with `--adopt STACK:LOGICAL_ID=ID`")
                .detail("logicalId", id));
        }
        state.set_attributes(attributes(&target.schema, &live));
        let differences = compare(&target.schema, &deployed(&state), None, &live);
        // The update that follows has to reset what has changed while no stack managed the resource.
        state.add_changed_by_hand(changed_properties(&differences.deployed));
        Ok(Some(state))
    }

    /// Says why a retained resource is no longer this stack's. Somebody may have taken it over, or deleted it
    /// and reused its name.
    async fn why_it_is_foreign(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        live: &Value,
    ) -> Result<Option<String>> {
        if let Some(owner) = self.other_stack_with(target, state).await? {
            return Ok(Some(format!("{owner} has it in its state")));
        }
        let needs_mark = can_be_marked(&target.schema) && state.token().is_some() && !has_generated_id(state);
        Ok(match by_marks(&target.schema, state, None, live, &self.key().stack) {
            Some(Ownership::Foreign(why)) => Some(why),
            None if needs_mark => Some("the resource of that name lacks the tag of its create".to_owned()),
            _ => None,
        })
    }

    pub(super) async fn other_stack_with(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<Option<RecordKey>> {
        for physical in self.physical_resources(target.logical_id, state) {
            if let Some(owner) = self.other_owner(&physical.identity, Reach::Estate).await? {
                return Ok(Some(owner));
            }
        }
        Ok(None)
    }
}
