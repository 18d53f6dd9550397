//! Decides whether the deletes of a stack wait until other stacks of the run are deployed. Start with
//! `awaits_dependents`.

use std::collections::BTreeSet;

use crate::references::deleted::DeletedResources;
use crate::run::plan::refusals::dependents::has_referred_to_any;
use crate::run::plan::{Deployment, RunPlan, StackPlan};
use crate::schema::is_custom;
use crate::stack_plan::Operation;
use crate::stack_plan::removal::companions::deleted_target;
use crate::state::ResourceState;

impl Deployment {
    /// Whether the deploy may make this stack stop using a value of another stack. Until that deploy, the stack still
    /// needs the resource behind the old value, so the deletes of the other stack wait.
    fn may_stop_using_values(&self) -> bool {
        if !self.planned.plan.has_steps() {
            return false;
        }

        // The records do not list what an adopted stack has read in CloudFormation.
        self.stack.adopted.is_some()
            || self.stack.has_left_over_reads()
            || self.stack.may_hold_old_values(&self.planned)
    }

    /// Whether this stack may need one of the resources that a stack on which it depends deletes.
    fn may_need_any_of(&self, deleted: &DeletedResources) -> bool {
        // The delete of a custom resource calls its handler. That Lambda function may be in any stack on which this
        // stack depends, and may be among the `deleted` resources.
        self.deletes_custom_resource()
            || self.planned.plan.steps().any(|step| has_referred_to_any(step, deleted))
    }

    fn deletes_custom_resource(&self) -> bool {
        self.planned
            .plan
            .steps()
            .any(|step| is_custom(&step.type_name) && step.operation == Operation::Delete)
    }
}

impl RunPlan<'_> {
    /// Whether the deletes of a stack have to wait until other stacks of the run are deployed, for other reasons than
    /// its exports.
    pub(crate) fn awaits_dependents(&self, stack: &StackPlan) -> bool {
        let has_other_stacks = self.stacks.len() > 1;
        // A stack that is gone after the run, such as a pruned one, always waits for the others.
        if stack.reason().leaves() && has_other_stacks {
            return true;
        }

        // If the stack replaces a resource that has just moved here, the former stack has to give up the old resource
        // first.
        if stack.plan().applies.iter().any(|step| step.has_moved_here() && step.may_remove_resource()) {
            return true;
        }

        if !stack.may_delete() {
            return false;
        }

        // The handler of a custom resource may delete another resource, its target. If a stack of the run is about to
        // import that target, the deletes wait for the import.
        let mut deleted_targets = stack.possibly_deleted_states().filter_map(deleted_target);
        if deleted_targets.any(|target| self.is_about_to_import(&target)) {
            return true;
        }

        // Any stack of the run may have read the name of a moved resource from its former stack.
        if stack.deletes_moved_resource() && has_other_stacks {
            return true;
        }

        // An export may move into a nested stack, for example. The record of the nested stack lacks the earlier values
        // of the export, so an importer may hold any of the deleted resources.
        if stack.deployment().is_some_and(Deployment::moves_export) && has_other_stacks {
            return true;
        }

        self.has_unprotected_user(stack)
    }

    /// Whether a stack of the run imports this existing resource, as `cdk import` does.
    fn is_about_to_import(&self, resource: &ResourceState) -> bool {
        let mut steps = self.stacks.iter().flat_map(|stack| &stack.plan().applies);
        steps
            .any(|step| step.operation == Operation::Adopt && step.identifier.as_ref() == Some(resource.id()))
    }

    /// Whether a stack of the run may still use something that `stack` deletes, and that no import protects.
    fn has_unprotected_user(&self, stack: &StackPlan) -> bool {
        let key = stack.key();
        let readers: BTreeSet<_> =
            self.edges.unprotected(key).into_iter().map(|edge| &edge.consumer).collect();
        let dependents = self.edges.dependents([key]);
        let deleted = stack.possibly_deleted_resources();

        self.deployments().any(|other| {
            if readers.contains(other.stack.key()) && other.may_stop_using_values() {
                return true;
            }
            dependents.contains(other.stack.key()) && other.may_need_any_of(&deleted)
        })
    }
}
