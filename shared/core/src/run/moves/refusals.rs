//! Refuses a run whose moves would lose data, or that reuses the logical id of an unfinished move. Start with
//! [`Mover::refusals`].

use super::{BlockedMove, Move, Mover, MovingStack, refused};
use crate::error::{Code, Error};
use crate::name::ResourceType;
use crate::resource_types::holds_data;
use crate::state::ResourceLocation;

impl Mover {
    /// Returns the errors that refuse the run, whatever the plans of its stacks are. Most are about a resource with
    /// data that should move but cannot, so that the deploy would delete it or leave it without a stack. The others are
    /// about the remaining resources of a former stack, and about reused logical ids. `allowed_data_losses` has the
    /// names of `--allow-data-loss`.
    pub fn refusals(&self, allowed_data_losses: &[String]) -> Vec<Error> {
        let mut errors: Vec<Error> =
            self.ambiguities.iter().filter_map(|ambiguity| ambiguity.refusal(allowed_data_losses)).collect();
        errors.extend(self.blocked.iter().filter_map(|blocked| blocked.refusal(allowed_data_losses)));
        errors.extend(
            self.stacks.iter().flat_map(|stack| refusals_of_interrupted_moves(stack, allowed_data_losses)),
        );
        errors.extend(self.rollback_refusals.iter().cloned());
        errors.extend(self.refusals_of_former_stacks(allowed_data_losses));
        errors.extend(self.stacks.iter().flat_map(|stack| self.refusals_of_old_ids(stack)));
        errors
    }

    /// Refuses to create a resource under the old logical id of an unfinished move. For example, `Api.Table` has
    /// arrived in `Data`, the record of `Api` still has the departure, and the template of `Api` has a new `Table`. If
    /// the table has moved back instead, nothing is created, and there is no refusal.
    fn refusals_of_old_ids(&self, stack: &MovingStack) -> Vec<Error> {
        if stack.reason.leaves() || stack.repeats_revision() {
            return Vec::new();
        }

        let mut errors = Vec::new();
        for (departure, to) in stack.record.departures() {
            let old_id = departure.address();
            let is_id_reused = stack.type_to_create(old_id).is_some();
            if !is_id_reused || !self.has_arrived(&departure.state, &to, &stack.key.region) {
                continue;
            }
            // A rollback may use the id if it belonged to another resource in the deploy to which the rollback returns.
            let is_displaced_in_rollback =
                stack.in_rollback().is_some_and(|restored| restored.is_displaced(old_id, &departure.state));
            if !is_displaced_in_rollback {
                errors.push(old_id_in_use(&stack.location(old_id), &to));
            }
        }
        errors
    }
}

impl BlockedMove {
    /// Returns an error if the deploy would lose data without this move.
    fn refusal(&self, allowed_data_losses: &[String]) -> Option<Error> {
        let Move { from, to, type_name, .. } = &self.candidate;
        if !has_protected_data(type_name, from, allowed_data_losses) {
            return None;
        }
        let hint = format!("first deploy the app without this move, {}", allow_loss_hint(from));
        Some(refused(from, to, &self.why).hint(hint))
    }
}

/// Returns the error for a resource that would be created again while its move to another stack is not finished.
pub(crate) fn old_id_in_use(from: &ResourceLocation, to: &ResourceLocation) -> Error {
    let message = format!(
        "`{from}` cannot be created yet: an earlier deploy began to move the resource with that logical id to `{to}`, \
         and the move is not finished"
    );
    let hint = format!(
        "deploy `{}` and `{}` together, with only one of the two resources in the app; add the other in a later deploy",
        from.stack, to.stack
    );
    Error::new(Code::CannotMove, message).hint(hint)
}

/// Returns an error for each resource with data that has left `stack` in an earlier deploy, and has not arrived.
fn refusals_of_interrupted_moves(stack: &MovingStack, allowed_data_losses: &[String]) -> Vec<Error> {
    let mut errors = Vec::new();
    for (id, state) in &stack.not_arrived {
        let from = stack.location(id);
        if !has_protected_data(state.type_name(), &from, allowed_data_losses) {
            continue;
        }
        let Some(to) = state.destination() else { continue };

        let message = format!(
            "an earlier deploy began to move `{from}` to `{to}`, but did not finish. This deploy does not complete \
             the move, and could lose the resource"
        );
        let hint = format!(
            "deploy the old and the new stack together, and list the move with `--moves FILE`, {}",
            allow_loss_hint(&from)
        );
        errors.push(Error::new(Code::CannotMove, message).hint(hint));
    }
    errors
}

/// Whether a resource holds data, and `--allow-data-loss` (`allowed_data_losses`) does not name it.
pub(super) fn has_protected_data(
    type_name: &ResourceType,
    location: &ResourceLocation,
    allowed_data_losses: &[String],
) -> bool {
    holds_data(type_name) && !allowed_data_losses.contains(&location.to_string())
}

fn allow_loss_hint(from: &ResourceLocation) -> String {
    format!("or allow the loss of its data with `--allow-data-loss {from}`")
}
