//! The actions `survey` and `adopt`. They find every reason to refuse an adoption (taking stacks over from
//! CloudFormation) while CloudFormation still owns the stacks. `survey` reads each resource from AWS, over several
//! invocations if necessary. `adopt` plans the run, and applies the same checks as for any deploy.

use cdkd_core::error::Cause;
use cdkd_core::name::RecordKey;
use cdkd_core::run::adoption::survey::Survey;
use cdkd_core::run::adoption::{ResourceRead, StackSurvey};
use cdkd_core::run::plan::{Deployment, RunPlan, Timing};
use cdkd_core::run::steps::resolve::preparation::PrepareResponse;
use cdkd_core::run::{Run, StackRef, id_in_run};
use cdkd_core::{Code, Error, Kind, Result, TemplateLocation};
use serde::Serialize;

use crate::read::{AdoptedResources, Reader};
use crate::rounds;
use crate::rounds::verdict::survey_and_judge;
use crate::write::Writer;

#[derive(Serialize)]
pub(crate) struct SurveyResponse {
    /// Whether all resources are read. Otherwise the function has to be invoked again.
    done: bool,
    /// The run with the digest of the survey that this invocation has written.
    run: Run,
}

/// The action `adopt`: plans the adoption, and fails if a check refuses the plan.
pub(crate) async fn judge(reader: &Reader, run: &Run, stacks: &[StackRef]) -> Result<PrepareResponse> {
    let config = reader.config(run).await?;
    // Nothing is locked yet, so the records are read as in a dry run.
    let as_dry_run = Run { dry_run: true, ..run.clone() };
    let view = reader.view_ahead_of_run(&as_dry_run, config.deploy()?);
    let plan = Box::pin(rounds::run::deploy(reader, &view, &as_dry_run, &config, stacks)).await?;
    // The checks need facts from the account, such as the importers of exports. This reads them, and runs the checks.
    survey_and_judge(reader, &view, &plan, Timing::Ahead).await?.check()?;
    Ok(run.clone().into())
}

/// The action `survey`: reads as many resources as the time allows. When all are read, stores the obstacles that this
/// and earlier steps have found.
pub(crate) async fn survey(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stacks: &[StackRef],
) -> Result<SurveyResponse> {
    let (config, earlier_survey) =
        futures::try_join!(reader.config(run), reader.adoption_survey_so_far(run))?;
    // The *readings* are what earlier invocations have read of the resources from AWS. Only they are kept, and each
    // invocation finds the obstacles and warnings anew from them.
    let readings = earlier_survey.map_or_default(|earlier_survey| earlier_survey.readings);
    let mut survey = Survey { execution: run.execution.clone(), readings, ..Survey::default() };

    // No read goes on into the last quarter of the time, so that the survey can still be written.
    let reserve = reader.time_left() / 4;
    let resources = AdoptedResources::new(reader, reserve);

    // Nothing is locked yet, so the records are read as in a dry run. An error of the plan becomes another obstacle.
    let as_dry_run = Run { dry_run: true, ..run.clone() };
    let view = reader.view_ahead_of_run(&as_dry_run, config.deploy()?);
    // The first obstacles are those that `read-assembly` has collected.
    let mut obstacles = config.deploy()?.refusals_as_errors();
    let plan = match Box::pin(rounds::run::deploy(reader, &view, &as_dry_run, &config, stacks)).await {
        Ok(plan) => Some(plan),
        Err(error) if error.kind() == Kind::Retryable => return Err(error),
        Err(error) => {
            obstacles.push(error);
            None
        }
    };

    for deployment in plan.iter().flat_map(RunPlan::deployments) {
        let is_stack_done =
            Box::pin(survey_stack(&resources, deployment, &mut survey, &mut obstacles)).await?;
        if !is_stack_done {
            return Ok(SurveyResponse { done: false, run: writer.write_document(run, &survey).await? });
        }
    }

    // CloudFormation returns non-ASCII characters as question marks. `texts` has the original texts, which the function
    // `adopt` restores before it updates a stack.
    let adopted = config.deploy()?.stacks.iter().filter_map(|stack| stack.adopted.as_ref());
    survey.texts = adopted.flat_map(|stack| stack.texts.iter().cloned()).collect();
    survey.obstacles = obstacles.iter().flat_map(Error::single_errors).map(Cause::from).collect();
    Ok(SurveyResponse { done: true, run: writer.write_document(run, &survey).await? })
}

/// Reads the resources of a stack in rounds, because the identifier of a resource may need an attribute of another
/// resource. Returns `false` if the time has run out, and the next invocation has to go on.
///
/// What it finds is added to `survey` and `obstacles`.
async fn survey_stack(
    resources: &AdoptedResources<'_>,
    deployment: &Deployment,
    survey: &mut Survey,
    obstacles: &mut Vec<Error>,
) -> Result<bool> {
    let key = deployment.stack.key();
    let readings = survey.readings.remove(&id_in_run(key)).unwrap_or_default();
    // `new` returns `None` for a stack that the run does not adopt, which has nothing to read.
    let Some(mut stack_survey) = StackSurvey::new(deployment, readings)? else { return Ok(true) };
    let has_own_role = deployment.stack.stack.inputs.config.role.is_some();
    let mut has_time_left = true;
    while has_time_left {
        let reads = stack_survey.next_reads();
        if reads.is_empty() {
            break;
        }

        for (read, models) in reads.iter().zip(resources.read(key, &reads).await) {
            match models {
                Some(Ok(models)) => stack_survey.store_read_result(&read.id, models),
                // The stack's own role may be the only one allowed to read the resource, and this function cannot
                // assume that role. So a failed read is no obstacle.
                Some(Err(_)) if has_own_role => {}
                Some(Err(refused)) => obstacles.push(unreadable_resource_error(key, read, &refused.message)),
                // The time ran out before this resource was read.
                None => has_time_left = false,
            }
        }
    }

    // If the time has run out, this conclusion is incomplete. The next invocation then draws it again.
    if let Err(obstacle) = stack_survey.conclude(survey) {
        obstacles.push(obstacle);
    }
    survey.readings.insert(id_in_run(key), stack_survey.readings);
    Ok(has_time_left)
}

fn unreadable_resource_error(key: &RecordKey, read: &ResourceRead, why: &str) -> Error {
    let message = format!(
        "the stack cannot be adopted, because cdkd cannot read `{}` ({}) from AWS: \
        {why}",
        read.id,
        read.state.type_name()
    );
    Error::new(Code::CannotAdopt, message)
        .hint("run the adoption again; if AWS has denied an action, first allow that action for cdkd's execution role `cdkd-exec`")
        .location(&TemplateLocation::stack(key.stack.as_str()).at(&read.id))
}
