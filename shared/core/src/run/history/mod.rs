//! Decides what a run writes into the [history](crate::revision::history) of each stack, and into the [log](crate::revision::log) of
//! deploys. A later [rollback](super::rollback) reads both.
//!
//! The history has one entry ([`StoredEntry`]) for each run that changed a stack. The log has one
//! [`DeploySummary`](crate::run::documents::deploy_summary::DeploySummary)
//! for each run, with all its stacks. A *revision* is the templates and settings of a deploy.
//!
//! Start with [`StoredEntry::for_stack_plan`]. The parts are:
//!
//! - `changes` describes the steps of a plan for an entry.
//! - `deploy_summary` builds the summary of a run.

mod changes;
mod deploy_summary;

use std::collections::BTreeSet;

use self::changes::{StepContext, describe_change, describe_removal};
use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::error::Result;
use crate::revision::history::{Before, EntryKey, RunKind};
use crate::run::StackReason;
use crate::run::documents::config::{DeployTask, RunConfig, StackOfLevel};
use crate::run::documents::history::{Entry, Moved, StoredEntry};
use crate::run::queue::waves::STACKS_PER_WAVE;
use crate::run::stack::UnplannedStack;
use crate::stack_plan::removal::leftovers::stuck;
use crate::stack_plan::rollback::resources::published_resources;
use crate::stack_plan::{Operation, Plan, Step, deleted_with_parent};
use crate::state::{Deploy, Import, Record, ResourceLocation, ResourceState};

impl StoredEntry {
    /// Whether a plan needs a history entry. It does if it:
    ///
    /// - changes resources or the revision of the stack,
    /// - takes an import from another producer than before,
    /// - removes the stack, or
    /// - finishes the moves or the staged deploy of an earlier run.
    ///
    /// A plan that only retries failed deletes needs no entry, because the entry of the earlier deploy has these
    /// deletes. If the retry had an entry of its own, a rollback would undo only the retry, and not that deploy.
    ///
    /// # Errors
    /// Returns the errors of [`BoundStack::revision`](crate::run::stack::BoundStack::revision).
    pub fn is_needed(stack: &UnplannedStack, plan: &Plan) -> Result<bool> {
        if has_new_changes(&stack.record, plan) || gets_other_producer(stack, plan) {
            return Ok(true);
        }

        // A *staged* deploy has not finished monitoring its alarms.
        let finishes_earlier_work = stack.record.has_unfinished_moves() || stack.record.is_staged();
        let is_stack_removed = stack.reason().leaves();
        if finishes_earlier_work || is_stack_removed {
            return Ok(true);
        }

        let new_revision = revision_to_deploy(stack, plan)?;
        Ok(stack_before_run(stack) != Before::Revision(new_revision))
    }

    /// Returns the history entry for the plan of a stack with its key, or `None` if the plan
    /// [needs no entry](Self::is_needed).
    ///
    /// # Errors
    /// Returns the errors of `is_needed`, and fails if the run is no deploy.
    pub fn for_stack_plan(
        config: &RunConfig,
        stack: &UnplannedStack,
        plan: &Plan,
    ) -> Result<Option<(EntryKey, Self)>> {
        if !Self::is_needed(stack, plan)? {
            return Ok(None);
        }

        let task = config.deploy()?;
        let stack_config = &stack.stack.inputs.config;
        let record = &stack.record;
        let stack_leaves = stack_config.reason.leaves();

        let cascaded_deletes = deleted_with_parent(plan.steps());
        let context_of_step = |step: &Step| StepContext {
            is_deleted_with_parent: cascaded_deletes.iter().any(|(child, _parent)| child.id == step.id),
            stack_leaves,
        };

        let entry = Entry {
            execution: config.run.execution.clone(),
            claims: task.claims.clone(),
            revision: if stack_leaves { None } else { Some(revision_to_deploy(stack, plan)?) },
            app: stack_config.app.as_ref().map(|app| app.name.clone()),
            stage: stack_config.stage.clone(),
            stacks: stacks_to_list(config, task),
            changes: changing_steps(plan).map(|step| describe_change(step, context_of_step(step))).collect(),
            moves: record.arrived_resources().filter_map(|address| describe_move(stack, address)).collect(),
            imported: newly_imported(stack),
        };

        // The record of a removed stack is deleted. So the entry keeps its alarms and its expiry, for a rollback that
        // brings it back.
        let leaving_deploy =
            if stack_leaves { record.deploy().unwrap_or_default() } else { Deploy::default() };
        let stored = Self {
            entry,
            found: published_resources(record),
            removed: plan.steps().filter_map(|step| describe_removal(step, context_of_step(step))).collect(),
            is_rolled_back: false,
            rollback_triggers: leaving_deploy.rollback_triggers,
            expires_at: leaving_deploy.expires_at,
            found_commit: record.deploy().and_then(|deploy| deploy.commit),
        };

        // The retry of a failed prune is stored as `Follow` too, so that it does not count as a deploy either.
        let kind = if is_incidental(stack) { RunKind::Follow } else { task.kind };
        let key = EntryKey {
            at: stack.begun_at.as_millis(),
            occasion: kind,
            before: stack_before_run(stack),
            run: config.run.name.clone(),
        };
        Ok(Some((key, stored)))
    }
}

