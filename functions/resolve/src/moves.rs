//! Decides which resources of a run move. See [`cdkd_core::run::moves`].

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::input::moves::MoveResources;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::imported::Imported;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::resource_types::facts;
use cdkd_core::run::documents::config::DeployTask;
use cdkd_core::run::moves::{Mover, Moves, Newcomer};
use cdkd_core::run::stack::UnplannedStack;
use cdkd_core::run::{Run, StackReason};
use cdkd_core::safeguard::Safeguard;
use cdkd_core::stack_plan::Plan;
use cdkd_core::{Code, Kind, Result};

use crate::plans::planned_stacks;
use crate::read;

/// Decides the moves, and gives the stacks the records that they will have afterwards. `allowed` are the resources whose
/// data may go, each as `Stack.LogicalId`.
pub(crate) async fn decide(
    invocation: &Invocation,
    run: &Run,
    view: &View<'_>,
    task: &DeployTask,
    allowed: &[String],
    stacks: &mut [UnplannedStack],
) -> Result<Moves> {
    let wanted = &task.requests.moves;
    let is_unfinished = stacks.iter().any(|stack| stack.record.has_unfinished_moves());
    let goes_back = stacks.iter().any(|stack| stack.rollback_resources().is_some());
    // These runs search even if nobody has asked for moves, so that they can offer them.
    let makes_offers = run.dry_run || task.guards.stops_to_ask;
    if !makes_offers && !is_unfinished && !goes_back && *wanted == MoveResources::default() {
        return Ok(Moves::default());
    }
    let mut mover = Mover::new(stacks)?;
    let account = &invocation.settings.account;
    mover.take_input(wanted, account)?;
    for key in mover.partners() {
        if let Some(record) = read::records(invocation, run, &key, None).await?.root {
            mover.know(key, record);
        }
    }
    mover.move_listed()?;
    move_equal(invocation, view, stacks, &mut mover).await?;
    let unmade = mover.account_for_entries(account)?;
    let mut offered = Vec::new();
    let mut ambiguities = mover.ambiguities.clone();
    if makes_offers && !wanted.auto {
        // The search runs on a copy, because offered moves must not change the plan.
        let mut trial = mover.clone();
        trial.is_auto = true;
        // The plan reports what is wrong with a stack.
        if let Err(error) = move_equal(invocation, view, stacks, &mut trial).await
            && error.kind() == Kind::Retryable
        {
            return Err(error);
        }
        offered = trial.moves.split_off(mover.moves.len());
        ambiguities = trial.ambiguities;
        // Within a stack, an attachment gets another logical id without harm, so nobody is asked about that alone.
        if offered
            .iter()
            .all(|moved| moved.from.stack == moved.to.stack && facts(&moved.type_name).identity.is_attachment)
        {
            offered.clear();
        }
    }
    take_records(stacks, &mover);
    Ok(Moves { refusals: mover.refusals(allowed), decided: mover.moves, offered, ambiguities, unmade })
}

fn take_records(stacks: &mut [UnplannedStack], mover: &Mover) {
    for (stack, record) in stacks.iter_mut().zip(mover.records()) {
        stack.record.clone_from(record);
    }
}

/// Moves equal resources in rounds, because a resource can be compared only when those to which it refers have moved.
async fn move_equal(
    invocation: &Invocation,
    view: &View<'_>,
    stacks: &mut [UnplannedStack],
    mover: &mut Mover,
) -> Result<()> {
    while mover.has_candidates() {
        let newcomers = newcomers(invocation, view, stacks, mover).await?;
        if mover.move_equal(&newcomers) {
            continue;
        }
        if !mover.needs_plans() {
            break;
        }
        take_records(stacks, mover);
        if !mover.move_after_plans(&newcomers, &Box::pin(plans(invocation, view, stacks)).await?) {
            break;
        }
    }
    Ok(())
}

/// Returns the exports that the search for moves treats as removed. There are none, because a removed export may be retired and so
/// stay. The final plans refuse imports of those that do not stay.
fn dropped(planned_stacks: &PlannedStacks) -> DroppedExports {
    if Safeguard::MovesReadRetiredExports.is_on() { DroppedExports::new() } else { planned_stacks.dropped() }
}

/// Looks up what a stack reads. Returns `None` for a follower whose output is gone, because the plan leaves it alone.
async fn import(
    view: &View<'_>,
    stack: &UnplannedStack,
    planned_stacks: &PlannedStacks,
    dropped: &DroppedExports,
) -> Result<Option<Imported>> {
    match view.import(stack.key(), &stack.reads(), planned_stacks, dropped).await {
        Err(error) if stack.reason() == StackReason::Follower && error.code() == Code::OutputNotFound => {
            Ok(None)
        }
        imported => imported.map(Some),
    }
}

/// Returns what the stacks would create after the moves so far.
async fn newcomers(
    invocation: &Invocation,
    view: &View<'_>,
    stacks: &[UnplannedStack],
    mover: &Mover,
) -> Result<Vec<Newcomer>> {
    let mut planned_stacks = planned_stacks(stacks)?;
    let dropped = dropped(&planned_stacks);
    let mut newcomers = Vec::new();
    for stack in stacks {
        let Some(imported) = import(view, stack, &planned_stacks, &dropped).await? else { continue };
        let evaluate = || mover.evaluate(stack, &imported);
        let (new, listings) =
            invocation.lookups.evaluate(&stack.key().region, &stack.stack.lookups, evaluate).await?;
        newcomers.extend(new);
        for (key, listing) in &listings {
            planned_stacks.plan(key, listing);
        }
    }
    Ok(newcomers)
}

/// Returns the plans of the stacks that can be planned. The final plans report what is wrong with the others.
async fn plans(invocation: &Invocation, view: &View<'_>, stacks: &[UnplannedStack]) -> Result<Vec<Plan>> {
    let mut planned_stacks = planned_stacks(stacks)?;
    let dropped = dropped(&planned_stacks);
    let mut plans = Vec::new();
    for stack in stacks {
        let Some(imported) = import(view, stack, &planned_stacks, &dropped).await? else { continue };
        match read::plan(invocation, stack, &imported).await {
            Ok(planned) => {
                for (path, part) in &planned.parts {
                    planned_stacks.plan(&path.record_key(stack.key()), &part.listing);
                }
                plans.push(planned.into_plan());
            }
            Err(error) if error.kind() == Kind::Retryable => return Err(error),
            Err(_) => planned_stacks.fail(stack.key()),
        }
    }
    Ok(plans)
}
