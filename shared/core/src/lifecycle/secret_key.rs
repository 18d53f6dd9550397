//! Lets an undo give a secret the key that somebody had set by hand.
//!
//! A secret that loses its key [returns](crate::schema::reset) to the key of AWS, because the same run may delete the other one.
//! But if the record had no key, AWS may still have had one, and readers in other accounts need it.

use serde_json::Value;

use super::engine::{Engine, put};
use super::target::Target;
use crate::error::Result;
use crate::resource_types::facts;
use crate::schema;
use crate::state::ResourceState;

impl Engine<'_> {
    /// Puts on record which key a secret has in AWS, before an update gives it the first key of a template. Returns the state
    /// as it is on record then.
    pub(super) async fn note_key_set_by_hand(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<ResourceState> {
        let mut state = state.clone();
        let Some(property) = facts(target.type_name()).own_key else { return Ok(state) };

        // After a failed update, AWS may show the key of that update.
        let has_key =
            state.properties().get(property).is_some() || state.attempted().any(|(name, _)| name == property);
        let gets_key = target.restores.is_none() && target.desired.get(property).is_some();
        if has_key || !gets_key {
            return Ok(state);
        }

        let live = self.live_model(&state, &self.identifier(&state)).await?.unwrap_or_default();
        let key = live[property].as_str();
        if state.own().key_set_by_hand.as_str() != key {
            state.change_own(|own| own.key_set_by_hand.set(key.map(str::to_owned)));
            self.change(vec![put(target.address, state.clone())]).await?;
        }
        Ok(state)
    }
}

/// Lets the patch of an undo set the key that was noted, in the place of the key of AWS.
pub(super) fn restore_key_set_by_hand(target: &Target<'_>, state: &ResourceState, patch: &mut [Value]) {
    let Some(property) = facts(target.type_name()).own_key else { return };
    let Some(key) = state.own().key_set_by_hand.as_str() else { return };
    if target.restores.is_none() || target.desired.get(property).is_some() {
        return;
    }

    for operation in patch {
        if schema::patched(operation).is_some_and(|name| name == property) {
            operation["value"] = key.into();
        }
    }
}
