//! Refuses a plan that may lose data, such as the delete or replacement of a table (requirement P34).
//!
//! A loss is *guarded* if the input or a rule of the installation protects the data of its stack; a few kinds of loss
//! always are. `judge` refuses each guarded loss that `--allow-data-loss` does not name. A *store* is a resource with
//! data, and a *companion* is a custom resource that empties a store when it is deleted.
//!
//! `stack_plan::removal::losses` tells the kinds of loss apart:
//!
//! - `loses_data`: the step deletes data, or *abandons* it: the store stays in AWS, but the app gets an empty one.
//! - `gives_up_store`: a resource without data, such as a function, switches from a store of another stack to an empty one.
//! - `retyped_store`: the template gives the logical id of a store another type.
//! - `breaks_protection`: the step removes a resource that the stack policy of an adopted stack protected.
//! - `reverses_move`: the step may destroy the data of a resource that has just moved.
//!
//! `retyped_store`, `breaks_protection` and `reverses_move` are guarded in a deploy even if nothing protects the data
//! of the stack.

use indexmap::IndexSet;

use crate::error::{Code, Error};
use crate::next_command::NextCommand;
use crate::resource_types::companion;
use crate::run::plan::names::Names;
use crate::run::plan::{RunPlan, StackPlan};
use crate::stack_plan::identity::{kind_of, mentions_physical_id};
use crate::stack_plan::removal::companions::works_on;
use crate::stack_plan::removal::leftovers::release_command;
use crate::stack_plan::removal::losses::{
    abandons_data, aws_decides_replacement, breaks_protection, gives_up_store, loses_data, retyped_store,
    reverses_move,
};
use crate::stack_plan::rollback::retained::adoption_hint;
use crate::stack_plan::{Operation, Step, overwrites_secret};

/// The stacks whose data is treated as guarded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The stacks that the input or a rule protects. Their losses refuse the run.
    GuardedStacks,
    /// All stacks of the run. This serves only to list the flags in a hint.
    AllStacks,
}

/// A step that may lose guarded data.
#[derive(Clone, Copy)]
struct Loss<'p> {
    stack: &'p StackPlan,
    step: &'p Step,
}

impl Loss<'_> {
    fn names(&self) -> Names<'_> {
        Names { key: self.stack.key(), paths: &self.stack.paths }
    }

    /// Returns the name of the resource as `Stack.LogicalId`.
    fn qualified_name(&self) -> String {
        self.names().qualified(&self.step.address)
    }

    fn shares_address_with_other_stack(&self, losses: &[Loss<'_>]) -> bool {
        losses
            .iter()
            .any(|other| other.step.address == self.step.address && other.stack.key() != self.stack.key())
    }

    /// Says in words how the data would be lost. The most specific explanation comes first.
    fn message(&self) -> String {
        let step = self.step;
        let name = self.qualified_name();
        let type_name = &step.type_name;
        let is_destroy = self.stack.deployment().is_none();

        if let Some(old_store) = retyped_store(step) {
            let old_type = old_store.type_name();
            return format!(
                "`{name}` changes its type from {old_type} to {type_name}, so it would be replaced by an empty one"
            );
        }

        if gives_up_store(step) {
            return format!(
                "the deploy may switch `{name}` from a resource with data in another stack to a new, \
                 empty resource. The data would not be copied"
            );
        }

        if let Some(retained) = &step.leaves_behind {
            return format!(
                "the deploy would create `{name}` ({type_name}) empty, although an earlier deploy retained \
                 `{retained}` with its data"
            );
        }

        if let Some(property) = overwrites_secret(step) {
            return format!(
                "the deploy would replace the whole value of `{name}` ({type_name}), because its \
                 {property} changes. Anything that was entered into the secret by hand would be lost"
            );
        }

        if abandons_data(step) {
            let cause = if step.operation == Operation::Replace && !step.why.is_empty() {
                format!("because of the change to {}, ", step.why.join(", "))
            } else {
                String::new()
            };
            return format!(
                "{cause}the deploy may give the app an empty {type_name} in place of `{name}`. The old resource would stay in AWS \
                 with its data, unused"
            );
        }

        if !is_destroy && breaks_protection(step) {
            return format!(
                "the deploy may delete `{name}` ({type_name}), which the stack policy protected in CloudFormation"
            );
        }

        // A guarded step that loses no data itself can only be a `reverses_move` here: the delete of a custom resource
        // that has stayed behind.
        if !loses_data(step) {
            return format!(
                "a resource with data is renamed or moved, but the custom resource `{name}`, which \
                 refers to it, does not move with it. The deploy would delete the custom resource, \
                 whose handler may then delete that data"
            );
        }

        if let Some(companion) = companion(type_name) {
            return format!(
                "the custom resource `{name}` would be removed or replaced, and its handler may delete data \
             of its {} then",
                companion.target_type
            );
        }

        let run = if is_destroy { "destroy" } else { "deploy" };
        format!("the {run} may delete `{name}` ({type_name}) with its data")
    }
}

