//! Plans the delete steps of a deploy or a destroy, and decides which deletion policy applies.
//!
//! There is a step for each recorded resource that the templates no longer have, and for each *pending delete*: a resource that
//! an earlier deploy has replaced or left over, and not yet deleted. A resource is deleted before its dependencies.

use std::collections::HashSet;

use indexmap::IndexMap;
use serde_json::Value;

use super::companions;
use super::leftovers::needs_consent;
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::templates::forget::forgotten_ids;
use crate::direct_calls::deletes::supports_final_snapshot;
use crate::error::Result;
use crate::graph::reachable;
use crate::name::{LogicalId, RecordKey, ResourceType};
use crate::provider::{Subject, choose, schema_of};
use crate::resource_types::facts;
use crate::schema;
use crate::stack_plan::checks::validation::{check_single_resource_stack, location};
use crate::stack_plan::nested::ReplacedResources;
use crate::stack_plan::{Operation, Phase, Plan, Step, dependencies_first, is_wanted_in, nested, weights};
use crate::state::{Record, ResourceState};
use crate::template::{DeletionPolicy, StackTree};

/// Plans the deletes of the recorded resources that `is_wanted` rejects, and all pending deletes. Dependents go first.
pub fn deletes(
    key: &RecordKey,
    record: &Record,
    is_wanted: impl Fn(&ResourceAddress) -> bool,
) -> Result<Vec<Step>> {
    let none_retained = Retained::default();
    deletes_except(key, record, is_wanted, &none_retained)
}

/// Like [`deletes`], for what the templates do not have any more. A template can list logical ids in its `Metadata` as *forgotten*.
/// These resources leave the record, and stay in AWS.
pub(crate) fn deletes_in(tree: &StackTree<'_>, record: &Record) -> Result<Vec<Step>> {
    let listed: Vec<LogicalId> =
        tree.stacks().flat_map(|(_, stack)| forgotten_ids(&stack.template)).collect();
    let retained = Retained { listed: &listed, all: false };
    deletes_except(&tree.stack(&StackPath::ROOT)?.key, record, |id| is_wanted_in(tree, id), &retained)
}

/// Plans the destroy of a stack, which deletes everything on record except what is retained.
pub fn destroy(key: &RecordKey, record: &Record, retained: &Retained<'_>) -> Result<Plan> {
    let nothing_is_wanted = |_: &ResourceAddress| false;
    let deletes = deletes_except(key, record, nothing_is_wanted, retained)?;
    let mut warnings = super::parts::warnings(deletes.iter());
    warnings.extend(record.warnings_of_unanswered_creates());
    Ok(Plan { deletes, warnings, ..Plan::new(key) })
}

/// The resources that a run leaves in AWS, whatever their policies.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retained<'r> {
    /// The logical ids of single resources to retain. An id matches in the root stack and in every nested stack.
    pub listed: &'r [LogicalId],
    /// Whether all resources stay in AWS.
    pub all: bool,
}

impl Retained<'_> {
    fn lists(&self, address: &ResourceAddress) -> bool {
        self.listed.iter().any(|listed_id| listed_id.as_str() == address.logical_id())
    }
}

/// Like [`deletes`], but leaves the `retained` resources in AWS.
pub(crate) fn deletes_except(
    key: &RecordKey,
    record: &Record,
    is_wanted: impl Fn(&ResourceAddress) -> bool,
    retained: &Retained<'_>,
) -> Result<Vec<Step>> {
    let leaving = LeavingResources::from_record(record, is_wanted);

    // This is the order of a deploy, which the loop below reverses.
    let dependencies = leaving.dependencies(record);
    let order = dependencies_first(&dependencies)?;

    // All deletes are assumed to take equally long.
    let weights = weights(&dependencies, &order, |_| 1);

    let mut steps = Vec::new();
    for id in order.iter().rev() {
        let Some((address, state)) = leaving.by_step_id.get(id) else { continue };
        let must_stay = leaving.must_stay(address, retained);
        let policy = if must_stay { DeletionPolicy::Retain } else { policy_of(state) };

        // A pending delete has an id of its own, such as `Queue#1`. It has a destination if its resource has moved to
        // another stack.
        let is_pending_delete = id != address;
        let has_moved_away = is_pending_delete && state.destination().is_some();

        let operation = if leaving.in_use_again.contains(id) || (has_moved_away && !must_stay) {
            // The stack uses the resource again, or another stack has it now. So it only leaves the list of pending
            // deletes. A moved resource that must stay gets `Retain` below, which does not delete it either.
            Operation::Note
        } else if must_stay || !is_deleted_by_policy(state) {
            Operation::Retain
        } else {
            Operation::Delete
        };

        steps.push(Step {
            id: id.clone(),
            needs: dependents_of(id, &dependencies),
            weight: weights.get(id).copied().unwrap_or(1),
            policy: Some(policy),
            ..clean_up_step(key, address, state, operation)?
        });
    }

    companions::spare_data_of_surviving_targets(&mut steps);
    Ok(steps)
}

