//! Starts a create, update or delete in the right CloudFormation stack, and imports the resource first if its update
//! needs that. Start at `begin`.

use cdkd_core::Result;
use cdkd_core::address::ResourceAddress;
use cdkd_core::direct_calls::Operation;
use cdkd_core::name::{PhysicalId, ResourceType};
use cdkd_core::protocol::journal::Entry;
use cdkd_core::provider::single_resource_stack;
use cdkd_core::provider::{Intent, Progress, ProviderResult};
use cdkd_core::references::unadopted;
use cdkd_core::schema;
use cdkd_core::state::{Change, ResourceState};
use serde_json::Value;

use super::{StackIdentifier, StackProvider};
use crate::context::Context;

impl StackProvider<'_> {
    /// Starts an operation.
    ///
    /// The outer error means that cdkd itself failed, for example to write the journal. The inner one is a refusal
    /// by AWS.
    pub(super) async fn begin(
        &self,
        mut intent: Intent,
        desired: &Value,
    ) -> Result<ProviderResult<Progress>> {
        let handle_resource = self.wait_condition_handle(&intent.type_name, desired);
        if intent.operation == Operation::Update
            && let Err(refused) = self.prepare_update(&mut intent, desired).await?
        {
            return Ok(Err(refused));
        }

        // An unadopted resource is updated or deleted in its original stack.
        let identifier = intent.identifier.as_deref().map(StackIdentifier::parse);
        if let Some(StackIdentifier::Unadopted(address)) = identifier
            && intent.operation != Operation::Create
        {
            let handler_properties = self.custom_resource_properties(&intent, address);
            let properties = handler_properties.as_ref().unwrap_or(desired);
            return Ok(self.unadopted_resource(address).send(&intent, properties).await);
        }

        // A wait condition is created in the CloudFormation stack of its handle. If the handle is unadopted, that is
        // the original stack, to which cdkd adds no resource. So the call is refused.
        if let Some((_, handle_state)) = &handle_resource
            && let Some(address) = unadopted::Address::from_state(handle_state)
        {
            return Ok(self.unadopted_resource(address).refuse_new_wait_condition());
        }

        match self.context.single_resource_stacks().send(&intent, desired, handle_resource.as_ref()).await {
            Ok(progress) => self.revert_manual_changes(&intent, progress).await,
            refused => Ok(refused),
        }
    }

    /// If the resource is a wait condition, returns its `WaitConditionHandle` from the record. The physical id of a
    /// handle is its URL, which the wait condition has in its property `Handle`.
    fn wait_condition_handle(
        &self,
        type_name: &ResourceType,
        desired: &Value,
    ) -> Option<(ResourceAddress, ResourceState)> {
        let url = single_resource_stack::wait_handle_url(type_name, desired)?;
        let record = self.context.record.borrow();
        let (address, state) =
            record.resource_states().find(|(_, state)| state.stack().is_some() && state.id() == url)?;
        Some((address.clone(), state.clone()))
    }

    /// Imports the resource into a stack if it has none yet, and makes that stack the identifier of `intent`.
    ///
    /// Then `check_update` refuses an update that turns out to need a replacement. CloudFormation would delete the old
    /// resource at once, and a rollback could not bring it back.
    async fn prepare_update(&self, intent: &mut Intent, desired: &Value) -> Result<ProviderResult<()>> {
        let Context { record, session, .. } = self.context;
        let recorded_state = record.borrow().resource(&intent.address);
        // Without a recorded resource, there is nothing to import or to compare with.
        let Some(mut state) = recorded_state else { return Ok(Ok(())) };

        // The import is skipped if the resource has a stack already, for example from an earlier try.
        if state.stack().is_none() {
            match self.context.single_resource_stacks().import(intent, desired, &state).await {
                Ok(stack) => state.set_stack(&stack),
                Err(refused) => return Ok(Err(refused)),
            }
            let change_after_import = Change::Put { address: intent.address.clone(), state: state.clone() };
            session.journal.append(vec![Entry::Change(change_after_import.clone())]).await?;
            change_after_import.apply(&mut record.borrow_mut());
        }

        intent.identifier = state.stack().map(PhysicalId::from);
        Ok(self.context.single_resource_stacks().check_update(intent, &state, desired).await)
    }

    /// If the unadopted resource is a custom resource, returns its properties for the template of its original stack.
    fn custom_resource_properties(&self, intent: &Intent, address: unadopted::Address<'_>) -> Option<Value> {
        if !schema::is_custom(&intent.type_name) {
            return None;
        }
        let properties = intent.new_state()?.parsed_properties();
        unadopted::handler_properties(&properties, address.stack, &self.context.record.borrow())
    }
}
