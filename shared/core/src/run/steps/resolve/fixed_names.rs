//! Chooses the fixed names to look up in AWS: to import what has them, or to predict that a create will fail.
//!
//! A deploy is never refused for a prediction, because AWS has the last word. At most it stops to ask.

use crate::error::Error;
use crate::name::Account;
use crate::run::plan::{Deployment, Prediction, RunPlan};
use crate::run::stack::UnplannedStack;
use crate::stack_plan::Operation;
use crate::stack_plan::checks::diagnostics::{FixedName, check_properties, fixed_names};

/// How many names of a stack are looked up for a prediction. The plan must stay quick, and the deploy finds out anyway.
const MOST: usize = 64;

/// A name that a create needs. If a resource has it, `importExistingResources` imports that resource.
pub struct ImportableName<'p> {
    pub stack: &'p UnplannedStack,
    pub name: FixedName<'p>,
}

pub fn importable_names<'p>(plan: &'p RunPlan<'_>, account: &Account) -> Vec<ImportableName<'p>> {
    let mut names = Vec::new();
    for Deployment { stack, planned } in plan.deployments() {
        for name in fixed_names(planned.plan(), &stack.record, account) {
            // An open call of another run may have created the resource for this very stack.
            if name.is_importable() && !stack.open_calls.contains(&name.step.address) {
                names.push(ImportableName { stack, name });
            }
        }
    }
    names
}

/// Returns for each deployment of a plan the names that have to be free.
pub fn names_to_check<'p>(plan: &'p RunPlan<'_>, account: &Account) -> Vec<Vec<FixedName<'p>>> {
    let deployments: Vec<&Deployment> = plan.deployments().collect();

    let mut all_names = Vec::new();
    for (position, &Deployment { stack, planned }) in deployments.iter().enumerate() {
        let key = stack.key();
        let mut names = Vec::new();

        // A stack that CloudFormation has needs no other names, but an adoption.
        if !plan.config.deploy().is_ok_and(|task| task.is_of_cloudformation(key)) {
            names = fixed_names(planned.plan(), &stack.record, account);
        }

        // An earlier stack may give a name up in time.
        for earlier in &deployments[..position] {
            if earlier.stack.key().region == key.region {
                names.retain(|name| !gives_up(earlier, name));
            }
        }
        names.truncate(MOST);
        all_names.push(names);
    }
    all_names
}

fn gives_up(deployment: &Deployment, wanted: &FixedName<'_>) -> bool {
    deployment.planned.plan().deletes.iter().any(|step| {
        step.operation == Operation::Delete
            && step.type_name == wanted.step.type_name
            && step.identifier.as_ref() == Some(&wanted.identifier)
    })
}

/// Predicts what AWS will refuse: a misspelt or missing property, and the names that are taken.
pub fn predict(deployment: &Deployment, taken_names: Vec<Error>) -> Prediction {
    let properties = check_properties(deployment.planned.plan());
    let mut errors = properties.errors;
    errors.extend(taken_names);

    Prediction { stack: deployment.stack.key().clone(), errors, warnings: properties.warnings }
}
