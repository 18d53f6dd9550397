//! Puts existing resources on record.

use super::engine::{Engine, put};
use super::steps::StepEnd;
use super::target::Target;
use crate::error::{Code, Error, Result};
use crate::plan::Step;
use crate::plan::live::compare::{changed_properties, compare, deployed};
use crate::protocol::call::attributes;
use crate::run::steps::apply::Work;
use crate::schema;
use crate::state::{Origin, ResourceState};

impl Engine<'_> {
    /// Puts a resource on record. Nothing is called that could change it. If it `is_alone`, CloudFormation has not deployed it from
    /// the template. Then the next deploy changes what differs in AWS.
    pub(super) async fn adopt(
        &self,
        step: &Step,
        target: &Target<'_>,
        run: &str,
        is_alone: bool,
    ) -> Result<StepEnd> {
        // The physical id is that of CloudFormation, also where Cloud Control has another identifier.
        let physical_id = step.identifier.as_deref().unwrap_or_default();
        let mut state = target.after(&ResourceState::new(target.type_name(), physical_id));
        if self
            .resource(target.logical_id)
            .is_some_and(|known| known.has_same_id(&state) && known.properties() == state.properties())
        {
            return Ok(StepEnd::Unchanged);
        }
        state.set_origin(Some(Origin::Import { run: run.to_owned() }));
        if step.provisioner.can_import() {
            let place = self.settings.routing.place();
            let found =
                match schema::identifier_of_reference(&target.schema, place, physical_id, &target.desired) {
                    Some(identifier) => self.live_model(&state, &identifier).await?,
                    None => None,
                };
            let model = found.ok_or_else(|| {
                let message = format!(
                    "`{}` ({}) could not be found as `{physical_id}`",
                    target.logical_id,
                    target.type_name()
                );
                Error::new(Code::CannotAdopt, message)
                    .hint("check the identifier, and that the resource exists in this account and region")
            })?;
            state.set_attributes(attributes(&target.schema, &model));
            if is_alone {
                let differences = compare(&target.schema, &deployed(&state), None, &model);
                state.add_changed_by_hand(changed_properties(&differences.deployed));
            }
        }
        Ok(self.change(vec![put(target.logical_id, state)]).await?.did(Work::Adopt))
    }
}
