//! Handles the moves that an earlier run has begun and not finished. `moves_to_resume` completes or reverses them, and
//! `update_not_arrived` finds the resources that are still between two stacks.
//!
//! The parent module (`mod.rs`) explains the two marks of a move: the *departure* in the old record, and the *arrival*
//! in the new one. If the move of a table from `Api` to `Data` is unfinished, a run with both stacks does this:
//!
//! | departure in `Api` | arrived in `Data` | template with the table | action |
//! |---|---|---|---|
//! | yes | no | `Data` | The move is completed. |
//! | yes | no | `Api` | Nothing moves. The deploy of `Api` reuses the table. |
//! | yes | no | neither | The table is listed in `not_arrived`. |
//! | yes or no | yes | `Data` | Nothing moves. The deploys remove the marks. |
//! | yes or no | yes | `Api` | The table moves back. |

use super::{Move, Mover, MovingStack, build_move, is_confirmed};
use crate::address::ResourceAddress;
use crate::name::Region;
use crate::state::{ResourceLocation, ResourceState};

impl Mover {
    /// Returns the moves that complete or reverse the interrupted moves of earlier runs.
    pub(super) fn moves_to_resume(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        for stack in &self.stacks {
            // For example, the move of `Api.Table` to `Data.Table` was interrupted, and the user has undone it in the
            // app. The table has arrived, but the template of `Data` lacks it, so it goes back to `Api`.
            for (id, state) in stack.removed_resources() {
                if let Some(origin) = self.origin_of_unfinished_move(&state, &stack.key.region) {
                    self.add_resumed_move(&mut moves, stack, id, &state, &origin);
                }
            }

            // If the table has left `Api` but has not arrived, and the template of `Data` has it, the move is
            // completed.
            for (departure, to) in stack.record.departures() {
                self.add_resumed_move(&mut moves, stack, departure.address(), &departure.state, &to);
            }
        }
        moves
    }

    /// Returns the location from which a resource has come, if its move is unfinished.
    fn origin_of_unfinished_move(&self, state: &ResourceState, region: &Region) -> Option<ResourceLocation> {
        if let Some(arrival) = state.arrival() {
            return Some(arrival.from);
        }

        // The new stack may be deployed already. The move is unfinished as long as the old stack has the departure.
        let former = state.former_stack()?;
        let departures = self.record_of(&former, region)?.departures();
        let (departure, _) =
            departures.into_iter().find(|(departure, _)| departure.state.has_same_id(state))?;
        Some(ResourceLocation::new(&former, departure.address()))
    }

    /// Adds the move of the resource `id` of `source` to `moves`, if the templates want it at `to` and it can go there.
    fn add_resumed_move(
        &self,
        moves: &mut Vec<Move>,
        source: &MovingStack,
        id: &ResourceAddress,
        state: &ResourceState,
        to: &ResourceLocation,
    ) {
        let region = &source.key.region;
        // Only a stack of the run can take the resource. Otherwise the move stays unfinished.
        let Some(target) = self.stack_in_run(region, to) else { return };

        // A departed resource needs no move if it has arrived, or if its old stack wants it back. A departure is a
        // pending delete, so in the second case `Deploy::create` reuses the resource, if it fits the template.
        let has_departed = state.destination().is_some();
        if has_departed && (target.record.owns(state) || source.template_types.contains_key(id)) {
            return;
        }

        let is_destination_taken = moves.iter().any(|moved| moved.to == *to && moved.region == *region);
        let fits_destination = target.type_to_create(to.address()) == Some(state.type_name());
        if !is_destination_taken && fits_destination && is_confirmed(state) {
            moves.push(build_move(source, id, target, to.address(), state));
        }
    }

    /// Finds again, for all stacks, the resources that have left but not arrived.
    pub(super) fn update_not_arrived(&mut self) {
        let by_stack: Vec<_> = self.stacks.iter().map(|stack| self.find_not_arrived(stack)).collect();
        for (stack, resources) in self.stacks.iter_mut().zip(by_stack) {
            stack.not_arrived = resources;
        }
    }

    /// Returns the resources that have left `stack` and its templates, and that no stack owns now.
    fn find_not_arrived(&self, stack: &MovingStack) -> Vec<(ResourceAddress, ResourceState)> {
        let mut resources = Vec::new();
        for (departure, to) in stack.record.departures() {
            let is_wanted_back = stack.template_types.contains_key(departure.address());
            // The resource may have come back under another id, in a run that died before it removed the departure.
            let has_come_back = stack.record.owns(&departure.state);
            if is_wanted_back || has_come_back {
                continue;
            }
            if !self.has_arrived(&departure.state, &to, &stack.key.region) {
                resources.push((departure.address().clone(), departure.state));
            }
        }
        resources
    }

    /// Whether the stack of the location `to` owns a resource. The answer is no if its record was not read.
    pub(super) fn has_arrived(&self, state: &ResourceState, to: &ResourceLocation, region: &Region) -> bool {
        self.record_of(&to.stack, region).is_some_and(|destination| destination.owns(state))
    }
}
