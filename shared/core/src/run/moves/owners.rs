//! Decides whether a resource that can have only one owner may move to another logical id or stack.
//!
//! For example, a target group belongs to one load balancer, to which listeners link it. If the deploy gives it a new
//! owner, AWS would refuse the link while the old owner exists, and a deploy deletes last. So such a resource moves
//! only if the plans keep its owner. Otherwise it is created again, which does no harm.

use std::collections::BTreeSet;

use super::changes::users_of;
use super::{Move, Mover};
use crate::resource_types::owner_through;
use crate::stack_plan::{Plan, Step};

impl Mover {
    /// Makes the moves that `move_equal` has postponed, if their resources keep their owners in `plans`, and discards
    /// the others. Returns whether anything moved.
    pub(super) fn move_with_owners(&mut self, plans: &[Plan]) -> bool {
        let mut moves = std::mem::take(&mut self.postponed);
        moves.retain(|candidate| self.keeps_owner(candidate, plans));
        let has_moved = !moves.is_empty();
        self.make_moves(moves);
        has_moved
    }

    /// Whether no planned step links the resource of a move to a new owner.
    fn keeps_owner(&self, candidate: &Move, plans: &[Plan]) -> bool {
        let owners = self.owners(candidate);
        // If a stack could not be planned here, the final plan reports its error.
        let Some(plan) = plans.iter().find(|plan| candidate.enters(&plan.key)) else { return true };
        let mut users = plan.applies.iter().filter(|step| step.needs.contains(candidate.to.address()));
        owners.is_empty() || users.all(|step| step_keeps_owner(&candidate.type_name, step, plan, &owners))
    }

    /// Returns a key for each recorded owner of the resource that would move, such as the id of the load balancer of a
    /// target group. The resources that link it to an owner may have moved already, so all stacks are searched.
    fn owners(&self, candidate: &Move) -> BTreeSet<String> {
        let id = candidate.from.address();
        let source = self.stack_in_run(&candidate.region, &candidate.from);
        let Some(state) = source.and_then(|source| source.record.view(id)) else { return BTreeSet::new() };
        let mut owners = BTreeSet::new();
        for record in self.stacks.iter().map(|stack| &stack.record) {
            for link in users_of(record, id, state).into_iter().filter_map(|user| record.view(user)) {
                owners.extend(owner_through(&candidate.type_name, link.type_name(), link.properties()));
            }
        }
        owners
    }
}

/// Whether a step links a resource of the type `owned_type` to no other owner than its present `owners`.
fn step_keeps_owner(owned_type: &str, step: &Step, plan: &Plan, owners: &BTreeSet<String>) -> bool {
    // `None` means that the type of the step does not link such a resource to an owner.
    let Some(owner) = owner_through(owned_type, &step.type_name, &step.desired) else { return true };
    if owners.contains(&owner) {
        return true;
    }

    // A rule of a new load balancer listener gets its owner from that listener.
    let dependencies = plan.applies.iter().filter(|other| step.needs.contains(&other.id));
    let mut indirect_owners = dependencies
        .filter_map(|dependency| owner_through(owned_type, &dependency.type_name, &dependency.desired));
    indirect_owners.any(|owner| owners.contains(&owner))
}
