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
    /// Whether a round was planned. If not, the early creates are over, and the stack waits for its turn.
    planned: bool,
    /// The stack with the digests of the documents that the round has written.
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
    // The step `prepare` has decided which resources may be created early, and which values each of them needs.
    let Some(early_start) = prepared.for_stack(&key).early else {
        return Err(Error::new(
            Code::InternalError,
            format!(
                "cdkd tried to create resources of {key} before its dependencies had \
            finished, although the plan does not allow that"
            ),
        ));
    };

    // The early creates are over once all producers have succeeded, or one has failed.
    let producers = reader.producers(run, &early_start).await?;
    if early_start.is_over(&producers) {
        return Ok(EarlyResponse { planned: false, stack });
    }

    // A resource is ready when the values that it needs exist. If none is, the round only waits for the producers.
    let ready_resources = early_start.ready(&producers);
    let mut plan = None;
    if !ready_resources.is_empty() {
        let prepared_stack = prepared.for_stack(&key);
        // A dropped export is one whose name another stack of the run may take.
        let dropped_exports = prepared.dropped();
        // The values that unfinished producers offer are not in their state records yet.
        let offered_values = early_start.offered_values(&producers);
        let mut deployment = Box::pin(plan_alone(
            reader,
            run,
            &stack,
            &config,
            &prepared_stack,
            &offered_values,
            &dropped_exports,
        ))
        .await?;

        // The new plan must not go beyond what `prepare` has checked.
        prepared_stack.enforce(&mut deployment)?;

        // The history entry needs the whole plan, so it is made before the plan is narrowed to the early creates.
        let history_entry =
            StoredEntry::for_stack_plan(&config, &deployment.stack, deployment.planned.plan())?;
        early_start.keep_only_early_creates(&mut deployment);
        // `before_turn` adds the names of the values that this stack in turn offers to later stacks.
        let planned = deployment.planned.before_turn(prepared_stack);

        // In the *handshake*, the stack writes into its state record which values it is about to import.
        let intent = DeployIntent { planned: &planned, config: config.deploy()?.stack(&key)? };
        // The handshake in the stack's turn gets only the changed stacks. Here all will do, because they matter only
        // for withdrawn exports, and a new stack withdraws none.
        let stacks_of_run = config.stacks();
        // A conflict is an error. The result is dropped, because the stack's turn makes the handshake again, and adds
        // that result to its plan.
        (_, stack) = Box::pin(writer.deploy_handshake(
            run,
            &stack,
            intent,
            stacks_of_run,
            dropped_exports,
            &offered_values,
        ))
        .await?;
        writer.write_history_entry(&key, history_entry.as_ref()).await?;
        // The outputs of the stack are planned only in its turn.
        let no_outputs = None;
        plan = Some(PlanDocument::new(&run.execution, planned.into_plan(), no_outputs));
    }

    // Rounds are numbered from 0, so the count of the earlier rounds is the number of this one.
    let round = EarlyPlan::count(&stack);
    let document = EarlyPlan {
        execution: run.execution.clone(),
        round,
        start: early_start,
        ready: ready_resources,
        plan,
    };
    let stack = writer.write_early_plan(run, &stack, &document).await?;
    Ok(EarlyResponse { planned: true, stack })
}
