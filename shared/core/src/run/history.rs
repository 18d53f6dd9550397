//! Decides what a run writes into the [history](crate::revision::history) of each stack, and into the [log](crate::revision::log) of
//! deploys. A later [rollback](super::rollback) reads both.
//!
//! The history has one entry ([`StoredEntry`]) for each run that changed a stack. The log has one [`DeploySummary`]
//! for each run, with all its stacks. A *revision* is the templates and settings of a deploy.

use std::collections::{BTreeMap, BTreeSet};

use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::error::Result;
use crate::name::RecordKey;
use crate::resource_types::holds_data;
use crate::revision::history::{Before, EntryKey, RunKind};
use crate::revision::log::{LogKey, owner_of};
use crate::run::StackReason;
use crate::run::documents::config::{DeployTask, RunConfig, StackOfLevel};
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack, order_only_dependencies};
use crate::run::documents::history::{Change, Entry, Moved, Removal, StoredEntry};
use crate::run::plan::{Deployment, RunPlan};
use crate::run::queue::waves::STACKS_PER_WAVE;
use crate::run::stack::UnplannedStack;
use crate::stack_plan::ownership::has_generated_id;
use crate::stack_plan::removal::leftovers::stuck;
use crate::stack_plan::rollback::resources::{Earlier, identity_of, published_resources};
use crate::stack_plan::{Operation, Plan, Step, deleted_with_parent, is_deleted_by_policy};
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

/// The facts that decide whether the resource of a step stays in AWS, besides the step itself.
#[derive(Clone, Copy)]
struct StepContext {
    /// Whether AWS deletes the resource together with its parent, even if the step retains it. For example, Lambda
    /// deletes a retained version with its function.
    is_deleted_with_parent: bool,
    /// Whether the stack is gone after the run.
    stack_leaves: bool,
}

/// Describes a step for the history.
fn describe_change(step: &Step, context: StepContext) -> Change {
    let is_retained = step.operation == Operation::Retain && !context.is_deleted_with_parent;
    Change {
        operation: step.operation,
        logical_id: step.address.to_string(),
        type_name: step.type_name.to_string(),
        retained: if is_retained { step.identifier.clone().map(String::from) } else { None },
    }
}

/// Returns the identity of the resource that a step takes out of the stack, if any, and what becomes of that resource.
fn describe_removal(step: &Step, context: StepContext) -> Option<(String, Removal)> {
    if !step.may_remove_resource() && !step.has_moved_away() {
        return None;
    }

    let state = step.before.as_ref()?;
    // Unlike in `describe_change`, a replacement counts too if its policy retains the old resource. A rollback looks
    // here for the state of each resource that it may reuse.
    let is_retained = step.operation == Operation::Retain || step.retains();

    // `destination` is set if the resource has moved to another stack.
    let removal = if let Some(to) = state.destination() {
        // The new stack may be destroyed later, and may leave the resource in AWS. A rollback then needs its state.
        let kept_state = may_outlive_stack(state).then(|| Box::new(state.clone()));
        Removal::Moved { to, state: kept_state }
    } else if is_retained && !context.is_deleted_with_parent {
        Removal::Retained(Box::new(state.clone()))
    } else if context.stack_leaves && may_be_abandoned_with_data(state) {
        let mut state = state.clone();
        state.set_failed_delete(None);
        Removal::Retained(Box::new(state))
    } else {
        Removal::Deleted
    };
    Some((identity_of(state), removal))
}

/// Whether a resource with data may stay in AWS although its stack leaves the app. For example, the delete of a bucket
/// has failed once, and the pruned stack abandons the bucket if the delete fails again.
///
/// The entry is written before that second try. So it lists the bucket as retained, and a rollback checks whether the
/// bucket still exists.
fn may_be_abandoned_with_data(state: &ResourceState) -> bool {
    state.failed_delete().is_some() && holds_data(state.type_name()) && Earlier::Retained(state).can_return()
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

/// Whether a resource has data, and can be recognized in AWS after its stack is gone. That is so if its deletion policy
/// retains it, or if its id was generated. Otherwise, a table with the fixed name `orders` may have been deleted, and
/// the `orders` in AWS may be a later table.
fn may_outlive_stack(state: &ResourceState) -> bool {
    holds_data(state.type_name()) && (!is_deleted_by_policy(state) || has_generated_id(state))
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
    let proxy = plan.proxy.as_ref().map(|proxy| proxy.settings).unwrap_or_default();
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

impl DeploySummary {
    /// Returns the summary of a run, or `None` if no stack needs a history entry. Stacks that are in the run only
    /// incidentally, such as followers, do not count and are not listed.
    ///
    /// # Errors
    /// Returns the errors of [`StoredEntry::for_stack_plan`].
    pub fn from_plan(plan: &RunPlan<'_>) -> Result<Option<(LogKey, Self)>> {
        let task = plan.config.deploy()?;
        let places: BTreeMap<RecordKey, &StackOfLevel> =
            plan.config.levels.iter().flatten().map(|place| (place.key(), place)).collect();
        let mut summary = Self { claims: task.claims.clone(), marks_completion: true, ..Self::default() };
        // This is the time of the run in the log. It stays `None` if no stack changes.
        let mut changed_at = None;
        for Deployment { stack, planned } in plan.deployments() {
            let config = &stack.stack.inputs.config;
            let Some(place) = places.get(stack.key()) else {
                continue;
            };

            if is_incidental(stack) {
                continue;
            }

            let is_changed = StoredEntry::is_needed(stack, &planned.plan)?;
            if is_changed {
                changed_at = Some(stack.begun_at);
            }

            let app = config.app.as_ref().map(|app| app.name.clone());
            // The app of the run is that of its first stack that has one, and is not a mere dependency.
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
                depended_on: order_only_dependencies(stack.key(), &stack.record),
                changes: is_changed,
            });
        }

        let Some(at) = changed_at else { return Ok(None) };
        let owner = owner_of(summary.app.as_deref(), &summary.claims.started_by);
        let run = plan.config.run.name.clone();
        Ok(Some((LogKey { at, kind: task.kind, owner, run }, summary)))
    }
}
