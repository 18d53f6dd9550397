//! Writes existing resources to the state record, without changing them in AWS. `apply` calls this for each `Adopt`
//! step.
//!
//! There are two cases. In an *adoption*, cdkd takes over a whole CloudFormation stack, so the resources match the
//! template. In an *import*, the user names a single resource, which may differ from the template. The next deploy
//! corrects the differences.
//!
//! An adoption also records the *unadopted* resources, such as a wait condition. They stay in their CloudFormation
//! stack, and cdkd changes them through that stack. Their state has an `Address`: the name of the stack and their
//! logical id in it.

use serde_json::{Map, Value, json};

use crate::address::ResourceAddress;
use crate::assembly::description::AdoptedStack;
use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::Engine;
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::name::PhysicalId;
use crate::protocol::call::attributes;
use crate::protocol::recorded::put;
use crate::provider::custom_attributes::hidden_keys;
use crate::provider::identifier_of_adopted;
use crate::provider::single_resource_stack::is_unadoptable;
use crate::references::unadopted::Address;
use crate::references::unadopted::handler_properties;
use crate::resource_types::OnDemand;
use crate::resource_types::{CFN_JSON, facts};
use crate::run::adoption::survey::{ProbedAttributes, ProbedResource, warning_of_missing};
use crate::run::documents::done::Work;
use crate::schema;
use crate::secrets::attribute_store::{is_in_attribute_store, pieces};
use crate::secrets::chance::KnownTexts;
use crate::secrets::dynamic_reference::HEAD;
use crate::stack_plan::identity::physical_resources;
use crate::stack_plan::live::compare::deployed;
use crate::stack_plan::live::imported::{unconfirmed_properties, with_found_values};
use crate::stack_plan::{Step, check_id_of_policy};
use crate::state::{Origin, ResourceState};
use crate::template::Resource;
use crate::value::{MASK, Node};

