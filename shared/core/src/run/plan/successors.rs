//! A store that is renamed, and not moved, looks like two resources: one that leaves, and a new one. If the first is retained,
//! nothing is deleted, but the app runs on an empty store.

use std::collections::BTreeSet;

use super::{RunPlan, StackPlan};
use crate::plan::identity::kind_of;
use crate::plan::restoration::published_resources;
use crate::plan::{Operation, Step};
use crate::resource_types::holds_data_of_app;
use crate::state::Origin;

/// A store that the app has not used yet.
struct NewStore {
    stage: Option<String>,
    type_name: String,
}

impl RunPlan<'_> {
    /// Sets [`Step::has_empty_successor`].
    pub(super) fn mark_empty_successors(&mut self) {
        if !self.stacks.iter().flat_map(|stack| &stack.plan().deletes).any(leaves_store_in_aws) {
            return;
        }
        let new_stores: Vec<NewStore> = self.stacks.iter().flat_map(StackPlan::new_stores).collect();

        for stack in &mut self.stacks {
            let unpublished = stack.unpublished_ids();
            let stage = stack.stage();

            for step in stack.plan_mut().deletes.iter_mut().filter(|step| leaves_store_in_aws(step)) {
                let has_successor = new_stores.iter().any(|new| new.can_succeed(step, stage.as_deref()));
                step.has_empty_successor = has_successor && !unpublished.contains(&step.id);
            }
        }
    }
}

impl NewStore {
    fn can_succeed(&self, leaving: &Step, stage: Option<&str>) -> bool {
        let is_in_stage = stage.is_none() || self.stage.as_deref() == stage;
        is_in_stage && kind_of(&self.type_name) == kind_of(&leaving.type_name)
    }
}

impl StackPlan {
    /// Returns a warning for each store that leaves the stack and has an empty successor.
    pub(super) fn warnings_of_empty_successors(&self) -> Vec<String> {
        let warning = |step: &Step| {
            format!(
                "`{}` of `{}` stays in AWS with its data, and the app gets an empty {}",
                step.identifier.as_deref().unwrap_or_default(),
                step.logical_id,
                step.type_name
            )
        };
        self.plan().deletes.iter().filter(|step| step.has_empty_successor).map(warning).collect()
    }

    /// Returns the stage, if it is known. A stack that leaves is not in the assembly, so only its record may tell.
    fn stage(&self) -> Option<String> {
        if self.reason().leaves() {
            return Some(self.record().deploy()?.app?.stage);
        }
        Some(self.deployment()?.stack.stack.inputs.config.stage.clone())
    }

    /// Returns the stores that the plan creates, and those that it keeps of what a failed deploy has created.
    fn new_stores(&self) -> Vec<NewStore> {
        let plan = self.plan();
        let mut types = Vec::new();

        for step in &plan.applies {
            if step.operation == Operation::Create && step.restores.is_none() {
                types.push(step.type_name.as_str());
            }
        }
        for id in self.unpublished_ids() {
            if let Some(state) = self.record().view(&id)
                && plan.deletes.iter().all(|step| step.id != id)
            {
                types.push(state.resource_type());
            }
        }

        let stage = self.stage();
        types.retain(|type_name| holds_data_of_app(type_name));
        types
            .into_iter()
            .map(|type_name| NewStore { stage: stage.clone(), type_name: type_name.to_owned() })
            .collect()
    }

    /// Returns the resources that the stack has created, and that its last successful deploy did not have.
    fn unpublished_ids(&self) -> BTreeSet<String> {
        let record = self.record();
        let published = published_resources(record).unwrap_or_default();
        // The records of other tools and of early versions of cdkd do not tell.
        if published.is_empty() && !record.is_new() {
            return BTreeSet::new();
        }

        let mut ids = BTreeSet::new();
        for (id, state) in record.resources() {
            let was_created_here =
                matches!(state.origin(), Some(Origin::Create { .. })) && state.arrival().is_none();
            if was_created_here && !published.contains_key(id) {
                ids.insert(id.to_owned());
            }
        }
        ids
    }
}

fn leaves_store_in_aws(step: &Step) -> bool {
    step.operation == Operation::Retain
        && step.id == step.logical_id
        && !step.lets_go()
        && holds_data_of_app(&step.type_name)
}
