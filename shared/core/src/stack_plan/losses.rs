//! Finds the steps of a plan after which the app may no longer have its data.

use super::companions::on_delete;
use super::identity::names;
use super::ownership::Remnant;
use super::rotation::overwrites_secret;
use super::{Operation, Phase, Step};
use crate::resource_types::{self, OnDelete, companion, holds_data, holds_data_of_app};
use crate::schema;
use crate::state::{Record, ResourceState};

/// Whether the app may lose data by a step, because the step [destroys](destroys_data) or [abandons](abandons_data) it.
pub(crate) fn loses_data(step: &Step) -> bool {
    destroys_data(step) || abandons_data(step)
}

/// Whether a step may leave a store in AWS, while the app gets an empty one in its place.
pub(crate) fn abandons_data(step: &Step) -> bool {
    let is_store = step
        .before
        .as_ref()
        .is_some_and(|state| holds_data_of_app(state.type_name()) || step.has_data_volume);
    let is_replaced = step.phase == Phase::Apply && step.removes() && step.restores.is_none();
    step.has_empty_successor || step.leaves_behind.is_some() || is_store && is_replaced && step.retains()
}

/// Whether a resource on record is an instance with a further disk that is deleted with it.
pub(super) fn has_data_volume(state: &ResourceState, record: &Record) -> bool {
    let stack = record
        .resource_states()
        .map(|(_, other)| (other.type_name().as_str(), other.id().as_str(), other.properties()));

    resource_types::has_data_volume(state.type_name(), state.properties(), stack)
}

/// Whether a step is that of a resource without data, which gives up a store of another stack for an empty one.
pub(crate) fn gives_up_store(step: &Step) -> bool {
    step.has_empty_successor && !holds_data(&step.type_name)
}

/// Returns the resource with data that a step replaces because the template gives its logical id another type.
pub(crate) fn retyped_store(step: &Step) -> Option<&ResourceState> {
    let old = step.before.as_ref()?;
    let is_retyped = step.operation == Operation::Replace && old.type_name() != step.type_name;
    (is_retyped && loses_data(step) && !step.has_empty_successor).then_some(old)
}

/// Whether a step may delete a resource that holds data, or the data in it. A last snapshot counts as a loss, because nothing
/// uses it.
pub(crate) fn destroys_data(step: &Step) -> bool {
    if let Some((companion, state)) = companion(&step.type_name).zip(step.before.as_ref()) {
        let effect = on_delete(state);
        // A companion that gets another target gives up the old one, also if that was only attempted.
        let is_redirected = step.operation == Operation::Update
            && effect == OnDelete::DeletesData
            && !companion.has_same_target(&state.last_sent().preview(), &step.desired);
        return is_redirected || step.operation == Operation::Delete && effect != OnDelete::KeepsData;
    }
    if overwrites_secret(step).is_some() {
        return true;
    }

    let is_store = |state: &ResourceState| holds_data(state.type_name()) || step.has_data_volume;
    let is_remnant = |state: &ResourceState| step.id != step.address && Remnant::of(state).is_some();
    let has_data = step.before.as_ref().is_some_and(|state| is_store(state) && !is_remnant(state));
    has_data && step.removes() && !step.retains()
}

/// Whether a step may replace or delete a resource that is [protected](ResourceState::is_protected).
pub(crate) fn breaks_protection(step: &Step) -> bool {
    // Any update of a custom resource may turn out to be a replacement.
    let is_foreseeable = !schema::is_custom(&step.type_name) || step.operation == Operation::Delete;
    let is_protected = step.before.as_ref().is_some_and(ResourceState::is_protected);
    // An update without changes only looks for a doubtful resource, and makes a new one only if that is gone.
    let only_looks = step.operation == Operation::Update
        && step.why.is_empty()
        && step.before.as_ref().is_some_and(ResourceState::is_doubtful);
    is_protected
        && is_foreseeable
        && !only_looks
        && step.id == step.address
        && step.removes()
        && !step.retains()
}

/// Whether a step is an update of which only AWS can tell whether it needs a new resource.
pub(crate) fn is_left_to_aws(step: &Step) -> bool {
    let Some(before) = step.before.as_ref() else {
        return false;
    };
    if step.operation != Operation::Update || !step.may_replace {
        return false;
    }
    // A handler has done its work by the time that it tells.
    if schema::is_custom(&step.type_name) {
        return false;
    }
    step.provisioner.is_opaque()
        || schema::lookup(&step.type_name)
            .is_some_and(|schema| schema.may_replace(before.properties(), &step.desired))
}

/// Whether a resource is a custom resource whose delete may empty another one.
pub fn deletes_data(state: &ResourceState) -> bool {
    companion(state.type_name()).is_some() && on_delete(state) != OnDelete::KeepsData
}

/// Whether a step may destroy the data that a move has just kept. `record` is the one from which the step was planned.
///
/// Either the template is from before the move, or a custom resource has stayed behind whose handler may empty the resource.
pub(crate) fn undoes_move(step: &Step, record: &Record) -> bool {
    let Some(state) = step.before.as_ref() else {
        return false;
    };
    if step.phase != Phase::CleanUp || step.operation != Operation::Delete {
        return false;
    }
    if !schema::is_custom(state.type_name()) {
        return step.id == step.address && state.arrival().is_some() && destroys_data(step);
    }
    if companion(state.type_name()).is_some() && !destroys_data(step) {
        return false;
    }
    let arrived = record.arrived_resources().filter_map(|id| record.resource(id));
    let mut moved = arrived.chain(record.departures().into_iter().map(|(left, _)| left.state));
    moved.any(|moved| holds_data(moved.type_name()) && names(state.properties(), moved.id()))
}
