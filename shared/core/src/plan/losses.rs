//! Finds the steps of a plan that may destroy data.

use super::companions::on_delete;
use super::identity::names;
use super::ownership::Remnant;
use super::{Operation, Phase, Step};
use crate::resource_types::{OnDelete, companion, holds_data};
use crate::schema;
use crate::state::{Record, Row};

/// Whether a step may delete a resource that holds data, or the data in it. A last snapshot counts as a loss, because nothing
/// uses it.
pub fn loses_data(step: &Step) -> bool {
    if let Some((companion, row)) = companion(&step.type_name).zip(step.before.as_ref()) {
        let effect = on_delete(row);
        // A companion that gets another target gives up the old one, also if that was only attempted.
        let is_redirected = step.operation == Operation::Update
            && effect == OnDelete::DeletesData
            && !companion.has_same_target(&row.last_sent().preview(), &step.desired);
        return is_redirected || step.operation == Operation::Delete && effect != OnDelete::KeepsData;
    }
    let is_remnant = |row: &Row| step.id != step.logical_id && Remnant::of(row).is_some();
    let has_data =
        step.before.as_ref().is_some_and(|row| holds_data(row.resource_type()) && !is_remnant(row));
    has_data && step.removes() && !step.retains()
}

/// Whether a step may destroy the data that a move has just kept. `record` is the one from which the step was planned.
///
/// Either the template is from before the move, or a custom resource has stayed behind whose handler may empty the resource.
pub fn undoes_move(step: &Step, record: &Record) -> bool {
    let Some(row) =
        step.before.as_ref().filter(|_| step.phase == Phase::CleanUp && step.operation == Operation::Delete)
    else {
        return false;
    };
    if !schema::is_custom(row.resource_type()) {
        return step.id == step.logical_id && row.arrival().is_some() && loses_data(step);
    }
    if companion(row.resource_type()).is_some() && !loses_data(step) {
        return false;
    }
    let arrived = record.arrivals().filter_map(|id| record.row(id));
    let mut moved = arrived.chain(record.departures().into_iter().map(|(left, _)| left.row));
    moved.any(|moved| holds_data(moved.resource_type()) && names(row.properties(), moved.physical_id()))
}
