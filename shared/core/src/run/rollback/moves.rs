//! A [rollback](crate::stack_plan::rollback::resources) moves each resource back to the place that it had in the earlier deploy. This
//! module finds those resources, and [`crate::run::moves`] moves them like any other.

use indexmap::IndexMap;

use crate::address::ResourceAddress;
use crate::error::{Code, Error};
use crate::name::{RecordKey, ResourceType};
use crate::next_command::NextCommand;
use crate::resource_types::holds_data;
use crate::stack_plan::rollback::resources::{ResourceIdentities, identity_of};
use crate::state::{Record, ResourceLocation, ResourceState};

/// A stack that goes back to an earlier deploy.
pub(crate) struct RestoredStack<'s> {
    pub key: &'s RecordKey,
    pub record: &'s Record,
    /// The types of the resources that the earlier templates have.
    pub wanted: &'s IndexMap<ResourceAddress, ResourceType>,
    pub earlier_resources: &'s ResourceIdentities,
}

impl RestoredStack<'_> {
    /// Whether an address did not have this resource in the earlier deploy.
    pub fn is_displaced(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        self.earlier_resources.get(address) != Some(&identity_of(state))
    }
}

/// A resource that is not where the earlier deploy had it.
pub(crate) struct Misplaced<'s> {
    /// The position of its stack in the run.
    pub stack: usize,
    pub address: &'s ResourceAddress,
    pub state: &'s ResourceState,
    key: &'s RecordKey,
    identity: String,
    is_pending: bool,
}

/// A move that a rollback needs.
pub(crate) struct MoveBack<'s> {
    pub from: Misplaced<'s>,
    /// The position of the stack that had the resource.
    pub to_stack: usize,
    pub to_address: &'s ResourceAddress,
    /// Whether another resource is at that address now.
    pub displaces: bool,
}

impl MoveBack<'_> {
    /// Returns a reason against the move that only a rollback can have.
    pub fn obstacle(&self) -> Option<String> {
        if !self.from.is_pending {
            return None;
        }
        Some(
            "an earlier deploy removed the resource from that stack, and has not finished deleting it"
                .to_owned(),
        )
    }

    /// Returns the error for a move that is not possible. There is none for a resource without data, which can be created anew.
    pub fn refusal(&self, target: &RecordKey, why: &str) -> Option<Error> {
        if !holds_data(self.from.state.type_name()) {
            return None;
        }

        let from = ResourceLocation::new(&self.from.key.stack, self.from.address);
        let to = ResourceLocation::new(&target.stack, self.to_address);
        Some(cannot_move_back(&from, &to, why))
    }
}

/// Returns the moves that a rollback needs. `stacks` has `None` for each stack of the run that does not go back.
pub(crate) fn moves_back<'s>(stacks: &[Option<RestoredStack<'s>>]) -> Vec<MoveBack<'s>> {
    let mut misplaced = misplaced(stacks);
    let mut moves = Vec::new();

    for (to_stack, target) in stacks.iter().enumerate() {
        let Some(target) = target else { continue };

        for (address, identity) in target.earlier_resources {
            let current = target.record.view(address);
            if current.is_some_and(|state| identity_of(state) == *identity) {
                continue;
            }

            let is_meant = |found: &Misplaced<'_>| {
                found.identity == *identity
                    && found.key.region == target.key.region
                    && target.wanted.get(address).is_some_and(|wanted| wanted == found.state.type_name())
            };
            let Some(position) = misplaced.iter().position(is_meant) else { continue };
            let from = misplaced.remove(position);

            // A pending delete in the same stack needs no move, because the step of the logical id takes it back into use.
            if from.is_pending && from.key == target.key {
                continue;
            }
            moves.push(MoveBack { from, to_stack, to_address: address, displaces: current.is_some() });
        }
    }
    moves
}

/// Returns the resources that the stacks of a rollback own, and that are not in their places. Those in use come first.
fn misplaced<'s>(stacks: &[Option<RestoredStack<'s>>]) -> Vec<Misplaced<'s>> {
    let mut live = Vec::new();
    let mut pending = Vec::new();

    for (position, stack) in stacks.iter().enumerate() {
        let Some(stack) = stack else { continue };
        let found = |address, state| Misplaced {
            stack: position,
            address,
            state,
            key: stack.key,
            identity: identity_of(state),
            is_pending: false,
        };

        for (address, state) in stack.record.resource_states() {
            if stack.is_displaced(address, state) {
                live.push(found(address, state));
            }
        }
        for (address, state) in stack.record.pending_resources() {
            if state.destination().is_none() {
                pending.push(Misplaced { is_pending: true, ..found(address, state) });
            }
        }
    }

    live.append(&mut pending);
    live
}

fn cannot_move_back(from: &ResourceLocation, to: &ResourceLocation, why: &str) -> Error {
    Error::new(
        Code::CannotRollBack,
        format!("`{from}` cannot move back to `{to}` in this rollback, because {why}"),
    )
    .hint(format!("roll back to a later deploy first; {} lists the deploys", NextCommand::history([])))
}
