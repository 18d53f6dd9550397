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
//!
//! The parts are:
//!
//! - `departure` computes step 1.
//! - `arrival` computes step 2.

mod arrival;
mod departure;

use std::collections::BTreeSet;

pub use self::arrival::arrivals;
pub(super) use self::arrival::users_of;
pub use self::departure::departures;
use super::Move;
use crate::address::ResourceAddress;
use crate::name::RecordKey;
use crate::references::deleted::DeletedResources;
use crate::run::documents::begun::Begun;
use crate::state::{Change, PendingDelete, Record, ResourceState, tree};

/// Whether a move starts at the logical id of a departure, and is about the same physical resource.
fn is_move_of(moved: &Move, departure: &PendingDelete) -> bool {
    moved.from.address() == departure.address() && moved.physical_id == departure.state.id()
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
