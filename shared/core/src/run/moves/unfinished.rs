//! Refuses to destroy only one of the two stacks of an unfinished move.
//!
//! A resource that moves to another stack is first marked as a *departure* in the record of the old stack, and as an
//! *arrival* in that of the new one. The marks stay until both stacks are deployed. If that deploy was interrupted, the
//! two stacks share the resource. `judge` calls the checks here with the records of stacks outside of the run: both
//! checks for a stack that is destroyed, and only that of the source for a stack that a deploy removes.

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::state::{Record, ResourceState};

/// Returns the source stacks of the unfinished moves into a stack.
pub(crate) fn former_stacks(key: &RecordKey, record: &Record) -> BTreeSet<RecordKey> {
    let names = record.arrived_resources().filter_map(|id| record.view(id)?.former_stack());
    names.map(|name| RecordKey::new(name, key.region.clone())).collect()
}

/// Returns the destination stacks of the unfinished moves out of a stack.
pub fn destinations(key: &RecordKey, record: &Record) -> BTreeSet<RecordKey> {
    record.departures().into_iter().map(|(_, to)| RecordKey::new(to.stack, key.region.clone())).collect()
}

/// Refuses to destroy `key`, the destination of a move, while the source (`former`) has the departure, and so may still
/// use the resource.
pub(crate) fn refusal_to_destroy_destination(
    key: &RecordKey,
    record: &Record,
    former: &RecordKey,
    former_record: &Record,
) -> Option<Error> {
    let is_still_shared = |address: &&ResourceAddress| {
        record.resource(address).is_some_and(|state| former_record.has_departure_of(&state))
    };
    // `judge` passes the partners of all stacks of the run, but a move stays within one region.
    if former.region != key.region {
        return None;
    }
    let address = record.arrived_resources().find(is_still_shared)?;
    Some(move_not_finished(key, &format!("`{address}` from {former}")))
}

/// Refuses to destroy `key`, the source of a move, until the destination (`new`) has been deployed with the resource,
/// which sets `published` in the arrival. Until then, the moved resource may depend on resources of the source.
pub(crate) fn refusal_to_destroy_source(
    key: &RecordKey,
    record: &Record,
    new: &RecordKey,
    new_record: &Record,
) -> Option<Error> {
    let awaits_deploy_of_destination = |state: &ResourceState| {
        record.has_departure_of(state) && state.arrival().is_some_and(|arrival| !arrival.published)
    };
    // A move stays within one region.
    if new.region != key.region {
        return None;
    }
    let (id, _) = new_record.resource_states().find(|(_, state)| awaits_deploy_of_destination(state))?;
    Some(move_not_finished(key, &format!("`{id}` to {new}")))
}

fn move_not_finished(key: &RecordKey, moved: &str) -> Error {
    let message = format!(
        "{key} cannot be destroyed, because the move of {moved} is not finished: an earlier deploy stopped partway, so \
         two stacks share the resource"
    );
    Error::new(Code::CannotMove, message).hint(
        "destroy both stacks together, or first deploy the app, with the resource in only one of the two",
    )
}
