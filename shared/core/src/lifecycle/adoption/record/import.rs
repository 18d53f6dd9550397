//! Records how an imported resource differs from the template, updates it, and undoes that update in a rollback. Start
//! with [`Engine::record_differences_from_template`], or with [`Engine::import_parts`] for a resource of several parts.

use serde_json::{Map, Value};

use super::not_found;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::json::strings;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::target::Target;
use crate::name::PhysicalId;
use crate::protocol::call::End;
use crate::protocol::recorded::put;
use crate::resource_types::replacing_property;
use crate::secrets::dynamic_reference::HEAD;
use crate::stack_plan::identity::physical_resources;
use crate::stack_plan::live::compare::deployed;
use crate::stack_plan::live::imported::{FoundValues, overlay};
use crate::stack_plan::{RequiredChange, Step, check_id_of_policy};
use crate::state::ResourceState;
use crate::state::field::Object;
use crate::value::MASK;

/// The property of a policy, and of each of its parts, that has the statements.
const POLICY_DOCUMENT: &str = "PolicyDocument";

impl Engine<'_> {
    /// Records the properties in which an imported resource (`model`) differs from the template. Fails if only a
    /// replacement could set them.
    pub(super) async fn record_differences_from_template(
        &self,
        target: &Target<'_>,
        state: &mut ResourceState,
        model: &Value,
    ) -> Result<()> {
        let wanted = deployed(state);
        let found = FoundValues::compare(&target.schema, &wanted, model);

        // For example, an imported DynamoDB table with another primary key would be replaced.
        if let Some(name) = replacing_property(target.type_name(), model, &wanted)
            && found.names().any(|differing| differing == name)
        {
            return Err(would_be_replaced(target.address, state.id(), name));
        }

        // This makes the next update set these properties, even where the record has the template's value.
        state.add_changed_by_hand(found.names());
        self.record_found(target, state, found).await?;
        match target.required_change(state) {
            RequiredChange::Replace { because } => {
                Err(would_be_replaced(target.address, state.id(), &because.join(", ")))
            }
            _ => Ok(()),
        }
    }

    /// Gives the state the values that AWS has, so that a rollback can return to them.
    async fn record_found(
        &self,
        target: &Target<'_>,
        state: &mut ResourceState,
        found: FoundValues,
    ) -> Result<()> {
        let shown = Value::from(found.storable(&target.schema, &deployed(state)));
        let mut values = Value::from(found.known);

        let mut hidden = Vec::new();
        collect_hidden(&mut values, &shown, &mut hidden);
        if !hidden.is_empty() {
            let texts: Vec<String> = hidden.iter().map(|text| (*text).clone()).collect();
            let (store, references) = self.host.keep_texts(state, &texts).await?;
            state.change_cdkd_metadata(|metadata| metadata.attribute_store.set(Some(store)));
            for (text, reference) in hidden.into_iter().zip(references) {
                *text = reference;
            }
        }

        // The notes about the template's secrets have to go with the properties that they describe.
        let values = values.as_object().cloned().unwrap_or_default();
        let removals = values.keys().map(|name| (name.clone(), Value::Null)).collect();
        state.set_properties_from_placeholders(&overlay(&target.body, removals), &target.placeholders);
        state.set_properties(overlay(state.properties(), values));

        let properties = state.properties().as_object().cloned().unwrap_or_default();
        state.change_cdkd_metadata(|metadata| {
            metadata.imported_with.set(Some(Object(properties)));
            metadata.unknown_at_import.set_items(found.unknown);
        });
        Ok(())
    }

    /// Updates a resource that this step has just imported, or else warns that the next deploy will.
    pub(super) async fn update_imported(&self, step: &Step, target: &Target<'_>) -> Result<End> {
        let address = target.address;
        let Some(state) = self.resource(address).filter(ResourceState::may_deviate) else {
            return Ok(End::Done);
        };
        if step.updates_imported {
            return Box::pin(
                self.update(&Target { replacement_needs_consent: true, ..target.clone() }, &state),
            )
            .await;
        }

        let names = Vec::from_iter(state.changed_by_hand()).join(", ");
        if !names.is_empty() {
            let warning = format!(
                "the imported `{address}` differs from the app, and the import does not change it. The next \
                 deploy sets its {names}; check these values first"
            );
            self.log.warn(address, warning);
        }
        Ok(End::Done)
    }

    /// Gives a resource the properties that it had when it was imported, before a rollback takes it off the record.
    ///
    /// # Errors
    /// Returns `ProvisioningFailed` if a deploy has overwritten a value that AWS did not return.
    pub(in crate::lifecycle) async fn restore_as_imported(&self, address: &ResourceAddress) -> Result<End> {
        let Some(current) = self.resource(address) else { return Ok(End::Done) };
        let metadata = current.cdkd_metadata();
        let Some(Object(earlier)) = metadata.imported_with.get() else { return Ok(End::Done) };
        let is_untouched = current.changed_by_hand().next().is_some() && current.attempted().next().is_none();
        if is_untouched && current.properties().as_object() == Some(earlier) {
            return Ok(End::Done);
        }

        // A mask stands for a generated secret, which the import has not changed.
        let unknown: Vec<&str> = metadata.unknown_at_import.items().map(String::as_str).collect();
        let staying = earlier.iter().filter(|(name, value)| {
            unknown.contains(&name.as_str()) || strings(value).any(|text| text.contains(MASK))
        });
        let staying: Map<String, Value> =
            staying.map(|(name, _)| (name.clone(), current.properties()[name].clone())).collect();
        let mut restored = current.clone();
        restored.set_properties(overlay(&earlier.clone().into(), staying));
        if restored.properties() != current.properties() || current.may_deviate() {
            return_if_unfinished!(
                Box::pin(self.update(&Target::from_state(address, &restored)?, &current)).await?
            );
        }
        if unknown.is_empty() {
            return Ok(End::Done);
        }

        // The failure is reported once, so that a second rollback can let the resource go.
        let message = format!(
            "the imported `{address}` keeps the {} of the app, because AWS has not returned the earlier value",
            unknown.join(", ")
        );
        if let Some(mut state) = self.resource(address) {
            state.change_cdkd_metadata(|metadata| metadata.unknown_at_import.set(None));
            self.change_record(vec![put(address, state)]).await?;
        }
        Err(Error::new(Code::ProvisioningFailed, message)
            .hint("restore that value yourself if you need it")
            .detail("logicalId", address))
    }

    /// Reserves a resource that is about to be imported. Another run may have imported it since the plan, or may be
    /// doing so now.
    pub(super) async fn claim_for_import(&self, target: &Target<'_>, state: &ResourceState) -> Result<()> {
        let refusal = |why: &str| {
            Error::new(Code::CannotAdopt, format!("`{}` cannot be imported, because {why}", target.address))
                .hint("keep the resource in one stack, and let the others refer to it")
                .detail("logicalId", target.address)
        };
        let overwrites = true;
        for physical in self.physical_resources(target.address, state) {
            if !self.host.claim(&physical.identity, overwrites).await? {
                return Err(refusal("another stack is taking it at the same time"));
            }
        }

        // A claim ends with its run, so only records that are read after our claim show every owner.
        self.forget_other_owners().await;
        match self.other_stack_with(target, state).await? {
            Some(owner) => Err(refusal(&format!("{owner} already manages it"))),
            None => Ok(()),
        }
    }

    /// Imports a resource that consists of several *parts* in AWS, such as an `AWS::IAM::Policy` with one inline policy
    /// per role. The parts that exist are marked as stale, so that the next update writes them.
    pub(super) async fn import_parts(
        &self,
        step: &Step,
        target: &Target<'_>,
        state: &mut ResourceState,
    ) -> Result<()> {
        check_id_of_policy(target.address, &target.desired, state.id())?;

        self.leave_out_missing_parts(step, state).await?;

        let parts = physical_resources(&step.address, state);
        if parts.is_empty() {
            return Err(not_found(target, state.id()));
        }

        let mut documents = Vec::new();
        for part in &parts {
            let model = self.read(state, &part.type_name, &part.identifier).await?.unwrap_or_default();
            documents.push(model[POLICY_DOCUMENT].clone());
        }

        // One document restores the policy only if all of its roles, queues or topics had it.
        let mut found = FoundValues::default();
        documents.dedup();
        match documents.pop() {
            Some(document) if documents.is_empty() && !document.is_null() && !state.is_incomplete() => {
                found.known.insert(POLICY_DOCUMENT.to_owned(), document);
            }
            _ => found.unknown.push(POLICY_DOCUMENT.to_owned()),
        }
        self.record_found(target, state, found).await?;

        for part in parts {
            state.set_stale(&part.identifier);
        }
        state.set_incomplete(true);
        Ok(())
    }
}

/// Collects the texts of `value` in whose place `shown` has something else. A reference to a known secret needs no hiding.
fn collect_hidden<'v>(value: &'v mut Value, shown: &Value, hidden: &mut Vec<&'v mut String>) {
    match value {
        Value::Object(members) => {
            members.iter_mut().for_each(|(name, member)| collect_hidden(member, &shown[name], hidden));
        }
        Value::Array(items) => {
            items
                .iter_mut()
                .enumerate()
                .for_each(|(index, item)| collect_hidden(item, &shown[index], hidden));
        }
        Value::String(text) if shown.as_str() != Some(text) && !text.is_empty() && !text.contains(HEAD) => {
            hidden.push(text);
        }
        _ => {}
    }
}

fn would_be_replaced(address: &ResourceAddress, physical_id: &PhysicalId, replacing_property: &str) -> Error {
    let message = format!(
        "`{physical_id}` has a different {replacing_property} than `{address}` has in the app, so a deploy would replace it"
    );
    Error::new(Code::CannotAdopt, message)
        .hint("change the app to match the existing resource, and import it again")
}