/// For the id of each delete step, the ids of the resources that it depends on, which are deleted after it.
type Dependencies = IndexMap<ResourceAddress, Vec<ResourceAddress>>;

/// The resources that leave the record.
struct LeavingResources {
    /// The address and the state of each resource. The id of a step differs from the address for a pending delete, because an
    /// address can have several.
    by_step_id: IndexMap<ResourceAddress, (ResourceAddress, ResourceState)>,
    /// The ids of the pending deletes whose physical resource the stack uses again (requirements P8, P11).
    in_use_again: HashSet<ResourceAddress>,
}

impl LeavingResources {
    fn from_record(record: &Record, is_wanted: impl Fn(&ResourceAddress) -> bool) -> Self {
        let mut by_step_id = IndexMap::new();
        for (address, state) in record.resource_states() {
            if !is_wanted(address) {
                by_step_id.insert(address.clone(), (address.clone(), state.clone()));
            }
        }

        let mut in_use_again = HashSet::new();
        for (number, pending) in record.pending_deletes().into_iter().enumerate() {
            let id = pending.address().pending_delete(number);
            if record.resource_states().any(|(address, state)| pending.is_in_use_by(address, state)) {
                in_use_again.insert(id.clone());
            }
            by_step_id.insert(id, (pending.address().clone(), pending.state));
        }
        Self { by_step_id, in_use_again }
    }

    /// Whether a resource stays in AWS, whatever its own policy says.
    fn must_stay(&self, address: &ResourceAddress, retained: &Retained<'_>) -> bool {
        if retained.all || retained.lists(address) {
            return true;
        }

        // If a nested stack is retained, by `retained` or by its policy, so are all resources in it.
        for stack in address.ancestors() {
            let Some((_, stack_state)) = self.by_step_id.get(&stack) else { continue };
            if retained.lists(&stack) || !is_deleted_by_policy(stack_state) {
                return true;
            }
        }
        false
    }

    /// Returns the dependencies that decide the order of the deletes.
    fn dependencies(&self, record: &Record) -> Dependencies {
        let mut dependencies =
            nested::steps_waiting_for_deletes(record, &self.by_step_id, ReplacedResources::Included);

        // The old resource of a replacement has the dependencies of an earlier template, which may point the other way
        // round. Ignoring the dependencies on such resources may break the cycle.
        let has_cycle = dependencies_first(&dependencies).is_err();
        if has_cycle {
            dependencies =
                nested::steps_waiting_for_deletes(record, &self.by_step_id, ReplacedResources::LeftOut);
        }

        // After an unfinished deploy, the current resources too may have the dependencies of different templates.
        if has_cycle && dependencies_first(&dependencies).is_err() {
            dependencies = without_cycles(&dependencies);
        }

        self.put_custom_leftovers_last(&mut dependencies);
        dependencies
    }

    /// Adds dependencies so that leftover custom resources, whose delete has failed before, are deleted after all other
    /// custom resources.
    ///
    /// For example, a leftover and a newer custom resource manage the same object in AWS. If the leftover went first,
    /// its handler could delete the object, and the delete of the newer resource would then fail forever.
    fn put_custom_leftovers_last(&self, dependencies: &mut Dependencies) {
        let mut leftovers = Vec::new();
        let mut other_custom_resources = Vec::new();
        for (id, (_, state)) in &self.by_step_id {
            if !schema::is_custom(state.type_name()) {
                continue;
            }
            // A custom resource needs consent as soon as its delete has failed, so this test finds the leftovers.
            if needs_consent(state) {
                leftovers.push(id);
            } else {
                other_custom_resources.push(id);
            }
        }

        for leftover in leftovers {
            // The dependencies of the leftover are deleted after it. It cannot wait for them as well, because that
            // would be a cycle.
            let needed_by_leftover =
                reachable([leftover.clone()], |id| dependencies.get(id).cloned().unwrap_or_default());

            for &other in &other_custom_resources {
                if !needed_by_leftover.contains(other) {
                    dependencies.entry(other.clone()).or_default().push(leftover.clone());
                }
            }
        }
    }
}

/// Leaves out each dependency that would close a cycle, because the deletes in a cycle would wait for each other forever.
fn without_cycles(dependencies: &Dependencies) -> Dependencies {
    // A nested stack leaves the record only after its resources, so these dependencies are kept in any case.
    let mut kept: Dependencies =
        dependencies.keys().map(|id| (id.clone(), id.ancestors().collect())).collect();

    for (id, deleted_later) in dependencies {
        for dependency in deleted_later {
            let behind_dependency =
                reachable([dependency.clone()], |other| kept.get(other).cloned().unwrap_or_default());
            if !behind_dependency.contains(id) {
                kept.entry(id.clone()).or_default().push(dependency.clone());
            }
        }
    }
    kept
}

