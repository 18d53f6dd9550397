//! Detects that a run would switch an app from a *store* (a resource with data, such as a table) to an empty one.
//!
//! A store that is renamed without a move looks like two resources: one that leaves, and a new one, its *successor*. If
//! the old store is retained, nothing is deleted, but the app runs on an empty store. `RunPlan::new` has such steps
//! marked here, and the check in `data.rs` treats them as losses.
//!
//! The two stores may be created and removed in different runs. For example, one deploy creates the new table, and the
//! next points a function to it. So the resources that use a store are examined too.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::json;
use crate::name::{PhysicalId, RecordKey, ResourceType};
use crate::references::contains_name;
use crate::references::edges::Edge;
use crate::references::imports::RecordedReads;
use crate::resource_types::{companion, facts, holds_data, holds_data_of_app, is_of_iam};
use crate::run::plan::{Deployment, RunPlan, StackPlan};
use crate::schema;
use crate::stack_plan::identity::kind_of;
use crate::stack_plan::rollback::resources::published_resources;
use crate::stack_plan::{Operation, Step};
use crate::state::{Origin, Record, ResourceState};

/// The records of the stacks outside of the run whose values a stack of the run stops using.
pub type FormerProducers = BTreeMap<RecordKey, Record>;

/// A store that the app has not used yet.
struct NewStore {
    /// The CDK stage of its stack, if it is known.
    stage: Option<String>,
    type_name: ResourceType,
}

impl RunPlan<'_> {
    /// Sets [`Step::has_empty_successor`] for each store that stays in AWS unused, while the app gets a new store of
    /// the same kind.
    pub(crate) fn mark_empty_successors(&mut self, former_producers: &FormerProducers) {
        // A store outside of the run is abandoned if it loses its last user in the run. For example, a function stops
        // importing a table from a stack that is not deployed.
        let outside_stores = former_producers.values().flat_map(stores).map(|(_, store)| store);
        let abandoned_stores: Vec<&ResourceState> =
            outside_stores.filter(|store| self.stops_using(store)).collect();
        let mut deletes = self.stacks.iter().flat_map(|stack| &stack.plan().deletes);
        let gives_up_any_store = !abandoned_stores.is_empty() || deletes.any(leaves_store_in_aws);
        if !gives_up_any_store {
            return;
        }
        let new_stores: Vec<NewStore> = self.stacks.iter().flat_map(|stack| self.new_stores(stack)).collect();

        for stack in &mut self.stacks {
            stack.mark_steps_with_successors(&new_stores, &abandoned_stores);
        }
    }

    /// Returns the stores of a stack that may be empty. The plan creates them, or only a failed deploy has created
    /// them, or they get their first user.
    fn new_stores(&self, stack: &StackPlan) -> Vec<NewStore> {
        let plan = stack.plan();
        let mut new_store_types = Vec::new();

        for step in plan.applies.iter().filter(|step| holds_data_of_app(&step.type_name)) {
            // A create that `restores` brings an earlier resource back in a rollback, with its data.
            if step.operation == Operation::Create && step.restores.is_none() {
                new_store_types.push(&step.type_name);
            }
        }

        let from_failed_deploys = stack.ids_from_failed_deploys();
        let left_over = stack.record().deploy().unwrap_or_default().left_over;
        for (id, store) in stores(stack.record()) {
            let stays = plan.deletes.iter().all(|step| step.id != id);

            // Two kinds of store have their data, even if nothing uses them now: a store to which a rollback returns,
            // and a store that had left the template and was waiting for its delete (`left_over`).
            let is_old_store =
                stack.is_in_rollback() || left_over.iter().any(|left_over_id| left_over_id == id);
            if !stays || is_old_store {
                continue;
            }
            if from_failed_deploys.contains(id) || self.begins_using(store) {
                new_store_types.push(store.type_name());
            }
        }

        let stage = stack.stage();
        new_store_types
            .into_iter()
            .map(|type_name| NewStore { stage: stage.clone(), type_name: type_name.to_owned() })
            .collect()
    }

    /// Whether a store that cdkd has created gets its first user among the stacks of the run.
    fn begins_using(&self, store: &ResourceState) -> bool {
        if !was_created_in_place(store) || !self.has_planned_user(store) {
            return false;
        }
        let has_recorded_user = self.stacks.iter().any(|stack| stack.users_of(store).next().is_some());
        !has_recorded_user
    }

    /// Whether no resource of the run will use a store after the run: each recorded user has a step that changes or
    /// removes it, and no step has the store in its desired properties.
    fn stops_using(&self, store: &ResourceState) -> bool {
        let changes_all_users = |stack: &StackPlan| {
            stack.users_of(store).all(|id| stack.plan().steps().any(|step| step.id == id))
        };
        !self.has_planned_user(store) && self.stacks.iter().all(changes_all_users)
    }

    /// Whether a resource that the run creates or updates will use the store.
    fn has_planned_user(&self, store: &ResourceState) -> bool {
        let mut applies = self.stacks.iter().flat_map(|stack| &stack.plan().applies);
        applies.any(|step| uses(&step.type_name, &step.desired, store))
    }
}

