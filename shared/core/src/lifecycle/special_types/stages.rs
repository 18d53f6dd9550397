//! Points the stage of a REST API at another deployment before the one that it serves is deleted. AWS would otherwise
//! delete the stage too, or let it serve routes that are gone.
//!
//! This concerns an `AWS::ApiGateway::Deployment` with a `StageName`. Its create *takes* that stage, even if the stage
//! is somebody else's. Among the stack's deployments for one stage, the latest has the highest
//! [rank](ResourceState::rank), and the stage has to serve it.
//!
//! Before a create, `note_served_deployment` stores the deployment that the stage served before this stack took it. It goes under the
//! key `StageName` into the *found values* of the new state, which hold what AWS had before cdkd changed it. Before a delete,
//! `hand_stage_over` chooses a successor with `next_deployment`.
//!
//! For example, a stage serves `x`, and this stack creates the deployments `a` and then `b`. The state of `a` stores `"x"`, and that of
//! its successor `b` stores `{"inherited": "x"}`.

use serde_json::{Map, Value, json};

use crate::address::ResourceAddress;
use crate::direct_calls::Operation;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::host::Reach;
use crate::name::{PhysicalId, RecordKey};
use crate::protocol::call::{End, Request};
use crate::protocol::recorded::{RecordedResource, all_recorded};
use crate::resource_types::facts;
use crate::schema;
use crate::stack_plan::{self, Step};
use crate::state::{Record, ResourceState};

/// The property with which a stage names its deployment.
const DEPLOYMENT_ID: &str = "DeploymentId";
/// The property with which a deployment names its stage.
const STAGE_NAME: &str = "StageName";
/// Marks a recorded deployment id that was copied from a predecessor. It is the id that the stage served before this
/// stack first took it.
const INHERITED: &str = "inherited";

/// Returns the resource type and the identifier of the stage that a deployment takes, or `None` for any other resource.
pub(crate) fn served_stage(state: &ResourceState) -> Option<(&'static str, String)> {
    let served = facts(state.type_name()).update.served_stage?;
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

/// If one of the `states` is the stage of `deployment`, returns the `DeploymentId` that this stage declares.
fn declared_deployment<'r>(
    mut states: impl Iterator<Item = &'r ResourceState>,
    deployment: &ResourceState,
) -> Option<Value> {
    let served = facts(deployment.type_name()).update.served_stage?;
    let stage = (served.identifier)(deployment.properties())?;

    let is_stage = |state: &&ResourceState| {
        state.type_name() == served.type_name
            && (served.identifier)(state.properties()).as_ref() == Some(&stage)
    };
    states.find(is_stage)?.properties().get(DEPLOYMENT_ID).cloned()
}

/// Returns the id of the deployment that the stage served before this deployment, or its first predecessor, took it.
fn first_served(deployment: &ResourceState) -> Option<Value> {
    let found = deployment.found_values().shift_remove(STAGE_NAME)?;
    Some(found.get(INHERITED).unwrap_or(&found).clone())
}

