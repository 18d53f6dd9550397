//! Plans one stack in its *turn*, which comes when the stacks that it depends on are done. The plan uses their actual
//! outputs, and is written to `plan.json` for `provision` to carry out.
//!
//! `prepare` has usually planned and checked the whole run before. In that case, the new plan must stay within what was
//! checked then.
//!
//! A `Deployment` is a stack with its plan. The *history* is the list of a stack's deploys from which a rollback
//! chooses.

use cdkd_aws::references::View;
use cdkd_aws::system;
use cdkd_core::run::documents::deploy_summary::DeploySummary;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::plan::{Deployment, PreparedStack, RunPlan, Timing};
use cdkd_core::run::steps::abort::UnfinishedState;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::resolve::Resolved;
use cdkd_core::run::steps::resolve::preparation::stacks_with_turns;
use cdkd_core::run::steps::turn::plan_destroy;
use cdkd_core::run::{Run, StackRef, cancellation, id_in_run};
use cdkd_core::{Code, Error, Result};

use crate::read::{Reader, TurnDocuments};
use crate::rounds;
use crate::rounds::stack::plan_alone;
use crate::rounds::verdict::survey_and_judge;
use crate::write::{DeployIntent, Writer};

/// Plans the deploy of a stack, records its changes of imports and exports, and writes its plan and its history entry.
pub(crate) async fn deploy(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stack: &StackRef,
) -> Result<Resolved> {
    // If an asset of this stack could not be published, `publish-assets` has stored the error for this moment.
    if let Some(error) = reader.failure_of_assets(run, stack).await? {
        return Err(error);
    }
    // While a run watches alarms, the new outputs of earlier stacks are not in their state records yet. They come as
    // `unpublished_outputs` instead. `prepared` is `None` if the run has skipped the step `prepare`.
    let TurnDocuments { config, prepared, watches_alarms, staged: unpublished_outputs } =
        reader.turn_documents(run, stack).await?;

    let prepared = prepared.as_deref();
    // A *dropped* export is one that a stack of the run removes, so that another stack may take its name. For example,
    // the export `VpcId` moves from `Old` to `New`.
    let mut dropped_exports = prepared.map_or_default(Prepared::dropped);
    let mut prepared_stack = prepared.map_or_default(|prepared| prepared.for_stack(&stack.key()));
    let plan_with = async |prepared_stack: &PreparedStack| {
        Box::pin(plan_alone(
            reader,
            run,
            stack,
            &config,
            prepared_stack,
            &unpublished_outputs,
            &dropped_exports,
        ))
        .await
    };
    let mut deployment = plan_with(&prepared_stack).await?;

    // A stack that has waited long for its turn checks whether the run was cancelled in the meantime.
    let has_waited = system::now().since(deployment.stack.begun_at) > cancellation::INTERVAL;
    if has_waited && reader.is_cancelled(run).await {
        return Err(cancellation::error().detail("outcome", UnfinishedState::NotStarted.name()));
    }

    // Usually `prepare` has checked the run, and added it to the log of deploys. `enforce` then only fails if the new
    // plan goes beyond what was checked. A run of one stack may have skipped `prepare`, and is checked and logged here.
    let mut summary_to_log = None;
    if prepared.is_none() {
        let view = reader.view_without_cloudformation();
        let mut plan =
            Box::pin(rounds::run::of_single_stack(reader, run, &config, stack, deployment)).await?;
        if let Some((_, held)) = rounds::run::held_by_readers(reader, &view, &plan).await?.pop_first() {
            prepared_stack.held_by_readers = held;
            let deployment = plan_with(&prepared_stack).await?;
            plan = Box::pin(rounds::run::of_single_stack(reader, run, &config, stack, deployment)).await?;
        }
        summary_to_log = DeploySummary::from_plan(&plan)?;
        (deployment, prepared_stack) = Box::pin(judge_alone(reader, writer, &view, plan)).await?;
    }
    prepared_stack.enforce(&mut deployment)?;

    // `unplanned` has what the plan was made from, such as the record and the settings of the stack.
    let Deployment { stack: unplanned, mut planned } = deployment;
    // CloudFormation allows one owner for an export name. So the proxy stack of `New` can get `VpcId` only after the
    // name has left the proxy stack of `Old`.
    planned.note_arriving_exports(&dropped_exports);
    // The handshake also needs the names that this stack gives up, because its own nested stacks may take them.
    dropped_exports.extend(planned.dropped());
    // Add to the plan what the checks of the run have decided about this stack.
    planned = planned.at_turn(prepared_stack, system::now());

    // In the *handshake*, the stack writes its new imports and withdrawn exports into its record, and then checks the
    // records of other stacks for conflicts. A stack skips that if its plan cannot affect another stack, or depend on
    // one. For example, it has no imports or exports, and only changes the code of a function.
    let mut stack = stack.clone();
    if !unplanned.can_skip_handshake(&planned) {
        let intent = DeployIntent { planned: &planned, config: &unplanned.stack.inputs.config };
        // A stack of the run may import a value that changes, because it gets the new value in its own turn. But an
        // unchanged stack gets no turn, so the handshake treats it as outside of the run.
        let stacks_of_run = stacks_with_turns(&config, prepared);
        // The handshake also returns the reference to this stack that the next step has to get.
        let handshake;
        (handshake, stack) = writer
            .deploy_handshake(run, &stack, intent, stacks_of_run, dropped_exports, &unpublished_outputs)
            .await?;
        planned = planned.after_handshake(handshake);
    }

    // A replaced resource has to stay while another stack of the run uses it. For example, this stack replaces a queue
    // whose ARN such a stack imports. `among_other_stacks` notes the steps for which that may happen.
    if config.stacks().len() > 1 {
        planned = planned.among_other_stacks();
    }

    let history_entry = StoredEntry::for_stack_plan(&config, &unplanned, planned.plan())?;
    let document = planned.document(&run.execution).with_deleted_paths(&unplanned);
    let (resolved, (), ()) = futures::try_join!(
        writer.write_plan_once(run, &stack, document),
        writer.write_history_entry(unplanned.key(), history_entry.as_ref()),
        writer.log_deploy(summary_to_log.as_ref())
    )?;
    Ok(Resolved { watched: watches_alarms, ..resolved })
}

