//! Plans the delete steps of a deploy or a destroy, and decides which deletion policy applies.
//!
//! There is a step for each recorded resource that the templates no longer have, and for each *pending delete*: a resource that
//! an earlier deploy has replaced or left over, and not yet deleted. A resource is deleted before its dependencies.

use std::collections::HashSet;

use indexmap::IndexMap;
use serde_json::Value;

use super::companions;
use super::leftovers::needs_consent;
use super::losses::has_data_volume;
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::templates::forget::forgotten;
use crate::direct_calls::deletes::takes_snapshot;
use crate::error::Result;
use crate::graph::reachable;
use crate::name::{LogicalId, RecordKey, ResourceType};
use crate::provider::{Subject, choose, schema_of};
use crate::resource_types::facts;
use crate::schema;
use crate::stack_plan::checks::validation::{check_missing_stack, location};
use crate::stack_plan::nested::ReplacedResources;
use crate::stack_plan::{Operation, Phase, Plan, Step, dependencies_first, is_wanted_in, nested, weights};
use crate::state::{Record, ResourceState};
use crate::template::{DeletionPolicy, StackTree};

/// Plans the deletes of resource states that are not `is_wanted` any more, and all pending deletes. Dependents go first.
pub fn deletes(
    key: &RecordKey,
    record: &Record,
    is_wanted: impl Fn(&ResourceAddress) -> bool,
) -> Result<Vec<Step>> {
    deletes_except(key, record, is_wanted, &Retained::default())
}

/// Like [`deletes`], for what the templates do not have any more. A template can list logical ids in its `Metadata` as *forgotten*.
/// These resources leave the record, and stay in AWS.
pub(crate) fn deletes_in(tree: &StackTree<'_>, record: &Record) -> Result<Vec<Step>> {
    let listed: Vec<LogicalId> = tree.stacks().flat_map(|(_, stack)| forgotten(&stack.template)).collect();
    let retained = Retained { listed: &listed, all: false };
    deletes_except(&tree.stack(&StackPath::ROOT)?.key, record, |id| is_wanted_in(tree, id), &retained)
}

/// Plans the destroy of a stack, which deletes everything on record except what is retained.
pub fn destroy(key: &RecordKey, record: &Record, retained: &Retained<'_>) -> Result<Plan> {
    let deletes = deletes_except(key, record, |_| false, retained)?;
    let mut warnings = super::parts::warnings(deletes.iter());
    warnings.extend(record.warnings_of_unanswered_creates());
    Ok(Plan { deletes, warnings, ..Plan::new(key) })
}

/// The resources that a run leaves in AWS, whatever their policies.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retained<'r> {
    /// The logical ids of some of them. They may be in nested stacks.
    pub listed: &'r [LogicalId],
    /// Whether all resources stay in AWS.
    pub all: bool,
}

/// Like [`deletes`], but leaves the `retained` resources in AWS.
pub(crate) fn deletes_except(
    key: &RecordKey,
    record: &Record,
    is_wanted: impl Fn(&ResourceAddress) -> bool,
    retained: &Retained<'_>,
) -> Result<Vec<Step>> {
    // The key is the id of a step. It differs from the address for a pending delete, because an address can have several.
    let mut leaving: IndexMap<ResourceAddress, (ResourceAddress, ResourceState)> = IndexMap::new();
    for (address, state) in record.resource_states() {
        if !is_wanted(address) {
            leaving.insert(address.clone(), (address.clone(), state.clone()));
        }
    }

    let mut in_use_again = HashSet::new();
    for (number, pending) in record.pending_deletes().into_iter().enumerate() {
        let id = pending.address().pending_delete(number);

        // If a resource state has the physical resource again, it is in use (requirements P8, P11).
        if record.resource_states().any(|(address, state)| pending.is_held_by(address, state)) {
            in_use_again.insert(id.clone());
        }
        leaving.insert(id, (pending.address().clone(), pending.state));
    }

    // If a nested stack is retained, by `retained` or by its policy, so are all resources in it.
    let is_listed = |address: &ResourceAddress| {
        retained.listed.iter().any(|listed_id| listed_id.as_str() == address.logical_id())
    };
    let is_retained_stack = |stack: ResourceAddress| {
        leaving.get(&stack).is_some_and(|(_, state)| is_listed(&stack) || !is_deleted(state))
    };
    let is_kept = |address: &ResourceAddress| {
        retained.all || is_listed(address) || address.ancestors().any(is_retained_stack)
    };

    // For each resource, `needs` has those that are deleted after it, as in the dependency graph of a deploy. The order is
    // reversed below.
    //
    // The recorded dependencies may form a cycle. Then the old resources of replacements are left out of the order. If there is
    // still a cycle, the resources are deleted in the reverse order of the record.
    let mut needs = nested::before_delete(record, &leaving, ReplacedResources::Included);
    if dependencies_first(&needs).is_err() {
        needs = nested::before_delete(record, &leaving, ReplacedResources::LeftOut);
    }
    put_custom_leftovers_last(&mut needs, &leaving);
    let order = dependencies_first(&needs).unwrap_or_else(|_| needs.keys().cloned().collect());

    // All deletes are assumed to take equally long.
    let weights = weights(&needs, &order, |_| 1);

    let mut steps = Vec::new();
    for id in order.iter().rev() {
        let Some((address, state)) = leaving.get(id) else { continue };
        let is_retained = is_kept(address);
        let policy = if is_retained { DeletionPolicy::Retain } else { policy_of(state) };

        // A resource that has moved to another stack, or is in use again, only leaves the list of pending deletes.
        let has_moved_away = id != address && state.destination().is_some();
        let operation = if in_use_again.contains(id) || has_moved_away && !is_retained {
            Operation::Note
        } else if is_retained || !is_deleted(state) {
            Operation::Retain
        } else {
            Operation::Delete
        };

        let type_name = state.type_name();

        // A delete has no desired properties.
        let properties = &Value::Null;
        schema_of(type_name)
            .and_then(|_| check_missing_stack(key, address, state, operation, properties))
            .map_err(|error| error.location(&location(key, address)))?;
        let provisioner = choose(Subject::Planned { type_name, properties, state: Some(state) });

        let dependents = needs.iter().filter(|(_, deleted_later)| deleted_later.contains(id));
        let stack = address.stack().record_key(key).stack.to_string();
        steps.push(Step {
            id: id.clone(),
            phase: Phase::CleanUp,
            identifier: Some(state.id().to_owned()),
            before: Some(state.clone()),
            has_data_volume: has_data_volume(state, record),
            // Dependents go first.
            needs: dependents.map(|(other, _)| other.clone()).collect(),
            weight: weights.get(id).copied().unwrap_or(1),
            policy: Some(policy),
            ..Step::new(stack, address.clone(), state.type_name().to_owned(), operation, provisioner)
        });
    }

    companions::spare_what_stays(&mut steps);
    Ok(steps)
}