impl NewStore {
    /// Whether this store could take the place of an old store of this type and CDK stage. For example, a new table in
    /// `Test` is no successor of a table in `Prod`. If the `stage` of the old store is unknown, any stage matches.
    fn can_be_successor_of(&self, type_name: &ResourceType, stage: Option<&str>) -> bool {
        let is_in_stage = stage.is_none() || self.stage.as_deref() == stage;
        is_in_stage && kind_of(&self.type_name) == kind_of(type_name)
    }
}

impl Deployment {
    /// Returns the stacks of which this stack stops using a value.
    pub fn former_producers(&self) -> BTreeSet<RecordKey> {
        let mut ending_reads = RecordedReads::default();
        for (_, record) in self.stack.records() {
            let reads = RecordedReads::from_record(record).unwrap_or_default();
            ending_reads.imports.extend(reads.imports);
            ending_reads.output_reads.extend(reads.output_reads);
        }

        // Of the reads on record, those end that neither the root stack nor a nested stack makes any more.
        for part in self.planned.parts.values() {
            ending_reads.imports.retain(|import| !part.reads.imports.contains(import));
            ending_reads.output_reads.retain(|read| !part.reads.output_reads.contains(read));
        }
        Edge::from_reads(self.stack.key(), &ending_reads).into_iter().map(|edge| edge.producer).collect()
    }
}

impl StackPlan {
    /// Marks the steps that give up a store whose place one of `new_stores` could take. `abandoned_stores` are the
    /// stores outside of the run that lose their last user.
    fn mark_steps_with_successors(&mut self, new_stores: &[NewStore], abandoned_stores: &[&ResourceState]) {
        let from_failed_deploys = self.ids_from_failed_deploys();
        let stage = self.stage();
        let has_successor = |type_name: &ResourceType| {
            new_stores.iter().any(|new_store| new_store.can_be_successor_of(type_name, stage.as_deref()))
        };
        let plan = self.plan_mut();

        // A store that only failed deploys have created is not marked, because no successful deploy has used it.
        for step in plan.deletes.iter_mut().filter(|step| leaves_store_in_aws(step)) {
            step.has_empty_successor =
                has_successor(&step.type_name) && !from_failed_deploys.contains(&step.id);
        }

        // A store outside of the run has no step, so the step of its first user gets the mark.
        for store in abandoned_stores.iter().filter(|store| has_successor(store.type_name())) {
            let mut steps = plan.applies.iter_mut().chain(&mut plan.deletes);
            if let Some(user) = steps.find(|step| has_used_store(step, store)) {
                user.has_empty_successor = true;
            }
        }
    }

    /// Returns a warning for each store that leaves the stack and has an empty successor.
    pub(super) fn warnings_of_empty_successors(&self) -> Vec<String> {
        let warning = |step: &Step| {
            format!(
                "`{}` (`{}`) leaves the stack, and stays in AWS with its data. The app gets an empty \
                 {}; the data is not copied. If the app needs that data, copy it yourself, or keep the \
                 resource by listing its old and new logical id in a mapping file (`--moves FILE`)",
                step.address,
                step.identifier.as_ref().unwrap_or(PhysicalId::unknown()),
                step.type_name
            )
        };
        let leaving = self.plan().deletes.iter().filter(|step| leaves_store_in_aws(step));
        leaving.filter(|step| step.has_empty_successor).map(warning).collect()
    }

