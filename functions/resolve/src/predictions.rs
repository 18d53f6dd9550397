//! Predicts what AWS will refuse: a misspelt or missing property, and a fixed name that is taken. A deploy is never refused for a
//! prediction, because AWS has the last word. At most it stops to ask.

use std::time::Duration;

use cdkd_aws::store::journal::read_journal;
use cdkd_aws::{Invocation, system};
use cdkd_core::Error;
use cdkd_core::run::plan::{Deployment, Prediction, RunPlan};
use cdkd_core::stack_plan::Operation;
use cdkd_core::stack_plan::checks::diagnostics::{FixedName, check_properties, fixed_names};

use crate::each;

/// How many names of a stack are asked for, and for how long. The plan must stay quick, and the deploy finds out anyway.
const MOST: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a prediction for each deployment of a plan, in their order.
pub(crate) async fn predict(invocation: &Invocation, plan: &RunPlan<'_>) -> Vec<Prediction> {
    let deployments: Vec<&Deployment> = plan.deployments().collect();

    let mut predictions = Vec::new();
    for (position, deployment) in deployments.iter().enumerate() {
        let properties = check_properties(deployment.planned.plan());
        let mut errors = properties.errors;

        // A stack that CloudFormation has needs no other names, but an adoption.
        if !plan.config.deploy().is_ok_and(|task| task.is_of_cloudformation(deployment.stack.key())) {
            errors.extend(taken_names(invocation, deployment, &deployments[..position]).await);
        }
        predictions.push(Prediction {
            stack: deployment.stack.key().clone(),
            errors,
            warnings: properties.warnings,
        });
    }
    predictions
}

/// Returns an error for each name of a stack that is taken. `earlier` are the stacks before it, which may give a name up in time.
async fn taken_names(
    invocation: &Invocation,
    Deployment { stack, planned }: &Deployment,
    earlier: &[&Deployment],
) -> Vec<Error> {
    let key = stack.key();
    let is_given_up = |wanted: &FixedName<'_>| {
        let mut deletes = earlier
            .iter()
            .filter(|other| other.stack.key().region == key.region)
            .flat_map(|other| &other.planned.plan().deletes);
        deletes.any(|step| {
            step.operation == Operation::Delete
                && step.type_name == wanted.step.type_name
                && step.identifier.as_ref() == Some(&wanted.identifier)
        })
    };
    let mut names = fixed_names(planned.plan(), &stack.record, &invocation.settings.account);
    names.retain(|wanted| !is_given_up(wanted));
    names.truncate(MOST);
    let cloud_control = &invocation.aws.cloud_control.for_region(&key.region);
    let begun = system::now();
    let limit = invocation.left(TIMEOUT).min(TIMEOUT);
    let found = each(&names, |wanted| async move {
        let read = cloud_control.read(&wanted.step.type_name, &wanted.identifier);
        let found = system::timeout(limit.saturating_sub(system::since(begun)), read).await;
        matches!(found, Ok(Ok(Some(_)))).then(|| wanted.taken(key))
    });
    let taken: Vec<Error> = found.await.into_iter().flatten().collect();
    // A run that is in progress, or has died, may have created these resources for this very stack.
    let has_empty_journal = async || {
        read_journal(invocation, key)
            .await
            .is_ok_and(|journal| journal.changes.is_empty() && journal.open.is_empty())
    };
    if taken.is_empty() || has_empty_journal().await { taken } else { Vec::new() }
}
