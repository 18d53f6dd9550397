//! Plans all stacks of a run before any of them is deployed, for the actions `check` and `prepare` and for dry runs.
//! Each stack is planned as if the stacks before it were already deployed. A later stack's plan can affect an earlier
//! one, so the whole *round* repeats until the plans agree. Start with [`deploy`].
//!
//! For example, stack A writes an SSM parameter, and stack B looks it up. The first round plans B with the old value.
//! `PlanFeedback` takes the new value from the plan of A, and the second round plans B with it.
//!
//! An `UnplannedStack` has everything from which a stack's plan is made. A *leftover* is an old resource that an
//! earlier run failed to delete.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::references::View;
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::documents::config::{DeployTask, RunConfig};
use cdkd_core::run::moves::expiring_stacks;
use cdkd_core::run::plan::{
    Deployment, FormerProducers, Paths, PlanFeedback, RunPlan, RunPlanner, mark_allowed_leftovers,
    mark_held_by_leftovers, mark_recreated, resources_given_up,
};
use cdkd_core::run::stack::UnplannedStack;
use cdkd_core::run::steps::resolve::fixed_names::importable_names;
use cdkd_core::run::steps::resolve::moves::planned_stacks;
use cdkd_core::run::steps::resolve::preparation::{may_have_unchanged, unchanged_stacks};
use cdkd_core::run::steps::resolve::retire::{exports_that_may_stay, retire_exports};
use cdkd_core::run::steps::unchanged::{UnchangedStacks, idle_commit};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::stack_plan::removal::leftovers::HeldByReaders;
use cdkd_core::state::Record;
use cdkd_core::{Error, Result};

use super::{moves, stack};
use crate::each;
use crate::read::{ExistingResources, Reader};

/// Plans a deploy. Its records are read without locks if `run` is a dry run.
pub(crate) async fn deploy<'c>(
    reader: &Reader,
    view: &View<'_>,
    run: &Run,
    config: &'c RunConfig,
    stacks: &[StackRef],
) -> Result<RunPlan<'c>> {
    let task = config.deploy()?;
    let mut extras = Extras {
        existing: ExistingResources::new(),
        held_by_readers: BTreeMap::new(),
        makes_offers: run.dry_run || task.guards.stops_to_ask,
    };
    let mut plan = Box::pin(plan_in_rounds(reader, view, run, config, stacks, &extras)).await?;

    // The input may ask to import existing resources: for example, the template adds a bucket whose `BucketName` already
    // exists in the account. Only a plan tells which resources are new, and which names they get. So the run is planned
    // a second time if any of these names exist.
    if task.requests.imports_existing {
        let names = importable_names(&plan, &reader.settings().account);
        extras.existing = Box::pin(reader.existing_resources(&names)).await?;
        if !extras.existing.is_empty() {
            plan = Box::pin(plan_in_rounds(reader, view, run, config, stacks, &extras)).await?;
        }
    }

    extras.held_by_readers = held_by_readers(reader, view, &plan).await?;
    if !extras.held_by_readers.is_empty() {
        plan = Box::pin(plan_in_rounds(reader, view, run, config, stacks, &extras)).await?;
    }

    // The refusal of a loss says whether a move would keep the resource.
    if !extras.makes_offers && plan.has_forbidden_losses() {
        extras.makes_offers = true;
        plan = Box::pin(plan_in_rounds(reader, view, run, config, stacks, &extras)).await?;
    }
    Ok(plan)
}

/// Returns the resources that a plan would delete, and that readers outside of the run still use.
pub(crate) async fn held_by_readers(
    reader: &Reader,
    view: &View<'_>,
    plan: &RunPlan<'_>,
) -> Result<BTreeMap<RecordKey, HeldByReaders>> {
    if !plan.may_take_from_readers() {
        return Ok(BTreeMap::new());
    }
    let extracts_by_region = view.all_extracts().await?;
    let records: Vec<_> = extracts_by_region.iter().flat_map(|region| region.iter()).collect();
    let outputs = view.outputs(plan.sources_of_readers(&records)).await?;

    let names = plan.names_to_search();
    let mut users_by_name = BTreeMap::new();
    if !names.is_empty() {
        let note_names =
            |key: &RecordKey, record: &Record| plan.note_names_in(key, record, &names, &mut users_by_name);
        reader.other_stacks().visit_readable(note_names).await?;
    }
    Ok(plan.held_by_readers(&records, &outputs, &users_by_name))
}

