//! Takes the resource of an earlier release into use again, as the plan of a [rollback](crate::plan::restoration) says.

use super::apply::Deploy;
use super::create::superseded;
use super::engine::{Engine, RecordedResource, put};
use super::target::Target;
use crate::error::{Code, Error, Result};
use crate::plan::live::compare::{changed_properties, compare, deployed};
use crate::plan::ownership::{self, Ownership};
use crate::plan::restoration::{Earlier, no_longer_fits};
use crate::plan::{RequiredChange, Step};
use crate::protocol::call::{End, attributes};
use crate::state::ResourceState;

impl Deploy<'_> {
    /// Gives a logical id its earlier resource. Returns `None` if the step has none, it is back already, or it is gone after all.
    pub(super) async fn restore(&self, step: &Step, target: &Target<'_>) -> Result<Option<End>> {
        let engine = self.engine;
        let id = target.logical_id;
        let Some((restoration, physical_id)) = self.restoration.zip(step.restores.as_ref()) else {
            return Ok(None);
        };
        let record = engine.record().clone();
        let (found, mut changes) = match restoration.earlier(id, &record) {
            None => return Ok(None),
            Some(Earlier::Retained(bare)) => (engine.find_retained(target, bare).await?, Vec::new()),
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
        if let RequiredChange::Replace { because } = target.required_change(&state) {
            return Err(no_longer_fits(&state, &because).detail("logicalId", id));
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

    /// Makes the state of a resource that has left the record, unless it is gone. It says which properties differ from the template.
    async fn find_retained(
        &self,
        target: &Target<'_>,
        bare: &ResourceState,
    ) -> Result<Option<ResourceState>> {
        let mut state = target.after(bare);
        let Some(live) = self.live_model(&state, &self.identifier(&state)).await? else { return Ok(None) };
        // Somebody may have deleted it, and given its name to another one.
        let marks = ownership::by_marks(&target.schema, (&state, None), &live, &self.key().stack);
        if let Some(Ownership::Foreign(why)) = marks {
            let message =
                format!("`{}` cannot get `{}` back, because {why}", target.logical_id, bare.physical_id());
            return Err(Error::new(Code::CannotRollBack, message)
                .hint("if it is the right resource, take it over with `--adopt STACK:LOGICAL_ID=ID`")
                .detail("logicalId", target.logical_id));
        }
        state.set_attributes(attributes(&target.schema, &live));
        let differences = compare(&target.schema, &deployed(&state), None, &live);
        state.add_changed_by_hand(changed_properties(&differences.deployed));
        Ok(Some(state))
    }
}
