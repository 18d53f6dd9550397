//! The steps that undo a failed run: they bring the record back to the resource states from before the run.
//!
//! The steps are not stored anywhere. They follow from the difference between the two records, so a rollback
//! that dies half way is simply computed again. A run is rolled back only before its outputs are published.
//! Until then nothing that it replaces or removes is deleted, except to make room for a replacement. Such a
//! resource is created again after these steps.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::plan::identity::identities;
use crate::schedule::reachable;
use crate::schema::{is_custom, is_expanded};
use crate::state::{PendingDelete, Record, ResourceState};

/// A step of a rollback.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a rollback has only one for each changed resource")]
pub enum Undo {
    /// The run created the resource. It is deleted, unless its deletion policy keeps it.
    Delete { logical_id: String, state: ResourceState },
    /// The run updated the resource in place. It is updated back to what it was. If the update has failed, it may have changed
    /// only a part, or nothing.
    Restore { logical_id: String, before: ResourceState, has_failed: bool },
    /// The run replaced the resource. The old one returns to the record, and the new one is deleted.
    Return { logical_id: String, before: ResourceState, replacement: ResourceState },
    /// Only the resource state on record differs, so AWS is not called.
    Note { logical_id: String, before: ResourceState },
}

impl Undo {
    /// Whether the step calls a handler or needs its response, and so cannot succeed before its dependencies are restored.
    fn needs_dependencies(&self) -> bool {
        matches!(self, Undo::Restore { before, .. } if is_custom(before.resource_type()) || !before.used_responses().is_empty())
    }

    pub fn logical_id(&self) -> &str {
        match self {
            Undo::Delete { logical_id, .. }
            | Undo::Restore { logical_id, .. }
            | Undo::Return { logical_id, .. }
            | Undo::Note { logical_id, .. } => logical_id,
        }
    }
}