/// The CloudFormation stack that a run takes over.
#[derive(Clone, Copy)]
pub struct Adoption<'a> {
    pub stack: &'a AdoptedStack,
    /// The attributes that only CloudFormation knows, such as those of custom resources. cdkd has asked ("probed") it
    /// for them.
    pub probed: Option<&'a ProbedAttributes>,
}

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
    /// Writes a resource to the record. `adoption` is `None` for an import.
    pub(crate) async fn adopt(
        &self,
        step: &Step,
        target: &Target<'_>,
        resource: &Resource,
        run: &str,
        adoption: Option<Adoption<'_>>,
    ) -> Result<StepEnd> {
        // The record keeps CloudFormation's physical id, even if Cloud Control uses another identifier.
        let physical_id = step.existing_id()?;
        let mut state = target.state_after(&ResourceState::new(target.type_name(), physical_id));

        // An earlier invocation of this step may have written the resource already.
        let is_already_recorded = self.resource(target.address).is_some_and(|recorded| {
            recorded.has_same_id(&state) && recorded.properties() == state.properties()
        });
        if is_already_recorded {
            return Ok(StepEnd::Unchanged);
        }

        state.set_origin(Some(Origin::Import { run: run.to_owned() }));
        // Only Cloud Control and direct calls can read a whole resource (`can_import`). A resource with parts, such as
        // an `AWS::IAM::Policy`, is read part by part below. Any other resource, such as a custom resource, is recorded
        // without a read.
        if step.provisioner.can_import() {
            match self.read_existing_resource(target, &state).await? {
                Some(model) => {
                    state.set_attributes(attributes(&target.schema, &model));
                    if adoption.is_none() {
                        self.record_differences_from_template(target, &mut state, &model)?;
                    }
                }
                // The CloudFormation stack lists the resource, but somebody has deleted it in AWS. Other resources may
                // still refer to it. It is recorded as doubtful, so the next deploy looks again.
                None if adoption.is_some() => state.set_doubtful(true),
                None => return Err(not_found(target, physical_id)),
            }
        }

        // The parts are read here. An adoption tolerates it if all of them are missing, but an import fails.
        if let Some(adoption) = adoption {
            self.leave_out_missing_parts(step, &mut state).await?;
            self.add_what_cloudformation_knows(target.address, resource, &mut state, adoption).await?;
        } else if step.provisioner.has_parts() {
            self.import_parts(step, target, &mut state).await?;
        }
        Ok(self.change_record(vec![put(target.address, state)]).await?.did(Work::Adopt))
    }

    /// Records the properties in which an imported resource (`model`) differs from the template, and warns that the
    /// next deploy sets them. Fails if that deploy would replace the resource.
    fn record_differences_from_template(
        &self,
        target: &Target<'_>,
        state: &mut ResourceState,
        model: &Value,
    ) -> Result<()> {
        let address = target.address;
        let template_properties = deployed(state);
        // For example, a DynamoDB table is billed on demand in AWS, but the template gives it a capacity. That
        // difference concerns two properties: `BillingMode` and `ProvisionedThroughput`.
        let on_demand = OnDemand::find(target.type_name(), &template_properties, model);

        let mut differing_properties = unconfirmed_properties(&target.schema, &template_properties, model);
        if let Some(on_demand) = &on_demand {
            differing_properties
                .extend([on_demand.mode_property, on_demand.capacity_property].map(str::to_owned));
        }
        let differing_properties = Vec::from_iter(differing_properties);
        if differing_properties.is_empty() {
            return Ok(());
        }

        // For example, an imported DynamoDB table with another primary key would be replaced.
        if let Some(find_replacing_property) = facts(target.type_name()).update.replaced_because
            && let Some(replacing_property) = find_replacing_property(model, &template_properties)
            && differing_properties.iter().any(|name| name == replacing_property)
        {
            return Err(would_be_replaced(address, state.id(), replacing_property));
        }

        // The record gets the values that AWS has, so that a failed deploy can roll back to them. A required property that AWS does
        // not return, such as code, keeps the template's value.
        let properties_to_record: Vec<&String> = differing_properties
            .iter()
            .filter(|name| model.get(name).is_some() || !target.schema.required.contains(name))
            .collect();
        let mut properties = with_found_values(&target.body, model, &properties_to_record);
        if let Some(on_demand) = on_demand {
            on_demand.record_in(&mut properties);
        }

        // `properties` has placeholders in the place of secrets. `set_properties_from_placeholders` stores their dynamic references.
        state.set_properties_from_placeholders(&properties, &target.placeholders);
        // The next deploy sets each property that counts as changed by hand.
        state.add_changed_by_hand(differing_properties.iter().map(String::as_str));
        let warning = format!(
            "the imported `{address}` differs from the app, and the import does not change it. The next \
             deploy sets its {}, and a rollback does not undo that; check these values first",
            differing_properties.join(", ")
        );
        self.log.warn(address, warning);
        Ok(())
    }

    /// Imports a resource that consists of several *parts* in AWS, such as an `AWS::IAM::Policy` with one inline policy
    /// per role. The parts that exist are marked as stale, so that the next deploy writes them.
    async fn import_parts(&self, step: &Step, target: &Target<'_>, state: &mut ResourceState) -> Result<()> {
        check_id_of_policy(target.address, &target.desired, state.id())?;

        if let Some(owner) = self.other_stack_with(target, state).await? {
            let message =
                format!("`{}` cannot be imported, because {owner} already manages it", target.address);
            return Err(Error::new(Code::CannotAdopt, message).hint(
                "do not import it; add the statements that you need to the policy in the stack that \
                 manages it",
            ));
        }
        self.leave_out_missing_parts(step, state).await?;

        let parts = physical_resources(&step.address, state);
        if parts.is_empty() {
            return Err(not_found(target, state.id()));
        }

        for part in parts {
            state.set_stale(&part.identifier);
        }
        state.set_incomplete(true);
        Ok(())
    }

    /// Reads the resource from AWS. Returns `None` if it does not exist.
    async fn read_existing_resource(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<Option<Value>> {
        let routing = &self.settings.routing;
        let physical_id = state.id();
        let identifier = identifier_of_adopted(
            &target.schema,
            &routing.account,
            &routing.region,
            physical_id,
            &target.desired,
        );
        match identifier {
            Some(identifier) => self.live_model(state, &identifier).await,
            None => Err(not_found(target, physical_id)),
        }
    }

    /// Removes the parts that do not exist in AWS from `state`, and then marks it as incomplete, so that the next
    /// deploy creates them.
    async fn leave_out_missing_parts(&self, step: &Step, state: &mut ResourceState) -> Result<()> {
        if !step.provisioner.has_parts() {
            return Ok(());
        }
        for part in physical_resources(&step.address, state) {
            if self.read(state, &part.type_name, &part.identifier).await?.is_none() {
                state.remove_part(&part.identifier, &part.type_name);
                state.set_incomplete(true);
            }
        }
        Ok(())
    }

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
    async fn add_what_cloudformation_knows(
        &self,
        address: &ResourceAddress,
        resource: &Resource,
        state: &mut ResourceState,
        adoption: Adoption<'_>,
    ) -> Result<()> {
        state.set_protected(adoption.stack.protected.contains(address));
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

fn not_found(target: &Target<'_>, physical_id: &PhysicalId) -> Error {
    let message =
        format!("`{}` ({}) could not be found as `{physical_id}`", target.address, target.type_name());
    Error::new(Code::CannotAdopt, message)
        .hint("check the identifier, and that the resource exists in this account and region")
}

fn would_be_replaced(address: &ResourceAddress, physical_id: &PhysicalId, replacing_property: &str) -> Error {
    let message = format!(
        "`{physical_id}` has a different {replacing_property} than `{address}` has in the app, so the next deploy would replace it"
    );
    Error::new(Code::CannotAdopt, message)
        .hint("change the app to match the existing resource, and import it again")
}
