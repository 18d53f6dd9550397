//! Decides when a run searches for [moves](crate::run::moves), and prepares the inputs of that search. A move gives a
//! deployed resource another logical id or another stack.
//!
//! The search itself is in `functions/resolve/src/rounds/moves.rs`, and runs before the stacks are planned. It makes
//! the moves that the input asks for, and may *offer* further moves: the plan then suggests `--moves auto`.

use crate::error::Result;
use crate::input::moves::MoveResources;
use crate::references::export_state::DroppedExports;
use crate::references::planned_stacks::PlannedStacks;
use crate::resource_types::facts;
use crate::run::documents::config::DeployTask;
use crate::run::moves::{Move, Mover};
use crate::run::stack::UnplannedStack;
use crate::safeguard::Safeguard;

/// Whether a run may have moves to make.
pub fn needs_search(task: &DeployTask, stacks: &[UnplannedStack]) -> bool {
    let is_unfinished = stacks.iter().any(|stack| stack.record.has_unfinished_moves());
    let is_rollback = stacks.iter().any(|stack| stack.rollback_resources().is_some());
    let is_asked = task.requests.moves != MoveResources::default();

    is_unfinished || is_rollback || is_asked
}

/// Returns the moves to offer: all of `found`, or none if all are harmless. `found` are the moves that the search has
/// found beyond those that the run makes anyway.
pub fn worth_offering(found: Vec<Move>) -> Vec<Move> {
    // An attachment, such as a bucket policy, can get another logical id within its stack without harm. That alone is
    // not worth a question.
    let is_harmless =
        |moved: &Move| moved.from.stack == moved.to.stack && facts(&moved.type_name).identity.is_attachment;

    if found.iter().all(is_harmless) { Vec::new() } else { found }
}

/// Copies into each stack the record that it has after the moves so far. Nothing is saved. `mover` must have the same
/// stacks in the same order.
pub fn copy_records_after_moves(stacks: &mut [UnplannedStack], mover: &Mover) {
    for (stack, record) in stacks.iter_mut().zip(mover.records()) {
        stack.record.clone_from(record);
    }
}

/// Returns a `PlannedStacks` that knows only the export names of each stack and nested stack. The search adds the
/// values as it evaluates the stacks. This fails if two stacks would export the same name.
pub fn planned_stacks(stacks: &[UnplannedStack]) -> Result<PlannedStacks> {
    let mut planned_stacks = PlannedStacks::default();
    for stack in stacks {
        for exports in stack.export_names()? {
            planned_stacks.add(&exports.key, exports.before.as_ref(), exports.names.iter());
        }
    }
    planned_stacks.check_unique_export_names()?;
    Ok(planned_stacks)
}

/// Returns the exports that cannot be imported during the search for moves. There are none, unless a test has switched
/// the safeguard off.
///
/// An export that has left its template may still be retired, and so stay for its consumers. So the search lets a stack
/// import any such export. If the export is not retired after all, the final plan refuses the import.
pub fn dropped_during_search(planned_stacks: &PlannedStacks) -> DroppedExports {
    if Safeguard::MovesReadRetiredExports.is_on() { DroppedExports::new() } else { planned_stacks.dropped() }
}