/// Deletes the custom resources whose delete has failed before (leftovers) after the other custom resources. The handler of a
/// leftover may delete something that another custom resource has created since, and the delete of that other resource would then
/// fail forever.
fn put_custom_leftovers_last(
    needs: &mut IndexMap<ResourceAddress, Vec<ResourceAddress>>,
    leaving: &IndexMap<ResourceAddress, (ResourceAddress, ResourceState)>,
) {
    let custom_resources = leaving.iter().filter(|(_, (_, state))| schema::is_custom(state.type_name()));
    let (leftovers, other_custom_resources): (Vec<_>, Vec<_>) =
        custom_resources.partition(|(_, (_, state))| needs_consent(state));

    for (leftover, _) in leftovers {
        let dependencies = reachable([leftover.clone()], |id| needs.get(id).cloned().unwrap_or_default());

        for (other, _) in other_custom_resources.iter().filter(|(other, _)| !dependencies.contains(*other)) {
            needs.entry((*other).clone()).or_default().push(leftover.clone());
        }
    }
}

/// Returns the deletion policy that applies: `declared_policy`, or else CloudFormation's default for the type
/// (requirement P12).
pub(crate) fn deletion_policy(
    declared_policy: Option<DeletionPolicy>,
    type_name: &ResourceType,
    properties: &Value,
) -> DeletionPolicy {
    let default = || match schema::default_deletion_policy(type_name, properties) {
        schema::DefaultDeletion::Snapshot => DeletionPolicy::Snapshot,
        schema::DefaultDeletion::Delete => DeletionPolicy::Delete,
    };
    let policy = declared_policy.unwrap_or_else(default);

    // With certain properties, such as the source of a read replica, a resource has no final snapshot.
    let cannot_have_snapshot = facts(type_name)
        .delete
        .no_snapshot_with
        .iter()
        .any(|name| properties.get(name).is_some_and(|source| !source.is_null()));
    if policy == DeletionPolicy::Snapshot && cannot_have_snapshot { DeletionPolicy::Delete } else { policy }
}

/// Returns the deletion policy that applies to a resource state.
pub(crate) fn policy_of(state: &ResourceState) -> DeletionPolicy {
    if state.is_unfinished() && state.deletion_policy() == Some(DeletionPolicy::RetainExceptOnCreate) {
        // The deploy that creates the resource has failed.
        return DeletionPolicy::Delete;
    }
    deletion_policy(state.deletion_policy(), state.type_name(), state.properties())
}

/// Whether a policy deletes a resource of this type. The data may stay in a last snapshot (requirement P12).
pub(crate) fn is_deleting(policy: DeletionPolicy, type_name: &ResourceType) -> bool {
    policy == DeletionPolicy::Delete || policy == DeletionPolicy::Snapshot && takes_snapshot(type_name)
}

/// Whether the policy of a resource state deletes its resource.
pub(crate) fn is_deleted(state: &ResourceState) -> bool {
    is_deleting(policy_of(state), state.type_name())
}
