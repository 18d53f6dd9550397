//! Finds the steps of a plan after which the app may no longer have its data. Data protection refuses such steps, and plans warn
//! of them.
//!
//! A step *destroys* data if it deletes a stateful resource (a *store*), such as a table. It *abandons* data if it retains the
//! resource but gives the app an empty one. A *companion* is a custom resource that empties another resource when it is deleted.

use super::companions::on_delete;
use crate::resource_types::{
    LOG_GROUP, OnDelete, companion, holds_data, holds_data_with, is_delete_harmless,
};
use crate::schema;
use crate::stack_plan::changes::rotation::overwrites_secret;
use crate::stack_plan::identity::mentions_physical_id;
use crate::stack_plan::ownership::Taint;
use crate::stack_plan::{Operation, Phase, Step};
use crate::state::{Record, ResourceState};

/// Whether the app may lose data by a step, because the step [destroys](destroys_data) or [abandons](abandons_data) it, or
/// shortens the retention of a resource that it imports.
pub(crate) fn loses_data(step: &Step) -> bool {
    destroys_data(step) || abandons_data(step) || step.lessened_retention.is_some()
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

    // The app works as well with an empty log group.
    let is_stateful = holds_data_with(state.type_name(), state.properties()) && !loses_only_logs(step);

    // A step that restores an earlier resource gives the app that resource's data, and not an empty resource.
    let gets_new_resource =
        step.phase == Phase::Apply && may_remove_existing(step) && step.restores.is_none();
    is_stateful && gets_new_resource && step.retains()
}

/// Whether the data that a step may lose is that of a log group.
pub(crate) fn loses_only_logs(step: &Step) -> bool {
    let type_name = step.before.as_ref().map_or(&step.type_name, ResourceState::type_name);
    let is_of_log_group = type_name == LOG_GROUP
        || companion(type_name).is_some_and(|companion| companion.target_type == LOG_GROUP);
    is_of_log_group && !step.has_empty_successor && step.lessened_retention.is_none()
}

/// Whether a step may remove a resource that exists. A doubtful resource may be gone. An update without changes only
/// checks that, and recreates the resource only if it is gone.
fn may_remove_existing(step: &Step) -> bool {
    let is_doubtful = step.before.as_ref().is_some_and(ResourceState::is_doubtful);
    let only_checks = is_doubtful && step.operation == Operation::Update && step.why.is_empty();
    step.may_remove_resource() && !only_checks
}

/// Whether the resource of a step has no data itself, but stops using a store of another stack while the stage gets an
/// empty store. For example, a function is the last user of a table in a stack outside of the run, and switches to a
/// new table. This is a case of `abandons_data`, for which a refusal has its own message and hint.
pub(crate) fn gives_up_store(step: &Step) -> bool {
    step.has_empty_successor && !holds_data(&step.type_name)
}

/// Returns the resource whose data a step loses because the template gives its logical id another type, as when a table
/// becomes a global table. A step that is marked with `has_empty_successor` does not count here.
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
    // The handler of any other custom resource may delete what it has created. If it has answered an update with a new
    // physical id, the clean-up decides on the pending delete of the old one.
    if schema::is_custom(state.type_name()) {
        let is_removed = matches!(step.operation, Operation::Delete | Operation::Replace) && !step.retains();
        return is_removed && !step.is_pending_delete() && delete_loses_data(state);
    }
    // An update of a secret may overwrite its value, as when `GenerateSecretString` changes.
    if overwrites_secret(step).is_some() {
        return true;
    }

    // The app has never written to a resource that a failed create has left.
    if step.is_pending_delete() && Taint::from_state(state).is_some() {
        return false;
    }

    // `retains` says that the policy of the step leaves the old resource in AWS.
    delete_loses_data(state) && may_remove_existing(step) && !step.retains()
}

/// Whether a step may update a resource that is [frozen](ResourceState::is_frozen). Assets that only move to another
/// storage do not count, because the app has not changed.
pub(crate) fn updates_frozen(step: &Step) -> bool {
    let may_update = matches!(step.operation, Operation::Update | Operation::Check) && !step.repoints;
    may_update && step.before.as_ref().is_some_and(ResourceState::is_frozen)
}

/// Whether a step may replace or delete a resource that is [protected](ResourceState::is_protected), because the stack
/// policy of its CloudFormation stack forbade that before the adoption, or [`updates_frozen`].
pub(crate) fn breaks_protection(step: &Step) -> bool {
    if updates_frozen(step) {
        return true;
    }
    let Some(state) = &step.before else { return false };
    if step.is_pending_delete() || !state.is_protected() {
        return false;
    }

    // Any update of a custom resource may turn out to be a replacement, so only its delete is refused.
    if schema::is_custom(&step.type_name) && step.operation != Operation::Delete {
        return false;
    }

    may_remove_existing(step) && !step.retains()
}

/// Whether a step is an update that may or may not need a replacement: only AWS can tell, as for some changes of a
/// database, or it depends on a value that is not known yet. The deploy can try such an update with
/// `Step::refuses_replacement`, so that it fails instead of replacing the resource.
pub(crate) fn has_uncertain_replacement(step: &Step) -> bool {
    // The handler of a custom resource reports a replacement only after it has made it. It is then too late to refuse.
    step.may_replace && !schema::is_custom(&step.type_name)
}

/// Whether the delete of a recorded resource may lose data. In contrast, `destroys_data` judges a step of a plan.
pub fn delete_loses_data(state: &ResourceState) -> bool {
    let type_name = state.type_name();
    if companion(type_name).is_some() {
        on_delete(state) != OnDelete::KeepsData
    } else if schema::is_custom(type_name) {
        !is_delete_harmless(type_name, state.properties())
    } else {
        holds_data_with(type_name, state.properties())
    }
}

/// Whether this is a custom resource whose handler may do anything when it gets a `Delete`.
pub(crate) fn has_unknown_delete_handler(state: &ResourceState) -> bool {
    let type_name = state.type_name();
    schema::is_custom(type_name) && companion(type_name).is_none() && delete_loses_data(state)
}

/// Whether a step deletes a custom resource that names a store which has just moved. For example, a bucket has moved to
/// another stack without its `autoDeleteObjects` companion, whose delete would empty the bucket. `record` is the record
/// from which the step was planned.
pub(crate) fn may_empty_moved_store(step: &Step, record: &Record) -> bool {
    let Some(state) = step.before.as_ref() else { return false };
    if step.phase != Phase::CleanUp
        || step.operation != Operation::Delete
        || !schema::is_custom(state.type_name())
    {
        return false;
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