/// Returns the plan of a run whose only stack has skipped `prepare`, and is planned already. A stack that keeps its
/// data and its imports needs no request for that.
pub(crate) async fn of_single_stack<'c>(
    reader: &Reader,
    run: &Run,
    config: &'c RunConfig,
    stack: &StackRef,
    deployment: Deployment,
) -> Result<RunPlan<'c>> {
    let task = config.deploy()?;
    let former_producers = read_former_producers(reader, deployment.former_producers()).await?;
    let mut paths = Paths::new();
    if !task.guards.data.allowed.is_empty() {
        let paths_per_stack = construct_paths(reader, run, std::slice::from_ref(&deployment.stack)).await?;
        paths.extend(paths_per_stack.into_iter().flatten());
    }

    let plan = RunPlan::for_single_stack(config, deployment, paths, &former_producers)?;
    if plan.has_forbidden_losses() {
        // Only the plan of a whole run can suggest moves in its refusal.
        let view = reader.view_ahead_of_run(run, task);
        let with_offers = Box::pin(deploy(reader, &view, run, config, std::slice::from_ref(stack))).await?;
        Error::all(with_offers.refusals_of_losses())?;
    }
    Ok(plan)
}

/// Reads the *former producers*: the stacks outside the run whose exports or outputs a stack of the run stops using.
async fn read_former_producers(reader: &Reader, keys: BTreeSet<RecordKey>) -> Result<FormerProducers> {
    let mut former_producers = FormerProducers::new();
    for key in keys {
        if let Some(record) = reader.former_producer(&key).await? {
            former_producers.insert(key, record);
        }
    }
    Ok(former_producers)
}

/// What a plan includes beyond the input of its run.
struct Extras {
    /// The resources to import, in addition to those that the input names.
    existing: ExistingResources,
    held_by_readers: BTreeMap<RecordKey, HeldByReaders>,
    /// Whether the plan suggests moves, which costs a search.
    makes_offers: bool,
}

/// Repeats the planning until the stacks' plans agree.
async fn plan_in_rounds<'c>(
    reader: &Reader,
    view: &View<'_>,
    run: &Run,
    config: &'c RunConfig,
    stacks: &[StackRef],
    extras: &Extras,
) -> Result<RunPlan<'c>> {
    let mut feedback = PlanFeedback::default();
    let mut round = 1;
    loop {
        // A follower is a stack that is redeployed only to get new values. An earlier round may have found that a
        // follower takes part in a move, but cannot be deployed. Its resources must not move then, so this round leaves
        // it out.
        let stacks_to_plan: Vec<&StackRef> =
            stacks.iter().filter(|stack| !feedback.leaves_out(&stack.key())).collect();
        let reads = each(&stacks_to_plan, |stack| {
            stack::load_for_planning(reader, run, stack, config, feedback.lookups(config, &stack.key()))
        });

        let mut unplanned = Error::collect(reads.await)?;
        for stack in &mut unplanned {
            let to_import = extras.existing.get(stack.key()).cloned().unwrap_or_default();
            stack.existing.extend(to_import);
            stack.held_by_readers = extras.held_by_readers.get(stack.key()).cloned().unwrap_or_default();
        }

        let mut plan =
            Box::pin(plan_stacks(reader, view, run, config, unplanned, extras.makes_offers)).await?;
        let needs_another_round = feedback.learn(&mut plan);
        // Each round makes at least one more stack's plan final, so the number of stacks limits the rounds.
        if !needs_another_round || round > stacks.len() {
            return Ok(plan);
        }
        round += 1;
    }
}

