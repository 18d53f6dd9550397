//! Finds the attributes of a resource that CloudFormation has provisioned. Start at `add_attributes_and_mask`, or at
//! `probed_attributes` for an unadopted custom resource.

use std::collections::BTreeSet;

use cdkd_core::Result;
use cdkd_core::name::{PhysicalId, ResourceType};
use cdkd_core::protocol::call::attributes;
use cdkd_core::provider::single_resource_stack;
use cdkd_core::provider::{Address, Progress, ProviderResult, Sent, Status};
use cdkd_core::references::unadopted;
use cdkd_core::run::adoption::survey::ProbedResource;
use cdkd_core::schema::{self, TypeSchema};
use serde_json::Value;

use super::{RequestToken, StackProvider};
use crate::context::READ_LIMITER;

impl StackProvider<'_> {
    /// Adds the resource's attributes to a response, and masks the secrets in its message. CloudFormation itself never
    /// shows the secrets that a template refers to.
    pub(super) async fn add_attributes_and_mask(
        &self,
        call: Option<Sent<'_>>,
        response: ProviderResult<Progress>,
    ) -> ProviderResult<Progress> {
        let response = match (response, call) {
            (Ok(progress), Some(call)) => self.with_attributes(call, progress).await,
            (response, _) => response,
        };
        self.context.secrets.mask_response(response, |progress| self.context.secrets.mask_status(progress))
    }

    /// Adds the attributes of a resource in a single-resource stack, if Cloud Control can read them.
    async fn with_attributes(&self, call: Sent<'_>, mut progress: Progress) -> ProviderResult<Progress> {
        if progress.status != Status::Success {
            return Ok(progress);
        }
        let type_name = &RequestToken::parse(&progress.request_token).type_name();
        let Some(schema) = self.schema(type_name).await? else { return Ok(progress) };
        if !schema.provisionable() {
            return Ok(progress);
        }

        // The model has the outputs of the single-resource stack. The output `REFERENCE` is what `Ref` returns, which
        // serves as the identifier for Cloud Control.
        if let Some(Value::Object(reported_attributes)) = &mut progress.model
            && let Some(Value::String(reference)) = reported_attributes.get(single_resource_stack::REFERENCE)
        {
            let identifier = PhysicalId::borrowed(reference);
            let live_attributes = self.read_attributes(call, type_name, &schema, identifier).await?;
            reported_attributes.extend(live_attributes);
        }
        Ok(progress)
    }

    /// Reads the attributes of a resource through Cloud Control, and masks their secrets. It fails only if a retry may
    /// help. After any other failure, the caller keeps just the attributes that CloudFormation has reported.
    async fn read_attributes(
        &self,
        call: Sent<'_>,
        type_name: &ResourceType,
        schema: &TypeSchema,
        identifier: &PhysicalId,
    ) -> ProviderResult<serde_json::Map<String, Value>> {
        self.context.wait_for_turn(READ_LIMITER).await;
        let model = match self.context.cloud.read(type_name, identifier).await {
            Ok(Some(model)) => model,
            Err(refused) if refused.is_retryable() => return Err(refused),
            Ok(None) | Err(_) => Value::Null,
        };
        let model = self.context.masked_model(model, Address::from_call(call, Some(identifier)));

        let mut live_attributes = attributes(schema, &model);
        // `more_attributes` are mostly properties that AWS chooses if the template leaves them out. The resource is not
        // read again when a later `Fn::GetAtt` asks for such an attribute, so they are all stored now.
        for name in &schema.more_attributes {
            if let Some(value) = model.get(name) {
                live_attributes.insert(name.clone(), value.clone());
            }
        }
        if !schema::is_in_table(type_name) {
            // The type is not in cdkd's table, so nobody has reviewed which of its attributes are secrets.
            live_attributes.iter_mut().for_each(|(name, value)| schema::mask_secrets(name, value));
        }
        Ok(live_attributes)
    }

    /// Returns the attributes of an unadopted custom resource after its update, with secrets concealed for the record.
    ///
    /// Only CloudFormation gets the handler's response. So the attributes are *probed*: the original stack writes each
    /// `Fn::GetAtt` that the template uses into a temporary secret, and cdkd reads that secret.
    pub(super) async fn probed_attributes(
        &self,
        call: Sent<'_>,
        unadopted_address: unadopted::Address<'_>,
    ) -> Result<serde_json::Map<String, Value>> {
        let mut used_attributes = call.intent.used_attributes.clone();
        if used_attributes.is_empty() {
            return Ok(serde_json::Map::new());
        }
        // The resource's logical id in cdkd may have changed since the adoption, so use the one in CloudFormation.
        for attribute in &mut used_attributes {
            attribute.logical_id = unadopted_address.logical_id.parse()?;
        }

        let address = Address::from_call(call, None);
        // No stack's outputs are read to find out which of the values are public anyway.
        let no_stacks_with_outputs = BTreeSet::new();
        let probed = ProbedResource {
            secret: &unadopted_address.probe_secret(),
            attributes: used_attributes.iter().collect(),
            stacks: no_stacks_with_outputs,
            visible: self.context.secret_flow(address).visible,
        };
        self.context.secrets.reader.conceal_probes(&probed, &self.context.attribute_store_name(address)).await
    }
}
