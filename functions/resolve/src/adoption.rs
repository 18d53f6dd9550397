//! Finds all that speaks against an adoption before CloudFormation gives anything up.

use std::time::Duration;

use cdkd_aws::providers::call_rates::CallRates;
use cdkd_aws::providers::live::LiveResources;
use cdkd_aws::providers::schedules::Schedule;
use cdkd_aws::references::View;
use cdkd_aws::{Invocation, settings, system};
use cdkd_core::error::Cause;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::ProviderResult;
use cdkd_core::run::adoption::survey::Survey;
use cdkd_core::run::adoption::{ResourceRead, StackSurvey};
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::plan::{Deployment, RunPlan, Timing};
use cdkd_core::run::{Run, StackRef, id_in_run};
use cdkd_core::{Code, Error, Kind, Result, TemplateLocation};
use serde::Serialize;
use serde_json::Value;

use crate::prepare::PrepareResponse;
use crate::{each, plans};

/// How often a resource is read while AWS throttles the requests or does not answer.
const TRIES: u32 = 8;

#[derive(Serialize)]
pub(crate) struct SurveyResponse {
    /// Whether all resources are read. Otherwise the function has to be invoked again.
    done: bool,
    run: Run,
}

/// Plans and judges the adoption.
pub(crate) async fn judge(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
) -> Result<PrepareResponse> {
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    // Nothing is locked yet, so the records are read as in a dry run.
    let unlocked = Run { dry_run: true, ..run.clone() };
    let view = View::ahead_of_run(invocation, &unlocked, config.deploy()?);
    let plan = Box::pin(plans::deploy(invocation, &view, &unlocked, &config, stacks)).await?;
    crate::survey::verdict(invocation, &view, &plan, Timing::Ahead).await?.check()?;
    Ok(run.clone().into())
}

/// Reads the resources, as many as there is time for. Notes all obstacles that earlier steps and this one have found.
pub(crate) async fn survey(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
) -> Result<SurveyResponse> {
    let documents = invocation.runs.documents(run);
    let (config, earlier) = futures::try_join!(documents.read::<RunConfig>(), documents.own::<Survey>())?;
    let readings = earlier.map(|earlier| earlier.readings).unwrap_or_default();
    let mut survey = Survey { execution: run.execution.clone(), readings, ..Survey::default() };
    let reserve = invocation.left(Duration::ZERO) / 4;

    let unlocked = Run { dry_run: true, ..run.clone() };
    let view = View::ahead_of_run(invocation, &unlocked, config.deploy()?);
    let mut obstacles = config.deploy()?.refusals_as_errors();
    let plan = match Box::pin(plans::deploy(invocation, &view, &unlocked, &config, stacks)).await {
        Ok(plan) => Some(plan),
        Err(error) if error.kind() == Kind::Retryable => return Err(error),
        Err(error) => {
            obstacles.push(error);
            None
        }
    };
    let reader = Reader { invocation, rates: CallRates::default(), reserve };
    for deployment in plan.iter().flat_map(RunPlan::deployments) {
        if !Box::pin(reader.stack(deployment, &mut survey, &mut obstacles)).await? {
            return Ok(SurveyResponse { done: false, run: documents.write(&survey).await? });
        }
    }
    let adopted = config.deploy()?.stacks.iter().filter_map(|stack| stack.adopted.as_ref());
    survey.texts = adopted.flat_map(|stack| stack.texts.iter().cloned()).collect();
    survey.obstacles = obstacles.iter().flat_map(Error::each).map(Cause::from).collect();
    Ok(SurveyResponse { done: true, run: documents.write(&survey).await? })
}

struct Reader<'r> {
    invocation: &'r Invocation,
    rates: CallRates,
    /// The time that is kept free at the end of the invocation.
    reserve: Duration,
}

impl Reader<'_> {
    /// Reads the resources of a stack. Returns `false` if the next invocation has to go on.
    async fn stack(
        &self,
        deployment: &Deployment,
        survey: &mut Survey,
        obstacles: &mut Vec<Error>,
    ) -> Result<bool> {
        let key = deployment.stack.key();
        let readings = survey.readings.remove(&id_in_run(key)).unwrap_or_default();
        let Some(mut of_stack) = StackSurvey::new(deployment, readings)? else { return Ok(true) };
        let mut is_in_time = true;
        while is_in_time {
            let reads = of_stack.next_reads();
            if reads.is_empty() {
                break;
            }
            let timely = |read| async move {
                system::timeout(self.invocation.left(self.reserve), self.resource(key, read)).await
            };
            for (read, models) in reads.iter().zip(each(&reads, timely).await) {
                match models {
                    Ok(Ok(models)) => of_stack.note(&read.id, models),
                    // Only the role of the stack may be allowed to read it, which this function cannot use.
                    Ok(Err(_)) if deployment.stack.stack.inputs.config.role.is_some() => {}
                    Ok(Err(refused)) => obstacles.push(unreadable(key, read, &refused.message)),
                    Err(_) => is_in_time = false,
                }
            }
        }
        obstacles.extend(of_stack.conclude(survey).err());
        survey.readings.insert(id_in_run(key), of_stack.readings);
        Ok(is_in_time)
    }

    /// Returns the model of a resource, or those of its parts.
    async fn resource(&self, key: &RecordKey, read: &ResourceRead) -> ProviderResult<Vec<Option<Value>>> {
        let Invocation { aws, settings, .. } = self.invocation;
        let cloud = aws.cloud_control.for_region(&key.region);
        let services = aws.own_service_apis();
        let live = LiveResources {
            cloud: &cloud,
            services: &services,
            account: &settings.account,
            region: &key.region,
        };
        let schedule = Schedule::from_state(&read.state);
        let region = key.region.as_str();
        let mut models = Vec::new();
        for (type_name, identifier) in &read.addresses {
            for tries in 1..=TRIES {
                self.rates.wait_for_turn(region, self.invocation.left(Duration::ZERO)).await;
                let sent = settings::now();
                let response = live.read(type_name, identifier, schedule.as_ref()).await;
                self.rates.note(region, sent, response.as_ref().is_err_and(|refused| refused.throttled));
                if tries == TRIES || !response.as_ref().is_err_and(|refused| refused.may_pass()) {
                    models.push(response?);
                    break;
                }
                system::sleep(settings::jitter(Duration::from_millis(250) * tries)).await;
            }
        }
        Ok(models)
    }
}

fn unreadable(key: &RecordKey, read: &ResourceRead, why: &str) -> Error {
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
