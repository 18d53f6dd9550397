//! Plans one stack when its turn has come, with the values that earlier stacks have produced.

use cdkd_aws::references::View;
use cdkd_aws::{Invocation, settings};
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::documents::assets::UnpublishedAssets;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::deploy_summary::DeploySummary;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::plan::{Deployment, PreparedStack, RunPlan, Timing};
use cdkd_core::run::steps::abort::UnfinishedState;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::resolve::Resolved;
use cdkd_core::run::steps::stage::Staged;
use cdkd_core::run::steps::turn::plan_destroy;
use cdkd_core::run::{Document as _, Run, StackRef, cancellation, id_in_run};
use cdkd_core::template::Lookups;
use cdkd_core::{Code, Error, Result};

use crate::intent::DeployIntent;
use crate::{each, intent, read, survey};

/// Plans the deploy of a stack, announces to other stacks what it changes for them, and writes its plan and its history entry.
pub(crate) async fn deploy(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Resolved> {
    let documents = invocation.runs.documents(run);
    if stack.documents.contains_key(UnpublishedAssets::NAME) {
        let unpublished = documents.read_of::<UnpublishedAssets>(stack).await?;
        return Err(Error::from_cause(&unpublished.error));
    }

    // A run of a single stack may have skipped the step `prepare`.
    let (config, prepared) =
        futures::try_join!(documents.read::<RunConfig>(), documents.read_if_written::<Prepared>())?;
    documents.recall_locks_of_large_run().await;
    let prepared = prepared.as_deref();
    let mut dropped = prepared.map(Prepared::dropped).unwrap_or_default();
    let mut prepared_stack = prepared.map(|prepared| prepared.for_stack(&stack.key())).unwrap_or_default();

    let watches_alarms = prepared.is_some_and(|prepared| prepared.watched_since.is_some());
    let staged = if watches_alarms {
        read_staged_outputs(invocation, run, &config, stack).await?
    } else {
        PlannedStacks::default()
    };
    let mut deployment =
        Box::pin(plan(invocation, run, stack, &config, &prepared_stack, &staged, &dropped)).await?;

    let has_waited = settings::now().since(deployment.stack.begun_at) > cancellation::INTERVAL;
    if has_waited && invocation.runs.cancelled_at(run).await.is_some() {
        return Err(cancellation::error().detail("outcome", UnfinishedState::NotStarted.name()));
    }

    // `prepare` has judged the run and added it to the log. A run that has skipped that step needs both here.
    let mut summary = None;
    if prepared.is_some() {
        prepared_stack.enforce(&mut deployment)?;
    } else {
        let plan = RunPlan::for_single_stack(&config, deployment);
        summary = DeploySummary::from_plan(&plan)?;
        (deployment, prepared_stack) = Box::pin(judge_alone(invocation, plan)).await?;
    }

    let Deployment { stack: unplanned, mut planned } = deployment;
    planned.note_arriving_exports(&dropped);
    dropped.extend(planned.dropped());
    planned = planned.at_turn(prepared_stack, settings::now());

    // In the handshake, the stack writes its new imports and withdrawals into its record, and then checks other records for conflicts.
    let mut stack = stack.clone();
    if !unplanned.is_idle(&planned) {
        let intent = DeployIntent { planned: &planned, config: &unplanned.stack.inputs.config };
        let members = stacks_with_turns(&config, prepared);
        let handshake;
        (handshake, stack) =
            intent::run_handshake(invocation, run, &stack, intent, members, dropped, &staged).await?;
        planned = planned.after_handshake(handshake);
    }
    if config.stacks().len() > 1 {
        planned = planned.among_other_stacks();
    }

    // The entry has to be there before the first change, so that a rollback finds a run that was stopped.
    let entry = StoredEntry::for_turn(&config, &unplanned, planned.plan())?;
    let write_entry = async {
        let Some((key, entry)) = &entry else { return Ok(()) };
        invocation.state.revisions(unplanned.key()).write_entry(key, entry).await
    };
    let document = planned.document(&run.execution).with_deleted_paths(&unplanned);
    let (resolved, (), ()) = futures::try_join!(
        write_plan_once(invocation, run, &stack, document),
        write_entry,
        invocation.state.log_deploy(summary.as_ref())
    )?;
    Ok(Resolved { watched: watches_alarms, ..resolved })
}

/// Returns the stacks of a run without the unchanged ones. These get no turn and keep their imports, so the handshake treats them as
/// outside of the run.
fn stacks_with_turns(config: &RunConfig, prepared: Option<&Prepared>) -> Vec<RecordKey> {
    let mut stacks = config.stacks();

    if let Some(prepared) = prepared {
        stacks.retain(|key| !prepared.for_stack(key).unchanged);
    }
    stacks
}

/// Returns the outputs of the stacks before this one. While a run watches alarms, they are not in the records yet.
async fn read_staged_outputs(
    invocation: &Invocation,
    run: &Run,
    config: &RunConfig,
    stack: &StackRef,
) -> Result<PlannedStacks> {
    let documents = invocation.runs.documents(run);
    let earlier_stacks = config.before(&stack.key());
    let found = Error::collect(each(&earlier_stacks, |key| documents.own_of::<Staged>(key)).await)?;

    let mut stacks = PlannedStacks::default();
    for staged in found.into_iter().flatten() {
        for (key, outputs) in staged.stacks {
            stacks.add_staged(key, outputs);
        }
    }
    Ok(stacks)
}

/// Plans a stack. `staged` has the values of the stacks before it that are not on record.
pub(crate) async fn plan(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    config: &RunConfig,
    prepared: &PreparedStack,
    staged: &PlannedStacks,
    dropped: &DroppedExports,
) -> Result<Deployment> {
    let mut stack = Box::pin(read::stack(invocation, run, stack, config, Lookups::default())).await?;
    stack.recreate.clone_from(&prepared.recreate);
    stack.existing.extend(prepared.existing.clone());
    stack.allowed_leftovers.clone_from(&prepared.allowed_leftovers);
    stack.held_by_leftovers.clone_from(&prepared.held_by_leftovers);
    stack.retire.clone_from(&prepared.retire);
    if prepared.early.is_some() {
        stack.plan_as_new();
    }

    let view = View::for_run(invocation, run, config.deploy()?);
    let imported = view.import(stack.key(), &stack.reads(), staged, dropped).await?;
    let planned = read::plan(invocation, &stack, &imported).await?;
    Ok(Deployment { stack, planned })
}

/// Judges a run that has skipped the step `prepare`, because its only stack waits for no other.
async fn judge_alone(invocation: &Invocation, plan: RunPlan<'_>) -> Result<(Deployment, PreparedStack)> {
    let mut verdict =
        survey::verdict(invocation, &View::new(invocation), &plan, Timing::BeforeHandshake).await?;
    verdict.check()?;

    let lost = || Error::new(Code::InternalError, "the plan of this deploy has no stack");
    let deployment = plan.into_deployments().next().ok_or_else(lost)?;
    let prepared = verdict.stacks.remove(&id_in_run(deployment.stack.key())).unwrap_or_default();
    Ok((deployment, prepared))
}

/// Plans the deletes of a stack from its record, and writes that plan.
pub(crate) async fn destroy(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Resolved> {
    let documents = invocation.runs.documents(run);
    let key = stack.key();
    let (config, prepared, found) = futures::try_join!(
        documents.read::<RunConfig>(),
        documents.read::<Prepared>(),
        Box::pin(read::records(invocation, run, &key, None)),
    )?;

    let routing = invocation.settings.routing(&key, Some(&config));
    let plan = plan_destroy(&key, found, &config, prepared.for_stack(&key), &routing)?;

    write_plan_once(invocation, run, stack, PlanDocument::new(&run.execution, plan, None)).await
}

/// Writes the plan, unless an earlier try of this step has done so. A later plan would start from what the
/// run has already changed, but a rollback needs the resource states from before the run.
async fn write_plan_once(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    document: PlanDocument,
) -> Result<Resolved> {
    let keep_earlier = |earlier: PlanDocument, _| (earlier, false);
    let (document, stack) =
        invocation.runs.documents(run).write_once(stack, PlanDocument::NAME, document, keep_earlier).await?;

    Ok(Resolved::new(&document.into_plan(), stack))
}
