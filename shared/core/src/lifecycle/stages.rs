//! A deployment of a REST API with a `StageName` takes that stage, and AWS deletes the stage with the deployment that it serves.
//! Of the deployments that a stack keeps, the stage has to serve the one with the highest [rank](ResourceState::rank).

use serde_json::json;

use super::engine::{Engine, RecordedResource, finish};
use super::host::Reach;
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::name::{PhysicalId, RecordKey};
use crate::protocol::call::{End, Request};
use crate::resource_types::facts;
use crate::schema;
use crate::services::Operation;
use crate::stack_plan::{self, Step};
use crate::state::{Record, ResourceState};

/// Returns the type and the identifier of the stage that the create of a resource takes.
pub(super) fn served_stage(state: &ResourceState) -> Option<(&'static str, String)> {
    let served = facts(state.type_name()).served_stage?;
    Some((served.type_name, (served.identifier)(state.properties())?))
}

/// Returns the other deployments on a record that have the same stage.
fn rivals(record: &Record, deployment: &ResourceState) -> Vec<RecordedResource> {
    let Some(stage) = served_stage(deployment) else { return Vec::new() };
    let is_rival = |(_, state): &(&ResourceAddress, &ResourceState)| {
        !state.has_same_id(deployment) && served_stage(state).as_ref() == Some(&stage)
    };
    record.resource_states().filter(is_rival).map(|(id, state)| RecordedResource::live(id, state)).collect()
}

impl Engine<'_> {
    /// Notes that a new deployment is the last one that has taken its stage.
    pub(super) fn outrank_deployments(&self, new: &mut ResourceState) {
        if let Some(highest) = rivals(&self.record(), new).iter().map(|rival| rival.state.rank()).max() {
            new.set_rank(highest + 1);
        }
    }

    /// Takes the stages from the deployments that leave with a clean-up, and that their policy retains. A release or a destroy
    /// leaves such stages alone.
    pub(super) async fn take_stages_from_retained(&self, deletes: &[Step]) -> Result<End> {
        // None of these may get a stage.
        self.expect_removals(deletes.iter());
        for step in deletes.iter().filter(|step| step.operation == stack_plan::Operation::Retain) {
            if let Some(state) = step
                .before
                .as_ref()
                .filter(|state| served_stage(state).is_some() && !stack_plan::is_deleted(state))
            {
                finish!(self.recover_calls(&step.address, true).await?);
                finish!(self.hand_stage_over(&step.address, state, None).await?);
            }
        }
        Ok(End::Done)
    }

    /// Returns a deployment of another stack that has the same stage and still exists. A stack that is renamed has one, for example.
    async fn heir_elsewhere(&self, leaving: &ResourceState) -> Result<Option<ResourceState>> {
        let mut found = Vec::new();
        let mut visit = |key: &RecordKey, record: &Record| {
            if key.region == self.key().region {
                found.extend(rivals(record, leaving).into_iter().map(|rival| rival.state));
            }
        };
        self.host.other_stacks(Reach::Estate, &mut visit).await?;
        found.sort_by_key(ResourceState::rank);
        for rival in found.into_iter().rev() {
            if self.read(&rival, rival.type_name(), &self.identifier(&rival)).await?.is_some() {
                return Ok(Some(rival));
            }
        }
        Ok(None)
    }

    /// Points the stage of a deployment that leaves the stack at one that stays. `returning` is about to be on record again.
    pub(super) async fn hand_stage_over(
        &self,
        address: &ResourceAddress,
        leaving: &ResourceState,
        returning: Option<&ResourceState>,
    ) -> Result<End> {
        let Some((type_name, identifier)) = served_stage(leaving) else { return Ok(End::Done) };
        let deployment_id = |state: &ResourceState| {
            json!(schema::reference(state.type_name(), &self.identifier(state), &state.model()))
        };
        let stage = self.read(leaving, &type_name.into(), PhysicalId::borrowed(&identifier)).await?;
        if stage.is_none_or(|stage| stage["DeploymentId"] != deployment_id(leaving)) {
            return Ok(End::Done);
        }
        let mut staying = rivals(&self.record(), leaving);
        staying.retain(|rival| !self.is_doomed(rival));
        let returning = returning.filter(|state| served_stage(state) == served_stage(leaving));
        let candidates = staying.iter().map(|rival| &rival.state).chain(returning);
        let heir = match candidates.max_by_key(|state| state.rank()) {
            Some(heir) => Some(heir.clone()),
            None => self.heir_elsewhere(leaving).await?,
        };
        let Some(heir) = heir else { return Ok(End::Done) };
        let request = Request {
            identifier: Some(identifier.into()),
            body: json!([{ "op": "add", "path": "/DeploymentId", "value": deployment_id(&heir) }]),
            ..Request::new(Operation::Update, address, &type_name.into(), Vec::new())
        };
        self.call(request, None).await
    }
}
