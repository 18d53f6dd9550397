//! Plans one stack when its turn has come, with the values that earlier stacks have produced.

use cdkd_aws::references::View;
use cdkd_aws::{Invocation, settings};
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::documents::assets::UnpublishedAssets;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::deploy_summary::DeploySummary;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::plan::{Deployment, RunPlan, Timing};
use cdkd_core::run::queue::order::id;
use cdkd_core::run::steps::prepare::{Prepared, PreparedStack};
use cdkd_core::run::steps::resolve::{PlanDocument, Resolved};
use cdkd_core::run::steps::stage::Staged;
use cdkd_core::run::{Document as _, Run, StackRef};
use cdkd_core::state::Record;
use cdkd_core::template::Lookups;
use cdkd_core::{Code, Error, Result, plan};

use crate::intent::DeployIntent;
use crate::{each, intent, read, survey};

pub(crate) async fn deploy(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Resolved> {
    let documents = invocation.runs.documents(run);
    if stack.documents.contains_key(UnpublishedAssets::NAME) {
        let unpublished = documents.read_of::<UnpublishedAssets>(stack).await?;
        return Err(Error::from_cause(&unpublished.error));
    }
    let (config, prepared) =
        futures::try_join!(documents.read::<RunConfig>(), documents.read_if_written::<Prepared>())?;
    let prepared = prepared.as_deref();
    documents.recall_locks_of_large_run().await;
    let mut dropped = prepared.map(Prepared::dropped).unwrap_or_default();
    let mut of_stack = prepared.map(|prepared| prepared.of(&stack.key())).unwrap_or_default();
    let watched = prepared.is_some_and(|prepared| prepared.watched_since.is_some());
    let staged =
        if watched { staged(invocation, run, &config, stack).await? } else { PlannedStacks::default() };
    let mut deployment =
        Box::pin(plan(invocation, run, stack, &config, &of_stack, &staged, &dropped)).await?;
    let mut summary = None;
    // `prepare` has judged the run and added it to the log. A run that has skipped that step needs both here.
    if prepared.is_some() {
        of_stack.enforce(&mut deployment)?;
    } else {
        let plan = RunPlan::of_one(&config, deployment);
        summary = DeploySummary::of(&plan)?;
        (deployment, of_stack) = Box::pin(judge_alone(invocation, plan)).await?;
    }
    let Deployment { stack: unplanned, mut planned } = deployment;
    planned.note_arriving_exports(&dropped);
    dropped.extend(planned.dropped());
    planned.plan.early_until = of_stack.early.is_some().then(settings::now);
    planned.hold(of_stack);
    let mut stack = stack.clone();
    if !unplanned.is_idle(&planned) {
        let mut stacks = config.stacks();
        // An unchanged stack gets no turn and keeps its imports, so the handshake treats it as outside of the
        // run.
        stacks.retain(|key| prepared.is_none_or(|prepared| !prepared.of(key).unchanged));
        let deploy = DeployIntent { planned: &planned, config: &unplanned.stack.inputs.config };
        let result;
        (result, stack) =
            intent::run_handshake(invocation, run, &stack, deploy, stacks, dropped, &staged).await?;
        planned.plan.warnings.extend(result.warnings);
        planned.plan.replaced = result.replaced;
        if let Some(untraced) = result.untraced {
            planned.plan.untraced = untraced;
        }
    }
    if config.stacks().len() > 1 {
        // If a resource turns out to be replaced, the old one has to stay until the other stacks of the run are deployed.
        let at_risk = planned.plan.applies.iter().filter(|step| step.may_be_held());
        planned.plan.replaced.extend(at_risk.map(|step| step.id.clone()));
    }
    // The entry has to be there before the first change, so that a rollback finds a run that was stopped.
    let entry = StoredEntry::of(&config, &unplanned, &planned.plan)?;
    let revisions = invocation.state.revisions(unplanned.key());
    let noted = async {
        let Some((key, entry)) = &entry else { return Ok(()) };
        revisions.write_entry(key, entry).await
    };
    let (resolved, (), ()) = futures::try_join!(
        write(invocation, run, &stack, planned.document(&run.execution).with_deleted_paths(&unplanned)),
        noted,
        invocation.state.log_deploy(summary.as_ref())
    )?;
    Ok(Resolved { watched, ..resolved })
}

/// Returns the outputs of the stacks before this one that are applied and not published.
async fn staged(
    invocation: &Invocation,
    run: &Run,
    config: &RunConfig,
    stack: &StackRef,
) -> Result<PlannedStacks> {
    let documents = invocation.runs.documents(run);
    let before = config.before(&stack.key());
    let found = Error::collect(each(&before, |key| documents.own_of::<Staged>(key)).await)?;
    let mut stacks = PlannedStacks::default();
    for (key, published) in found.into_iter().flatten().flat_map(|staged| staged.stacks) {
        stacks.add_staged(key, published);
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
    stack.retire.clone_from(&prepared.retire);
    if prepared.early.is_some() {
        stack.plan_as_new();
    }
    let view = View::of_run(invocation, run, config.deploy()?);
    let imported = view.import(stack.key(), &stack.reads(), staged, dropped).await?;
    let planned = read::plan(invocation, &stack, &imported).await?;
    Ok(Deployment { stack, planned })
}

/// Judges a run that has skipped the step `prepare`, because its only stack waits for no other.
async fn judge_alone(invocation: &Invocation, plan: RunPlan<'_>) -> Result<(Deployment, PreparedStack)> {
    let mut verdict =
        survey::verdict(invocation, &View::new(invocation), &plan, Timing::BeforeHandshake).await?;
    verdict.check()?;
    let lost = || Error::new(Code::InternalError, "the plan of the run has lost its stack");
    let deployment = plan.into_deployments().next().ok_or_else(lost)?;
    let prepared = verdict.stacks.remove(&id(deployment.stack.key())).unwrap_or_default();
    Ok((deployment, prepared))
}

pub(crate) async fn destroy(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Resolved> {
    let documents = invocation.runs.documents(run);
    let key = stack.key();
    let (config, prepared, found) = futures::try_join!(
        documents.read::<RunConfig>(),
        documents.read::<Prepared>(),
        Box::pin(read::records(invocation, run, &key, None)),
    )?;
    let record = found.root.unwrap_or_else(|| Record::new(&key));
    let mut plan = plan::destroy(&key, &record, &config.destroy()?.retained())?;
    plan::Exposure::of(found.nested.values().chain([&record])).mark(&mut plan.deletes);
    plan.warnings.extend(prepared.of(&key).warnings);
    plan.name_providers(&invocation.settings.routing(&key, Some(&config)));
    write(invocation, run, stack, PlanDocument::new(&run.execution, plan, None)).await
}

/// Writes the plan, unless an earlier try of this step has done so. A later plan would start from what the
/// run has already changed, but a rollback needs the resource states from before the run.
async fn write(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    document: PlanDocument,
) -> Result<Resolved> {
    let first = |earlier: PlanDocument, _| (earlier, false);
    let (document, stack) =
        invocation.runs.documents(run).write_once(stack, PlanDocument::NAME, document, first).await?;
    Ok(Resolved::new(&document.into_plan(), stack))
}
