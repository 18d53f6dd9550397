//! The action `early` plans one round of [early creates](cdkd_core::run::early). A new stack may create some resources
//! while the stacks that it depends on (its *producers*) are still deploying, as soon as they offer the values that
//! those resources need. `provision` carries out the round, and the state machine then asks for the next one.

use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::early::EarlyPlan;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::{Code, Error, Result};
use serde::Serialize;

use crate::read::Reader;
use crate::rounds::stack::plan_alone;
use crate::write::{DeployIntent, Writer};

#[derive(Serialize)]
pub(crate) struct EarlyResponse {
    /// Whether a round was planned. Otherwise the producers have ended.
    planned: bool,
    stack: StackRef,
}

/// Plans the resources that the stack can create with the values that its producers offer now, and writes that
/// plan.
pub(crate) async fn plan_round(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    mut stack: StackRef,
) -> Result<EarlyResponse> {
    let key = stack.key();
    let (config, prepared) = futures::try_join!(reader.config(run), reader.prepared(run))?;
    // `start` is what `prepare` has allowed: the resources to create early, each with the values that it needs.
    let Some(start) = prepared.for_stack(&key).early else {
        return Err(Error::new(
            Code::InternalError,
            format!(
                "cdkd tried to create resources of {key} before its dependencies had \
            finished, although the plan does not allow that"
            ),
        ));
    };

    let producers = reader.producers(run, &start).await?;
    if start.is_over(&producers) {
        return Ok(EarlyResponse { planned: false, stack });
    }

    // `ready` are the resources whose values exist. If there are none, the round only waits for the producers.
    let ready = start.ready(&producers);
    let mut plan = None;
    if !ready.is_empty() {
        let prepared_stack = prepared.for_stack(&key);
        // `dropped` are the exports whose names other stacks of the run may take. `pending` has the values that unfinished
        // producers offer, which are not in their state records yet.
        let dropped = prepared.dropped();
        let pending = start.pending_stacks(&producers);
        let mut deployment =
            Box::pin(plan_alone(reader, run, &stack, &config, &prepared_stack, &pending, &dropped)).await?;

        // The new plan must not go beyond what `prepare` has checked.
        prepared_stack.enforce(&mut deployment)?;
        let entry = StoredEntry::for_turn(&config, &deployment.stack, deployment.planned.plan())?;
        // The history entry above is made from the whole plan. Now reduce the plan to the resources that may be created early.
        start.narrow(&mut deployment);
        let planned = deployment.planned.before_turn(prepared_stack);

        // In the handshake, the stack writes into its state record which values it is about to import. It removes no
        // exports, so it does not matter which other stacks are passed as members of the run.
        let intent = DeployIntent { planned: &planned, config: config.deploy()?.stack(&key)? };
        (_, stack) =
            Box::pin(writer.deploy_handshake(run, &stack, intent, config.stacks(), dropped, &pending))
                .await?;
        writer.write_history_entry(&key, entry.as_ref()).await?;
        plan = Some(PlanDocument::new(&run.execution, planned.into_plan(), None));
    }

    let round = EarlyPlan::count(&stack);
    let document = EarlyPlan { execution: run.execution.clone(), round, start, ready, plan };
    let stack = writer.write_early_plan(run, &stack, &document).await?;
    Ok(EarlyResponse { planned: true, stack })
}
