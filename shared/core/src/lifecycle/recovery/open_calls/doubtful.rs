//! Reads the resources that may be gone, and takes them off the record unless they exist and belong to the stack. Start
//! with `recheck_if_doubtful`.

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::protocol::recorded::RecordedResource;
use crate::provider::{Subject, choose};
use crate::references::unadopted::Address;
use crate::run::steps::apply::ends_invocation;
use crate::schema;
use crate::stack_plan::identity::PhysicalResource;
use crate::stack_plan::ownership::{Ownership, Taint};
use crate::state::ResourceState;

impl Engine<'_> {
    /// [Rechecks](Self::recheck_if_doubtful) all resources of a logical id. A failed read is only logged, because a step that needs
    /// the resource reads it again.
    pub(crate) async fn recheck_all_doubtful(&self, address: &ResourceAddress) -> Result<()> {
        // A stack policy protects a logical id. So a protected resource stays on record even if it is gone, until its
        // successor has inherited the protection.
        let can_leave = |recorded: &RecordedResource| recorded.is_pending || !recorded.state.is_protected();
        for recorded in self.resources_of(address).into_iter().filter(can_leave) {
            match self.recheck_if_doubtful(&recorded).await {
                Err(error) if ends_invocation(&error) => return Err(error),
                Err(error) => self.host.log_failure(address, &error),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Checks which parts of a [doubtful](crate::state::ResourceState::is_doubtful) resource still exist and
    /// belong to the stack, and takes the others off the record. Returns the remaining state, or `None` if the whole
    /// resource has left the record.
    pub(crate) async fn recheck_if_doubtful(
        &self,
        recorded: &RecordedResource,
    ) -> Result<Option<ResourceState>> {
        let mut state = recorded.state.clone();
        if !state.is_doubtful() {
            return Ok(Some(state));
        }

        for physical in self.physical_resources(&recorded.address, &recorded.state) {
            let exists = self.may_exist(&state, &physical).await?;

            // `Unproven` marks the remains of a failed create that may belong to somebody else. They stay on record
            // here, because their delete checks the ownership, and warns if they stay in AWS.
            let is_unproven = recorded.taint() == Some(Taint::Unproven);
            let stays_on_record =
                exists && (is_unproven || self.ownership(recorded, &physical).await? == Ownership::Own);
            if stays_on_record {
                continue;
            }

            let consists_of_parts = schema::is_expanded(state.type_name());
            if !consists_of_parts {
                self.change_record(recorded.changes_to_remove()).await?;
                return Ok(None);
            }
            // Only this part leaves the record, and the loop goes on with the others.
            state.remove_part(&physical.identifier, &physical.type_name);
            state.set_incomplete(true);
        }

        state.set_doubtful(false);
        self.change_record(recorded.changes_to_store(state.clone())).await?;
        Ok(Some(state))
    }

    /// Whether a physical resource exists, or cdkd has no way to read it. A resource has to stay on record until it is
    /// deleted, so this is false only if a read does not find the resource.
    async fn may_exist(&self, state: &ResourceState, physical: &PhysicalResource) -> Result<bool> {
        // A resource that has stayed in an adopted CloudFormation stack is read through that stack, and may exist
        // although the stack no longer lists it.
        let is_readable = choose(Subject::Existing(state)).can_read_type(&physical.type_name)
            && Address::from_state(state).is_none();
        if !is_readable {
            return Ok(true);
        }
        Ok(self.read(state, &physical.type_name, &physical.identifier).await?.is_some())
    }
}
