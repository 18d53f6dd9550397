//! Adds to the state of an adopted resource what only its CloudFormation stack knows, such as the attributes of a
//! custom resource. Start with [`Engine::add_what_cloudformation_knows`].
//!
//! An adoption also records the *unadopted* resources, such as a wait condition. They stay in their CloudFormation
//! stack, and cdkd changes them through that stack. Their state has an `Address`: the name of the stack and their
//! logical id in it.

use serde_json::{Map, Value, json};

use super::Adoption;
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::provider::custom_attributes::hidden_keys;
use crate::provider::single_resource_stack::is_unadoptable;
use crate::references::unadopted::Address;
use crate::references::unadopted::handler_properties;
use crate::resource_types::CFN_JSON;
use crate::run::adoption::survey::{ProbedResource, warning_of_missing};
use crate::schema;
use crate::secrets::attribute_store::{is_in_attribute_store, pieces};
use crate::secrets::chance::KnownTexts;
use crate::secrets::dynamic_reference::HEAD;
use crate::state::ResourceState;
use crate::template::Resource;
use crate::value::{MASK, Node};

impl<'a> Adoption<'a> {
    /// Returns what is needed to read the probed attributes of a resource, or `None` if no attribute was probed.
    fn probed_resource(self, address: &ResourceAddress, state: &ResourceState) -> Option<ProbedResource<'a>> {
        let (path, logical_id) = address.parts();
        let stack_id = self.stack.stack_id_at(&path);
        let probes_of_stack = self.probed?.stacks.get(stack_id)?;
        let attributes = probes_of_stack.attributes(&logical_id);
        if attributes.is_empty() {
            return None;
        }

        // The stack id, the physical ids, the properties and the two booleans are public anyway. So an attribute that
        // only repeats one of them is no secret.
        let mut visible = KnownTexts::default();
        visible.add_all(&json!([stack_id, self.stack.resources, state.properties(), true, false]));
        // The outputs of the resource's own stack, which may be nested, or of the root stack may show the values.
        let stacks = [stack_id, self.stack.stack_id.as_str()].into();
        Some(ProbedResource { secret: &probes_of_stack.secret, attributes, stacks, visible })
    }

    /// Returns the name of the CloudFormation stack and the logical id of a resource, in the form that the record
    /// stores.
    fn address_in_cloudformation(self, resource: &ResourceAddress) -> String {
        let (path, logical_id) = resource.parts();
        // A stack id ends in `stack/<name>/<uuid>`.
        let stack = self.stack.stack_id_at(&path).split('/').nth(1).unwrap_or_default();
        Address { stack, logical_id: &logical_id }.to_string()
    }
}

