//! Finds the steps of a plan after which the app may no longer have its data. Data protection refuses such steps, and plans warn
//! of them.
//!
//! A step *destroys* data if it deletes a stateful resource (a *store*), such as a table. It *abandons* data if it retains the
//! resource but gives the app an empty one. A *companion* is a custom resource that empties another resource when it is deleted.

use super::companions::on_delete;
use crate::resource_types::{self, OnDelete, companion, holds_data, holds_data_of_app};
use crate::schema;
use crate::stack_plan::changes::rotation::overwrites_secret;
use crate::stack_plan::identity::mentions_physical_id;
use crate::stack_plan::ownership::Taint;
use crate::stack_plan::{Operation, Phase, Step};
use crate::state::{Record, ResourceState};

/// Whether the app may lose data by a step, because the step [destroys](destroys_data) or [abandons](abandons_data) it.
pub(crate) fn loses_data(step: &Step) -> bool {
    destroys_data(step) || abandons_data(step)
}

/// Whether a step may retain a stateful resource, while the app gets an empty one in its place.
pub(crate) fn abandons_data(step: &Step) -> bool {
    // Two cases are marked on the step after it is planned:
    // - `has_empty_successor`: a table is retained, for example, while the same stage gets a new, empty table.
    // - `leaves_behind`: an earlier deploy has retained the table of this logical id, and the step creates an empty
    //   one.
    if step.has_empty_successor || step.leaves_behind.is_some() {
        return true;
    }
    let Some(state) = &step.before else { return false };

    // Unlike `holds_data`, this excludes log groups, because the app works as well with an empty one.
    let is_stateful = holds_data_of_app(state.type_name()) || step.has_data_volume;

    // A step that restores an earlier resource gives the app that resource's data, and not an empty resource.
    let gets_new_resource =
        step.phase == Phase::Apply && step.may_remove_resource() && step.restores.is_none();
    is_stateful && gets_new_resource && step.retains()
}

/// Whether a resource on record is an instance with a further disk that is deleted with it.
pub(crate) fn has_data_volume(state: &ResourceState, record: &Record) -> bool {
    // The disks may be declared in a launch template, which is another resource of the stack.
    let resources_of_stack = record
        .resource_states()
        .map(|(_, other)| (other.type_name().as_str(), other.id().as_str(), other.properties()));

    resource_types::has_data_volume(state.type_name(), state.properties(), resources_of_stack)
}

/// Whether the resource of a step has no data itself, but stops using a store of another stack while the stage gets an
/// empty store. For example, a function is the last user of a table in a stack outside of the run, and switches to a
/// new table. This is a case of `abandons_data`, for which a refusal has its own message and hint.
pub(crate) fn gives_up_store(step: &Step) -> bool {
    step.has_empty_successor && !holds_data(&step.type_name)
}

/// Returns the resource whose data a step loses because the template gives its logical id another type, as when a table
/// becomes a global table. Data protection guards such a loss even in a stack that is not protected. A step that is
/// marked with `has_empty_successor` does not count here.
pub(crate) fn retyped_store(step: &Step) -> Option<&ResourceState> {
    let old = step.before.as_ref()?;
    let is_retyped = step.operation == Operation::Replace && old.type_name() != step.type_name;
    if !is_retyped || step.has_empty_successor {
        return None;
    }
    loses_data(step).then_some(old)
}

/// Whether a step may delete a stateful resource, or the data in it. That is a loss even with a final snapshot, because the app
/// does not use the snapshot.
pub(crate) fn destroys_data(step: &Step) -> bool {
    let Some(state) = &step.before else { return false };

    if let Some(companion) = companion(&step.type_name) {
        return match (step.operation, on_delete(state)) {
            (Operation::Delete, effect) => effect != OnDelete::KeepsData,
            // If a companion gets another target, its handler deletes the data of the old target. For example, a bucket
            // deployment with `RetainOnDelete: false` gets another bucket. The old target is the one that was last sent
            // to the handler, even if that update has failed.
            (Operation::Update, OnDelete::DeletesData) => {
                !companion.has_same_target(&state.last_sent().preview(), &step.desired)
            }
            // A companion has no data of its own, so no other step of it counts.
            _ => false,
        };
    }
    // An update of a secret may overwrite its value, as when `GenerateSecretString` changes.
    if overwrites_secret(step).is_some() {
        return true;
    }

    // The app has never written to a resource that a failed create has left.
    if step.is_pending_delete() && Taint::from_state(state).is_some() {
        return false;
    }

    // `may_remove_resource` covers a delete and a certain or possible replacement. `retains` says that the policy of the step
    // leaves the old resource in AWS.
    let is_stateful = holds_data(state.type_name()) || step.has_data_volume;
    is_stateful && step.may_remove_resource() && !step.retains()
}

