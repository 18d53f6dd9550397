//! Helpers for the search for [moves](crate::run::moves), the resources that get another logical id or stack.
//!
//! The `resolve` function searches before it plans the stacks. It makes the moves that the input asks for, and may
//! *offer* further ones: the plan then suggests `--moves auto`.

use crate::error::Result;
use crate::input::moves::MoveResources;
use crate::references::export_state::DroppedExports;
use crate::references::planned_stacks::PlannedStacks;
use crate::resource_types::facts;
use crate::run::Run;
use crate::run::documents::config::DeployTask;
use crate::run::moves::{Move, Mover};
use crate::run::stack::UnplannedStack;
use crate::safeguard::Safeguard;

/// Whether a run searches even if nobody has asked for moves, so that it can offer them. It does if it is a dry run, or
/// may stop to ask the user.
pub const fn makes_offers(run: &Run, task: &DeployTask) -> bool {
    run.dry_run || task.guards.stops_to_ask
}

/// Whether a run may have moves to make or to offer.
pub fn needs_search(run: &Run, task: &DeployTask, stacks: &[UnplannedStack]) -> bool {
    let is_unfinished = stacks.iter().any(|stack| stack.record.has_unfinished_moves());
    let is_rollback = stacks.iter().any(|stack| stack.rollback_resources().is_some());
    let is_asked = task.requests.moves != MoveResources::default();

    makes_offers(run, task) || is_unfinished || is_rollback || is_asked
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

/// Gives the stacks, in memory, the records that they have after the moves so far. `mover` must have the same stacks in
/// the same order.
pub fn take_records(stacks: &mut [UnplannedStack], mover: &Mover) {
    for (stack, record) in stacks.iter_mut().zip(mover.records()) {
        stack.record.clone_from(record);
    }
}

/// Returns the names that the stacks will export.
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

/// Returns the exports that the search for moves treats as removed. There are none, unless a test has switched the
/// safeguard off, because a removed export may be retired and so stay. The final plans refuse imports of those that do
/// not stay.
pub fn dropped_during_search(planned_stacks: &PlannedStacks) -> DroppedExports {
    if Safeguard::MovesReadRetiredExports.is_on() { DroppedExports::new() } else { planned_stacks.dropped() }
}
