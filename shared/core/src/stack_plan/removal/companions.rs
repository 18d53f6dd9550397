//! Decides whether the deploy calls the handler of a companion when the companion is deleted (requirement P35).
//!
//! A *companion* is a custom resource that works on another resource, its *target*. The companion for `autoDeleteObjects` empties
//! its bucket when it is deleted, which must not happen if the bucket stays. Its delete step then becomes a `Note`, which only
//! removes it from the state record.
//!
//! This file decides for the plan. `lifecycle/special_types/companions.rs` checks again just before the delete.

use crate::resource_types::{OnDelete, companion};
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::{Record, ResourceState};

/// Returns what the delete of a resource state does to the data of another resource.
pub(crate) fn on_delete(state: &ResourceState) -> OnDelete {
    let Some(companion) = companion(state.type_name()) else { return OnDelete::KeepsData };
    (companion.on_delete)(state.properties())
}

/// Whether `state` is that of a companion whose handler works on the resource of `target`.
pub(crate) fn works_on(state: &ResourceState, target: &ResourceState) -> bool {
    let Some(companion) = companion(state.type_name()) else { return false };
    companion.target_type == target.type_name() && state.properties()[companion.target] == target.id()
}

/// Skips the handler of each companion that would remove the data of a resource that stays in AWS. This looks only at
/// the `deletes`. `spare_kept_targets` needs the whole plan, and covers the handlers that delete the target itself.
pub(crate) fn spare_data_of_surviving_targets(deletes: &mut [Step]) {
    let spared: Vec<bool> = deletes.iter().map(|step| would_empty_surviving_target(step, deletes)).collect();
    skip_handlers(deletes, &spared);
}

/// Whether `step` deletes a companion whose handler has to be skipped, because it would remove the data of a target
/// that none of the `deletes` deletes.
fn would_empty_surviving_target(step: &Step, deletes: &[Step]) -> bool {
    let Some(state) = &step.before else { return false };
    let effect = on_delete(state);
    if step.operation != Operation::Delete || effect == OnDelete::KeepsData {
        return false;
    }

    let mut is_target_retained = false;
    for other in deletes {
        let Some(other_state) = &other.before else { continue };
        if !works_on(state, other_state) {
            continue;
        }
        if other.operation == Operation::Delete {
            return false;
        }
        is_target_retained = true;
    }

    // A retained target always keeps its data. If the target has no step among the `deletes`, the effect decides:
    // `EmptiesForDelete` only prepares a delete that does not happen, so the handler is skipped. With `DeletesData`,
    // the app asks for the data to be removed even if the target stays, so the handler runs.
    is_target_retained || effect == OnDelete::EmptiesForDelete
}

/// Turns deletes into `Note` steps, which change only the record. `spared` says for each of the `deletes` whether to do so.
fn skip_handlers(deletes: &mut [Step], spared: &[bool]) {
    for (step, is_spared) in deletes.iter_mut().zip(spared) {
        if *is_spared {
            step.operation = Operation::Note;
        }
    }
}

/// Returns the target of a companion whose handler deletes the target itself, such as a log group, and not only its
/// data. The returned state has only the type and the physical id. Returns `None` for any other resource.
pub(crate) fn deleted_target(state: &ResourceState) -> Option<ResourceState> {
    let companion = companion(state.type_name())?;
    if !companion.deletes_target(state.properties()) {
        return None;
    }
    let target_id = state.properties()[companion.target].as_str()?;
    Some(ResourceState::new(companion.target_type, target_id))
}

/// Skips the handler of each companion that would delete a resource that the stack keeps or imports. Call it after
/// `adopt_existing`, because an imported target is recognized by its step in `plan.applies`.
pub(crate) fn spare_kept_targets(plan: &mut Plan, record: &Record) {
    let spared: Vec<bool> =
        plan.deletes.iter().map(|step| would_delete_kept_target(step, plan, record)).collect();
    skip_handlers(&mut plan.deletes, &spared);
}

/// Whether the handler of the companion in `delete` would delete a target that is recorded or imported, and that no step
/// removes.
fn would_delete_kept_target(delete: &Step, plan: &Plan, record: &Record) -> bool {
    let Some(target) = delete.before.as_ref().and_then(deleted_target) else { return false };

    let is_removed = plan.steps().any(|step| is_step_of(step, &target) && step.may_remove_resource());
    if is_removed {
        return false;
    }

    let is_on_record = record.resource_states().any(|(_, state)| state.has_same_id(&target));
    is_on_record || plan.applies.iter().any(|step| is_step_of(step, &target))
}

fn is_step_of(step: &Step, resource: &ResourceState) -> bool {
    step.type_name == resource.type_name() && step.identifier.as_ref() == Some(resource.id())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::name::LogicalId;
    use crate::references::testing::{key, record};
    use crate::stack_plan::removal::deletes::deletes_except;
    use crate::stack_plan::removal::losses::loses_data;
    use crate::stack_plan::{Retained, Step};

    /// Returns the operation of each delete, with `!` if it loses data.
    fn planned(policy: &str, wanted: &[&str], retained: &[&str]) -> String {
        let resource_state = |type_name: &str, properties: Value| json!({ "resourceType": type_name, "physicalId": "id", "properties": properties, "dependencies": ["Files"] });
        let states = json!({
            "Files": { "resourceType": "AWS::S3::Bucket", "physicalId": "files", "deletionPolicy": policy },
            "Emptier": resource_state("Custom::S3AutoDeleteObjects", json!({ "BucketName": "files" })),
            "Site": resource_state("Custom::CDKBucketDeployment", json!({ "DestinationBucketName": "files", "RetainOnDelete": false })),
            "Upload": resource_state("Custom::CDKBucketDeployment", json!({ "DestinationBucketName": "files" })),
        });
        let listed: Vec<LogicalId> = retained.iter().map(|id| id.parse().unwrap()).collect();
        let record = record("P", json!({ "resources": states }));
        let retained = Retained { listed: &listed, all: false };
        let told = |step: &Step| {
            format!("{} {}{}", step.id, step.operation.name(), if loses_data(step) { "!" } else { "" })
        };
        let steps =
            deletes_except(&key("P"), &record, |id| wanted.contains(&id.as_str()), &retained).unwrap();
        let mut steps: Vec<String> = steps.iter().map(told).collect();
        steps.sort();
        steps.join(", ")
    }

    #[test]
    fn p35_what_stays_keeps_its_data() {
        assert_eq!(
            planned("Delete", &[], &[]),
            "Emptier delete!, Files delete!, Site delete!, Upload delete"
        );
        let retained = "Emptier note, Files retain, Site note, Upload delete";
        assert_eq!(planned("Retain", &[], &[]), retained);
        assert_eq!(planned("Delete", &[], &["Files"]), retained);
        assert_eq!(planned("Delete", &["Files"], &[]), "Emptier note, Site delete!, Upload delete");
    }
}
