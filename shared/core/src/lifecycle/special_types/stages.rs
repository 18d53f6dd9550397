//! Points the stage of a REST API at another deployment before the one that it serves is deleted. AWS would otherwise
//! delete the stage too, or let it serve routes that are gone.
//!
//! This concerns an `AWS::ApiGateway::Deployment` with a `StageName`. Its create *takes* that stage, even if the stage
//! is somebody else's. Among the stack's deployments for one stage, the latest has the highest
//! [rank](ResourceState::rank), and the stage has to serve it.
//!
//! Before a create, `remember_served_deployment` stores which deployment the stage served before this stack took the
//! stage. It stores that id in the *found values* of the new state (what AWS had before cdkd changed it), under the key
//! `StageName`. Before a delete, `hand_stage_over` chooses a successor with `next_deployment`.
//!
//! For example, a stage serves `x`, and this stack creates the deployments `a` and then `b`. The state of `a` stores
//! `"x"`, and that of its successor `b` stores `{"inherited": "x"}`.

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
/// The key of a found value that was copied from a predecessor. That value is the id of the deployment that the stage
/// served before this stack first took it.
const INHERITED: &str = "inherited";

/// Returns the resource type and the identifier of the stage that a deployment takes, or `None` for any other resource.
pub(crate) fn served_stage(state: &ResourceState) -> Option<(&'static str, String)> {
    let stage_facts = facts(state.type_name()).update.served_stage?;
    Some((stage_facts.type_name, (stage_facts.identifier)(state.properties())?))
}

/// Returns the other deployments on a record that have the same stage.
fn other_deployments_of_stage(record: &Record, deployment: &ResourceState) -> Vec<RecordedResource> {
    let Some(stage) = served_stage(deployment) else { return Vec::new() };

    let mut deployments = Vec::new();
    for (address, state) in record.resource_states() {
        if !state.has_same_id(deployment) && served_stage(state).as_ref() == Some(&stage) {
            deployments.push(RecordedResource::live(address, state));
        }
    }
    deployments
}

/// If one of the `states` is the `AWS::ApiGateway::Stage` that `deployment` names, returns the `DeploymentId` in the
/// properties of that stage.
fn declared_deployment<'r>(
    mut states: impl Iterator<Item = &'r ResourceState>,
    deployment: &ResourceState,
) -> Option<Value> {
    let stage_facts = facts(deployment.type_name()).update.served_stage?;
    let stage_identifier = (stage_facts.identifier)(deployment.properties())?;

    let is_stage = |state: &&ResourceState| {
        state.type_name() == stage_facts.type_name
            && (stage_facts.identifier)(state.properties()).as_ref() == Some(&stage_identifier)
    };
    states.find(is_stage)?.properties().get(DEPLOYMENT_ID).cloned()
}

/// Returns the id of the deployment that the stage served before this deployment, or its first predecessor, took it.
fn served_before_this_stack(deployment: &ResourceState) -> Option<Value> {
    let found_value = deployment.found_values().shift_remove(STAGE_NAME)?;
    Some(found_value.get(INHERITED).unwrap_or(&found_value).clone())
}