impl Engine<'_> {
    /// Stores in the state of a new deployment which deployment its stage served before this stack took it.
    pub(crate) async fn note_served_deployment(&self, new: &mut ResourceState) -> Result<()> {
        let Some(served) = self.served_deployment(new).await? else { return Ok(()) };

        let mut states = all_recorded(&self.record()).into_iter().map(|recorded| recorded.state);
        let predecessor = states
            .find(|state| served_stage(state) == served_stage(new) && self.deployment_id(state) == served);
        let found = match predecessor {
            Some(predecessor) => first_served(&predecessor).map(|id| json!({ INHERITED: id })),
            None => Some(served),
        };

        if let Some(found) = found {
            new.set_found_values(Map::from_iter([(STAGE_NAME.to_owned(), found)]));
        }
        Ok(())
    }

    /// Reads the stage that `deployment` names, and returns the id of the deployment that it serves now.
    async fn served_deployment(&self, deployment: &ResourceState) -> Result<Option<Value>> {
        let Some((type_name, identifier)) = served_stage(deployment) else { return Ok(None) };
        let stage = self.read(deployment, &type_name.into(), PhysicalId::borrowed(&identifier)).await?;
        Ok(stage.and_then(|stage| stage.get(DEPLOYMENT_ID).cloned()))
    }

    /// Returns what `Ref` returns for a deployment, which is the id by which a stage names it.
    fn deployment_id(&self, state: &ResourceState) -> Value {
        json!(schema::reference(state.type_name(), &self.identifier(state), &state.model()))
    }

    /// Notes that a new deployment is the last one that has taken its stage.
    pub(crate) fn outrank_deployments(&self, new: &mut ResourceState) {
        if let Some(highest) = rivals(&self.record(), new).iter().map(|rival| rival.state.rank()).max() {
            new.set_rank(highest + 1);
        }
    }

    /// Points the stages away from the deployments that a clean-up retains. A release or a destroy leaves such stages
    /// alone.
    pub(super) async fn take_stages_from_retained(&self, deletes: &[Step]) -> Result<End> {
        // No deployment that leaves the stack may get a stage.
        self.expect_removals(deletes.iter());
        for step in deletes.iter().filter(|step| step.operation == stack_plan::Operation::Retain) {
            if let Some(state) = step
                .before
                .as_ref()
                .filter(|state| served_stage(state).is_some() && !stack_plan::is_deleted(state))
            {
                return_if_unfinished!(self.resume_calls(&step.address).await?);
                return_if_unfinished!(self.hand_stage_over(&step.address, state, None).await?);
            }
        }
        Ok(End::Done)
    }

    /// Returns the first of some deployments that still exists in the API of the one that is `leaving`.
    async fn first_existing(
        &self,
        leaving: &ResourceState,
        ids: impl IntoIterator<Item = Value>,
    ) -> Result<Option<Value>> {
        let api = leaving.properties()["RestApiId"].as_str().unwrap_or_default();

        for id in ids.into_iter().filter(|id| *id != self.deployment_id(leaving)) {
            let identifier = format!("{}|{api}", id.as_str().unwrap_or_default());
            if self.read(leaving, leaving.type_name(), PhysicalId::borrowed(&identifier)).await?.is_some() {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Returns the ids of the deployments that other stacks want the stage to serve, the best first. They come from a
    /// stack that is being renamed, for example, or from the stack that declares the stage.
    async fn deployments_elsewhere(&self, leaving: &ResourceState) -> Result<Vec<Value>> {
        let mut competing = Vec::new();
        let mut declared = Vec::new();
        let mut visit = |key: &RecordKey, record: &Record| {
            if key.region == self.key().region {
                competing.extend(rivals(record, leaving).into_iter().map(|rival| rival.state));
                declared
                    .extend(declared_deployment(record.resource_states().map(|(_, state)| state), leaving));
            }
        };
        self.host.other_stacks(Reach::StackCatalog, &mut visit).await?;

        competing.sort_by_key(ResourceState::rank);
        Ok(competing.iter().rev().map(|rival| self.deployment_id(rival)).chain(declared).collect())
    }

    /// Chooses the deployment that gets the stage of `leaving`, in this order:
    ///
    /// 1. the deployment from outside of this stack from which `leaving` itself has taken the stage
    /// 2. the latest one of this stack that stays, including `returning`, which a rollback is about to restore
    /// 3. one that this or another stack wants the stage to serve
    /// 4. the one that the stage served before this stack first took it
    async fn next_deployment(
        &self,
        leaving: &ResourceState,
        returning: Option<&ResourceState>,
    ) -> Result<Option<Value>> {
        // An id that was not inherited is stored as a plain string.
        let earlier = leaving.found_values().shift_remove(STAGE_NAME).filter(Value::is_string);
        if let Some(earlier) = self.first_existing(leaving, earlier).await? {
            return Ok(Some(earlier));
        }

        let mut staying = rivals(&self.record(), leaving);
        staying.retain(|rival| !self.is_about_to_be_deleted(rival));
        let returning = returning.filter(|state| served_stage(state) == served_stage(leaving));
        let candidates = staying.iter().map(|rival| &rival.state).chain(returning);
        if let Some(latest) = candidates.max_by_key(|state| state.rank()) {
            return Ok(Some(self.deployment_id(latest)));
        }

        let mut remaining = all_recorded(&self.record());
        remaining.retain(|recorded| !recorded.is_pending && !self.is_about_to_be_deleted(recorded));
        let declared = declared_deployment(remaining.iter().map(|recorded| &recorded.state), leaving);
        let elsewhere = self.deployments_elsewhere(leaving).await?;
        self.first_existing(leaving, declared.into_iter().chain(elsewhere).chain(first_served(leaving))).await
    }

    /// If the stage still serves `leaving`, points it at a deployment that stays. `returning` is an earlier deployment
    /// that a rollback is about to restore.
    pub(crate) async fn hand_stage_over(
        &self,
        address: &ResourceAddress,
        leaving: &ResourceState,
        returning: Option<&ResourceState>,
    ) -> Result<End> {
        let Some((type_name, identifier)) = served_stage(leaving) else { return Ok(End::Done) };
        if self.served_deployment(leaving).await? != Some(self.deployment_id(leaving)) {
            return Ok(End::Done);
        }
        let Some(heir) = self.next_deployment(leaving, returning).await? else { return Ok(End::Done) };

        let request = Request {
            identifier: Some(identifier.into()),
            body: json!([{ "op": "add", "path": format!("/{DEPLOYMENT_ID}"), "value": heir }]),
            ..Request::new(Operation::Update, address, &type_name.into(), Vec::new())
        };
        self.call(request, None).await
    }
}