/// Checks the plan of a run that has skipped `prepare` because it has only one stack.
async fn judge_alone(
    reader: &Reader,
    writer: &Writer,
    view: &View<'_>,
    plan: RunPlan<'_>,
) -> Result<(Deployment, PreparedStack)> {
    let mut verdict = survey_and_judge(reader, view, &plan, Timing::BeforeHandshake).await?;
    verdict.check()?;
    writer.write_commit_notes(&verdict).await?;

    let no_stack_error =
        || Error::new(Code::InternalError, "cdkd found no stack in the plan that it saved for this deploy");
    let deployment = plan.into_deployments().next().ok_or_else(no_stack_error)?;
    let prepared = verdict.stacks.remove(&id_in_run(deployment.stack.key())).unwrap_or_default();
    Ok((deployment, prepared))
}

/// Plans the deletes of a stack from its record, and writes that plan.
pub(crate) async fn destroy(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stack: &StackRef,
) -> Result<Resolved> {
    let key = stack.key();
    let no_journal_end_hint = None;
    let (config, prepared, found_records) = futures::try_join!(
        reader.config(run),
        reader.prepared(run),
        Box::pin(reader.records(run, &key, no_journal_end_hint)),
    )?;

    let routing = reader.settings().routing(&key, Some(&config));
    let plan = plan_destroy(&key, found_records, &config, prepared.for_stack(&key), &routing)?;

    let no_outputs = None;
    writer.write_plan_once(run, stack, PlanDocument::new(&run.execution, plan, no_outputs)).await
}
