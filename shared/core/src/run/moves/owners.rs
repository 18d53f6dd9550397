//! Keeps a resource that can have only one owner from moving, if the run gives it another one. AWS would refuse that while the old
//! owner exists, and a deploy deletes last. A new resource does no harm.

use std::collections::BTreeSet;

use super::changes::users_of;
use super::{Move, Mover};
use crate::resource_types::owner_through;
use crate::stack_plan::{Plan, Step};

impl Mover {
    /// Makes the postponed moves of the resources that keep their owners in `plans`. Returns whether there were any.
    pub(super) fn move_with_owners(&mut self, plans: &[Plan]) -> bool {
        let mut moves = std::mem::take(&mut self.postponed);
        moves.retain(|found| self.keeps_owner(found, plans));
        let has_moved = !moves.is_empty();
        self.make(moves);
        has_moved
    }

    fn keeps_owner(&self, found: &Move, plans: &[Plan]) -> bool {
        let owners = self.owners(found);
        // If a stack could not be planned here, the final plan reports its error.
        let Some(plan) = plans.iter().find(|plan| found.enters(&plan.key)) else { return true };
        let mut users = plan.applies.iter().filter(|step| step.needs.contains(found.to.address()));
        owners.is_empty() || users.all(|step| keeps(&found.type_name, step, plan, &owners))
    }

    /// Returns the owners that a resource has on record. Its links may have moved already.
    fn owners(&self, found: &Move) -> BTreeSet<String> {
        let id = found.from.address();
        let source = self.stack(&found.region, &found.from);
        let Some(state) = source.and_then(|source| source.record.view(id)) else { return BTreeSet::new() };
        let mut owners = BTreeSet::new();
        for record in self.stacks.iter().map(|stack| &stack.record) {
            for link in users_of(record, id, state).into_iter().filter_map(|user| record.view(user)) {
                owners.extend(owner_through(&found.type_name, link.type_name(), link.properties()));
            }
        }
        owners
    }
}

/// Whether a step leaves a resource of the type `exclusive` with one of its `owners`.
fn keeps(exclusive: &str, step: &Step, plan: &Plan, owners: &BTreeSet<String>) -> bool {
    let Some(owner) = owner_through(exclusive, &step.type_name, &step.desired) else { return true };
    // A rule of a new load balancer listener gets its owner from that listener.
    let mut needed = plan.applies.iter().filter(|other| step.needs.contains(&other.id));
    owners.contains(&owner)
        || needed.any(|other| {
            owner_through(exclusive, &other.type_name, &other.desired)
                .is_some_and(|owner| owners.contains(&owner))
        })
}