/// Whether a step may replace or delete a resource that is [protected](ResourceState::is_protected), because the stack
/// policy of its CloudFormation stack forbade that before the adoption.
pub(crate) fn breaks_protection(step: &Step) -> bool {
    let Some(state) = &step.before else { return false };
    if step.is_pending_delete() || !state.is_protected() {
        return false;
    }

    // Any update of a custom resource may turn out to be a replacement, so only its delete is refused.
    if schema::is_custom(&step.type_name) && step.operation != Operation::Delete {
        return false;
    }

    // A doubtful resource may be gone. An update without changes only checks that, and recreates the resource only if
    // it is gone.
    let is_update_without_changes = step.operation == Operation::Update && step.why.is_empty();
    if is_update_without_changes && state.is_doubtful() {
        return false;
    }

    step.may_remove_resource() && !step.retains()
}

/// Whether a step is an update for which only AWS can tell if it needs a replacement, as for some changes of a
/// database. The deploy can try such an update with `Step::refuses_replacement`, so that it fails instead of replacing
/// the resource.
pub(crate) fn aws_decides_replacement(step: &Step) -> bool {
    let Some(before) = step.before.as_ref() else {
        return false;
    };
    if step.operation != Operation::Update || !step.may_replace {
        return false;
    }
    // The handler of a custom resource reports a replacement only after it has made it. It is then too late to refuse.
    if schema::is_custom(&step.type_name) {
        return false;
    }
    // An opaque provider, such as a CloudFormation stack for the single resource, decides on its own.
    if step.provisioner.is_opaque() {
        return true;
    }
    let Some(schema) = schema::lookup(&step.type_name) else { return false };
    schema.may_replace(before.properties(), &step.desired)
}

/// Whether a resource is a companion whose delete may empty its target. This judges a recorded resource, whereas
/// `destroys_data` judges a step of a plan, and a resource of any type.
pub fn is_emptying_companion(state: &ResourceState) -> bool {
    companion(state.type_name()).is_some() && on_delete(state) != OnDelete::KeepsData
}

/// Whether a step may destroy the data of a resource that has just been moved to another logical id or stack. `record` is the
/// record from which the step was planned.
///
/// This happens in two ways:
/// - The template is from before the move. For example, a table has got a new logical id, and a deploy of the old app
///   would delete the table under that id.
/// - The step deletes a custom resource that names a moved store. For example, a bucket has moved to another stack
///   without its `autoDeleteObjects` companion, whose delete would empty the bucket.
pub(crate) fn reverses_move(step: &Step, record: &Record) -> bool {
    let Some(state) = step.before.as_ref() else {
        return false;
    };
    if step.phase != Phase::CleanUp || step.operation != Operation::Delete {
        return false;
    }

    if !schema::is_custom(state.type_name()) {
        // The resource has an arrival if a move has just brought it here.
        let has_just_moved_here = !step.is_pending_delete() && state.arrival().is_some();
        return has_just_moved_here && destroys_data(step);
    }

    // cdkd knows what the handler of a companion does. Any other handler may empty each resource that its properties name.
    let is_harmless_companion = companion(state.type_name()).is_some() && !destroys_data(step);
    !is_harmless_companion && names_moved_store(state, record)
}

/// Whether the properties of a custom resource name a store that has just arrived in this stack, or has left it.
fn names_moved_store(custom_resource: &ResourceState, record: &Record) -> bool {
    let arrived = record.arrived_resources().filter_map(|id| record.resource(id));
    let departed = record.departures().into_iter().map(|(departure, _)| departure.state);

    let mut moved_stores = arrived.chain(departed).filter(|moved| holds_data(moved.type_name()));
    moved_stores.any(|store| mentions_physical_id(custom_resource.properties(), store.id()))
}
