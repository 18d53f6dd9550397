//! Chooses the fixed physical names, such as a `BucketName`, that `resolve` looks up in AWS before resources are
//! created with them.
//!
//! If a resource with such a name exists, it is either imported, or the plan predicts that the create will fail. A
//! prediction never refuses a deploy, because only AWS knows for sure. At most, the deploy stops to ask the user.

use crate::error::Error;
use crate::name::Account;
use crate::run::plan::{Deployment, Prediction, RunPlan};
use crate::run::stack::UnplannedStack;
use crate::stack_plan::Operation;
use crate::stack_plan::checks::diagnostics::{FixedName, check_properties, fixed_names};

/// How many names of a stack are looked up for a prediction. The plan must stay quick, and the deploy finds out anyway.
const MAX_CHECKED_NAMES: usize = 64;

/// A name that a create needs. If a resource has it, `importExistingResources` imports that resource.
pub struct ImportableName<'p> {
    pub stack: &'p UnplannedStack,
    pub name: FixedName<'p>,
}

/// Returns the fixed names under which the plan would import an existing resource instead of creating one.
pub fn importable_names<'p>(plan: &'p RunPlan<'_>, account: &Account) -> Vec<ImportableName<'p>> {
    let mut names = Vec::new();
    for Deployment { stack, planned } in plan.deployments() {
        for name in fixed_names(planned.plan(), &stack.record, account) {
            // A name is left out if an earlier run has left a call for the resource without an outcome. That call may
            // have created the resource for this very stack.
            if name.is_importable() && !stack.open_calls.contains(&name.step.address) {
                names.push(ImportableName { stack, name });
            }
        }
    }
    names
}

/// Returns the names that have to be free, one list for each of the plan's deployments, in their order.
pub fn names_to_check<'p>(plan: &'p RunPlan<'_>, account: &Account) -> Vec<Vec<FixedName<'p>>> {
    let deployments: Vec<&Deployment> = plan.deployments().collect();

    let mut all_names = Vec::new();
    for (position, &Deployment { stack, planned }) in deployments.iter().enumerate() {
        let key = stack.key();
        let mut names = Vec::new();

        // Names are checked unless a dry run has found that CloudFormation manages the stack. The names of such a stack
        // are taken, but the remedy is an adoption.
        let is_in_cloudformation =
            plan.config.deploy().is_ok_and(|task| task.is_refused_as_cloudformation_stack(key));
        if !is_in_cloudformation {
            names = fixed_names(planned.plan(), &stack.record, account);
        }

        // An earlier stack of the run may delete the resource that has the name now.
        for earlier in &deployments[..position] {
            if earlier.stack.key().region == key.region {
                names.retain(|name| !frees_name(earlier, name));
            }
        }
        names.truncate(MAX_CHECKED_NAMES);
        all_names.push(names);
    }
    all_names
}

fn frees_name(deployment: &Deployment, wanted: &FixedName<'_>) -> bool {
    deployment.planned.plan().deletes.iter().any(|step| {
        step.operation == Operation::Delete
            && step.type_name == wanted.step.type_name
            && step.identifier.as_ref() == Some(&wanted.identifier)
    })
}

/// Predicts what AWS will refuse: a misspelt or missing property, and the names that are taken. The caller has
/// looked up the `names_to_check` in AWS, and `taken_names` has an error for each that is taken.
pub fn predict(deployment: &Deployment, taken_names: Vec<Error>) -> Prediction {
    let properties = check_properties(deployment.planned.plan());
    let mut errors = properties.errors;
    errors.extend(taken_names);

    Prediction { stack: deployment.stack.key().clone(), errors, warnings: properties.warnings }
}
