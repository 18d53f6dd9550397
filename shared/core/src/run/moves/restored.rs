//! A [rollback](crate::stack_plan::rollback::resources) moves each resource back to the place that it had in the earlier deploy.

use super::{Move, Mover, MovingStack, describe};
use crate::address::ResourceAddress;
use crate::error::{Code, Error};
use crate::next_command::NextCommand;
use crate::resource_types::holds_data;
use crate::stack_plan::rollback::resources::identity_of;
use crate::state::{ResourceLocation, ResourceState};

impl MovingStack {
    /// Whether the stack goes back to a deploy in which a logical id did not have this resource.
    pub(super) fn is_displaced(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        self.earlier_resources
            .as_ref()
            .is_some_and(|earlier_resources| earlier_resources.get(address) != Some(&identity_of(state)))
    }
}

/// A resource that is not where the earlier deploy had it.
struct Misplaced<'m> {
    stack: &'m MovingStack,
    id: &'m ResourceAddress,
    state: &'m ResourceState,
    identity: String,
    is_pending: bool,
}

impl Mover {
    pub(super) fn move_back(&mut self) {
        let mut misplaced = self.misplaced();
        let mut moves = Vec::new();
        let mut errors = Vec::new();
        for target in &self.stacks {
            for (id, identity) in target.earlier_resources.iter().flatten() {
                let current = target.record.view(id);
                if current.is_some_and(|state| identity_of(state) == *identity) {
                    continue;
                }
                let is_it = |found: &Misplaced<'_>| {
                    found.identity == *identity
                        && found.stack.key.region == target.key.region
                        && target.wanted.get(id).is_some_and(|wanted| wanted == found.state.type_name())
                };
                let Some(found) = misplaced.iter().position(is_it).map(|at| misplaced.remove(at)) else {
                    continue;
                };
                // A pending delete in the same stack needs no move, because the step of the logical id takes
                // it back into use.
                if found.is_pending && found.stack.key == target.key {
                    continue;
                }
                match self.obstacle_to_return(&found, target) {
                    None => {
                        let back = describe(found.stack, found.id, target, id, found.state);
                        moves.push(Move { displaces: current.is_some(), ..back });
                    }
                    Some(why) if holds_data(found.state.type_name()) => {
                        errors.push(cannot_move_back(
                            &found.stack.location(found.id),
                            &target.location(id),
                            &why,
                        ));
                    }
                    // A resource without data can be created anew at its old place.
                    Some(_) => {}
                }
            }
        }
        self.unrestored = errors;
        self.make(moves);
    }

    /// Returns the resources that the stacks of a rollback own, and that are not in their places. Those in use come first.
    fn misplaced(&self) -> Vec<Misplaced<'_>> {
        let mut found = Vec::new();
        for stack in &self.stacks {
            let live = stack.record.resource_states().filter(|(id, state)| stack.is_displaced(id, state));
            let pending = stack.record.pending_resources().filter(|(_, state)| state.destination().is_none());
            let pending = stack.earlier_resources.is_some().then_some(pending).into_iter().flatten();
            for (is_pending, (id, state)) in
                live.map(|entry| (false, entry)).chain(pending.map(|entry| (true, entry)))
            {
                found.push(Misplaced { stack, id, state, identity: identity_of(state), is_pending });
            }
        }
        found.sort_by_key(|resource| resource.is_pending);
        found
    }

    fn obstacle_to_return(&self, found: &Misplaced<'_>, target: &MovingStack) -> Option<String> {
        if found.is_pending {
            return Some(
                "an earlier deploy removed the resource from that stack, and has not finished deleting it"
                    .to_owned(),
            );
        }
        self.obstacle(found.stack, found.id, found.state, target)
    }
}

fn cannot_move_back(from: &ResourceLocation, to: &ResourceLocation, why: &str) -> Error {
    Error::new(
        Code::CannotRollBack,
        format!("`{from}` cannot move back to `{to}` in this rollback, because {why}"),
    )
    .hint(format!("roll back to a later deploy first; {} lists the deploys", NextCommand::history([])))
}