/// Plans the stacks once, in the order of the run.
async fn plan_stacks<'c>(
    reader: &Reader,
    view: &View<'_>,
    run: &Run,
    config: &'c RunConfig,
    mut stacks: Vec<UnplannedStack>,
    makes_offers: bool,
) -> Result<RunPlan<'c>> {
    let task = config.deploy()?;
    let mut record_digests = BTreeMap::new();

    // A dry run may save its plan, and a later run may deploy it by its `planId`. Such a plan is valid only for the
    // records from which it was made, so their digests are taken before the moves change them in memory.
    let uses_or_saves_plan = task.guards.approved.is_some() || task.to_save.is_some();
    if uses_or_saves_plan {
        record_digests.extend(stacks.iter().map(|stack| (stack.key().clone(), stack.digest_of_records())));
    }

    // The input may name a resource by its construct path. The search for moves needs the names of `--allow-data-loss`
    // as `Stack.LogicalId`. That search also applies the moves to the records in memory.
    let needs_paths = makes_offers || task.needs_preparing() || !task.guards.data.allowed.is_empty();
    let paths = if needs_paths {
        construct_paths(reader, run, &stacks).await?
    } else {
        vec![Paths::new(); stacks.len()]
    };
    let allowed_data_loss = resources_given_up(&task.guards, &stacks, &paths);
    let moves =
        Box::pin(moves::search(reader, run, view, task, &allowed_data_loss, makes_offers, &mut stacks))
            .await?;
    // A new stack inherits the expiry date of the stacks from which its resources move.
    expiring_stacks::inherit(&mut stacks, &moves.decided);

    mark_recreated(&task.requests.recreate, &mut stacks, &paths)?;
    // `--allow-data-loss` may name a leftover with data, such as a table, so that the run can delete it.
    mark_allowed_leftovers(&task.guards, &mut stacks, &paths);
    // A leftover that the run does not delete may still use a resource of another stack, such as a KMS key whose ARN it
    // has imported. The other stack must not delete that resource.
    mark_held_by_leftovers(&mut stacks);
    let paths_by_stack = stacks.iter().map(|stack| stack.key().clone()).zip(paths).collect();

    // No stack is planned yet. `planner` adds the values of each stack to `planned_stacks` when it gets the plan.
    let planned_stacks = planned_stacks(&stacks)?;
    let retired = Box::pin(find_retired_exports(reader, view, task, &planned_stacks, &mut stacks)).await?;

    // The stacks are planned one after another, because each imports what the earlier plans export.
    let mut planner = RunPlanner::new(config, moves, planned_stacks, retired);
    for stack in stacks {
        let imported =
            view.import(stack.key(), &stack.reads(), &planner.planned_stacks, &planner.dropped).await;
        let outcome = match imported {
            Ok(mut imported) => {
                // Only the stacks that already import a retired export may go on using it, so the plan has to know
                // which exports are retired.
                planner.add_retired_exports(stack.key(), &mut imported);
                stack::plan(reader, &stack, &imported).await
            }
            Err(error) => Err(error),
        };
        // An error does not end the loop. The planner decides what it means for the run.
        planner.add(stack, outcome);
    }

    planner.former_producers = read_former_producers(reader, planner.keys_of_former_producers()).await?;
    planner.finish(paths_by_stack, &record_digests)
}

/// Finds the *retired* exports: those that have left their templates, but stay because other stacks still import them.
async fn find_retired_exports(
    reader: &Reader,
    view: &View<'_>,
    task: &DeployTask,
    planned_stacks: &PlannedStacks,
    stacks: &mut [UnplannedStack],
) -> Result<DroppedExports> {
    let export_names_per_stack = exports_that_may_stay(stacks, planned_stacks, task.retires_exports());

    let mut importers_per_stack = Vec::new();
    for (stack, names) in stacks.iter().zip(export_names_per_stack) {
        importers_per_stack.push(reader.importers(view, stack, names).await?);
    }
    Ok(retire_exports(stacks, planned_stacks, &importers_per_stack))
}

/// Returns the construct paths for each stack. A resource that has left the app keeps its path from the last deploy.
async fn construct_paths(reader: &Reader, run: &Run, stacks: &[UnplannedStack]) -> Result<Vec<Paths>> {
    let constructs = reader.constructs(run).await?;

    let mut paths_per_stack = Vec::new();
    for stack in stacks {
        let paths: Paths = stack.deployed_paths().into_iter().chain(constructs.paths(stack.key())).collect();
        paths_per_stack.push(paths);
    }
    Ok(paths_per_stack)
}

/// Returns the unchanged stacks, which can skip their deploy steps.
pub(crate) async fn find_unchanged_stacks(
    reader: &Reader,
    run: &Run,
    plan: &RunPlan<'_>,
    stacks: &[StackRef],
) -> UnchangedStacks {
    // A stack is idle if its deploy would change no resource, record or revision. For such a stack, `idle_commit`
    // returns the summary and the report that its step `commit` would have written.
    let mut idle_commits = BTreeMap::new();
    if may_have_unchanged(plan) {
        for Deployment { stack, planned } in plan.deployments() {
            // A stack that cannot be evaluated reports that in its own steps.
            if let Ok(Some(commit)) = reader.with_lookups(stack, || idle_commit(stack, planned)).await {
                idle_commits.insert(stack.key().clone(), commit);
            }
        }
    }
    unchanged_stacks(run, plan, stacks, idle_commits)
}

/// Plans a destroy. The plan includes resources that are only in the journal (the write-ahead log of AWS calls) of a run
/// that died.
pub(crate) async fn destroy<'c>(reader: &Reader, config: &'c RunConfig) -> Result<RunPlan<'c>> {
    let settings = reader.settings();
    let keys = config.stacks();
    // The construct paths cost a read of each stack's revision. A dry run shows them, and the installation's rules and
    // `--allow-data-loss` may name resources by them.
    let needs_paths = config.run.dry_run
        || settings.rules.concern_any_of(&keys)
        || !config.destroy()?.conditions.allow_data_loss.is_empty();
    let stacks_to_destroy = each(&keys, |key| reader.stack_to_destroy(key, needs_paths)).await;
    RunPlan::for_destroy(config, &settings.rules, &settings.account, Error::collect(stacks_to_destroy)?)
}
