//! Records how an imported resource differs from the template, so that the next deploy corrects it. Start with
//! [`Engine::record_differences_from_template`], or with [`Engine::import_parts`] for a resource of several parts.

use serde_json::Value;

use super::not_found;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::Engine;
use crate::lifecycle::target::Target;
use crate::name::PhysicalId;
use crate::resource_types::OnDemand;
use crate::resource_types::replacing_property;
use crate::stack_plan::identity::physical_resources;
use crate::stack_plan::live::compare::deployed;
use crate::stack_plan::live::imported::{unconfirmed_properties, with_found_values};
use crate::stack_plan::{Step, check_id_of_policy};
use crate::state::ResourceState;

impl Engine<'_> {
    /// Records the properties in which an imported resource (`model`) differs from the template, and warns that the
    /// next deploy sets them. Fails if that deploy would replace the resource.
    pub(super) fn record_differences_from_template(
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
        if let Some(replacing_property) = replacing_property(target.type_name(), model, &template_properties)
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
    pub(super) async fn import_parts(
        &self,
        step: &Step,
        target: &Target<'_>,
        state: &mut ResourceState,
    ) -> Result<()> {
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
}

fn would_be_replaced(address: &ResourceAddress, physical_id: &PhysicalId, replacing_property: &str) -> Error {
    let message = format!(
        "`{physical_id}` has a different {replacing_property} than `{address}` has in the app, so the next deploy would replace it"
    );
    Error::new(Code::CannotAdopt, message)
        .hint("change the app to match the existing resource, and import it again")
}
