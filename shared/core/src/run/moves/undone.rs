//! Reverses an unfinished move between two stacks when both are destroyed. The destroy does this before its deletes.
//!
//! Until its new stack is deployed, a moved resource still depends on resources of the old stack, and others there
//! depend on it. Only the record of the old stack knows the order in which they can be deleted.
//!
//! The old record has a *departure* for such a resource: a pending delete that names its destination.

use indexmap::IndexMap;

use super::Move;
use crate::name::RecordKey;
use crate::stack_plan::Retained;
use crate::state::{PendingDelete, Record, ResourceLocation};

/// Returns the moves that give resources back to their old stacks. `stacks` are all stacks of the destroy.
pub fn reversed_moves(stacks: &[(&RecordKey, &Record)], retained: &Retained<'_>) -> Vec<Move> {
    let mut moves: Vec<Move> = Vec::new();
    for (old, record) in stacks {
        for (departure, to) in record.departures() {
            let new = RecordKey::new(to.stack.clone(), old.region.clone());
            let Some((_, new_record)) = stacks.iter().find(|(key, _)| **key == new) else { continue };
            let old_location =
                ResourceLocation { stack: old.stack.clone(), logical_id: departure.address().to_string() };
            let Some(from) = source_of_move_back(&departure, &old_location, &to, new_record) else {
                continue;
            };

            // A retained resource stays in AWS, so it does not matter which stack has it.
            let is_retained = retained.all || retained.listed.iter().any(|id| is_name_of(id, &to));
            let is_old_id_in_use = record.view(&old_location.logical_id).is_some();
            if is_retained || is_old_id_in_use || has_move_of(&moves, old, &departure) {
                continue;
            }

            moves.push(Move {
                region: old.region.clone(),
                from,
                to: old_location,
                type_name: departure.state.type_name().to_owned(),
                physical_id: departure.state.id().to_owned(),
                nested: IndexMap::new(),
                displaces: false,
            });
        }
    }
    moves
}

/// Whether one of `moves` is already about the resource that has departed from the stack `old`.
fn has_move_of(moves: &[Move], old: &RecordKey, departure: &PendingDelete) -> bool {
    // The type is compared too, because a bucket and its policy have the same physical id.
    moves.iter().any(|moved| {
        moved.region == old.region
            && moved.type_name == departure.state.type_name()
            && moved.physical_id == departure.state.id()
    })
}

fn is_name_of(name: &str, location: &ResourceLocation) -> bool {
    location.address() == name || location.address().logical_id() == name
}

/// Returns the location from which a departed resource moves back. That is `old_location` itself if the resource has
/// never arrived. `None` means that it stays in its new stack: that stack has been deployed with it, or no longer has
/// it at `to`.
fn source_of_move_back(
    departure: &PendingDelete,
    old_location: &ResourceLocation,
    to: &ResourceLocation,
    new_record: &Record,
) -> Option<ResourceLocation> {
    if !new_record.owns(&departure.state) {
        // The resource has never arrived, so no other stack would delete it.
        return Some(old_location.clone());
    }
    let state = new_record.view(to.address()).filter(|state| state.has_same_id(&departure.state))?;

    // An arrival is `published` once the new stack has been deployed with the resource.
    if state.arrival()?.published { None } else { Some(to.clone()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack_plan::rollback::steps::pending;
    use crate::state::{Change, ResourceState};

    #[test]
    fn a_bucket_and_its_policy_both_go_back() {
        let [old, new] = ["Old", "New"].map(|name| RecordKey::parse(name, "us-east-1").unwrap());
        let mut record = Record::new(&old);
        for (logical_id, type_name) in [("Files", "AWS::S3::Bucket"), ("Policy", "AWS::S3::BucketPolicy")] {
            let to = ResourceLocation { stack: new.stack.clone(), logical_id: logical_id.to_owned() };
            Change::Later(pending(
                &logical_id.into(),
                &ResourceState::new(type_name, "files").into_departure(&to),
            ))
            .apply(&mut record);
        }
        let moves = reversed_moves(
            &[(&old, &record), (&new, &Record::new(&new))],
            &Retained { listed: &[], all: false },
        );
        assert_eq!(
            moves.iter().map(|moved| moved.to.to_string()).collect::<Vec<_>>(),
            ["Old.Files", "Old.Policy"]
        );
    }
}
