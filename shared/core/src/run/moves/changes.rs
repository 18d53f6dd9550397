//! Computes the changes of state records that *move* a resource to another logical id or stack, without touching it
//! in AWS. All functions are idempotent: a move that is already made yields no change.
//!
//! 1. [`departures`] go into the journal of each stack, as one object. They complete the moves within a stack. A
//!    resource that leaves for another stack becomes a pending delete of its old stack, marked so that it is never
//!    deleted.
//! 2. Once all departures are saved, [`arrivals`] are written straight into the records, where other stacks can see
//!    them. From this write on, the resource belongs to its new stack.
//! 3. The deploy of the stacks finishes the moves. Moves that are undone after an alarm end with [`finish_reversed_moves`] instead.
//!
//! `save-state` saves these changes, and the planner first tries them on copies of the records. For example, `Queue`
//! moves from `A` to `B`. After step 1, `A` has it only as a pending delete, its *departure*. After step 2, `B` has it
//! as a resource, with an *arrival* that says where it came from.
//!
//! [`Change::Later`] adds a pending delete to a record, and [`Change::Forget`] removes one.

use std::collections::BTreeSet;

use indexmap::{IndexMap, IndexSet};

use super::Move;
use crate::address::ResourceAddress;
use crate::graph::reachable;
use crate::json::strings;
use crate::name::RecordKey;
use crate::provider::single_resource_stack::keep_id_in_stack;
use crate::references::deleted::DeletedResources;
use crate::references::extract::digest;
use crate::references::identities::contains_name;
use crate::references::read_values::ANY_OUTPUT;
use crate::run::documents::begun::Begun;
use crate::stack_plan::rollback::steps::pending_delete_of;
use crate::state::{
    Change, OutputRead, PendingDelete, ReadValues, Record, ResourceLocation, ResourceState, tree,
};

/// Returns the changes that begin the moves (step 1 above) in the record of the stack `key`.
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

/// Whether a move starts at the logical id of a departure, and is about the same physical resource.
fn is_move_of(moved: &Move, departure: &PendingDelete) -> bool {
    moved.from.address() == departure.address() && moved.physical_id == departure.state.id()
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

/// Returns a matcher that finds the id and the attributes of one resource in values. It is a `DeletedResources`,
/// although a move deletes nothing. `vacated_addresses` are the entries of `record` that lose their resources.
fn matcher_for(
    record: &Record,
    vacated_addresses: BTreeSet<ResourceAddress>,
    address: &ResourceAddress,
    state: &ResourceState,
) -> DeletedResources {
    // The callers only search for texts, and never compare fingerprints.
    let no_fingerprint = String::new();
    DeletedResources::new(record, vacated_addresses, &[(address, no_fingerprint, state)])
}

/// Returns the resources that have departed from a stack in these moves, each with its move.
pub fn in_transit(key: &RecordKey, record: &Record, moves: &[Move]) -> Vec<(Move, ResourceState)> {
    let mut resources = Vec::new();
    for (departure, to) in record.departures() {
        let own_move =
            moves.iter().find(|moved| moved.leaves(key) && moved.to == to && is_move_of(moved, &departure));
        if let Some(own_move) = own_move {
            resources.push((own_move.clone(), departure.state));
        }
    }
    resources
}

/// Returns the changes that add those resources [in transit](in_transit) whose destination is the stack `key`.
pub fn arrivals(
    key: &RecordKey,
    record: &Record,
    in_transit: &[(Move, ResourceState)],
    moves: &[Move],
) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut new_dependencies = NewDependencies::default();
    for (moved, state) in in_transit {
        // An earlier call may have added the resource already.
        let is_destination_occupied = record.view(moved.to.address()).is_some();
        if !moved.enters(key) || is_destination_occupied {
            continue;
        }

        // If the resource returns to this stack, the record may still have its departure.
        let earlier_departures: Vec<PendingDelete> = record
            .departures()
            .into_iter()
            .map(|(departure, _)| departure)
            .filter(|departure| departure.state.has_same_id(state))
            .collect();
        // Its earlier dependencies in this stack apply again, as far as they still exist.
        let mut dependencies: Vec<ResourceAddress> =
            earlier_departures.iter().flat_map(|departure| departure.state.dependency_list()).collect();
        dependencies.retain(|address| record.view(address).is_some());
        changes.extend(earlier_departures.into_iter().map(Change::Forget));

        // Of its dependencies in the old stack, only the ones remain that move to this stack too. They get their new
        // addresses.
        let mut state = state.clone().into_arrival(&moved.from, &moved.to);
        for dependency in state.dependency_list() {
            let old_location = ResourceLocation::new(&moved.from.stack, &dependency);
            if let Some(moved_along) =
                moves.iter().find(|other| other.enters(key) && other.from == old_location)
            {
                dependencies.push(moved_along.to.address().clone());
            }
        }
        state.set_dependencies(&dependencies);

        if moved.crosses_stacks() {
            for user in users_of(record, moved.to.address(), &state) {
                new_dependencies.add(record, user, moved.to.address());
            }
        }
        changes.push(Change::Put { address: moved.to.address().clone(), state });
    }

    changes.extend(new_dependencies.into_changes(record));
    changes
}

