//! Confirms one kind of `DataLossRefused`: nothing is deleted, but the app would get a new, empty queue instead of the
//! one with its data.
//!
//! The old queue then stays in a stack outside of the run, or was retained by an earlier deploy. In the simulation,
//! queues stand for all resources with data.

use super::PlannedStacks;
use crate::app::{Kind, OPTIONAL, STACKS};
use crate::aws::cloud::{QUEUE, named_by};

impl PlannedStacks<'_> {
    /// Whether the run's stacks use a queue of a stack outside of the run, and will no longer use it afterwards.
    pub(super) fn gives_up_queue_of_other_stack(&self) -> bool {
        let before = self.scene.before;

        let mut used = Vec::new();
        let mut wanted = Vec::new();
        for (name, stack) in &self.planned {
            let live = before.stack(*name).ids.values().filter_map(|id| before.resources.get(id));
            let users = live.filter(|resource| resource.type_name != QUEUE);
            used.extend(users.filter_map(|user| named_by(user.value())));

            let users = stack.resources.values().filter(|resource| resource.kind != Kind::Queue);
            wanted.extend(users.filter_map(|user| named_by(&self.value(*name, &user.value))));
        }

        used.iter().any(|id| {
            let is_queue = before.resources.get(id).is_some_and(|resource| resource.type_name == QUEUE);
            let mut others = STACKS.iter().filter(|name| !self.planned.contains_key(name));

            is_queue && !wanted.contains(id) && others.any(|name| before.stack(*name).lists(id))
        })
    }

    /// Whether a stack of the run has left a queue in AWS that nobody has taken since.
    pub(super) fn has_retained_queue(&self) -> bool {
        let checker = self.scene.checker;

        self.scene.before.resources.iter().any(|(id, resource)| {
            let mut former_owners = checker.former_owners.get(&resource.serial).into_iter().flatten();
            resource.type_name == QUEUE
                && checker.is_of_nobody(id)
                && former_owners.any(|owner| self.planned.contains_key(owner))
        })
    }

    /// Whether the run sets out to create a queue. A broken stack always has one, which AWS refuses.
    pub(super) fn creates_queue(&self) -> bool {
        self.planned.iter().any(|(name, stack)| {
            let mut queues = stack.resources.iter().filter(|(_, resource)| resource.kind == Kind::Queue);
            let gets_optional =
                self.condition_may_be(*name, true) && !self.seen(*name).ids.contains_key(OPTIONAL);
            stack.is_broken || gets_optional || queues.any(|(slot, _)| self.staying(*name, *slot).is_none())
        })
    }
}