/// Whether a plan changes resources, apart from retrying the deletes that an earlier deploy left over.
fn has_new_changes(record: &Record, plan: &Plan) -> bool {
    let last_deploy = record.deploy().unwrap_or_default();
    let stuck_deletes = stuck(&plan.deletes);
    changing_steps(plan).any(|step| !is_retried_delete(step, &last_deploy, &stuck_deletes))
}

/// Whether a step only retries a delete of an earlier deploy. `stuck_deletes` are the deletes that have failed before, and those that
/// wait for them.
fn is_retried_delete(step: &Step, last_deploy: &Deploy, stuck_deletes: &BTreeSet<ResourceAddress>) -> bool {
    let is_delete = match step.operation {
        Operation::Delete => true,
        // If the handler of a custom resource has refused the delete, a later step may retain that resource instead.
        // Such a step also finishes the earlier delete.
        Operation::Retain => step.before.as_ref().is_some_and(ResourceState::is_custom_leftover),
        _ => false,
    };
    if !is_delete {
        return false;
    }

    // The record lists what its deploy has yet to delete. A removed resource is listed by its address. All old
    // resources from replacements of `Queue` share the one entry `Queue#`.
    let listed_address =
        if step.is_pending_delete() { step.address.all_pending_deletes() } else { step.id.clone() };
    last_deploy.has_left_over(&listed_address) || stuck_deletes.contains(&step.id)
}

/// Returns the stacks of the run that an entry lists: none for a large run, and otherwise all but the followers.
/// `DeploySummary::from_entry` falls back on this list if the log has no summary of the run.
fn stacks_to_list(config: &RunConfig, task: &DeployTask) -> Vec<StackOfLevel> {
    if task.stacks.len() > STACKS_PER_WAVE {
        return Vec::new();
    }

    let mut stacks = Vec::new();
    for place in config.levels.iter().flatten() {
        if task.stack(&place.key()).is_ok_and(|stack_config| stack_config.reason != StackReason::Follower) {
            stacks.push(place.clone());
        }
    }
    stacks
}

/// Returns the addresses of the resources that exist in AWS, and become part of the stack in this run.
fn newly_imported(stack: &UnplannedStack) -> Vec<String> {
    stack.existing.keys().filter(|address| stack.record.view(address).is_none()).map(String::from).collect()
}

/// Describes the move that has brought a resource to `address`, if there was one.
fn describe_move(stack: &UnplannedStack, address: &ResourceAddress) -> Option<Moved> {
    let from = stack.record.view(address)?.arrival()?.from;
    let to = ResourceLocation::new(&stack.stack.inputs.config.stack, address);
    Some(Moved { from, to })
}

/// Whether a stack is in the run only incidentally. Either it is a follower, which is redeployed only to get new
/// values, or an earlier run has pruned it, and this run only retries a failed delete.
fn is_incidental(stack: &UnplannedStack) -> bool {
    stack.reason() == StackReason::Follower || retries_failed_prune(stack)
}

/// Whether the run only retries a delete that failed when an earlier run pruned the stack.
fn retries_failed_prune(stack: &UnplannedStack) -> bool {
    let is_rollback = stack.rollback_resources().is_some();
    if !stack.reason().leaves() || is_rollback {
        return false;
    }

    let record = &stack.record;
    // `is_dissolving` says that a run has already deployed the stack with an empty template, in order to remove it.
    // `Before::Other` says that the stack still exists, but has no stored revision.
    let was_pruned = record.deploy().is_some_and(|deploy| deploy.is_dissolving)
        && stack_before_run(stack) == Before::Other;
    if !was_pruned || record.has_unfinished_moves() {
        return false;
    }

    let mut states = record.resource_states().chain(record.pending_resources());
    states.any(|(_, state)| state.failed_delete().is_some())
}

/// Whether an import now comes from another stack. For example, an export moves from `Old` to `New`, and keeps its
/// value. Nothing else changes in its consumer. But the export can move back only in a run that includes the consumer,
/// so the consumer needs a history entry.
fn gets_other_producer(stack: &UnplannedStack, plan: &Plan) -> bool {
    for (_, record) in stack.records() {
        for import in record.reads::<Import>().unwrap_or_default() {
            if let Some(export) = plan.imports.exports.get(import.export())
                && export.producer.stack.as_str() != import.source_stack
            {
                return true;
            }
        }
    }
    false
}

/// Returns the steps that are known to change a resource. A `Check` changes its resource only if something that it
/// refers to changes, and a `Note` changes only the dependencies or policies in the record.
fn changing_steps(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.steps().filter(|step| !matches!(step.operation, Operation::Check | Operation::Note))
}

/// Returns the digest of the revision that the run deploys.
fn revision_to_deploy(stack: &UnplannedStack, plan: &Plan) -> Result<Digest> {
    let proxy = plan.proxy.as_ref().map_or_default(|proxy| proxy.settings);
    Ok(stack.stack.revision(proxy)?.encode().digest)
}

/// Returns what the stack was before the run:
///
/// - `Revision` if it had a stored revision, which a rollback can deploy again.
/// - `New` if it did not exist.
/// - `Other` if it existed without a stored revision, as a stack does that is being adopted.
fn stack_before_run(stack: &UnplannedStack) -> Before {
    match stack.record.deploy().and_then(|deploy| deploy.revision) {
        Some(digest) if stack.deployed.is_stored => Before::Revision(digest),
        None if stack.record.is_new() && stack.stack.inputs.config.adopted.is_none() => Before::New,
        _ => Before::Other,
    }
}
