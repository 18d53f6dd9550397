//! Divides a change that AWS does not accept at once into several updates. Start with [`Engine::send_patches`].

use std::time::Duration;

use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::provider::ProviderKind;
use crate::resource_types::{IntermediateState, facts};
use crate::schema;
use crate::state::ResourceState;

/// The time between two reads of the status of a table's indexes.
const INDEX_POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Target<'_> {
    /// Returns the rule for intermediate states, if a property changes that may need several updates.
    fn intermediate_state_rule(&self, state: &ResourceState) -> Option<IntermediateState> {
        let rule = facts(self.type_name()).update.intermediate_state?;
        let changed = schema::changed(self.type_name(), &self.comparable_properties(state), &self.desired);
        if changed.iter().any(|name| name == rule.property) { Some(rule) } else { None }
    }
}

impl Engine<'_> {
    /// Sends one patch, or several if AWS accepts only a part of the change at once. For example, DynamoDB creates one
    /// index of a table at a time. Each intermediate state goes on record, so that a rollback or the next run goes on
    /// from there.
    pub(super) async fn send_patches(&self, target: &Target<'_>, state: &ResourceState) -> Result<End> {
        // If the update sets a property for the first time, its present value in AWS is recorded for a rollback.
        let mut state = self.record_found_values(target, state).await?;

        while let Some(rule) = target.intermediate_state_rule(&state) {
            return_if_unfinished!(self.wait_for_indexes(target, &state).await);
            let Some(intermediate) = self.intermediate_target(target, &state, rule).await? else { break };

            return_if_unfinished!(self.update_once(&intermediate, &state).await?);
            state = self.resource(target.address).unwrap_or(state);
        }
        return_if_unfinished!(self.update_once(target, &state).await?);

        self.check_removals(target, &state).await?;
        Ok(End::Done)
    }

    /// Waits until a table has finished the changes of its indexes.
    async fn wait_for_indexes(&self, target: &Target<'_>, state: &ResourceState) -> End {
        let service = self.host.provider(ProviderKind::Service);
        let table = self.identifier(state);

        while service.has_changing_indexes(&table, &target.desired).await {
            self.interrupt.cut_short(self.pause(INDEX_POLL_INTERVAL)).await;
            if self.is_out_of_time() || self.interrupt.has_come() {
                return End::Unfinished;
            }
        }
        End::Done
    }

    /// Returns the next intermediate state on the way to `target`. Returns `None` if one more update is enough, if the
    /// resource cannot be found, or if the intermediate state would change nothing.
    async fn intermediate_target<'a>(
        &self,
        target: &Target<'a>,
        state: &ResourceState,
        rule: IntermediateState,
    ) -> Result<Option<Target<'a>>> {
        // A failed update may have changed more than the record says.
        let Some(live) = self.live_model(state, &self.identifier(state)).await? else { return Ok(None) };
        let Some(body) = (rule.next)(&live, state.properties(), &target.body) else { return Ok(None) };
        let next = Target { desired: target.placeholders.stored(&body), body, ..target.clone() };
        // If AWS does not show the last update yet, the same one would follow again and again.
        let is_progress = !next.patch(state).is_empty();
        Ok(if is_progress { Some(next) } else { None })
    }
}
