//! Keeps the resources that a *leftover* of another stack still uses. A leftover is a resource that an earlier run
//! failed to delete.
//!
//! If the run does not delete a leftover, the leftover keeps the values that it has imported: it *holds* the
//! resources behind them. Planning marks these resources in their own stacks, which can then be deployed, but do not
//! delete them. Resources are identified across stacks by their *fingerprints*.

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
        // The detached address stands for leftovers elsewhere in the tree of nested stacks.
        let is_leftover = |user: &String| {
            user == ResourceAddress::detached().as_str()
                || leftovers_and_dependencies.contains(&path.join(user))
        };

        // Each imported value lists the fingerprints of the resources behind it, and the `users` in this stack. If the
        // users are unknown (`None`), a leftover may be one.
        for value in holds::on_record(record).into_values().flatten() {
            if value.users.is_none_or(|users| users.iter().any(is_leftover)) {
                held.extend(value.resources.into_keys());
            }
        }
    }
    held
}

/// Returns the leftovers that stay because their delete needs a consent that the input does not give, and the
/// resources on which they depend.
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
