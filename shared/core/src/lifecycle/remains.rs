//! Changes and deletes a [remaining](crate::references::remains) resource that its stack of CloudFormation no longer has.
//!
//! Somebody may have deleted that stack, which retains its resources. CloudFormation also gives up a resource that it fails to delete.

use super::engine::Engine;
use crate::error::{Code, Error, Result};
use crate::name::PhysicalId;
use crate::protocol::call::End;
use crate::provider::single_resource_stack::is_needed;
use crate::provider::{Subject, choose};
use crate::references::remains::{Address, remains_until_changed};
use crate::services::{Operation, deletes};
use crate::state::ResourceState;
use crate::template::cloudformation_only::WAIT_CONDITION;

impl Engine<'_> {
    /// Returns the state with which cdkd changes or deletes such a resource by itself, or `None` if its stack still has it.
    ///
    /// # Errors
    /// Returns `ProvisioningFailed` if only CloudFormation could do that.
    pub(super) async fn outside_of_stack(
        &self,
        state: &ResourceState,
        operation: Operation,
    ) -> Result<Option<ResourceState>> {
        let Some(address) = Address::from_state(state) else { return Ok(None) };
        if self.read(state, state.type_name(), PhysicalId::borrowed(&address.to_string())).await?.is_some() {
            return Ok(None);
        }
        if needs_cloudformation(state, operation) {
            return Err(out_of_reach(address, state));
        }
        // The resource has left the stack already, so this only deletes a stack that is empty now.
        self.host.provider(choose(Subject::Existing(state))).retain(state).await;
        let mut state = state.clone();
        state.leave_stack();
        Ok(Some(state))
    }

    /// Takes a resource out of its stack if it [remains only until it changes](remains_until_changed).
    pub(super) async fn take_out_of_stack(&self, state: &ResourceState) -> Result<End> {
        let Some(address) = Address::from_state(state).filter(|_| remains_until_changed(state)) else {
            return Ok(End::Done);
        };
        if !self.host.provider(choose(Subject::Existing(state))).retain(state).await {
            return Ok(End::Unfinished);
        }

        if self.read(state, state.type_name(), PhysicalId::borrowed(&address.to_string())).await?.is_some() {
            let Address { stack, logical_id } = address;
            let message = format!("the stack `{stack}` of CloudFormation has not given up `{logical_id}`");
            return Err(Error::new(Code::ProvisioningFailed, message)
                .hint("try again; the events of that stack may say why"));
        }
        Ok(End::Done)
    }
}

fn needs_cloudformation(state: &ResourceState, operation: Operation) -> bool {
    let type_name = state.type_name();
    if operation != Operation::Delete {
        // Only CloudFormation can give a secret to a type for which cdkd calls the service.
        return is_needed(type_name, state.properties()) || !state.lifted().secrets().is_empty();
    }
    let has_own_delete = deletes::identifiers(type_name, state.id(), state.properties()).is_some();
    is_needed(type_name, state.properties()) && !has_own_delete && type_name != WAIT_CONDITION
}

fn out_of_reach(Address { stack, logical_id }: Address<'_>, state: &ResourceState) -> Error {
    let message = format!(
        "the stack `{stack}` of CloudFormation no longer has `{logical_id}`, and cdkd can reach `{}` only through it",
        state.id()
    );
    let hint = "delete it yourself if it still exists, and let cdkd forget it with `cdkdctl release --resource` or `cdkdctl destroy --retain`";
    Error::new(Code::ProvisioningFailed, message).hint(hint)
}