impl Engine<'_> {
    /// Whether this is a custom resource that stays in its CloudFormation stack.
    ///
    /// CloudFormation cannot import a custom resource. So if the resource leaves, a later release (the return of the
    /// stack to CloudFormation) sends its handler a second `Create`. The resource stays if that could do harm (see
    /// `keeps_custom_resource`). If a secret in its properties keeps it from staying, this warns and returns false.
    fn does_custom_resource_stay(
        &self,
        address: &ResourceAddress,
        resource: &Resource,
        state: &ResourceState,
        adoption: Adoption<'_>,
    ) -> bool {
        if !adoption.stack.keeps_custom_resource(address, state.type_name(), state.properties()) {
            return false;
        }

        // Later updates go through the CloudFormation stack, so its template must be able to pass each secret to the
        // handler. It cannot pass a secret attribute of a resource outside of that stack, for example.
        // `handler_properties` is then `None`.
        let properties = state.parsed_properties();
        let stack_address = adoption.address_in_cloudformation(address);
        let record = self.record();
        let can_pass_secrets = |stack: &str| handler_properties(&properties, stack, &record).is_some();
        let can_stay = are_secrets_written_in_template(resource, &properties)
            && Address::parse(&stack_address).is_some_and(|parsed| can_pass_secrets(parsed.stack));
        if !can_stay {
            let warning = format!(
                "the custom resource `{address}` has a secret in its properties, so the adoption takes it \
                 out of CloudFormation, and cdkd calls its provider directly. No action is needed. If you \
                 ever return the stack to CloudFormation, this resource has to be created again"
            );
            self.log.warn(address, warning);
        }
        can_stay
    }

    /// Adds to the state of an adopted resource whether it is protected, its CloudFormation stack if it stays there,
    /// and its attributes.
    pub(super) async fn add_what_cloudformation_knows(
        &self,
        address: &ResourceAddress,
        resource: &Resource,
        state: &mut ResourceState,
        adoption: Adoption<'_>,
    ) -> Result<()> {
        state.set_protected(adoption.stack.protected.contains(address));
        state.set_frozen(adoption.stack.frozen.contains(address));
        // `handles` are the handles of wait conditions. They stay, because CloudFormation cannot give a condition another handle.
        let is_unadopted = is_unadoptable(state.type_name(), state.id(), state.properties())
            || adoption.stack.handles.contains(address)
            || self.does_custom_resource_stay(address, resource, state, adoption);

        // `Engine::adopt` has marked the state as doubtful if the resource is missing in AWS, and as incomplete if one
        // of its parts is. Such a resource does not count as staying in the stack.
        let is_missing_in_aws = state.is_doubtful() || state.is_incomplete();
        if is_missing_in_aws {
            self.log.warn(address, warning_of_missing(address, state.type_name(), state.id()));
        } else if is_unadopted {
            state.set_stack(&adoption.address_in_cloudformation(address));
        }

        self.add_probed_attributes(address, state, adoption).await?;

        // CDK's `CfnJson` only returns its property `Value`, parsed as JSON. So cdkd can compute the attribute.
        if state.type_name() == CFN_JSON {
            let parsed_value = state.properties()["Value"].as_str().and_then(|text| text.parse().ok());
            let value = parsed_value.unwrap_or_else(|| json!(MASK));
            state.set_attributes(Map::from_iter([("Value".to_owned(), value)]));
            self.reveal_attribute_keys(state).await?;
        }
        Ok(())
    }

    /// Adds the attributes that CloudFormation has returned to a state, and warns of each attribute that it could not
    /// return. An attribute that the state has already keeps its value.
    async fn add_probed_attributes(
        &self,
        address: &ResourceAddress,
        state: &mut ResourceState,
        adoption: Adoption<'_>,
    ) -> Result<()> {
        let mut attributes = match adoption.probed_resource(address, state) {
            Some(probed) => self.read_new_secret(|| self.host.read_probes(address, probed.clone())).await?,
            None => Map::new(),
        };
        if !schema::is_custom(state.type_name()) {
            // `MASK` stands for an attribute that CloudFormation could not return. It is not needed if a property of
            // the same name has its value.
            attributes.retain(|name, value| *value != MASK || state.properties().get(name).is_none());
        }
        for (name, _) in attributes.iter().filter(|(_, value)| **value == MASK) {
            self.log.warn(
                address,
                format!(
                    "the adoption could not read the attribute `{name}` of `{address}`, because \
                     CloudFormation cannot return it as a string or a list. Resources that use the \
                     attribute keep their current value. No action is needed"
                ),
            );
        }

        attributes.extend(state.attributes());
        state.set_response_data(attributes);
        Ok(())
    }

    /// Puts back the JSON keys in the attributes of a custom resource that were hidden as possible secrets. For
    /// example, `CfnJson` builds the condition of an IAM trust policy, whose key has the issuer of an OIDC provider.
    /// AWS shows such keys to everybody.
    pub(in crate::lifecycle) async fn reveal_attribute_keys(&self, state: &mut ResourceState) -> Result<()> {
        for hidden_key in hidden_keys(state) {
            let key_with_secrets = pieces(&hidden_key);
            let plain_key = self.read_new_secret(|| self.host.reveal(&key_with_secrets)).await?;
            // The key is replaced in the JSON text. The quotes and the colon make it match only as a key.
            let [hidden_key, plain_key] =
                [hidden_key, plain_key].map(|text| format!("{}:", Value::from(text)));

            let attributes = Value::from(state.attributes()).to_string().replace(&hidden_key, &plain_key);
            state.set_attributes(serde_json::from_str(&attributes).unwrap_or_else(|_| state.attributes()));
        }
        Ok(())
    }
}

/// Whether each secret in the evaluated `properties` of a custom resource is written in its template as a dynamic
/// reference.
///
/// CloudFormation passes such a reference to the handler unresolved. But if the reference comes in through a parameter,
/// CloudFormation resolves it, and the handler gets the plaintext. The template then has fewer references than the
/// properties have secrets.
fn are_secrets_written_in_template(resource: &Resource, properties: &Node) -> bool {
    let Some(expressions) = resource.properties.as_object() else { return true };

    for (name, expression) in expressions {
        let Some(value) = properties.pointer(&format!("/{name}")) else { continue };
        // The secret attributes of other custom resources (`is_in_attribute_store`) need no reference.
        let secret_count = value.secrets().iter().filter(|secret| !is_in_attribute_store(secret)).count();
        // Each dynamic reference begins with `HEAD`.
        let reference_count = expression.to_string().matches(HEAD).count();
        if secret_count > reference_count {
            return false;
        }
    }
    true
}
