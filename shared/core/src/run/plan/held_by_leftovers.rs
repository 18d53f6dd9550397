//! A leftover that stays keeps the values that it has imported. So their producers keep the resources behind these values, and deploy.

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::references::holds;
use crate::run::stack::UnplannedStack;
use crate::stack_plan::fingerprints;
use crate::stack_plan::removal::leftovers::needs_consent;
use crate::state::tree::with_sources;

/// Tells the stacks which of their resources are held by leftovers that the run does not delete.
pub fn mark_held_by_leftovers(stacks: &mut [UnplannedStack]) {
    let held: BTreeSet<String> = stacks.iter().flat_map(held_by_leftovers_of).collect();
    if held.is_empty() {
        return;
    }

    for stack in stacks {
        let own = fingerprints(&stack.record);
        stack.held_by_leftovers = own.filter(|fingerprint| held.contains(fingerprint)).collect();
    }
}

/// Returns the fingerprints of the resources of other stacks that the staying leftovers of a stack hold.
fn held_by_leftovers_of(stack: &UnplannedStack) -> Vec<String> {
    // A stack that leaves tries each delete once more, and gives up what still refuses.
    if stack.reason().leaves() {
        return Vec::new();
    }

    let mut leftovers = Vec::new();
    for (address, state) in stack.record.resource_states().chain(stack.record.pending_resources()) {
        if needs_consent(state) && !state.is_custom_leftover() && !stack.allowed_leftovers.contains(address) {
            leftovers.extend(state.depends_on().cloned());
            leftovers.push(address.clone());
        }
    }
    if leftovers.is_empty() {
        return Vec::new();
    }
    let leftovers = with_sources(&stack.record, leftovers);

    let mut held = Vec::new();
    for (path, record) in stack.records() {
        // The detached address stands for leftovers elsewhere in the tree of nested stacks.
        let is_leftover = |user: &String| {
            user == ResourceAddress::detached().as_str() || leftovers.contains(&path.join(user))
        };

        for value in holds::on_record(record).into_values().flatten() {
            if value.users.is_none_or(|users| users.iter().any(is_leftover)) {
                held.extend(value.resources.into_keys());
            }
        }
    }
    held
}
