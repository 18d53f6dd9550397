//! The steps that undo a failed run: they bring the record back to the resource states from before the run.
//!
//! The steps are not stored anywhere. They follow from the difference between the two records, so a rollback
//! that dies half way is simply computed again. A run is rolled back only before its outputs are published.
//! Until then nothing that it replaces or removes is deleted, except to make room for a replacement.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use crate::plan::identity::{identities, is_other_type_of};
use crate::schedule::reachable;
use crate::schema::is_expanded;
use crate::state::tree::{ancestors, is_inside};
use crate::state::{PendingDelete, Record, ResourceState};

/// A step of a rollback.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a rollback has only one for each changed resource")]
pub enum Undo {
    /// The run created the resource. It is deleted, unless its deletion policy keeps it.
    Delete { logical_id: String, state: ResourceState },
    /// The run updated the resource in place. It is updated back to what it was. If the update has failed, it may have changed
    /// only a part, or nothing.
    Restore { logical_id: String, before: ResourceState },
    /// The run deleted the resource to make room for a replacement. It is created again.
    Recreate { logical_id: String, before: ResourceState },
    /// The run replaced the resource. The old one returns to the record, and the new one is deleted.
    Return { logical_id: String, before: ResourceState, replacement: ResourceState },
    /// Only the resource state on record differs, so AWS is not called.
    Note { logical_id: String, before: ResourceState },
}

impl Undo {
    pub fn logical_id(&self) -> &str {
        match self {
            Undo::Delete { logical_id, .. }
            | Undo::Restore { logical_id, .. }
            | Undo::Recreate { logical_id, .. }
            | Undo::Return { logical_id, .. }
            | Undo::Note { logical_id, .. } => logical_id,
        }
    }
}

/// Returns the steps of the rollback for these resources. [`needs`] says which ones a step waits for.
pub fn undo(before: &Record, now: &Record, resources: &[String]) -> Vec<Undo> {
    let outdated = outdated_responses(before, now);
    let uses_outdated =
        |state: &ResourceState| !outdated.is_empty() && !state.used_responses().is_disjoint(&outdated);
    let mut steps = Vec::new();
    for logical_id in resources {
        let step = match (before.resource(logical_id), now.resource(logical_id)) {
            (None, Some(state)) => Undo::Delete { logical_id: logical_id.clone(), state },
            // An import under another type has changed only the record.
            (Some(before), Some(now))
                if now.is_imported() && is_other_type_of(&before, now.resource_type(), now.physical_id()) =>
            {
                Undo::Note { logical_id: logical_id.clone(), before }
            }
            (Some(before), Some(now)) if !before.is_same_resource(&now) => {
                Undo::Return { logical_id: logical_id.clone(), before, replacement: now }
            }
            (Some(before), Some(now)) if has_changed(&before, &now) || uses_outdated(&before) => {
                Undo::Restore { logical_id: logical_id.clone(), before }
            }
            (Some(before), Some(now)) if before != now => {
                Undo::Note { logical_id: logical_id.clone(), before }
            }
            (Some(before), None) if !before.is_doubtful() => {
                Undo::Recreate { logical_id: logical_id.clone(), before }
            }
            _ => continue,
        };
        steps.push(step);
    }
    steps
}

/// Returns the responses of handlers from before the run, whose place another one has taken or is going to take.
fn outdated_responses(before: &Record, now: &Record) -> BTreeSet<String> {
    let outdated = |(id, earlier): (&str, &ResourceState)| {
        let response = earlier.response()?;
        let present = now.view(id)?;
        (present.response() != Some(response) || has_changed(earlier, present)).then(|| response.to_owned())
    };
    before.resources().filter_map(outdated).collect()
}

/// Whether the run may have changed a resource in AWS.
pub fn has_changed(before: &ResourceState, now: &ResourceState) -> bool {
    let is_new = |name: &str| before.changed_by_hand().all(|known| known != name);
    before.properties() != now.properties()
        // Two secrets have the same mask.
        || before.generated_secrets() != now.generated_secrets()
        || before.rank() != now.rank()
        || has_failed(before, now)
        || is_expanded(now.resource_type()) && identities("", before) != identities("", now)
        || now.is_incomplete() && before != now
        || now.changed_by_hand().any(is_new)
}

/// Whether the last update of a resource in this run has failed.
fn has_failed(before: &ResourceState, now: &ResourceState) -> bool {
    let call = now.failed_call();
    call.is_some() && call != before.failed_call()
}

