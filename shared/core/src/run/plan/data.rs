//! Decides which losses of data a run refuses (requirement P34).

use indexmap::IndexSet;

use super::names::Names;
use super::{RunPlan, StackPlan};
use crate::error::{Code, Error};
use crate::plan::companions::works_on;
use crate::plan::leftovers::release_command;
use crate::plan::losses::{breaks_protection, is_left_to_aws, loses_data, undoes_move};
use crate::plan::{Operation, Step};
use crate::resource_types::{companion, holds_data_of_app};

/// A step that may lose data which a guard protects.
struct Loss<'p> {
    stack: &'p StackPlan,
    step: &'p Step,
}

impl Loss<'_> {
    fn names(&self) -> Names<'_> {
        Names { key: self.stack.key(), paths: &self.stack.paths }
    }

    fn name(&self) -> String {
        self.names().qualified(&self.step.logical_id)
    }
}

impl RunPlan<'_> {
    /// Marks the updates for which only AWS knows whether they need a replacement. They are tried, and fail
    /// instead of losing data.
    pub(super) fn refuse_uncertain_replacements(&mut self) {
        let uncertain = self.forbidden_losses(false).into_iter().filter(|loss| is_left_to_aws(loss.step));
        let uncertain: Vec<_> =
            uncertain.map(|loss| (loss.stack.key().clone(), loss.step.id.clone())).collect();
        for (key, id) in uncertain {
            let stack = self.stacks.iter_mut().filter(|stack| *stack.key() == key);
            for step in stack.flat_map(|stack| &mut stack.plan_mut().applies) {
                step.refuses_replacement |= step.id == id;
            }
        }
    }

    /// Returns an error for each resource whose data the plan may lose without being allowed to.
    pub(super) fn refused_losses(&self) -> Vec<Error> {
        let losses = self.forbidden_losses(false);
        if losses.is_empty() {
            return Vec::new();
        }
        // The hint lists every loss, because one `--allow-data-loss` makes the next run refuse all losses
        // that it does not name.
        let flags: IndexSet<String> = self
            .forbidden_losses(true)
            .iter()
            .map(|loss| format!("--allow-data-loss {}", loss.name()))
            .collect();
        let flags = Vec::from_iter(flags).join(" ");
        losses.iter().map(|loss| self.refusal(loss, &flags)).collect()
    }

    /// Names the retained stores that leave a stack while the run creates one of their type. No data is lost, but the app may
    /// no longer see it.
    pub(super) fn warnings_of_empty_twins(&self, stack: &StackPlan) -> Vec<String> {
        let is_created = |type_name: &str| {
            let mut steps = self.stacks.iter().flat_map(|stack| &stack.plan().applies);
            steps.any(|step| step.operation == Operation::Create && step.type_name == type_name)
        };
        let has_twin = |step: &&Step| {
            step.operation == Operation::Retain
                && step.id == step.logical_id
                && holds_data_of_app(&step.type_name)
                && is_created(&step.type_name)
        };
        let warning = |step: &Step| {
            format!(
                "`{}` leaves the app with its data, and the new {} is empty; if `{}` was only renamed, deploy with `--moves auto` instead, \
                 after `cdkdctl rollback` if it has left already",
                step.identifier.as_deref().unwrap_or_default(),
                step.type_name,
                step.logical_id
            )
        };
        stack.plan().deletes.iter().filter(has_twin).map(warning).collect()
    }

    /// Returns the guarded losses that the input does not allow. With `guards_all`, the data of every stack
    /// counts as guarded.
    fn forbidden_losses(&self, guards_all: bool) -> Vec<Loss<'_>> {
        let guarded = || self.stacks.iter().flat_map(|stack| self.guarded_losses(stack, guards_all));
        let all: Vec<Loss<'_>> = guarded().collect();
        let is_allowed = |loss: &Loss<'_>| {
            let id = &loss.step.logical_id;
            // A logical id that several stacks have, as those of two stages do, allows nothing by itself.
            let is_unique = || {
                all.iter().all(|other| other.step.logical_id != *id || other.stack.key() == loss.stack.key())
            };
            let allows = |name: &String| loss.names().is_called(id, name) && (name != id || is_unique());
            self.guards.data.allowed.iter().any(allows)
        };
        guarded().filter(|loss| !is_allowed(loss)).collect()
    }

    fn guarded_losses<'p>(&self, stack: &'p StackPlan, guards_all: bool) -> Vec<Loss<'p>> {
        let guards_data = guards_all || self.guards.guards_data(stack.key());
        // A destroy is meant to remove everything, so only a deploy is checked for protected and moved
        // resources.
        let is_deploy = stack.deployment().is_some();
        let is_guarded = |step: &&Step| {
            guards_data && loses_data(step)
                || is_deploy && (breaks_protection(step) || undoes_move(step, stack.record()))
        };
        let guarded: Vec<&Step> = stack.plan().steps().filter(is_guarded).collect();
        // What is decided about a resource also holds for the companion that empties it.
        let is_covered = |step: &Step| {
            let mut targets = guarded.iter().filter_map(|other| other.before.as_ref());
            step.before.as_ref().is_some_and(|state| targets.any(|target| works_on(state, target)))
        };
        guarded.iter().filter(|step| !is_covered(step)).map(|step| Loss { stack, step }).collect()
    }

    fn refusal(&self, loss: &Loss<'_>, flags: &str) -> Error {
        let key = loss.stack.key();
        let step = loss.step;
        let name = loss.name();
        let is_destroy = loss.stack.deployment().is_none();
        let run = if is_destroy { "destroy" } else { "deploy" };
        let message = match (loses_data(step), companion(&step.type_name)) {
            _ if !is_destroy && breaks_protection(step) => {
                format!(
                    "the deploy may delete `{name}` ({}), which its stack policy has protected",
                    step.type_name
                )
            }
            (true, None) => format!("the {run} may delete `{name}` ({}) with its data", step.type_name),
            (true, Some(companion)) => {
                format!("the handler of `{name}` may delete data of its {}", companion.target_type)
            }
            (false, _) => format!("the handler of `{name}` may empty a resource that has moved"),
        };
        let mut offered = self.moves.offered.iter();
        let keep = if offered.any(|offer| offer.leaves(key) && offer.from.logical_id == step.logical_id) {
            "keep the resource with `--moves auto`, or "
        } else if step.operation == Operation::Delete && !is_destroy {
            "if it has a new logical id, list that in a mapping file (`--moves FILE`); otherwise "
        } else {
            ""
        };
        let keep = match step.before.as_ref().filter(|state| !is_destroy && state.failed_delete().is_some()) {
            Some(leftover) => format!("leave it in AWS with `{}`, or ", release_command(key, leftover)),
            None => keep.to_owned(),
        };
        Error::new(Code::DataLossRefused, message)
            .hint(format!("{keep}allow the loss with `{flags}`"))
            .detail("stack", key.stack.as_str())
            .detail("region", key.region.as_str())
            .detail("logicalId", step.logical_id.as_str())
    }
}
