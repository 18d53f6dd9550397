//! Finds the exports that a run [retires](cdkd_core::run::stack::references::retired_exports), or keeps retired.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::Result;
use cdkd_core::name::ExportName;
use cdkd_core::references::export_state::{DroppedExports, lock_of};
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::stack::UnplannedStack;
use cdkd_core::run::stack::references::retired_exports;
use cdkd_core::run::stack::references::retired_exports::Candidate;

/// Tells each stack which of the exports that it gives up stay for others, and returns all of these. Without `is_asked`, only
/// those can stay that are retired already, or that a leftover in a stack of the run imports.
pub(crate) async fn decide(
    invocation: &Invocation,
    view: &View<'_>,
    is_asked: bool,
    planned_stacks: &PlannedStacks,
    stacks: &mut [UnplannedStack],
) -> Result<DroppedExports> {
    let dropped = planned_stacks.dropped();
    let of_leftovers: BTreeSet<ExportName> =
        stacks.iter().flat_map(UnplannedStack::imports_of_leftovers).collect();

    let mut candidates = Vec::new();
    for stack in &*stacks {
        let key = stack.key();
        let before = stack.record.retired_exports();
        // An export that moves to another stack stays by itself.
        let may_stay = |name: &ExportName| {
            (is_asked || before.contains_key(name) || of_leftovers.contains(name))
                && !planned_stacks.will_export(&key.region, name)
        };
        let given_up = dropped.iter().filter(|(owner, name)| lock_of(owner) == *key && may_stay(name));
        let names: Vec<ExportName> = given_up.map(|(_, name)| name.clone()).collect();
        let mut candidate = Candidate::from_stack(stack);
        if !names.is_empty() {
            candidate.consumers = view.consumers(key, Some(&names)).await?.consumers;
            let in_proxy = if stack.record.proxy().exports { names } else { Vec::new() };
            candidate.importers = invocation.cloudformation.importers(key, in_proxy).await?.consumers;
        }
        candidates.push(candidate);
    }
    for (stack, retire) in stacks.iter_mut().zip(retired_exports::decide(&candidates)) {
        stack.retire = retire;
    }
    let is_retired = |(owner, name): &(_, ExportName)| {
        stacks.iter().any(|stack| *stack.key() == lock_of(owner) && stack.retire.contains_key(name))
    };
    Ok(dropped.into_iter().filter(is_retired).collect())
}
