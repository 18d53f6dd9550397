//! Protects the stacks that use a resource of another stack without importing it.
//!
//! A stack may get the name of the resource from an SSM parameter, or have it as a literal. No record lists such a
//! reference, so these checks search the recorded properties for the names of the resources that a plan deletes. A
//! user in the same run has to be updated before the delete, and a possible user outside of the run causes a warning.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::snapshots::deletes_for_certain;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::json;
use crate::name::{ExportName, RecordKey};
use crate::references::deleted::DeletedResources;
use crate::references::edges::{EdgeKind, Edges};
use crate::resource_types::facts;
use crate::run::plan::{RunPlan, StackPlan};
use crate::stack_plan::Step;
use crate::stack_plan::values::regional_exports;
use crate::state::Record;

/// The resources of a dependent stack that have to be updated before another stack deletes what they refer to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    /// The dependent stack.
    pub key: RecordKey,
    /// The resources of that stack whose planned steps drop such a reference.
    ids: BTreeSet<ResourceAddress>,
}

/// Whether properties contain the id or an attribute of one of the `deleted` resources.
fn refers_to_any(properties: &Value, deleted: &DeletedResources) -> bool {
    json::strings(properties).any(|text| deleted.found_in(&text.into()).next().is_some())
}

/// Whether the resource of a step referred to one of the `deleted` resources before the run.
pub(super) fn has_referred_to_any(step: &Step, deleted: &DeletedResources) -> bool {
    step.before.as_ref().is_some_and(|state| refers_to_any(state.properties(), deleted))
}

/// Whether the resource at `address` in a record refers to one of the `deleted` resources.
fn is_recorded_user(record: &Record, address: &ResourceAddress, deleted: &DeletedResources) -> bool {
    record.view(address).is_some_and(|state| refers_to_any(state.properties(), deleted))
}

impl Users {
    /// Refuses the clean-up of `producer` while `record`, the record of the dependent stack, still refers to a resource
    /// that the clean-up would delete. `judge` finds the users before the deploy, and `strong-ref-scan` calls this
    /// later with the current record.
    ///
    /// # Errors
    /// Returns `StackHasActiveImportsError`.
    pub fn check(&self, record: &Record, producer: &RecordKey, deleted: &DeletedResources) -> Result<()> {
        // Leftovers are ignored: they have left the deployed template, and only wait for their own delete.
        let deploy = record.deploy().unwrap_or_default();
        let mut live_ids = self.ids.iter().filter(|address| !deploy.has_left_over(address));
        let Some(address) = live_ids.find(|address| is_recorded_user(record, address, deleted)) else {
            return Ok(());
        };

        let message = format!(
            "the old resources of {producer} were not deleted, because `{address}` of {} still refers to one of them",
            self.key
        );
        Err(Error::new(Code::StackHasActiveImportsError, message)
            .hint("deploy both stacks again; that updates the reference, and then deletes the old resources"))
    }
}

impl StackPlan {
    /// Finds a resource that refers to a `deleted` one, and that is kept only for a retired export (an export that
    /// has left the template, but still has importers). Returns the export and the resource.
    fn retired_user_of(&self, deleted: &DeletedResources) -> Option<(&ExportName, &ResourceAddress)> {
        for (export, kept_ids) in &self.plan().retired {
            for address in kept_ids {
                // A resource that is only kept has no step, so this run leaves its reference as it is.
                let has_step = self.plan().steps().any(|step| step.id == *address);
                if !has_step && is_recorded_user(self.record(), address, deleted) {
                    return Some((export, address));
                }
            }
        }
        None
    }

    /// Whether the plan may break stacks that depend on this one without an import: it deletes a resource whose name
    /// the stack has published in an SSM parameter, or a leftover that an earlier deploy may have kept for other
    /// stacks.
    pub(super) fn may_strand_dependents(&self) -> bool {
        if self.deletes_leftovers() {
            return true;
        }
        self.may_delete()
            && refers_to_any(&self.values_in_ssm_parameters(), &self.possibly_deleted_resources())
    }

    /// Returns, as a JSON array, what the resources in the plan have published in SSM parameters: as parameters of
    /// their own, or as exports to other regions.
    fn values_in_ssm_parameters(&self) -> Value {
        let is_parameter = |step: &&Step| facts(&step.type_name).plan.parameter_name.is_some();
        let parameters = self.plan().steps().filter(is_parameter).filter_map(|step| step.before.as_ref());
        let regional_export_values =
            self.plan().steps().flat_map(regional_exports::published).map(|(_, value)| value);
        parameters.map(|state| &state.properties()["Value"]).chain(regional_export_values).cloned().collect()
    }
}

impl RunPlan<'_> {
    /// Returns the resources of dependent stacks in the run that stop referring to what `stack` deletes.
    pub(crate) fn users_of_deleted_resources(&self, stack: &StackPlan) -> Vec<Users> {
        if !stack.may_delete() {
            return Vec::new();
        }
        let deleted = stack.possibly_deleted_resources();
        let dependents = self.edges.dependents([stack.key()]);
        let drops_reference =
            |step: &&Step| has_referred_to_any(step, &deleted) && !refers_to_any(&step.desired, &deleted);

        let mut users = Vec::new();
        for other in &self.stacks {
            if other.key() == stack.key() || !dependents.contains(other.key()) {
                continue;
            }
            let ids: BTreeSet<ResourceAddress> =
                other.plan().steps().filter(drops_reference).map(|step| step.id.clone()).collect();
            if !ids.is_empty() {
                users.push(Users { key: other.key().clone(), ids });
            }
        }
        users
    }

    /// Refuses to delete a resource to which another stack's retired export still refers through a kept resource. No
    /// deploy updates a kept resource.
    pub(super) fn refusals_of_retired_exports(&self) -> Vec<Error> {
        let mut refusals = Vec::new();
        for using_stack in self.stacks.iter().filter(|stack| !stack.plan().retired.is_empty()) {
            for deleting_stack in self.stacks.iter().filter(|stack| stack.key() != using_stack.key()) {
                let steps = deleting_stack.plan().steps().filter(|step| deletes_for_certain(step));
                let deleted = DeletedResources::from_steps(steps, deleting_stack.record());
                let Some((export, id)) = using_stack.retired_user_of(&deleted) else { continue };
                let message = format!(
                    "{} cannot delete one of its resources, because `{id}` of {} still uses it. The app \
                     no longer has `{id}`, but it stays deployed as long as other stacks import its \
                     export `{export}`",
                    deleting_stack.key(),
                    using_stack.key()
                );
                let hint = "first remove the import from the stacks that import that export, and deploy them; then \
                 run this command again";
                refusals.push(Error::new(Code::StackHasActiveImportsError, message).hint(hint));
            }
        }
        refusals
    }

    /// Returns a warning that names the dependent stacks outside of the run, if the plan [may break
    /// them](StackPlan::may_strand_dependents).
    pub(super) fn warning_of_dependents(&self, stack: &StackPlan, edges: &Edges) -> Option<String> {
        // An `Order` edge is a dependency without an import or an output read, as from `addDependency`.
        let dependents = self.outside_dependents(stack.key(), edges, &[EdgeKind::Order]);
        (!dependents.is_empty() && stack.may_strand_dependents()).then(|| {
            format!(
                "this deploy deletes old resources of {}. These stacks depend on it, and are not part of the deploy: {}. If they \
                 use those resources, deploy them too",
                stack.key(),
                dependents.join(", ")
            )
        })
    }
}
