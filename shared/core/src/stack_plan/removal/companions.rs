//! Decides whether the deploy calls the handler of a companion when the companion is deleted (requirement P35).
//!
//! A *companion* is a custom resource that works on another resource, its *target*. The companion for `autoDeleteObjects` empties
//! its bucket when it is deleted, which must not happen if the bucket stays. Its delete step then becomes a `Note`, which only
//! removes it from the state record.

use crate::resource_types::{OnDelete, companion};
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::{Record, ResourceState};

/// Returns what the delete of a resource state does to the data of another resource.
pub(crate) fn on_delete(state: &ResourceState) -> OnDelete {
    companion(state.type_name())
        .map_or(OnDelete::KeepsData, |companion| (companion.on_delete)(state.properties()))
}

/// Whether `state` is that of a companion whose handler works on the resource of `target`.
pub(crate) fn works_on(state: &ResourceState, target: &ResourceState) -> bool {
    companion(state.type_name()).is_some_and(|companion| {
        companion.target_type == target.type_name() && state.properties()[companion.target] == target.id()
    })
}

/// Skips the handler of each companion that would remove the data of a resource that stays in AWS.
pub(crate) fn spare_what_stays(deletes: &mut [Step]) {
    let spared: Vec<bool> = deletes.iter().map(|step| would_empty_surviving_target(step, deletes)).collect();
    skip_handlers(deletes, &spared);
}

/// Whether `step` deletes a companion whose handler would remove the data of a target that none of the `deletes` deletes.
fn would_empty_surviving_target(step: &Step, deletes: &[Step]) -> bool {
    let Some(state) = &step.before else { return false };
    let effect = on_delete(state);
    if step.operation != Operation::Delete || effect == OnDelete::KeepsData {
        return false;
    }

    let mut target_leaves_stack = false;
    for other in deletes {
        if other.before.as_ref().is_some_and(|target| works_on(state, target)) {
            if other.operation == Operation::Delete {
                return false;
            }
            target_leaves_stack = true;
        }
    }

    // The handler is skipped if the target is retained. If the target stays in the stack, it is skipped only if its job is to
    // empty the target before a delete.
    target_leaves_stack || effect == OnDelete::EmptiesForDelete
}

/// Lets the deletes that are `spared` change only the record.
fn skip_handlers(deletes: &mut [Step], spared: &[bool]) {
    for (step, is_spared) in deletes.iter_mut().zip(spared) {
        if *is_spared {
            step.operation = Operation::Note;
        }
    }
}

/// Returns the resource that the handler of a companion deletes as a whole.
pub(crate) fn deleted_target(state: &ResourceState) -> Option<ResourceState> {
    let companion =
        companion(state.type_name()).filter(|companion| companion.deletes_target(state.properties()))?;
    Some(ResourceState::new(companion.target_type, state.properties()[companion.target].as_str()?))
}

/// Skips the handler of each companion that would delete a resource that the stack keeps or imports.
pub(crate) fn spare_kept_targets(plan: &mut Plan, record: &Record) {
    let spared: Vec<bool> =
        plan.deletes.iter().map(|step| would_delete_kept_target(step, plan, record)).collect();
    skip_handlers(&mut plan.deletes, &spared);
}

/// Whether the handler of the companion in `delete` would delete a target that is recorded or imported, and that no step
/// removes.
fn would_delete_kept_target(delete: &Step, plan: &Plan, record: &Record) -> bool {
    let Some(target) = delete.before.as_ref().and_then(deleted_target) else { return false };
    let is_of_target =
        |step: &Step| step.type_name == target.type_name() && step.identifier.as_ref() == Some(target.id());

    let is_removed = plan.steps().any(|step| is_of_target(step) && step.removes());
    if is_removed {
        return false;
    }

    let is_on_record = record.resource_states().any(|(_, state)| state.has_same_id(&target));
    is_on_record || plan.applies.iter().any(is_of_target)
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
