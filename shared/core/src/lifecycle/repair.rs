//! Carries out the [repairs](crate::repair) that need AWS or secrets, and puts their results on record.

use super::engine::Engine;
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::protocol::recorded::put;
use crate::repair::exposed_credentials::{resources_to_repair, with_concealed_attributes};
use crate::repair::masked_attributes::readable_masked_attributes;
use crate::stack_plan::Plan;
use crate::stack_plan::restored_response::RestoredResponse;
use crate::value::Node;

impl Engine<'_> {
    /// Moves the credentials that custom resources have in plain text into their attribute stores.
    pub(super) async fn repair_exposed_credentials(&self) -> Result<()> {
        let addresses = resources_to_repair(&self.record());
        for address in addresses {
            let Some(mut state) = self.resource(&address) else { continue };

            self.reveal_keys(&mut state).await?;

            let recorded = Node::literal(&state.attributes().into());
            let concealed = self.host.conceal_attributes(&state, &recorded).await?;
            let changes = with_concealed_attributes(
                &self.record(),
                &address,
                concealed.unwrap_or_else(|| state.attributes()),
            );
            self.change(changes).await?;
        }
        Ok(())
    }

    /// Repairs the attributes that were masked by chance, before any step uses one.
    pub(super) async fn repair_masked_attributes(&self, plan: &Plan) -> Result<()> {
        let ids: Vec<ResourceAddress> = self.record().addresses().cloned().collect();
        for id in ids {
            self.repair_attributes_from_aws(&id).await?;
        }
        for (id, response) in &plan.restored_responses {
            self.restore_response(id, response).await?;
        }
        Ok(())
    }

    /// Reads a resource if it has masked attributes that AWS can tell again, and puts those on record.
    pub(super) async fn repair_attributes_from_aws(&self, address: &ResourceAddress) -> Result<()> {
        let names = self.record().view(address).map(readable_masked_attributes).unwrap_or_default();
        if names.is_empty() {
            return Ok(());
        }
        let Some(mut state) = self.resource(address) else { return Ok(()) };
        let Some(live) = self.live_model(&state, &self.identifier(&state)).await? else { return Ok(()) };

        let mut attributes = state.attributes();
        for name in names {
            if let Some(value) = live.get(&name) {
                attributes.insert(name, value.clone());
            }
        }
        if attributes == state.attributes() {
            return Ok(());
        }
        state.set_attributes(attributes);
        self.change(vec![put(address, state)]).await.map(drop)
    }

    async fn restore_response(&self, address: &ResourceAddress, response: &RestoredResponse) -> Result<()> {
        let Some(mut state) = self.resource(address) else { return Ok(()) };
        let Some(restored) = response.attributes_of(&state) else { return Ok(()) };

        if let Some(attributes) = self.host.conceal_attributes(&state, &restored).await? {
            state.set_own_attributes(attributes);
            self.change(vec![put(address, state)]).await?;
        }
        Ok(())
    }
}
