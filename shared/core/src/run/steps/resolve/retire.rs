//! Finds the exports that a run [retires](retired_exports), or keeps retired.

use std::collections::BTreeSet;

use crate::name::ExportName;
use crate::references::export_state::{DroppedExports, lock_of};
use crate::references::planned_stacks::PlannedStacks;
use crate::run::stack::UnplannedStack;
use crate::run::stack::references::retired_exports::{self, Candidate};

/// Returns for each stack the exports that it gives up, and that stay if another stack imports them. Without `is_asked`, only those can
/// stay that are retired already, or that a leftover in a stack of the run imports.
pub fn exports_that_may_stay(
    stacks: &[UnplannedStack],
    planned_stacks: &PlannedStacks,
    is_asked: bool,
) -> Vec<Vec<ExportName>> {
    let dropped = planned_stacks.dropped();
    let of_leftovers: BTreeSet<ExportName> =
        stacks.iter().flat_map(UnplannedStack::imports_of_leftovers).collect();

    let mut exports = Vec::new();
    for stack in stacks {
        let key = stack.key();
        let before = stack.record.retired_exports();
        // An export that moves to another stack stays by itself.
        let may_stay = |name: &ExportName| {
            (is_asked || before.contains_key(name) || of_leftovers.contains(name))
                && !planned_stacks.will_export(&key.region, name)
        };
        let given_up = dropped.iter().filter(|(owner, name)| lock_of(owner) == *key && may_stay(name));
        exports.push(given_up.map(|(_, name)| name.clone()).collect());
    }
    exports
}

/// Tells each stack which of the exports that it gives up stay for others, and returns all of these.
pub fn retire_exports(
    stacks: &mut [UnplannedStack],
    planned_stacks: &PlannedStacks,
    candidates: &[Candidate],
) -> DroppedExports {
    for (stack, retire) in stacks.iter_mut().zip(retired_exports::decide(candidates)) {
        stack.retire = retire;
    }

    let is_retired = |(owner, name): &(_, ExportName)| {
        stacks.iter().any(|stack| *stack.key() == lock_of(owner) && stack.retire.contains_key(name))
    };
    planned_stacks.dropped().into_iter().filter(is_retired).collect()
}