/// The dependencies that make a stack delete the [users](users_of) of arriving resources before those resources.
#[derive(Default)]
struct NewDependencies {
    by_dependent: IndexMap<ResourceAddress, Vec<ResourceAddress>>,
}

impl NewDependencies {
    fn add(&mut self, record: &Record, user: &ResourceAddress, arriving: &ResourceAddress) {
        // A record stores only the dependencies within its own stack. So as in a template, a nested stack stands for
        // the resources in it.
        let Some((dependent, dependency)) = user.siblings_with(arriving) else { return };

        let dependencies_of = |address: &ResourceAddress| {
            let mut all = record.view(address).map(ResourceState::dependency_list).unwrap_or_default();
            all.extend(self.by_dependent.get(address).into_iter().flatten().cloned());
            all
        };
        let closes_cycle = reachable([dependency.clone()], dependencies_of).contains(&dependent);
        if !closes_cycle {
            self.by_dependent.entry(dependent).or_default().push(dependency);
        }
    }

    fn into_changes(self, record: &Record) -> Vec<Change> {
        let mut changes = Vec::new();
        for (address, added) in self.by_dependent {
            let Some(mut state) = record.resource(&address) else { continue };
            let dependencies: IndexSet<ResourceAddress> =
                state.dependency_list().into_iter().chain(added).collect();
            state.set_dependencies(&Vec::from_iter(dependencies));
            changes.push(Change::Put { address, state });
        }
        changes
    }
}

/// Returns the changes that finish [reversed](Move::reversed) moves, once all resources have arrived. No deploy is
/// needed, because the deployed templates still have the resources at their original logical ids.
pub fn finish_reversed_moves(key: &RecordKey, record: &Record, reversed: &[Move]) -> Vec<Change> {
    let mut changes = Vec::new();
    for moved in reversed.iter().filter(|moved| moved.enters(key)) {
        let address = moved.to.address().clone();
        let has_arrival_to_clear =
            |state: &ResourceState| state.id() == moved.physical_id && state.arrival().is_some();
        let Some(mut state) = record.resource(&address).filter(has_arrival_to_clear) else { continue };
        state.set_arrival(None);
        changes.push(Change::Put { address, state });
    }

    for (departure, to) in record.departures() {
        let has_caused_departure =
            |moved: &Move| moved.leaves(key) && moved.to == to && moved.physical_id == departure.state.id();
        if reversed.iter().any(has_caused_departure) {
            changes.push(Change::Forget(departure));
        }
    }
    changes
}

/// Returns the changes that remove the nested stacks that were recorded only for the moves, and are empty after
/// [`finish_reversed_moves`]. `begun` says which nested stacks existed when the run began.
pub fn empty_nested_stack_removals(record: &Record, begun: &Begun) -> Vec<Change> {
    let is_new_nested_stack = |stack: &ResourceAddress| {
        record.view(stack).is_some() && begun.nested().all(|earlier| earlier.address() != stack)
    };
    tree::empty_stacks(record, is_new_nested_stack)
        .into_iter()
        .map(|address| Change::Remove { address })
        .collect()
}

/// Returns the resources of a stack that refer to an arriving resource. For example, a function has imported the URL of
/// a queue, and the queue now moves into the function's stack. No recorded dependency says yet that the function has to
/// be deleted before the queue.
pub(super) fn users_of<'r>(
    record: &'r Record,
    address: &ResourceAddress,
    arriving: &ResourceState,
) -> Vec<&'r ResourceAddress> {
    // An arrival takes no resource out of this record.
    let vacated_addresses = BTreeSet::new();
    let resource_matcher = matcher_for(record, vacated_addresses, address, arriving);
    let names_arriving_resource =
        |text: &str| resource_matcher.identities().any(|name| contains_name(text, name));
    let dependencies_of = |address: &ResourceAddress| {
        record.view(address).map(ResourceState::dependency_list).unwrap_or_default()
    };
    // What the arriving resource depends on cannot also be its user, or the dependencies would form a cycle.
    let dependencies_of_arriving = reachable(arriving.dependency_list(), dependencies_of);

    let mut users = Vec::new();
    for (user, state) in record.resource_states() {
        if !dependencies_of_arriving.contains(user)
            && strings(state.properties()).any(names_arriving_resource)
        {
            users.push(user);
        }
    }
    users
}
