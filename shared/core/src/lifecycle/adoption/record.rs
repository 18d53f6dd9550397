//! Puts existing resources on record.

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
use crate::secrets::attribute_store::{is_kept, pieces};
use crate::secrets::chance::KnownTexts;
use crate::secrets::dynamic_reference::HEAD;
use crate::stack_plan::identity::physical_resources;
use crate::stack_plan::live::compare::deployed;
use crate::stack_plan::live::imported::{unconfirmed_properties, with_found_values};
use crate::stack_plan::{Step, check_id_of_policy};
use crate::state::{Origin, ResourceState};
use crate::template::Resource;
use crate::value::MASK;

/// What is known of a stack that a run takes over from CloudFormation.
#[derive(Clone, Copy)]
pub struct Adoption<'a> {
    pub stack: &'a AdoptedStack,
    pub probed: Option<&'a ProbedAttributes>,
}

impl<'a> Adoption<'a> {
    /// Returns where CloudFormation has told attributes of a resource, if it was asked for any.
    fn probed(self, address: &ResourceAddress, state: &ResourceState) -> Option<ProbedResource<'a>> {
        let (path, logical_id) = address.parts();
        let stack_id = self.stack.stack_id_at(&path);
        let probing = self.probed?.stacks.get(stack_id)?;
        let attributes = probing.attributes(&logical_id);
        if attributes.is_empty() {
            return None;
        }

        let mut visible = KnownTexts::default();
        visible.add_all(&json!([stack_id, self.stack.resources, state.properties(), true, false]));
        let stacks = [stack_id, self.stack.stack_id.as_str()].into();
        Some(ProbedResource { secret: &probing.secret, attributes, stacks, visible })
    }

    fn address(self, resource: &ResourceAddress) -> String {
        let (path, logical_id) = resource.parts();
        let stack = self.stack.stack_id_at(&path).split('/').nth(1).unwrap_or_default();
        Address { stack, logical_id: &logical_id }.to_string()
    }
}

