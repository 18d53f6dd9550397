//! Keeps the resources that a *leftover* of another stack still uses. A leftover is a resource that an earlier run
//! failed to delete.
//!
//! For example, AWS has refused to delete a database of the stack `Data`, and the database uses a subnet that it has
//! imported from `Network`. If this run does not delete the database either, the database *holds* the subnet. Planning
//! marks the subnet in `Network`. That stack can then be deployed, but does not delete the subnet.
//!
//! Resources are identified across stacks by their *fingerprints*.

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::references::holds;
use crate::run::stack::UnplannedStack;
use crate::stack_plan::fingerprints;
use crate::stack_plan::removal::leftovers::needs_consent;
use crate::state::tree::with_dependencies_and_ancestors;

/// Tells the stacks which of their resources are held by leftovers that the run does not delete.
/// `mark_allowed_leftovers` must have run first, because it decides which leftovers may be deleted.
pub fn mark_held_by_leftovers(stacks: &mut [UnplannedStack]) {
    let held: BTreeSet<String> = stacks.iter().flat_map(held_by_leftovers_of).collect();
    if held.is_empty() {
        return;
    }

    for stack in stacks {
        let stack_fingerprints = fingerprints(&stack.record);
        stack.held_by_leftovers =
            stack_fingerprints.filter(|fingerprint| held.contains(fingerprint)).collect();
    }
}

/// Returns the fingerprints of the resources of other stacks that the remaining leftovers of `stack` hold.
fn held_by_leftovers_of(stack: &UnplannedStack) -> Vec<String> {
    // A stack that is removed keeps no leftovers: it tries each delete once more, and abandons what still fails.
    if stack.reason().leaves() {
        return Vec::new();
    }

    let leftovers = remaining_leftovers(stack);
    if leftovers.is_empty() {
        return Vec::new();
    }
    let leftovers_and_dependencies = with_dependencies_and_ancestors(&stack.record, leftovers);

    let mut held = Vec::new();
    for (path, record) in stack.records() {
        // A user is the logical id of a resource in this stack or nested stack. The detached (empty) address stands
        // for leftovers elsewhere in the tree of nested stacks.
        let is_leftover_or_dependency = |user: &String| {
            user == ResourceAddress::detached().as_str()
                || leftovers_and_dependencies.contains(&path.join(user))
        };

        // For each imported value, the record lists the fingerprints of the `resources` behind it, and the `users` of
        // the value. If the users are unknown (`None`), a leftover may be among them, so the value counts as held.
        for value in holds::on_record(record).into_values().flatten() {
            let is_held = value.users.is_none_or(|users| users.iter().any(is_leftover_or_dependency));
            if is_held {
                held.extend(value.resources.into_keys());
            }
        }
    }
    held
}

/// Returns the leftovers that the run does not delete, together with their direct dependencies. The delete of such a
/// leftover could lose data, and `--allow-data-loss` does not name it.
///
/// The dependencies are added here because `with_dependencies_and_ancestors` does not see those of a pending delete.
fn remaining_leftovers(stack: &UnplannedStack) -> Vec<ResourceAddress> {
    let mut leftovers = Vec::new();
    for (address, state) in stack.record.resource_states().chain(stack.record.pending_resources()) {
        let lacks_consent = needs_consent(state) && !stack.allowed_leftovers.contains(address);
        // As in CloudFormation, a custom resource whose delete has failed protects neither its dependencies nor its
        // imports.
        if lacks_consent && !state.is_custom_leftover() {
            leftovers.extend(state.depends_on().cloned());
            leftovers.push(address.clone());
        }
    }
    leftovers
}
