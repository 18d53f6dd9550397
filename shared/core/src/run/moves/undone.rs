//! A destroy of both stacks of an unfinished move first reverses the move.
//!
//! Until its new stack is deployed, a moved resource is built on resources of the old one, and others there are built on it. Only the
//! old stack knows in which order they can go.

use indexmap::IndexMap;

use super::Move;
use crate::name::RecordKey;
use crate::stack_plan::Retained;
use crate::state::{PendingDelete, Record, ResourceLocation};

/// Returns the moves that give resources back to their old stacks. `stacks` are all that are destroyed.
pub fn reversed_moves(stacks: &[(&RecordKey, &Record)], retained: &Retained<'_>) -> Vec<Move> {
    let mut moves: Vec<Move> = Vec::new();
    for (old, record) in stacks {
        for (left, to) in record.departures() {
            let new = RecordKey::new(to.stack.clone(), old.region.clone());
            let Some((_, there)) = stacks.iter().find(|(key, _)| **key == new) else { continue };
            let home = ResourceLocation { stack: old.stack.clone(), logical_id: left.address().to_string() };
            let Some(from) = place_of(&left, &home, &to, there) else { continue };
            // A resource to retain stays in AWS wherever it is now.
            let is_retained = retained.all || retained.listed.iter().any(|id| names(id, &to));
            let physical_id = left.state.id();
            // A bucket and its policy have the same physical id.
            let is_known = moves.iter().any(|moved| {
                moved.region == old.region
                    && moved.type_name == left.state.type_name()
                    && moved.physical_id == physical_id
            });
            if is_retained || is_known || record.view(&home.logical_id).is_some() {
                continue;
            }
            moves.push(Move {
                region: old.region.clone(),
                from,
                to: home,
                type_name: left.state.type_name().to_owned(),
                physical_id: physical_id.to_owned(),
                nested: IndexMap::new(),
                displaces: false,
            });
        }
    }
    moves
}

fn names(name: &str, location: &ResourceLocation) -> bool {
    location.address() == name || location.address().logical_id() == name
}

/// Returns where a resource is that has left its stack, unless the new stack has been deployed with it.
fn place_of(
    left: &PendingDelete,
    home: &ResourceLocation,
    to: &ResourceLocation,
    there: &Record,
) -> Option<ResourceLocation> {
    if !there.owns(&left.state) {
        // It has never arrived, so nobody else would delete it.
        return Some(home.clone());
    }
    let state = there.view(to.address()).filter(|state| state.has_same_id(&left.state))?;
    state.arrival().is_some_and(|arrival| !arrival.published).then(|| to.clone())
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
            Change::Later(pending(&logical_id.into(), &ResourceState::new(type_name, "files").departed(&to)))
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
