//! Begins the moves in the record of a stack: renames resources within it, and marks those that leave it. Start with
//! [`departures`].

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::{is_move_of, matcher_for};
use crate::address::ResourceAddress;
use crate::name::RecordKey;
use crate::provider::single_resource_stack::keep_id_in_stack;
use crate::references::extract::digest;
use crate::references::read_values::ANY_OUTPUT;
use crate::run::moves::Move;
use crate::stack_plan::rollback::steps::pending_delete_of;
use crate::state::{Change, OutputRead, ReadValues, Record, ResourceState, tree};

/// Returns the changes that begin the moves in the record of the stack `key`.
pub fn departures(key: &RecordKey, record: &Record, moves: &[Move]) -> Vec<Change> {
    let mut changes = new_nested_stacks(key, record, moves);
    changes.extend(displacements(key, record, moves));

    // A rename within this stack counts as outgoing too.
    let outgoing: Vec<&Move> = moves.iter().filter(|moved| moved.leaves(key)).collect();
    if outgoing.is_empty() {
        return changes;
    }
    changes.extend(redirections(record, &outgoing));

    // One resource may take the logical id that another leaves, so all removals come before the insertions.
    let mut insertions = Vec::new();
    for (address, recorded) in record.resource_states() {
        if is_displaced(key, moves, address, recorded) {
            // `displacements` has already turned it into a pending delete.
            continue;
        }

        let mut state = recorded.clone();
        let dependencies: Vec<_> = recorded
            .dependency_list()
            .into_iter()
            .map(|dependency| address_after_renames(dependency, record, &outgoing))
            .collect();
        state.set_dependencies(&dependencies);

        let own_move =
            outgoing.iter().find(|moved| moved.from.address() == address && moved.physical_id == state.id());
        let Some(outgoing_move) = own_move else {
            // The resource stays, but a resource on which it depends may have been renamed.
            if state.dependency_list() != recorded.dependency_list() {
                changes.push(Change::Put { address: address.to_owned(), state });
            }
            continue;
        };

        // A resource that cdkd deploys through a CloudFormation stack of its own keeps its old logical id in that stack.
        keep_id_in_stack(address, &mut state);
        if outgoing_move.crosses_stacks() {
            // Readers (users of `Fn::GetStackOutput`) still refer to the outputs of this stack. The new stack needs
            // to know these outputs to find the readers that a later delete would affect.
            state.add_former_outputs(outputs_naming(key, record, address, recorded));
        }
        changes.push(Change::Remove { address: address.to_owned() });
        insertions.push(change_for_move(address, state, outgoing_move));
    }
    changes.extend(insertions);
    changes
}

/// Returns the changes that record the nested stacks into which resources are going to move, if they are new.
fn new_nested_stacks(key: &RecordKey, record: &Record, moves: &[Move]) -> Vec<Change> {
    let target_nested_stacks: IndexMap<_, _> =
        moves.iter().filter(|moved| moved.enters(key)).flat_map(|moved| &moved.nested).collect();
    let missing = tree::states_of_missing_stacks(record, target_nested_stacks);
    missing.into_iter().map(|(address, state)| Change::Put { address, state }).collect()
}

/// Returns the changes that give unfinished moves another destination. For example, an earlier run has begun to move a
/// queue from `A` to `B`, and has stopped before the queue arrived. This run moves the queue to `C`, so the departure
/// in `A` has to name `C`.
fn redirections(record: &Record, outgoing: &[&Move]) -> Vec<Change> {
    let mut changes = Vec::new();
    for (departure, to) in record.departures() {
        let redirection = outgoing.iter().find(|moved| is_move_of(moved, &departure) && moved.to != to);
        if let Some(outgoing_move) = redirection {
            changes.push(Change::Forget(departure.clone()));
            changes.push(change_for_move(departure.address(), departure.state.clone(), outgoing_move));
        }
    }
    changes
}

/// Returns the id that a dependency has after the moves within its stack.
fn address_after_renames(address: ResourceAddress, record: &Record, outgoing: &[&Move]) -> ResourceAddress {
    for moved in outgoing {
        if moved.crosses_stacks() || *moved.from.address() != address {
            continue;
        }
        // For example, `Blue` and `Green` swap their logical ids, and the record already shows the swap. `Blue` then
        // has another resource than the one that moves from there. The dependency is already renamed, and must not be
        // renamed back.
        let is_swapped = record.view(&address).is_some_and(|state| state.id() != moved.physical_id);
        if !is_swapped {
            return moved.to.address().clone();
        }
    }
    address
}

/// Returns the change that puts a resource at its new id, or marks it as departed to another stack.
fn change_for_move(address: &ResourceAddress, state: ResourceState, moved: &Move) -> Change {
    if moved.crosses_stacks() {
        Change::Later(pending_delete_of(address, &state.into_departure(&moved.to)))
    } else {
        Change::Put { address: moved.to.address().clone(), state: state.into_arrival(&moved.from, &moved.to) }
    }
}

/// Whether a resource that does not move itself has to give up its logical id to a resource that does. For example, a
/// rollback moves a table back to `Orders`, where a later deploy has created another table.
fn is_displaced(key: &RecordKey, moves: &[Move], address: &ResourceAddress, state: &ResourceState) -> bool {
    let is_same_resource = |moved: &Move| moved.physical_id == state.id();
    let wants_address = |moved: &Move| moved.displaces && moved.enters(key) && moved.to.address() == address;
    let moves_it_away =
        |moved: &Move| moved.leaves(key) && moved.from.address() == address && is_same_resource(moved);

    let is_wanted_by_other_resource =
        moves.iter().any(|moved| wants_address(moved) && !is_same_resource(moved));
    is_wanted_by_other_resource && !moves.iter().any(moves_it_away)
}

/// Returns the changes that turn each displaced resource into a pending delete.
fn displacements(key: &RecordKey, record: &Record, moves: &[Move]) -> Vec<Change> {
    let mut changes = Vec::new();
    for (address, state) in
        record.resource_states().filter(|(address, state)| is_displaced(key, moves, address, state))
    {
        changes.push(Change::Later(pending_delete_of(address, state)));
        changes.push(Change::Remove { address: address.to_owned() });
    }
    changes
}

/// Returns the outputs of a stack that contain the id or an attribute of one of its resources, each with the digest of
/// its value (requirement G13).
fn outputs_naming(
    key: &RecordKey,
    record: &Record,
    address: &ResourceAddress,
    state: &ResourceState,
) -> ReadValues {
    // The resource leaves `address`, so its own entry does not count among those that stay.
    let vacated_addresses = BTreeSet::from([address.to_owned()]);
    let resource_matcher = matcher_for(record, vacated_addresses, address, state);
    let output_read = |output_name: &str| OutputRead {
        source_stack: key.stack.to_string(),
        source_region: key.region.to_string(),
        output_name: output_name.to_owned(),
    };

    let outputs =
        record.outputs().into_iter().filter(|(_, value)| resource_matcher.found_in(value).next().is_some());
    let mut values: ReadValues =
        outputs.map(|(name, value)| (output_read(&name).id(), [digest(&value)].into())).collect();

    // A reader may still use an ARN that it has read from an output which has since been removed or changed. The name
    // of that output is unknown. So the wildcard `ANY_OUTPUT` gets the digests of the id and the attributes.
    let identities = resource_matcher.identities().map(|text| digest(&text.into()));
    values.insert(output_read(ANY_OUTPUT).id(), identities.collect());
    values
}
