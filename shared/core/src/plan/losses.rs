//! Finds the steps of a plan that may destroy data.

use serde_json::Value;

use super::ownership::Remnant;
use super::{Operation, Phase, Step};
use crate::resource_types::holds_data;
use crate::schema;
use crate::state::{Record, Row};

/// Whether a step may delete a resource that holds data. A last snapshot counts as a loss, because nothing uses it.
pub fn loses_data(step: &Step) -> bool {
    let is_remnant = |row: &Row| step.id != step.logical_id && Remnant::of(row).is_some();
    let has_data =
        step.before.as_ref().is_some_and(|row| holds_data(row.resource_type()) && !is_remnant(row));
    has_data && step.removes() && !step.retains()
}

/// Whether a step may destroy the data that a move has just kept. `record` is the one from which the step was planned.
///
/// Either the template is from before the move, or a custom resource has stayed behind whose handler empties the resource, as
/// that of `autoDeleteObjects` does.
pub fn undoes_move(step: &Step, record: &Record) -> bool {
    let Some(row) =
        step.before.as_ref().filter(|_| step.phase == Phase::CleanUp && step.operation == Operation::Delete)
    else {
        return false;
    };
    if !schema::is_custom(row.resource_type()) {
        return step.id == step.logical_id && row.view().arrival().is_some() && loses_data(step);
    }
    let arrived = record.arrivals().filter_map(|id| record.row(id));
    let mut moved = arrived.chain(record.departures().into_iter().map(|(left, _)| left.row));
    moved.any(|moved| holds_data(moved.resource_type()) && names(&row.properties(), moved.physical_id()))
}

/// Whether a text in some properties is a physical id, or an ARN that ends with it.
fn names(properties: &Value, physical_id: &str) -> bool {
    match properties {
        Value::Object(members) => members.values().any(|member| names(member, physical_id)),
        Value::Array(items) => items.iter().any(|item| names(item, physical_id)),
        Value::String(text) => text
            .strip_suffix(physical_id)
            .is_some_and(|before| before.is_empty() || before.ends_with([':', '/'])),
        _ => false,
    }
}
