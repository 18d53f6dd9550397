//! Carries out the [repairs](crate::repair) of state records that cdkd 0.1.0 has damaged, as far as they need AWS or
//! secrets.
//!
//! That version stored some credentials of custom resources in plain text, and masked some attributes that only
//! happened to contain the text of a secret. The recovery repairs the credentials, and the start of an apply repairs
//! the attributes.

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
    /// Moves plain-text credentials from the attributes of custom resources into their attribute stores in Secrets
    /// Manager.
    pub(super) async fn repair_exposed_credentials(&self) -> Result<()> {
        let addresses = resources_to_repair(&self.record());
        for address in addresses {
            let Some(mut state) = self.resource(&address) else { continue };

            // JSON keys that were hidden as possible secrets get their plain text back first.
            self.reveal_attribute_keys(&mut state).await?;

            let recorded = Node::literal(&state.attributes().into());
            let concealed = self.host.conceal_attributes(&state, &recorded).await?;
            // `concealed` is `None` if the secrets cannot be read. The values then stay as they are.
            let changes = with_concealed_attributes(
                &self.record(),
                &address,
                concealed.unwrap_or_else(|| state.attributes()),
            );
            self.change_record(changes).await?;
        }
        Ok(())
    }

    /// Repairs the attributes that were masked by coincidence, before any step uses one. Those that AWS can tell are
    /// read again. The response of a custom resource cannot be read again, so the plan has reconstructed it.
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

    /// Reads the masked attributes of a resource from AWS again, where that is possible, and records them.
    pub(super) async fn repair_attributes_from_aws(&self, address: &ResourceAddress) -> Result<()> {
        let names = self.record().view(address).map_or_default(readable_masked_attributes);
        if names.is_empty() {
            return Ok(());
        }
        let Some(mut state) = self.resource(address) else { return Ok(()) };
        // A resource that is gone from AWS has nothing to read, and keeps its masks.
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
        self.change_record(vec![put(address, state)]).await.map(drop)
    }

    /// Records the attributes of a custom resource as the plan has reconstructed them. It does nothing if the
    /// handler has given another response since, or if the secrets in the attributes cannot be read.
    async fn restore_response(&self, address: &ResourceAddress, response: &RestoredResponse) -> Result<()> {
        let Some(mut state) = self.resource(address) else { return Ok(()) };
        let Some(restored) = response.attributes_of(&state) else { return Ok(()) };

        if let Some(attributes) = self.host.conceal_attributes(&state, &restored).await? {
            state.set_attributes_and_store(attributes);
            self.change_record(vec![put(address, state)]).await?;
        }
        Ok(())
    }
}