impl Engine<'_> {
    /// Stores in the state of a new deployment which deployment its stage served before this stack took it.
    pub(crate) async fn remember_served_deployment(&self, new_deployment: &mut ResourceState) -> Result<()> {
        let Some(served_deployment_id) = self.served_deployment(new_deployment).await? else { return Ok(()) };

        let mut states = all_recorded(&self.record()).into_iter().map(|recorded| recorded.state);
        // The stage may serve a deployment of this stack, the predecessor. Its found value is then passed on. If it
        // has none, nothing is stored, because only a deployment from outside of this stack counts as found.
        let predecessor = states.find(|state| {
            served_stage(state) == served_stage(new_deployment)
                && self.deployment_id(state) == served_deployment_id
        });
        let found_value = match predecessor {
            Some(predecessor) => served_before_this_stack(&predecessor).map(|id| json!({ INHERITED: id })),
            None => Some(served_deployment_id),
        };

        if let Some(found_value) = found_value {
            new_deployment.set_found_values(Map::from_iter([(STAGE_NAME.to_owned(), found_value)]));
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

    /// Gives a new deployment a higher rank than the others of its stage, because it has taken the stage last.
    pub(crate) fn outrank_deployments(&self, new_deployment: &mut ResourceState) {
        let others = other_deployments_of_stage(&self.record(), new_deployment);
        if let Some(highest_rank) = others.iter().map(|other| other.state.rank()).max() {
            new_deployment.set_rank(highest_rank + 1);
        }
    }

    /// Points the stages away from the deployments that a clean-up retains. Such a deployment stays in AWS, but its
    /// stage has to serve the routes of the current template. A release or a destroy leaves such stages alone.
    pub(super) async fn take_stages_from_retained(&self, deletes: &[Step]) -> Result<End> {
        // This lists all resources that leave the stack, also the retained ones. `next_deployment` skips them.
        self.set_upcoming_removals(deletes.iter());
        for step in deletes.iter().filter(|step| step.operation == stack_plan::Operation::Retain) {
            let Some(state) = &step.before else { continue };
            if served_stage(state).is_some() && !stack_plan::is_deleted_by_policy(state) {
                return_if_unfinished!(self.recover_calls_of_this_run(&step.address).await?);
                let no_returning_deployment = None;
                return_if_unfinished!(
                    self.hand_stage_over(&step.address, state, no_returning_deployment).await?
                );
            }
        }
        Ok(End::Done)
    }

    /// Returns the first of the `deployment_ids` that still exists in the API of `leaving`. It never returns `leaving`
    /// itself.
    async fn first_existing_deployment(
        &self,
        leaving: &ResourceState,
        deployment_ids: impl IntoIterator<Item = Value>,
    ) -> Result<Option<Value>> {
        let api_id = leaving.properties()["RestApiId"].as_str().unwrap_or_default();

        for id in deployment_ids.into_iter().filter(|id| *id != self.deployment_id(leaving)) {
            // Cloud Control identifies a deployment as `DeploymentId|RestApiId`.
            let identifier = format!("{}|{api_id}", id.as_str().unwrap_or_default());
            if self.read(leaving, leaving.type_name(), PhysicalId::borrowed(&identifier)).await?.is_some() {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Returns the ids of the deployments that other stacks want the stage to serve, the best first:
    ///
    /// - The deployments of other stacks that name the same stage, by falling rank. A renamed stack has such a
    ///   deployment under its new name, for example.
    /// - The `DeploymentId` of an `AWS::ApiGateway::Stage` with which another stack declares the stage.
    async fn deployments_elsewhere(&self, leaving: &ResourceState) -> Result<Vec<Value>> {
        let mut competing = Vec::new();
        let mut declared_ids = Vec::new();
        let mut visit = |key: &RecordKey, record: &Record| {
            if key.region != self.key().region {
                return;
            }
            for other in other_deployments_of_stage(record, leaving) {
                competing.push(other.state);
            }
            let states = record.resource_states().map(|(_, state)| state);
            if let Some(declared_id) = declared_deployment(states, leaving) {
                declared_ids.push(declared_id);
            }
        };
        self.host.other_stacks(Reach::StackCatalog, &mut visit).await?;

        competing.sort_by_key(ResourceState::rank);
        Ok(competing.iter().rev().map(|other| self.deployment_id(other)).chain(declared_ids).collect())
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
        // The found value is a plain string only if `leaving` itself has taken the stage from outside of this stack. An
        // inherited id is an object.
        let taken_from = leaving.found_values().shift_remove(STAGE_NAME).filter(Value::is_string);
        if let Some(taken_from) = self.first_existing_deployment(leaving, taken_from).await? {
            return Ok(Some(taken_from));
        }

        let mut staying_deployments = other_deployments_of_stage(&self.record(), leaving);
        staying_deployments.retain(|other| !self.is_about_to_be_deleted(other));
        let returning = returning.filter(|state| served_stage(state) == served_stage(leaving));
        let candidates = staying_deployments.iter().map(|other| &other.state).chain(returning);
        if let Some(latest) = candidates.max_by_key(|state| state.rank()) {
            return Ok(Some(self.deployment_id(latest)));
        }

        let mut staying_resources = all_recorded(&self.record());
        staying_resources.retain(|recorded| !recorded.is_pending && !self.is_about_to_be_deleted(recorded));
        let declared = declared_deployment(staying_resources.iter().map(|recorded| &recorded.state), leaving);
        let elsewhere = self.deployments_elsewhere(leaving).await?;
        let fallbacks = declared.into_iter().chain(elsewhere).chain(served_before_this_stack(leaving));
        self.first_existing_deployment(leaving, fallbacks).await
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
        // Without a successor, there is nothing to point the stage at, so it is left as it is.
        let Some(successor_id) = self.next_deployment(leaving, returning).await? else {
            return Ok(End::Done);
        };

        let request = Request {
            identifier: Some(identifier.into()),
            body: json!([{ "op": "add", "path": format!("/{DEPLOYMENT_ID}"), "value": successor_id }]),
            ..Request::new(Operation::Update, address, &type_name.into(), Vec::new())
        };
        // The call changes the stage, and not the deployment that is on record under this address.
        let no_changed_state = None;
        self.call(request, no_changed_state).await
    }
}
