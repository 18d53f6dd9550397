//! Plans a round of [early creates](cdkd_core::run::early), with the values that the producers of a stack offer so far.

use cdkd_aws::Invocation;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::early_start::EarlyStart;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::early::{EarlyPlan, Producers};
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::{Code, Error, Result};
use serde::Serialize;

use crate::intent::DeployIntent;
use crate::{intent, turn};

#[derive(Serialize)]
pub(crate) struct EarlyResponse {
    /// Whether a round was planned. Otherwise the producers have ended.
    planned: bool,
    stack: StackRef,
}

pub(crate) async fn plan_round(
    invocation: &Invocation,
    run: &Run,
    mut stack: StackRef,
) -> Result<EarlyResponse> {
    let documents = invocation.runs.documents(run);
    let key = stack.key();
    let (config, prepared) = futures::try_join!(documents.read::<RunConfig>(), documents.read::<Prepared>())?;
    let Some(start) = prepared.for_stack(&key).early else {
        return Err(Error::new(
            Code::InternalError,
            format!(
                "cdkd tried to create resources of {key} before its dependencies had \
            finished, although the plan does not allow that"
            ),
        ));
    };
    let mut producers = Producers::default();
    documents.update_producers(&mut producers, &start.watched(), &start).await?;
    if start.is_over(&producers) {
        return Ok(EarlyResponse { planned: false, stack });
    }
    let ready = start.ready(&producers);
    let mut plan = None;
    if !ready.is_empty() {
        let planned = plan_creates(invocation, run, &mut stack, &config, &prepared, &start, &producers);
        plan = Some(Box::pin(planned).await?);
    }
    let round = EarlyPlan::count(&stack);
    let document = EarlyPlan { execution: run.execution.clone(), round, start, ready, plan };
    let stack = documents.write_named(&stack, &EarlyPlan::name(round), &document).await?;
    Ok(EarlyResponse { planned: true, stack })
}

/// Plans the stack, and puts on record which values it is about to use.
async fn plan_creates(
    invocation: &Invocation,
    run: &Run,
    stack: &mut StackRef,
    config: &RunConfig,
    prepared: &Prepared,
    start: &EarlyStart,
    producers: &Producers,
) -> Result<PlanDocument> {
    let key = stack.key();
    let of_stack = prepared.for_stack(&key);
    let dropped = prepared.dropped();
    let pending = start.pending_stacks(producers);
    let mut deployment =
        Box::pin(turn::plan(invocation, run, stack, config, &of_stack, &pending, &dropped)).await?;
    of_stack.enforce(&mut deployment)?;
    let entry = StoredEntry::for_turn(config, &deployment.stack, deployment.planned.plan())?;
    start.narrow(&mut deployment);
    let planned = deployment.planned.before_turn(of_stack);

    // The stack takes nothing away, so it does not matter which others count as part of the run.
    let deploy = DeployIntent { planned: &planned, config: config.deploy()?.stack(&stack.key())? };
    (_, *stack) =
        intent::run_handshake(invocation, run, stack, deploy, config.stacks(), dropped, &pending).await?;
    // The entry has to be there before the first change, so that a rollback finds a run that was stopped.
    if let Some((entry_key, entry)) = &entry {
        invocation.state.revisions(&key).write_entry(entry_key, entry).await?;
    }
    Ok(PlanDocument::new(&run.execution, planned.into_plan(), None))
}
