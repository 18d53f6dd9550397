//! Reads what the plan of a run is made from, and has the core [make it](cdkd_core::run::plan).

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_aws::store::journal::read_journal;
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::moves::expiring_stacks;
use cdkd_core::run::plan::{
    FoundStack, Paths, PlanFeedback, RunPlan, RunPlanner, mark_allowed_leftovers, mark_held_by_leftovers,
    mark_recreated, qualified_names,
};
use cdkd_core::run::stack::UnplannedStack;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::{Error, Result};

use crate::existing::{self, ExistingResources};
use crate::{each, moves, read, retire};

/// Plans a deploy. Its records are read without locks if `run` is a dry run.
pub(crate) async fn deploy<'c>(
    invocation: &Invocation,
    view: &View<'_>,
    run: &Run,
    config: &'c RunConfig,
    stacks: &[StackRef],
) -> Result<RunPlan<'c>> {
    let plan =
        Box::pin(plan_in_rounds(invocation, view, run, config, stacks, &ExistingResources::new())).await?;
    if !config.deploy()?.requests.imports_existing {
        return Ok(plan);
    }

    // Only a plan tells which resources are new, and which names they get.
    let existing = Box::pin(existing::find(invocation, &plan)).await?;
    if existing.is_empty() {
        return Ok(plan);
    }
    Box::pin(plan_in_rounds(invocation, view, run, config, stacks, &existing)).await
}

/// Plans again until the stacks agree with each other. `existing` are the resources to import beside those that the input names.
async fn plan_in_rounds<'c>(
    invocation: &Invocation,
    view: &View<'_>,
    run: &Run,
    config: &'c RunConfig,
    stacks: &[StackRef],
    existing: &ExistingResources,
) -> Result<RunPlan<'c>> {
    let mut feedback = PlanFeedback::default();
    let mut round = 1;
    loop {
        let planned: Vec<&StackRef> =
            stacks.iter().filter(|stack| !feedback.leaves_out(&stack.key())).collect();
        let read = each(&planned, |stack| {
            read::stack(invocation, run, stack, config, feedback.lookups(config, &stack.key()))
        });
        let mut unplanned = Error::collect(read.await)?;
        for stack in &mut unplanned {
            let found = existing.get(stack.key()).cloned().unwrap_or_default();
            stack.existing.extend(found);
        }
        let mut plan = Box::pin(plan_stacks(invocation, view, run, config, unplanned)).await?;
        // Each round settles at least the next stack in the order of the run.
        if !feedback.learn(&mut plan) || round > stacks.len() {
            return Ok(plan);
        }
        round += 1;
    }
}

async fn plan_stacks<'c>(
    invocation: &Invocation,
    view: &View<'_>,
    run: &Run,
    config: &'c RunConfig,
    mut stacks: Vec<UnplannedStack>,
) -> Result<RunPlan<'c>> {
    let task = config.deploy()?;
    let mut digests = BTreeMap::new();
    if task.guards.approved.is_some() || task.to_save.is_some() {
        digests.extend(stacks.iter().map(|stack| (stack.key().clone(), stack.digest_of_records())));
    }
    let has_names = run.dry_run || task.needs_preparing();
    let paths = if has_names { paths(invocation, run, &stacks).await? } else { Vec::new() };
    let allowed = qualified_names(&task.guards.data.allowed, &stacks, &paths);
    let moves = Box::pin(moves::decide(invocation, run, view, task, &allowed, &mut stacks)).await?;
    expiring_stacks::inherit(&mut stacks, &moves.decided);
    mark_recreated(&task.requests.recreate, &mut stacks, &paths)?;
    mark_allowed_leftovers(&task.guards.data.allowed, &mut stacks, &paths);
    mark_held_by_leftovers(&mut stacks);
    let paths = stacks.iter().map(|stack| stack.key().clone()).zip(paths).collect();
    let planned_stacks = planned_stacks(&stacks)?;
    let retired =
        Box::pin(retire::decide(invocation, view, task.retires(), &planned_stacks, &mut stacks)).await?;
    let mut planner = RunPlanner::new(config, moves, planned_stacks, retired);
    for stack in stacks {
        let imported =
            view.import(stack.key(), &stack.reads(), &planner.planned_stacks, &planner.dropped).await;
        let outcome = match imported {
            Ok(mut imported) => {
                planner.note_retired(stack.key(), &mut imported);
                read::plan(invocation, &stack, &imported).await
            }
            Err(error) => Err(error),
        };
        planner.add(stack, outcome);
    }

    for key in planner.keys_of_former_producers() {
        match Box::pin(invocation.state.other_records().tree(&key, &[])).await {
            Ok(tree) => planner.former_producers.extend(tree.merged().map(|record| (key, record))),
            // A damaged record must not keep its consumers from getting away from it.
            Err(error) if matches!(error.code(), Code::InvalidState | Code::UnsupportedStateVersion) => {}
            Err(error) => return Err(error),
        }
    }
    planner.finish(paths, &digests)
}

/// Plans a destroy, also of resources that are only in the journal of a run that died.
pub(crate) async fn destroy<'c>(invocation: &Invocation, config: &'c RunConfig) -> Result<RunPlan<'c>> {
    let settings = &invocation.settings;
    let keys = config.stacks();
    let has_names = config.run.dry_run
        || settings.rules.concern(&keys)
        || !config.destroy()?.conditions.allow_data_loss.is_empty();
    let found = each(&keys, |key| find(invocation, key, has_names)).await;
    RunPlan::for_destroy(config, &settings.rules, &settings.account, Error::collect(found)?)
}

async fn find(invocation: &Invocation, key: &RecordKey, has_names: bool) -> Result<FoundStack> {
    let journal = read_journal(invocation, key).await?;
    let open_calls = journal.open.iter().map(|open| open.intent.address.clone()).collect();
    let (records, paths) = if has_names {
        read::records_and_paths(invocation, key, journal.changes).await?
    } else {
        (read::records_with(invocation, key, journal.changes).await?, Paths::new())
    };
    Ok(FoundStack { key: key.clone(), records, paths, open_calls })
}

/// Returns the names that the stacks will export.
pub(crate) fn planned_stacks(stacks: &[UnplannedStack]) -> Result<PlannedStacks> {
    let mut planned_stacks = PlannedStacks::default();
    for stack in stacks {
        for of in stack.names()? {
            planned_stacks.add(&of.key, of.before.as_ref(), of.names.iter());
        }
    }
    planned_stacks.check()?;
    Ok(planned_stacks)
}

/// Returns the construct paths for each stack. A resource that the app no longer has keeps that of the last deploy.
async fn paths(invocation: &Invocation, run: &Run, stacks: &[UnplannedStack]) -> Result<Vec<Paths>> {
    let constructs = invocation.runs.documents(run).constructs().await?;
    Ok(stacks
        .iter()
        .map(|stack| stack.deployed_paths().into_iter().chain(constructs.paths(stack.key())).collect())
        .collect())
}
