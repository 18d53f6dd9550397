//! Writes existing resources to the state record. `apply` calls this for each `Adopt`
//! step.
//!
//! There are two cases. In an *adoption*, cdkd takes over a whole CloudFormation stack, so the resources match the
//! template. In an *import*, the user names a single resource, which may differ from the template. The step then
//! updates it, unless the run only imports.
//!
//! Start with [`Engine::adopt`]. What only one of the cases needs is in a part:
//!
//! - `cloudformation` adds what the stack of an adoption knows.
//! - `import` records how an imported resource differs from the template.

mod cloudformation;
mod import;

use serde_json::Value;

use crate::assembly::description::AdoptedStack;
use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::name::PhysicalId;
use crate::protocol::call::attributes;
use crate::protocol::recorded::put;
use crate::provider::identifier_of_adopted;
use crate::run::adoption::survey::ProbedAttributes;
use crate::run::documents::done::Work;
use crate::stack_plan::Step;
use crate::stack_plan::identity::physical_resources;
use crate::state::{Origin, ResourceState};
use crate::template::Resource;

/// The CloudFormation stack that a run takes over.
#[derive(Clone, Copy)]
pub struct Adoption<'a> {
    pub stack: &'a AdoptedStack,
    /// The attributes that only CloudFormation knows, such as those of custom resources. cdkd has asked ("probed") it
    /// for them.
    pub probed: Option<&'a ProbedAttributes>,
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
        if let Some(recorded) = self.resource(target.address).filter(|recorded| recorded.has_same_id(&state))
        {
            if adoption.is_none() && recorded.type_name() == state.type_name() && recorded.may_deviate() {
                return Ok(self.update_imported(step, target).await?.did(Work::Adopt));
            }
            if recorded.properties() == state.properties() && recorded.type_name() == state.type_name() {
                return Ok(StepEnd::Unchanged);
            }
        }

        state.set_origin(Some(Origin::Import { run: run.to_owned() }));
        if adoption.is_none() {
            self.claim_for_import(target, &state).await?;
        }

        // Only Cloud Control and direct calls can read a whole resource (`can_import`). A resource with parts, such as
        // an `AWS::IAM::Policy`, is read part by part below. Any other resource, such as a custom resource, is recorded
        // without a read.
        if step.provisioner.can_import() {
            match self.read_existing_resource(target, &state).await? {
                Some(model) => {
                    state.set_attributes(attributes(&target.schema, &model));
                    if adoption.is_none() {
                        self.record_differences_from_template(target, &mut state, &model).await?;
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
        if adoption.is_none() && !step.updates_imported && state.may_deviate() {
            state.change_cdkd_metadata(|metadata| metadata.imported_only.set(Some(true)));
        }

        return_if_unfinished!(self.change_record(vec![put(target.address, state)]).await?);
        if adoption.is_some() {
            return Ok(StepEnd::Did(Work::Adopt));
        }
        Ok(self.update_imported(step, target).await?.did(Work::Adopt))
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
}

fn not_found(target: &Target<'_>, physical_id: &PhysicalId) -> Error {
    let message =
        format!("`{}` ({}) could not be found as `{physical_id}`", target.address, target.type_name());
    Error::new(Code::CannotAdopt, message)
        .hint("check the identifier, and that the resource exists in this account and region")
}