    /// Returns the CDK stage of the stack, if it is known. A stack that leaves the app is not in the assembly, so its
    /// record is used.
    fn stage(&self) -> Option<String> {
        if self.reason().leaves() {
            return Some(self.record().deploy()?.app?.stage);
        }
        Some(self.deployment()?.stack.stack.inputs.config.stage.clone())
    }

    fn is_in_rollback(&self) -> bool {
        self.deployment().is_some_and(|deployment| deployment.stack.rollback_resources().is_some())
    }

    /// Returns the ids of the resources on record that use a store.
    fn users_of(&self, store: &ResourceState) -> impl Iterator<Item = &ResourceAddress> {
        let resources = self.record().resource_states();
        resources
            .filter(move |(_, state)| uses(state.type_name(), state.properties(), store))
            .map(|(id, _)| id)
    }

    /// Returns the resources that only failed deploys have created.
    fn ids_from_failed_deploys(&self) -> BTreeSet<ResourceAddress> {
        let record = self.record();
        let published = published_resources(record).unwrap_or_default();
        // `published` has the resources of the last successful deploy. Other tools and early versions of cdkd do not
        // record them. No resource of such a stack counts as coming from a failed deploy.
        if published.is_empty() && !record.is_new() {
            return BTreeSet::new();
        }

        let left_over = record.deploy().unwrap_or_default().left_over;
        let mut ids = BTreeSet::new();
        for (id, state) in record.resource_states() {
            let was_published =
                published.contains_key(id) || left_over.iter().any(|left_over_id| left_over_id == id);
            if was_created_in_place(state) && !was_published {
                ids.insert(id.to_owned());
            }
        }
        ids
    }
}

fn stores(record: &Record) -> impl Iterator<Item = (&ResourceAddress, &ResourceState)> {
    record.resource_states().filter(|(_, state)| holds_data_of_app(state.type_name()))
}

/// Whether cdkd has created the resource at its present location, so that it was neither imported nor moved there.
fn was_created_in_place(state: &ResourceState) -> bool {
    matches!(state.origin(), Some(Origin::Create { .. })) && state.arrival().is_none()
}

/// Whether the resource of a step used the store before the run.
fn has_used_store(step: &Step, store: &ResourceState) -> bool {
    step.before.as_ref().is_some_and(|state| uses(state.type_name(), state.properties(), store))
}

/// Whether a resource refers to a store in order to work with its data, as a function does that has the name of a table
/// in its environment. Settings of a store (such as a bucket policy), IAM resources, alarms and companions do not
/// count, because they also refer to stores that nobody uses. Other stores do not count either.
fn uses(type_name: &ResourceType, properties: &Value, store: &ResourceState) -> bool {
    let facts = facts(type_name);
    // The expanded types, which cdkd deploys in parts, include policies such as `AWS::SQS::QueuePolicy`.
    let only_accompanies = facts.identity.is_attachment
        || facts.plan.is_alarm
        || is_of_iam(type_name)
        || schema::is_expanded(type_name)
        || companion(type_name).is_some();
    // Unlike `holds_data_of_app`, which defines a store, `holds_data` is true for a log group too.
    if only_accompanies || holds_data(type_name) {
        return false;
    }

    let mut store_identifiers = store.arn().into_iter().chain([store.id().as_str()]);
    store_identifiers.any(|name| json::strings(properties).any(|text| contains_name(text, name)))
}

/// Whether a step takes a live store out of its stack, and retains it. Pending deletes and moved stores do not count.
fn leaves_store_in_aws(step: &Step) -> bool {
    step.operation == Operation::Retain
        && !step.is_pending_delete()
        && !step.has_moved_away()
        && holds_data_of_app(&step.type_name)
}