impl Engine<'_> {
    /// Puts a resource on record. Nothing is called that could change it. Without an `adoption`, CloudFormation has not deployed it from
    /// the template. Then the next deploy changes what differs in AWS.
    pub(crate) async fn adopt(
        &self,
        step: &Step,
        target: &Target<'_>,
        resource: &Resource,
        run: &str,
        adoption: Option<Adoption<'_>>,
    ) -> Result<StepEnd> {
        // The physical id is that of CloudFormation, also where Cloud Control has another identifier.
        let physical_id = step.existing_id()?;
        let mut state = target.after(&ResourceState::new(target.type_name(), physical_id));
        if self
            .resource(target.address)
            .is_some_and(|known| known.has_same_id(&state) && known.properties() == state.properties())
        {
            return Ok(StepEnd::Unchanged);
        }
        state.set_origin(Some(Origin::Import { run: run.to_owned() }));
        if step.provisioner.can_import() {
            match self.adopted_model(target, &state).await? {
                Some(model) => {
                    state.set_attributes(attributes(&target.schema, &model));
                    if adoption.is_none() {
                        self.note_differences(target, &mut state, &model)?;
                    }
                }
                // Other resources refer to it, so it is on record until the next deploy has looked for it again.
                None if adoption.is_some() => state.set_doubtful(true),
                None => return Err(not_found(target, physical_id)),
            }
        }
        if let Some(adoption) = adoption {
            self.leave_out_missing_parts(step, &mut state).await?;
            self.complete_adopted(target.address, resource, &mut state, adoption).await?;
        } else if step.provisioner.has_parts() {
            self.import_parts(step, target, &mut state).await?;
        }
        Ok(self.change(vec![put(target.address, state)]).await?.did(Work::Adopt))
    }

    /// Leaves to the next deploy what an imported resource lacks of the template, and says so.
    fn note_differences(&self, target: &Target<'_>, state: &mut ResourceState, model: &Value) -> Result<()> {
        let id = target.address;
        let wanted = deployed(state);
        let on_demand = OnDemand::find(target.type_name(), &wanted, model);

        let mut names = unconfirmed_properties(&target.schema, &wanted, model);
        if let Some(on_demand) = &on_demand {
            names.extend([on_demand.mode_property, on_demand.capacity_property].map(str::to_owned));
        }
        let names = Vec::from_iter(names);
        if names.is_empty() {
            return Ok(());
        }
        let fixed =
            facts(target.type_name()).update.replaced_because.and_then(|because| because(model, &wanted));
        if let Some(fixed) = fixed.filter(|fixed| names.iter().any(|name| name == fixed)) {
            let message = format!(
                "`{}` has a different {fixed} than `{id}` has in the app, so the next deploy would replace it",
                state.id()
            );
            return Err(Error::new(Code::CannotAdopt, message)
                .hint("change the app to match the existing resource, and import it again"));
        }
        // A required property that AWS does not return, such as code, cannot be set back.
        let known: Vec<&String> = names
            .iter()
            .filter(|name| model.get(name).is_some() || !target.schema.required.contains(name))
            .collect();
        let mut properties = with_found_values(&target.body, model, &known);
        if let Some(on_demand) = on_demand {
            on_demand.record_in(&mut properties);
        }

        state.set_marked(&properties, &target.placeholders);
        state.add_changed_by_hand(names.iter().map(String::as_str));
        let warning = format!(
            "the imported `{id}` differs from the app, and the import does not change it. The next \
             deploy sets its {}, and a rollback does not undo that; check these values first",
            names.join(", ")
        );
        self.log.warn(id, warning);
        Ok(())
    }

    /// Claims the policies that exist in the places of an expanded resource, and lets the next deploy write them.
    async fn import_parts(&self, step: &Step, target: &Target<'_>, state: &mut ResourceState) -> Result<()> {
        check_id_of_policy(target.address, &target.desired, state.id())?;
        if let Some(owner) = self.other_stack_with(target, state).await? {
            let message =
                format!("`{}` cannot be imported, because {owner} already manages it", target.address);
            return Err(Error::new(Code::CannotAdopt, message)
                .hint("add the statements to the policy of that stack instead"));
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

    async fn adopted_model(&self, target: &Target<'_>, state: &ResourceState) -> Result<Option<Value>> {
        let routing = &self.settings.routing;
        let physical_id = state.id();
        match identifier_of_adopted(
            &target.schema,
            &routing.account,
            &routing.region,
            physical_id,
            &target.desired,
        ) {
            Some(identifier) => self.live_model(state, &identifier).await,
            None => Err(not_found(target, physical_id)),
        }
    }

    /// Lets the next deploy create the parts of an expanded resource that somebody has deleted, such as an inline policy.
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

    /// Whether a custom resource remains, so that a release need not create it a second time.
    fn remains_for_its_handler(
        &self,
        address: &ResourceAddress,
        resource: &Resource,
        state: &ResourceState,
        adoption: Adoption<'_>,
    ) -> bool {
        if !adoption.stack.keeps_custom_resource(address, state.type_name(), state.properties()) {
            return false;
        }

        // The handler has got a reference in the template as it stands there, but the value of one in a parameter.
        let lifted = state.lifted();
        let has_same_references =
            resource.properties.as_object().into_iter().flatten().all(|(name, expression)| {
                let secrets =
                    lifted.pointer(&format!("/{name}")).map(|value| value.secrets()).unwrap_or_default();
                secrets.iter().filter(|secret| !is_kept(secret)).count()
                    <= expression.to_string().matches(HEAD).count()
            });

        let place = adoption.address(address);
        let record = self.record();
        let can_remain = has_same_references
            && Address::parse(&place)
                .is_some_and(|place| handler_properties(&lifted, place.stack, &record).is_some());
        if !can_remain {
            let warning = format!(
                "the custom resource `{address}` has a secret in its properties, so the adoption takes it \
                 out of CloudFormation, and cdkd calls its provider directly. No action is needed. If you \
                 ever return the stack to CloudFormation, this resource has to be created again"
            );
            self.log.warn(address, warning);
        }
        can_remain
    }

    /// Adds what only CloudFormation knows about a resource to its state.
    async fn complete_adopted(
        &self,
        address: &ResourceAddress,
        resource: &Resource,
        state: &mut ResourceState,
        adoption: Adoption<'_>,
    ) -> Result<()> {
        state.set_protected(adoption.stack.protected.contains(address));
        let is_unadopted = is_unadoptable(state.type_name(), state.id(), state.properties())
            || adoption.stack.handles.contains(address)
            || self.remains_for_its_handler(address, resource, state, adoption);

        if state.is_doubtful() || state.is_incomplete() {
            self.log.warn(address, warning_of_missing(address, state.type_name(), state.id()));
        } else if is_unadopted {
            state.set_stack(&adoption.address(address));
        }

        let mut told = match adoption.probed(address, state) {
            Some(probed) => self.read_new_secret(|| self.host.read_probes(address, probed.clone())).await?,
            None => Map::new(),
        };
        if !schema::is_custom(state.type_name()) {
            // An attribute that repeats a property is known from that.
            told.retain(|name, value| *value != MASK || state.properties().get(name).is_none());
        }
        for (name, _) in told.iter().filter(|(_, value)| **value == MASK) {
            self.log.warn(
                address,
                format!(
                    "the adoption could not read the attribute `{name}` of `{address}`, because \
                     CloudFormation cannot return it as a string or a list. Resources that use the \
                     attribute keep their current value. No action is needed"
                ),
            );
        }
        told.extend(state.attributes());
        state.set_response_data(told);

        if state.type_name() == CFN_JSON {
            let parsed = state.properties()["Value"].as_str().and_then(|text| text.parse().ok());
            state.set_attributes(Map::from_iter([(
                "Value".to_owned(),
                parsed.unwrap_or_else(|| json!(MASK)),
            )]));
            self.reveal_keys(state).await?;
        }
        Ok(())
    }

    /// Gives the keys in the attributes their real texts. AWS shows a key to everybody.
    pub(in crate::lifecycle) async fn reveal_keys(&self, state: &mut ResourceState) -> Result<()> {
        for key in hidden_keys(state) {
            let text = pieces(&key);
            let revealed = self.read_new_secret(|| self.host.reveal(&text)).await?;
            let [key, revealed] = [key, revealed].map(|text| format!("{}:", Value::from(text)));

            let attributes = Value::from(state.attributes()).to_string().replace(&key, &revealed);
            state.set_attributes(serde_json::from_str(&attributes).unwrap_or_else(|_| state.attributes()));
        }
        Ok(())
    }
}

fn not_found(target: &Target<'_>, physical_id: &PhysicalId) -> Error {
    let message =
        format!("`{}` ({}) could not be found as `{physical_id}`", target.address, target.type_name());
    Error::new(Code::CannotAdopt, message)
        .hint("check the identifier, and that the resource exists in this account and region")
}