/// Returns the ids of the deletes that have to go before the one with `id`.
fn dependents_of(id: &ResourceAddress, dependencies: &Dependencies) -> Vec<ResourceAddress> {
    let dependents = dependencies.iter().filter(|(_, deleted_later)| deleted_later.contains(id));
    dependents.map(|(dependent, _)| dependent.clone()).collect()
}

/// Checks that cdkd can handle a resource that leaves the record, and returns its step, still without a place in the order.
fn clean_up_step(
    key: &RecordKey,
    address: &ResourceAddress,
    state: &ResourceState,
    operation: Operation,
) -> Result<Step> {
    let type_name = state.type_name();

    // A delete has no desired properties.
    let properties = &Value::Null;
    schema_of(type_name)
        .and_then(|_| check_single_resource_stack(key, address, state, operation, properties))
        .map_err(|error| error.location(&location(key, address)))?;
    let provisioner = choose(Subject::Planned { type_name, properties, state: Some(state) });

    let stack = address.stack().record_key(key).stack.to_string();
    Ok(Step {
        phase: Phase::CleanUp,
        identifier: Some(state.id().to_owned()),
        before: Some(state.clone()),
        ..Step::new(stack, address.clone(), type_name.to_owned(), operation, provisioner)
    })
}

/// Returns the deletion policy that applies: `declared_policy`, or else CloudFormation's default for the type
/// (requirement P12).
pub(crate) fn deletion_policy(
    declared_policy: Option<DeletionPolicy>,
    type_name: &ResourceType,
    properties: &Value,
) -> DeletionPolicy {
    let policy = declared_policy.unwrap_or_else(|| default_policy(type_name, properties));
    if policy == DeletionPolicy::Snapshot && cannot_have_snapshot(type_name, properties) {
        return DeletionPolicy::Delete;
    }
    policy
}

fn default_policy(type_name: &ResourceType, properties: &Value) -> DeletionPolicy {
    match schema::default_deletion_policy(type_name, properties) {
        schema::DefaultDeletion::Snapshot => DeletionPolicy::Snapshot,
        schema::DefaultDeletion::Delete => DeletionPolicy::Delete,
    }
}

/// Whether a property rules out a final snapshot, as the source database of a read replica does.
fn cannot_have_snapshot(type_name: &ResourceType, properties: &Value) -> bool {
    let mut names = facts(type_name).delete.no_snapshot_with.iter();
    names.any(|name| properties.get(name).is_some_and(|value| !value.is_null()))
}

/// Returns the deletion policy that applies to a resource state.
pub(crate) fn policy_of(state: &ResourceState) -> DeletionPolicy {
    if state.is_unfinished() && state.deletion_policy() == Some(DeletionPolicy::RetainExceptOnCreate) {
        // The create of the resource has not ended, and this policy retains only a resource whose create has succeeded.
        return DeletionPolicy::Delete;
    }
    deletion_policy(state.deletion_policy(), state.type_name(), state.properties())
}

/// Whether a policy deletes a resource of this type. The data may stay in a final snapshot (requirement P12).
pub(crate) fn is_deleting(policy: DeletionPolicy, type_name: &ResourceType) -> bool {
    match policy {
        DeletionPolicy::Delete => true,
        // If cdkd cannot take the final snapshot, the resource is retained.
        DeletionPolicy::Snapshot => supports_final_snapshot(type_name),
        _ => false,
    }
}

/// Whether the policy of a resource state deletes its resource.
pub(crate) fn is_deleted_by_policy(state: &ResourceState) -> bool {
    is_deleting(policy_of(state), state.type_name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tree::NESTED;

    #[test]
    fn a_cycle_on_record_does_not_make_deletes_wait_for_each_other() {
        let key = RecordKey::parse("Web", "us-east-1").unwrap();
        let mut record = Record::new(&key);
        let queue = "AWS::SQS::Queue";
        for (address, type_name, needs) in [
            ("Base", queue, ""),
            ("Queue", queue, "Child Base"),
            ("Child", NESTED, "Queue"),
            ("Child~Queue", queue, ""),
        ] {
            let mut state = ResourceState::new(type_name, address);
            state.set_dependencies(&needs.split_whitespace().map(Into::into).collect::<Vec<_>>());
            record.put_resource(&address.into(), state);
        }

        let plan = destroy(&key, &record, &Retained::default()).unwrap();
        let needs: Dependencies =
            plan.deletes.iter().map(|step| (step.id.clone(), step.needs.clone())).collect();
        let order = dependencies_first(&needs).unwrap();
        let position = |id: &str| order.iter().position(|other| other == id).unwrap();
        assert!(position("Child~Queue") < position("Child"));
        assert!(position("Queue") < position("Base"));
    }
}
