//! Decides what a run writes into the [history](crate::revision::history) of each stack, and into the [log](crate::revision::log) of
//! deploys. A later [rollback](super::rollback) reads both.

use std::collections::BTreeMap;

use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::error::Result;
use crate::name::RecordKey;
use crate::resource_types::holds_data;
use crate::revision::history::{Before, EntryKey, RunKind};
use crate::revision::log::{LogKey, owner_of};
use crate::run::StackReason;
use crate::run::documents::config::{RunConfig, StackOfLevel};
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack, dependencies};
use crate::run::documents::history::{Change, Entry, Moved, Removal, StoredEntry};
use crate::run::plan::{Deployment, RunPlan};
use crate::run::queue::waves::STACKS_PER_WAVE;
use crate::run::stack::UnplannedStack;
use crate::stack_plan::ownership::has_generated_id;
use crate::stack_plan::removal::leftovers::stuck;
use crate::stack_plan::rollback::resources::{Earlier, identity_of, published_resources};
use crate::stack_plan::{Operation, Plan, Step, deleted_with_parent, is_deleted};
use crate::state::{Import, ResourceLocation, ResourceState};

impl StoredEntry {
    /// Whether a plan gives a stack another revision, or changes its resources or its producers. The deletes that an earlier deploy has
    /// left over are in the entry of that one. Otherwise a rollback would cover only the run that has tried them again.
    ///
    /// # Errors
    /// Returns the errors of [`BoundStack::revision`](crate::run::stack::BoundStack::revision).
    pub fn is_needed(stack: &UnplannedStack, plan: &Plan) -> Result<bool> {
        let deploy = stack.record.deploy().unwrap_or_default();
        let failing = stuck(&plan.deletes);
        let is_left_over = |step: &Step| {
            let id =
                if step.id == step.address { step.id.clone() } else { step.address.all_pending_deletes() };
            let is_custom_leftover = step.before.as_ref().is_some_and(ResourceState::is_custom_leftover);
            let is_delete = step.operation == Operation::Delete
                || step.operation == Operation::Retain && is_custom_leftover;
            is_delete && (deploy.has_left_over(&id) || failing.contains(&step.id))
        };

        Ok(!changing_steps(plan).all(is_left_over)
            || stack.record.has_unfinished_moves()
            || stack.record.is_staged()
            || gets_other_producer(stack, plan)
            || stack.reason().leaves()
            || before(stack) != Before::Revision(revision(stack, plan)?))
    }

    /// Returns the entry for the plan of a stack, if it [needs one](Self::is_needed).
    ///
    /// # Errors
    /// Returns the errors of that function.
    pub fn for_turn(
        config: &RunConfig,
        stack: &UnplannedStack,
        plan: &Plan,
    ) -> Result<Option<(EntryKey, Self)>> {
        if !Self::is_needed(stack, plan)? {
            return Ok(None);
        }

        let task = config.deploy()?;
        let own = &stack.stack.inputs.config;
        let record = &stack.record;

        let lost = deleted_with_parent(plan.steps());
        let is_lost = |step: &Step| lost.iter().any(|(other, _)| other.id == step.id);
        let change = |step: &Step| Change {
            operation: step.operation,
            logical_id: step.address.to_string(),
            type_name: step.type_name.to_string(),
            retained: if step.operation == Operation::Retain && !is_lost(step) {
                step.identifier.clone().map(String::from)
            } else {
                None
            },
        };

        let removal = |step: &Step| {
            if !step.removes() && !step.lets_go() {
                return None;
            }
            let state = step.before.as_ref()?;
            let stays = (step.operation == Operation::Retain || step.retains()) && !is_lost(step);
            // A stack that leaves gives up what it fails to delete a second time. A rollback finds out whether that still exists.
            let may_be_abandoned = own.reason.leaves()
                && state.failed_delete().is_some()
                && holds_data(state.type_name())
                && Earlier::Retained(state).can_return();
            let removal = match state.destination() {
                Some(to) => {
                    Removal::Moved { to, state: may_outlive_stack(state).then(|| Box::new(state.clone())) }
                }
                None if stays => Removal::Retained(Box::new(state.clone())),
                None if may_be_abandoned => {
                    let mut state = state.clone();
                    state.set_failed_delete(None);
                    Removal::Retained(Box::new(state))
                }
                None => Removal::Deleted,
            };
            Some((identity_of(state), removal))
        };

        let moved = |address: &ResourceAddress| {
            let to = ResourceLocation::new(&own.stack, address);
            Some(Moved { from: record.view(address)?.arrival()?.from, to })
        };

        let is_own = |level: &&StackOfLevel| {
            task.stack(&level.key()).is_ok_and(|config| config.reason != StackReason::Follower)
        };
        let is_small = task.stacks.len() <= STACKS_PER_WAVE;
        let entry = Entry {
            execution: config.run.execution.clone(),
            claims: task.claims.clone(),
            revision: if own.reason.leaves() { None } else { Some(revision(stack, plan)?) },
            app: own.app.as_ref().map(|app| app.name.clone()),
            stage: own.stage.clone(),
            stacks: config
                .levels
                .iter()
                .flatten()
                .filter(|level| is_small && is_own(level))
                .cloned()
                .collect(),
            changes: changing_steps(plan).map(change).collect(),
            moves: record.arrived_resources().filter_map(moved).collect(),
            imported: stack
                .existing
                .keys()
                .filter(|address| record.view(address).is_none())
                .map(String::from)
                .collect(),
        };

        let settings = if own.reason.leaves() { record.deploy() } else { None };
        let settings = settings.unwrap_or_default();
        let stored = Self {
            entry,
            found: published_resources(record),
            removed: plan.steps().filter_map(removal).collect(),
            is_rolled_back: false,
            rollback_triggers: settings.rollback_triggers,
            expires_at: settings.expires_at,
        };

        let kind = if only_follows(stack) { RunKind::Follow } else { task.kind };
        Ok(Some((
            EntryKey {
                at: stack.begun_at.as_millis(),
                occasion: kind,
                before: before(stack),
                run: config.run.name.clone(),
            },
            stored,
        )))
    }
}