/// Returns for each step those that come before it: the ones on which its resource has depended before the run, also through
/// unchanged resources. `before` has only the resources of the plan.
pub fn needs(steps: &[Undo], before: &Record, now: &Record) -> IndexMap<String, Vec<String>> {
    let own = |id: &str| {
        before.view(id).or_else(|| now.view(id)).map(ResourceState::dependencies).unwrap_or_default()
    };
    let earlier = || steps.iter().filter(|step| !matches!(step, Undo::Delete { .. })).map(Undo::logical_id);
    // The resources of a nested stack get its parameters, and give it its outputs.
    let direct = |id: &String| {
        let inside = earlier().filter(|other| is_inside(other, id)).map(str::to_owned);
        ancestors(id).chain([id.as_str()]).flat_map(own).chain(inside).collect()
    };

    let reached: IndexMap<&str, _> = earlier().map(|id| (id, reachable([id.to_owned()], direct))).collect();
    let needs_of = |id: &str| {
        let all = reached.get(id).into_iter().flatten();
        // A record between two templates may have a circle, within which no step waits.
        all.filter(|other| reached.get(other.as_str()).is_some_and(|back| !back.contains(id)))
            .cloned()
            .collect()
    };
    steps.iter().map(|step| (step.logical_id().to_owned(), needs_of(step.logical_id()))).collect()
}

/// Returns the pending delete of a resource state that was replaced. The same value removes it from the list if the
/// resource state returns.
pub fn pending(logical_id: &str, state: &ResourceState) -> PendingDelete {
    PendingDelete { logical_id: logical_id.to_owned(), state: state.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::RecordKey;
    use crate::timestamp::Timestamp;
    use serde_json::json;

    #[test]
    fn the_difference_says_what_to_undo() {
        let key = RecordKey::parse("Web", "us-east-1").unwrap();
        let resource_state = |id: &str, n: Timestamp| {
            let mut state = ResourceState::new("AWS::SQS::Queue", id);
            state.set_properties(json!({ "N": n }));
            state
        };
        let mut before = Record::new(&key);
        for (logical_id, r) in [
            ("Same", resource_state("s", Timestamp::from_millis(1))),
            ("Changed", resource_state("c", Timestamp::from_millis(1))),
            ("Replaced", resource_state("r1", Timestamp::from_millis(1))),
        ] {
            before.put_resource(logical_id, r);
        }
        let mut noted = resource_state("n", Timestamp::from_millis(1));
        before.put_resource("Noted", noted.clone());
        before.put_resource("Tried", resource_state("t", Timestamp::from_millis(1)));
        noted.set_dependencies(&["Same".into()]);
        let mut now = before.clone();
        now.put_resource("Changed", resource_state("c", Timestamp::from_millis(2)));
        now.put_resource("Replaced", resource_state("r2", Timestamp::from_millis(2)));
        now.put_resource("New", resource_state("new", Timestamp::from_millis(1)));
        now.put_resource("Noted", noted);
        let mut tried = resource_state("t", Timestamp::from_millis(1));
        tried.note_failed_update(&resource_state("t", Timestamp::from_millis(2)), "call");
        now.put_resource("Tried", tried);
        let order: Vec<String> = ["Tried", "Noted", "New", "Replaced", "Changed", "Same"]
            .iter()
            .map(|id| (*id).to_owned())
            .collect();
        assert_eq!(
            undo(&before, &now, &order),
            [
                Undo::Restore {
                    logical_id: "Tried".into(),
                    before: resource_state("t", Timestamp::from_millis(1))
                },
                Undo::Note {
                    logical_id: "Noted".into(),
                    before: resource_state("n", Timestamp::from_millis(1))
                },
                Undo::Delete {
                    logical_id: "New".into(),
                    state: resource_state("new", Timestamp::from_millis(1))
                },
                Undo::Return {
                    logical_id: "Replaced".into(),
                    before: resource_state("r1", Timestamp::from_millis(1)),
                    replacement: resource_state("r2", Timestamp::from_millis(2))
                },
                Undo::Restore {
                    logical_id: "Changed".into(),
                    before: resource_state("c", Timestamp::from_millis(1))
                },
            ]
        );
        assert_eq!(undo(&before, &before, &order), []);
        // An earlier run has left this, and this one has not changed it.
        assert_eq!(undo(&now, &now, &order), []);
    }

    #[test]
    fn resources_are_restored_in_the_order_of_their_earlier_dependencies() {
        let record = |resources: &[(&str, &str)], version: u8| {
            let mut record = Record::new(&RecordKey::parse("Web", "us-east-1").unwrap());
            for (id, needs) in resources {
                let mut state = ResourceState::new("AWS::Test::Thing", id);
                state.set_properties(json!({ "Version": version }));
                state.set_dependencies(&needs.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
                record.put_resource(id, state);
            }
            record
        };
        let before = record(&[("Policy", ""), ("Hook", "Handler"), ("Hen", "Egg"), ("Egg", "Hen Policy")], 1);
        let now =
            record(&[("Policy", "Hook"), ("Hook", ""), ("Handler", "Policy"), ("Hen", ""), ("Egg", "")], 2);

        let steps = undo(&before, &now, &before.ids().map(str::to_owned).collect::<Vec<_>>());
        let expected = json!({ "Policy": [], "Hook": ["Policy"], "Hen": ["Policy"], "Egg": ["Policy"] });
        assert_eq!(json!(needs(&steps, &before, &now)), expected);
    }
}
