//! Finds the exports that a run [retires](retired_exports): they have left the template, but stay for the stacks that
//! still import them.
//!
//! The `resolve` function calls [`exports_that_may_stay`], looks up the importers of these exports, and passes them to
//! [`retire_exports`].
//!
//! Here a *dropped* export is any export that has left the template of its stack. It then either moves to another stack
//! of the run, or is retired, or is removed.

use std::collections::BTreeSet;

use crate::name::ExportName;
use crate::references::export_state::{DroppedExports, root_stack_of};
use crate::references::planned_stacks::PlannedStacks;
use crate::run::stack::UnplannedStack;
use crate::run::stack::references::retired_exports::{self, Candidate};

/// Returns, for each stack, the dropped exports that are retired if another stack imports them.
///
/// `is_retiring_requested` says that the input asks to retire exports. Otherwise an export can stay in only two cases:
/// it is retired already, or a stack of the run imports it for a resource whose delete keeps failing. An example is the
/// id of a VPC in which a security group of the consumer cannot be deleted.
pub fn exports_that_may_stay(
    stacks: &[UnplannedStack],
    planned_stacks: &PlannedStacks,
    is_retiring_requested: bool,
) -> Vec<Vec<ExportName>> {
    let dropped = planned_stacks.dropped();
    let imported_by_leftovers: BTreeSet<ExportName> =
        stacks.iter().flat_map(UnplannedStack::imports_of_leftovers).collect();

    let mut names_by_stack = Vec::new();
    for stack in stacks {
        let key = stack.key();
        let already_retired = stack.record.retired_exports();

        let mut names = Vec::new();
        // The exports of nested stacks count for their root stack.
        for (_, name) in dropped.iter().filter(|(owner, _)| root_stack_of(owner) == *key) {
            let may_be_retired = is_retiring_requested
                || already_retired.contains_key(name)
                || imported_by_leftovers.contains(name);
            // An export may stay only if no stack of the run will export its name. Otherwise it moves to that stack.
            if may_be_retired && !planned_stacks.will_export(&key.region, name) {
                names.push(name.clone());
            }
        }
        names_by_stack.push(names);
    }
    names_by_stack
}

/// Decides which exports are retired, and notes them in their stacks. Returns the retired exports of all stacks, as a
/// subset of the dropped exports. `candidates` has one entry for each of the `stacks`, in the same order.
pub fn retire_exports(
    stacks: &mut [UnplannedStack],
    planned_stacks: &PlannedStacks,
    candidates: &[Candidate],
) -> DroppedExports {
    for (stack, retire) in stacks.iter_mut().zip(retired_exports::decide(candidates)) {
        stack.exports_to_retire = retire;
    }

    let is_retired = |(owner, name): &(_, ExportName)| {
        stacks
            .iter()
            .any(|stack| *stack.key() == root_stack_of(owner) && stack.exports_to_retire.contains_key(name))
    };
    planned_stacks.dropped().into_iter().filter(is_retired).collect()
}