/// Whether a stack is no part of what its run deploys: it is a follower, or an earlier run has pruned it and failed in a delete.
fn only_follows(stack: &UnplannedStack) -> bool {
    let record = &stack.record;
    let was_pruned =
        record.deploy().is_some_and(|deploy| deploy.is_dissolving) && before(stack) == Before::Other;
    let mut states = record.resource_states().chain(record.pending_resources());
    let ends_prune = stack.reason().leaves()
        && stack.rollback_resources().is_none()
        && was_pruned
        && !record.has_unfinished_moves()
        && states.any(|(_, state)| state.failed_delete().is_some());

    stack.reason() == StackReason::Follower || ends_prune
}

/// Whether a resource with data could be found again after its stack is gone, without mistaking a later one of its name for it.
fn may_outlive_stack(state: &ResourceState) -> bool {
    holds_data(state.type_name()) && (!is_deleted(state) || has_generated_id(state))
}

/// Whether an import comes from another stack than before. It can go back there only in a run that has its consumers.
fn gets_other_producer(stack: &UnplannedStack, plan: &Plan) -> bool {
    let mut imports = stack.records().flat_map(|(_, record)| record.reads::<Import>().unwrap_or_default());
    imports.any(|import| {
        let found = plan.imports.exports.get(import.export());
        found.is_some_and(|found| found.producer.stack.as_str() != import.source_stack)
    })
}

fn changing_steps(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.steps().filter(|step| !matches!(step.operation, Operation::Check | Operation::Note))
}

fn revision(stack: &UnplannedStack, plan: &Plan) -> Result<Digest> {
    let proxy = plan.proxy.as_ref().map(|proxy| proxy.settings).unwrap_or_default();
    Ok(stack.stack.revision(proxy)?.encode().digest)
}

fn before(stack: &UnplannedStack) -> Before {
    match stack.record.deploy().and_then(|deploy| deploy.revision) {
        Some(digest) if stack.deployed.is_stored => Before::Revision(digest),
        None if stack.record.is_new() && stack.stack.inputs.config.adopted.is_none() => Before::New,
        _ => Before::Other,
    }
}

impl DeploySummary {
    /// Returns the summary of a run, unless its plan changes nothing.
    ///
    /// # Errors
    /// Returns the errors of [`StoredEntry::for_turn`].
    pub fn from_plan(plan: &RunPlan<'_>) -> Result<Option<(LogKey, Self)>> {
        let task = plan.config.deploy()?;
        let places: BTreeMap<RecordKey, &StackOfLevel> =
            plan.config.levels.iter().flatten().map(|place| (place.key(), place)).collect();
        let mut summary = Self { claims: task.claims.clone(), marks_completion: true, ..Self::default() };
        let mut at = None;
        for Deployment { stack, planned } in plan.deployments() {
            let config = &stack.stack.inputs.config;
            let Some(place) = places.get(stack.key()) else {
                continue;
            };
            if only_follows(stack) {
                continue;
            }
            let changes = StoredEntry::is_needed(stack, &planned.plan)?;
            if changes {
                at = Some(stack.begun_at);
            }
            let app = config.app.as_ref().map(|app| app.name.clone());
            if config.reason != StackReason::Dependency && summary.app.is_none() {
                summary.app.clone_from(&app);
            }
            if let Some(rollback_resources) = &config.rollback_resources {
                summary.returns_to = Some(rollback_resources.point.clone());
            }
            summary.stacks.push(LoggedStack {
                place: (*place).clone(),
                app,
                stage: config.stage.clone(),
                is_dependency: config.reason == StackReason::Dependency,
                is_new: stack.record.is_new() && config.adopted.is_none(),
                leaves: config.reason.leaves(),
                depended_on: dependencies(stack.key(), &stack.record),
                changes,
            });
        }
        let owner = owner_of(summary.app.as_deref(), &summary.claims.started_by);
        let run = plan.config.run.name.clone();
        Ok(at.map(|at| (LogKey { at, kind: task.kind, owner, run }, summary)))
    }
}
