//! Keeps a resource safe while two stacks know of it: the one that it has left, and the one that has it now (requirement P33).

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
    /// Takes a resource off the record that has left for another stack. What it was built on here is deleted only afterwards, so
    /// this fails until that stack has recorded what the resource needs.
    pub(crate) async fn let_go(&self, left: &RecordedResource, to: &ResourceLocation) -> Result<StepEnd> {
        let RecordedResource { address: logical_id, state, .. } = left;
        let Some(there) = self.partner(&to.stack).await?.filter(|there| there.owns(state)) else {
            let type_name = state.type_name();
            let id = state.id();
            let warning = format!(
                "an earlier deploy was interrupted while it moved `{logical_id}` to `{to}`. The {type_name} \
                 `{id}` now leaves this stack, but is not deleted. Delete it yourself if no stack needs it"
            );
            self.log.warn(logical_id, warning);
            return Ok(self.change(left.leaves()).await?.did(Work::Retain));
        };
        let is_waiting = |own: &ResourceState| {
            own.has_same_id(state) && own.arrival().is_some_and(|arrival| !arrival.published)
        };
        if there.resource_states().any(|(_, own)| is_waiting(own)) {
            let message = format!(
                "an earlier deploy began to move `{logical_id}` to `{to}`, but did not finish deploying \
                 that stack"
            );
            let hint = format!(
                "deploy `{}` and `{}` in one command, which finishes the move. If the app no longer has one \
                 of these stacks, deploy only the other",
                self.key().stack,
                to.stack
            );
            return Err(Error::new(Code::CannotMove, message)
                .hint(hint)
                .detail("logicalId", logical_id.as_str()));
        }
        Ok(self.change(left.leaves()).await?.did(Work::Note))
    }

    /// Refuses to create a resource again that has left for another stack. Its data is there.
    pub(crate) async fn check_departures(
        &self,
        address: &ResourceAddress,
        is_exempt: &dyn Fn(&ResourceState) -> bool,
    ) -> Result<()> {
        for RecordedResource { state, .. } in self.resources_of(address) {
            let Some(to) = state.destination() else { continue };
            if is_exempt(&state) {
                continue;
            }
            if self.partner(&to.stack).await?.is_some_and(|there| there.owns(&state)) {
                let from = ResourceLocation::new(&self.key().stack, address);
                return Err(old_id_in_use(&from, &to).detail("logicalId", address));
            }
        }
        Ok(())
    }

    /// Refuses to delete a resource while its former stack has not let go of it. Resources and exports there may still name it.
    pub(crate) async fn check_former_stack(
        &self,
        RecordedResource { address: logical_id, state, .. }: &RecordedResource,
    ) -> Result<()> {
        let former =
            if facts(state.type_name()).identity.is_attachment { None } else { state.former_stack() };
        let Some(former) = former else { return Ok(()) };
        if self.partner(&former).await?.is_some_and(|there| there.has_departure_of(state)) {
            let message = format!(
                "`{logical_id}` cannot be deleted yet: it was moved from the stack `{former}`, which may \
                 still use it"
            );
            let hint =
                format!("deploy `{former}`, or destroy it if the app no longer has it; then try again");
            return Err(Error::new(Code::CannotMove, message)
                .hint(hint)
                .detail("logicalId", logical_id.as_str()));
        }
        Ok(())
    }

    async fn partner(&self, stack: &StackName) -> Result<Option<Record>> {
        self.host.other_stack(&RecordKey::new(stack.clone(), self.key().region.clone())).await
    }
}