impl RunPlan<'_> {
    /// Handles the updates for which only AWS knows whether they need a replacement, which would lose guarded data.
    /// Such an update does not refuse the run. It gets `refuses_replacement`, so it is tried, and fails instead of
    /// replacing its resource.
    pub(crate) fn forbid_uncertain_replacements(&mut self) {
        let uncertain = self
            .forbidden_losses(Scope::GuardedStacks)
            .into_iter()
            .filter(|loss| aws_decides_replacement(loss.step));
        let uncertain: Vec<_> =
            uncertain.map(|loss| (loss.stack.key().clone(), loss.step.id.clone())).collect();
        for (key, id) in uncertain {
            let stacks_with_key = self.stacks.iter_mut().filter(|stack| *stack.key() == key);
            for step in stacks_with_key.flat_map(|stack| &mut stack.plan_mut().applies) {
                if step.id == id {
                    step.refuses_replacement = true;
                }
            }
        }
    }

    /// Returns an error for each resource whose data the plan may lose without being allowed to.
    pub(super) fn refusals_of_losses(&self) -> Vec<Error> {
        let losses = self.forbidden_losses(Scope::GuardedStacks);
        if losses.is_empty() {
            return Vec::new();
        }
        // The hint lists every loss, because one `--allow-data-loss` makes the next run refuse all losses
        // that it does not name.
        let flags: IndexSet<String> = self
            .forbidden_losses(Scope::AllStacks)
            .iter()
            .map(|loss| format!("--allow-data-loss {}", loss.qualified_name()))
            .collect();
        let flags = Vec::from_iter(flags).join(" ");
        losses.iter().map(|loss| self.refusal_of_loss(loss, &flags)).collect()
    }

    /// Returns the losses in `scope` that the input does not allow.
    fn forbidden_losses(&self, scope: Scope) -> Vec<Loss<'_>> {
        let guarded_losses: Vec<Loss<'_>> =
            self.stacks.iter().flat_map(|stack| self.guarded_losses(stack, scope)).collect();
        guarded_losses.iter().filter(|loss| !self.allows_loss(loss, &guarded_losses)).copied().collect()
    }

    /// Whether `--allow-data-loss` names a loss, which is one of `all_losses`.
    fn allows_loss(&self, loss: &Loss<'_>, all_losses: &[Loss<'_>]) -> bool {
        let address = &loss.step.address;
        for name in &self.guards.data.allowed {
            if !loss.names().is_called(address, name) {
                continue;
            }
            // A bare logical id allows nothing if several stacks would lose a resource with that id. For example,
            // `Table` could mean the table of the stage `Test` or that of `Prod`.
            let is_ambiguous = name == address && loss.shares_address_with_other_stack(all_losses);
            if !is_ambiguous {
                return true;
            }
        }
        false
    }

    /// Returns the guarded losses of a stack, including those that the input allows.
    fn guarded_losses<'p>(&self, stack: &'p StackPlan, scope: Scope) -> Vec<Loss<'p>> {
        let guards_data = scope == Scope::AllStacks || self.guards.guards_data(stack.key());
        let is_guarded = |step: &&Step| (guards_data && loses_data(step)) || is_always_guarded(stack, step);
        let guarded: Vec<&Step> = stack.plan().steps().filter(is_guarded).collect();

        // A companion is not listed separately if the resource that it empties is listed. So `--allow-data-loss` has to
        // name only a bucket, and not also its `Custom::S3AutoDeleteObjects`.
        let listed = guarded.iter().filter(|step| !is_companion_of_any(step, &guarded));
        listed.map(|step| Loss { stack, step }).collect()
    }

    /// Returns the beginning of a hint, if there is a way to keep the data. It ends so that "allow the loss with …" can
    /// follow. A destroy gets `None`.
    fn how_to_keep(&self, loss: &Loss<'_>) -> Option<String> {
        let key = loss.stack.deployment()?.stack.key();
        let step = loss.step;
        let id = &step.address;

        if let Some(old_store) = retyped_store(step) {
            // A table can be adopted as a global table, for example, but not as a bucket.
            let can_be_adopted = kind_of(old_store.type_name()) == kind_of(&step.type_name);
            if !can_be_adopted {
                return Some("undo the change of type, or ".to_owned());
            }

            return Some(format!(
                "to keep it, deploy the app with `--adopt {stack}:{id}={}`; otherwise ",
                old_store.id(),
                stack = key.stack
            ));
        }

        if let Some(retained) = &step.leaves_behind {
            // An empty resource cannot be created under the name that the retained one has.
            let has_same_name = mentions_physical_id(&step.desired, retained);
            let rename = if has_same_name { "give the new resource another name, and " } else { "" };
            return Some(format!("{}; otherwise {rename}", adoption_hint(key, step, retained)));
        }

        if overwrites_secret(step).is_some() {
            return Some(
                "undo that change, and set the value in Secrets Manager instead; otherwise ".to_owned(),
            );
        }

        if gives_up_store(step) {
            return Some(
                "to move the resource that it uses now, with its data, deploy both stacks with `--moves \
                 auto`, or list it in a mapping file (`--moves FILE`); otherwise "
                    .to_owned(),
            );
        }

        if step.operation == Operation::Replace && abandons_data(step) {
            return Some(format!(
                "to keep using the current resource, undo that change. If you meant to return to the resource of an earlier \
                 deploy, roll back to that deploy, which {} lists. Otherwise ",
                NextCommand::history([key])
            ));
        }

        // An earlier run has failed to delete this resource. The command makes cdkd give up that delete.
        if let Some(leftover) = step.before.as_ref().filter(|state| state.failed_delete().is_some()) {
            return Some(format!("leave it in AWS with {}, or ", release_command(key, leftover)));
        }

        if self.moves.offered.iter().any(|offer| offer.leaves(key) && offer.from.logical_id == *id) {
            return Some(
                "if the resource was only renamed or moved, keep it with `--moves auto`; otherwise "
                    .to_owned(),
            );
        }

        let leaves_stack = matches!(step.operation, Operation::Delete | Operation::Retain);
        leaves_stack.then(|| {
            "to keep it, put it back into the app; if you only renamed or moved its construct, list \
             the old and the new id in a mapping file (`--moves FILE`); otherwise "
                .to_owned()
        })
    }

    /// Returns the error for one loss. `flags` has the `--allow-data-loss` flags for all losses of the run.
    fn refusal_of_loss(&self, loss: &Loss<'_>, flags: &str) -> Error {
        let key = loss.stack.key();
        let step = loss.step;
        let how_to_keep = self.how_to_keep(loss).unwrap_or_default();

        Error::new(Code::DataLossRefused, loss.message())
            .hint(format!("{how_to_keep}allow the loss with `{flags}`"))
            .detail("stack", key.stack.as_str())
            .detail("region", key.region.as_str())
            .detail("logicalId", &step.address)
    }
}

/// Whether a step is a guarded loss even if nothing protects the data of its stack.
fn is_always_guarded(stack: &StackPlan, step: &Step) -> bool {
    // CloudFormation refuses any change of a type, so nobody expects one to lose data.
    if let Some(store) = retyped_store(step) {
        // A rollback may undo a change of type. It is then meant to remove the store, which the earlier deploy did not
        // have.
        let rollback = stack.deployment().and_then(|deployment| deployment.stack.rollback_resources());
        let undoes_change_of_type = rollback.is_some_and(|resources| !resources.had_at(&step.id, store));
        if !undoes_change_of_type {
            return true;
        }
    }

    // A destroy is meant to remove everything, so only a deploy is checked for protected and moved resources.
    let is_deploy = stack.deployment().is_some();
    is_deploy && (breaks_protection(step) || reverses_move(step, stack.record()))
}

/// Whether the resource of `step` is a companion that empties the resource of one of `steps`.
fn is_companion_of_any(step: &Step, steps: &[&Step]) -> bool {
    let Some(state) = &step.before else { return false };
    steps.iter().filter_map(|other| other.before.as_ref()).any(|target| works_on(state, target))
}