/// Returns the steps of the rollback, dependents first. `resources` has dependencies first. If several steps run at the same
/// time, [`order`] says which ones a step waits for.
pub fn undo(before: &Record, now: &Record, resources: &[String]) -> Vec<Undo> {
    let outdated = outdated_responses(before, now);
    let uses_outdated =
        |state: &ResourceState| !outdated.is_empty() && !state.used_responses().is_disjoint(&outdated);
    let mut steps = Vec::new();
    for logical_id in resources.iter().rev() {
        let step = match (before.resource(logical_id), now.resource(logical_id)) {
            (None, Some(state)) => Undo::Delete { logical_id: logical_id.clone(), state },
            (Some(before), Some(now)) if !before.is_same_resource(&now) => {
                Undo::Return { logical_id: logical_id.clone(), before, replacement: now }
            }
            (Some(before), Some(now)) if has_changed(&before, &now) || uses_outdated(&before) => {
                let has_failed = has_failed(&before, &now);
                Undo::Restore { logical_id: logical_id.clone(), before, has_failed }
            }
            (Some(before), Some(now)) if before != now => {
                Undo::Note { logical_id: logical_id.clone(), before }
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

/// Returns for each step the ones for which it waits. `dependents` returns what depends on a resource.
///
/// Dependents are undone first, because the resource may be in use until then. But a custom resource needs the old code of its
/// handler and the old permissions of its role, so it is restored after all on which it depends, as in CloudFormation. What could
/// not be updated often needs that too, and gets it unless something else has to be undone in between.
pub fn order(steps: &[Undo], dependents: impl Fn(&str) -> Vec<String>) -> Vec<Vec<String>> {
    // Each call of `dependents` goes through all steps of the plan.
    let known: RefCell<BTreeMap<String, Vec<String>>> = RefCell::default();
    let dependents = |id: &str| -> Vec<String> {
        known.borrow_mut().entry(id.to_owned()).or_insert_with(|| dependents(id)).clone()
    };
    let position = |id: &str| steps.iter().position(|step| step.logical_id() == id);
    let is_changed_back = |at: usize| matches!(steps.get(at), Some(Undo::Restore { .. } | Undo::Note { .. }));
    let direct = |at: usize| -> BTreeSet<usize> {
        let id = steps.get(at).map(Undo::logical_id).unwrap_or_default();
        dependents(id).iter().filter_map(|other| position(other)).filter(|other| *other != at).collect()
    };
    let mut waits: Vec<BTreeSet<usize>> = (0..steps.len()).map(direct).collect();
    let has_failed = |at: usize| matches!(steps.get(at), Some(Undo::Restore { has_failed: true, .. }));
    for (at, others) in waits.iter_mut().enumerate().filter(|(at, _)| is_changed_back(*at)) {
        others.retain(|other| !has_failed(*other) || has_failed(at));
    }
    let late: Vec<_> =
        steps.iter().enumerate().filter(|(at, step)| has_failed(*at) || step.needs_dependencies()).collect();
    // In this order, a step has got its place before those that depend on it look at what it waits for.
    let restores = steps.iter().enumerate().rev().filter(|(at, _)| !late.is_empty() && is_changed_back(*at));
    for (at, step) in restores {
        // The handler of a custom resource may need the resource only through others.
        let needing = reachable(dependents(step.logical_id()), |id| dependents(id));
        for &(user, user_step) in
            late.iter().filter(|(user, step)| *user != at && needing.contains(step.logical_id()))
        {
            let waits_for_user = |other: &usize| {
                reachable([*other], |at| waits[*at].iter().copied().collect()).contains(&user)
            };
            let in_the_way: BTreeSet<usize> = waits[at].iter().copied().filter(waits_for_user).collect();
            if user_step.needs_dependencies() || in_the_way.is_empty() && !has_failed(at) {
                waits[at].retain(|other| !in_the_way.contains(other));
                waits[user].insert(at);
            }
        }
    }
    let name = |at: &usize| steps.get(*at).map(|step| step.logical_id().to_owned());
    waits.iter().map(|others| others.iter().filter_map(name).collect()).collect()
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
    use serde_json::json;

    #[test]
    fn the_difference_says_what_to_undo_dependents_first() {
        let key = RecordKey::parse("Web", "us-east-1").unwrap();
        let resource_state = |id: &str, n: i64| {
            let mut state = ResourceState::new("AWS::SQS::Queue", id);
            state.set_properties(json!({ "N": n }));
            state
        };
        let mut before = Record::new(&key);
        for (logical_id, r) in [
            ("Same", resource_state("s", 1)),
            ("Changed", resource_state("c", 1)),
            ("Replaced", resource_state("r1", 1)),
        ] {
            before.put_resource(logical_id, r);
        }
        let mut noted = resource_state("n", 1);
        before.put_resource("Noted", noted.clone());
        before.put_resource("Tried", resource_state("t", 1));
        noted.set_dependencies(&["Same".into()]);
        let mut now = before.clone();
        now.put_resource("Changed", resource_state("c", 2));
        now.put_resource("Replaced", resource_state("r2", 2));
        now.put_resource("New", resource_state("new", 1));
        now.put_resource("Noted", noted);
        let mut tried = resource_state("t", 1);
        tried.note_failed_update(&resource_state("t", 2), "call");
        now.put_resource("Tried", tried);
        let order: Vec<String> = ["Same", "Changed", "Replaced", "New", "Noted", "Tried"]
            .iter()
            .map(|id| (*id).to_owned())
            .collect();
        assert_eq!(
            undo(&before, &now, &order),
            [
                Undo::Restore {
                    logical_id: "Tried".into(),
                    before: resource_state("t", 1),
                    has_failed: true
                },
                Undo::Note { logical_id: "Noted".into(), before: resource_state("n", 1) },
                Undo::Delete { logical_id: "New".into(), state: resource_state("new", 1) },
                Undo::Return {
                    logical_id: "Replaced".into(),
                    before: resource_state("r1", 1),
                    replacement: resource_state("r2", 2)
                },
                Undo::Restore {
                    logical_id: "Changed".into(),
                    before: resource_state("c", 1),
                    has_failed: false
                },
            ]
        );
        assert_eq!(undo(&before, &before, &order), []);
        // An earlier run has left this, and this one has not changed it.
        assert_eq!(undo(&now, &now, &order), []);
    }

    #[test]
    fn what_could_not_be_updated_is_restored_after_what_it_needs() {
        let resource_state = || ResourceState::new("AWS::Test::Thing", "t");
        let custom = |id: &str| Undo::Restore {
            logical_id: id.into(),
            before: ResourceState::new("Custom::Thing", "t"),
            has_failed: false,
        };
        let restore = |id: &str, has_failed: bool| Undo::Restore {
            logical_id: id.into(),
            before: resource_state(),
            has_failed,
        };
        let delete = |id: &str| Undo::Delete { logical_id: id.into(), state: resource_state() };
        // `Thing` could not be updated. It depends on all others, and `New` also on `Code`, which needs `Policy`.
        let dependents = |id: &str| -> Vec<String> {
            let all: &[&str] = match id {
                "Thing" => &[],
                "Code" => &["Thing", "New"],
                "Policy" => &["Code"],
                _ => &["Thing"],
            };
            all.iter().map(|id| (*id).to_owned()).collect()
        };
        for (steps, waits) in [
            (vec![restore("Thing", true), restore("Code", false)], vec![vec!["Code"], vec![]]),
            (vec![custom("Thing"), restore("Policy", false)], vec![vec!["Policy"], vec![]]),
            (vec![custom("Thing"), custom("Other")], vec![vec!["Other"], vec![]]),
            (
                vec![custom("Thing"), delete("New"), restore("Code", false)],
                vec![vec!["Code"], vec!["Thing"], vec![]],
            ),
            (vec![restore("Thing", false), restore("Code", false)], vec![vec![], vec!["Thing"]]),
            (
                vec![restore("Thing", true), restore("Code", false), restore("Policy", false)],
                vec![vec!["Code", "Policy"], vec![], vec!["Code"]],
            ),
            (vec![restore("Thing", true), delete("Other")], vec![vec![], vec!["Thing"]]),
            // `Code` cannot be restored before `New` is deleted, which `Thing` may use.
            (
                vec![restore("Thing", true), delete("New"), restore("Code", false)],
                vec![vec![], vec!["Thing"], vec!["New"]],
            ),
        ] {
            assert_eq!(order(&steps, dependents), waits);
        }
    }
}
