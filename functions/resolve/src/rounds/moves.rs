//! Finds the resources of a run that [move](cdkd_core::run::moves) to another logical id or stack, so that they are
//! kept instead of being deleted and created again. A move is either listed in the input, or detected because a removed
//! resource equals an added one (a *newcomer*).
//!
//! For example, the queue `Jobs` gets the logical id `Tasks`, and an alarm that refers to it is renamed too. The first
//! round finds that the newcomer `Tasks` equals `Jobs`, and moves it. Only then does the alarm evaluate to its recorded
//! properties, so that the second round can move it as well.
//!
//! The core's `Mover` decides. This file evaluates the templates and plans for it, which needs reads from AWS. The
//! module `run` calls [`search`] before it plans the stacks.
//!
//! `PlannedStacks` collects the outputs and exports that each stack will have (its *listing*), so that later stacks can
//! import them.

use cdkd_aws::references::View;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::imported::Imported;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::documents::config::DeployTask;
use cdkd_core::run::moves::{Mover, Moves, Newcomer};
use cdkd_core::run::stack::UnplannedStack;
use cdkd_core::run::steps::resolve::moves::{
    copy_records_after_moves, dropped_during_search, needs_search, planned_stacks, worth_offering,
};
use cdkd_core::run::{Run, StackReason};
use cdkd_core::stack_plan::Plan;
use cdkd_core::{Code, Kind, Result};

use super::stack;
use crate::read::Reader;

/// Finds the moves, and gives the stacks the state records that they will have afterwards. `allowed_data_loss` names the
/// resources whose data may be lost, each as `Stack.LogicalId`. With `makes_offers`, the result also has the moves that
/// `--moves auto` would make.
pub(super) async fn search(
    reader: &Reader,
    run: &Run,
    view: &View<'_>,
    task: &DeployTask,
    allowed_data_loss: &[String],
    makes_offers: bool,
    stacks: &mut [UnplannedStack],
) -> Result<Moves> {
    if !makes_offers && !needs_search(task, stacks) {
        return Ok(Moves::default());
    }
    let move_requests = &task.requests.moves;

    let mut mover = Mover::new(stacks)?;
    let account = &reader.settings().account;
    mover.take_input(move_requests, account)?;
    // Partners are stacks outside the run that take part in a move, such as the destination of an unfinished move. No
    // step of this run has worked on a partner, so nothing says where its journal ends.
    let journal_end_hint = None;
    for key in mover.partners() {
        if let Some(record) = reader.records(run, &key, journal_end_hint).await?.root {
            mover.add_partner(key, record);
        }
    }

    mover.move_listed()?;
    move_equal_in_rounds(reader, view, stacks, &mut mover).await?;

    // The input may list moves that were not made. This fails for those that look like a mistake, and returns notes
    // about the others.
    let unmade = mover.check_unmade_entries(account)?;

    // Automatic moves may be off. They are then *offered*: the run finds the moves that would have been made, and suggests them.
    let mut offered = Vec::new();
    let mut ambiguities = mover.ambiguities.clone();
    if makes_offers && !move_requests.auto {
        // The search runs on a copy, because offered moves must not change the plan.
        let mut trial_mover = mover.clone();
        trial_mover.is_auto = true;

        // Only a retryable error ends the search. Any other error comes from a stack, and that stack's plan reports it.
        if let Err(error) = move_equal_in_rounds(reader, view, stacks, &mut trial_mover).await
            && error.kind() == Kind::Retryable
        {
            return Err(error);
        }
        // The copy began with the moves of `mover`, so only those after them are new.
        offered = worth_offering(trial_mover.moves.split_off(mover.moves.len()));
        ambiguities = trial_mover.ambiguities;
    }

    // Give the stacks their records as they are after the moves.
    copy_records_after_moves(stacks, &mover);
    Ok(Moves {
        refusals: mover.refusals(allowed_data_loss),
        decided: mover.moves,
        offered,
        ambiguities,
        unmade,
    })
}

/// Moves equal resources in rounds, because a resource can be compared only after the resources that it refers to have
/// moved.
async fn move_equal_in_rounds(
    reader: &Reader,
    view: &View<'_>,
    stacks: &mut [UnplannedStack],
    mover: &mut Mover,
) -> Result<()> {
    while mover.has_candidates() {
        let newcomers = find_newcomers(reader, view, stacks, mover).await?;

        // First compare the properties of the newcomers with those on record. `move_equal` returns whether it has moved
        // a resource.
        if mover.move_equal(&newcomers) {
            continue;
        }

        // The remaining moves depend on what the plans do to other resources. For example, whether a Lambda version can
        // move depends on the plan of its function. `move_after_plans` also returns whether it has moved a resource.
        if !mover.needs_plans() {
            break;
        }
        copy_records_after_moves(stacks, mover);
        let plans = Box::pin(trial_plans(reader, view, stacks)).await?;
        if !mover.move_after_plans(&newcomers, &plans) {
            break;
        }
    }
    Ok(())
}

/// Looks up the values that a stack reads from other stacks.
///
/// A follower is a stack that is redeployed only to get new values. If a follower reads an output that no longer
/// exists, the plan skips that follower, and this returns `None`.
async fn import_unless_skipped(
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

/// Returns the resources that the stacks would still create after the moves so far.
async fn find_newcomers(
    reader: &Reader,
    view: &View<'_>,
    stacks: &[UnplannedStack],
    mover: &Mover,
) -> Result<Vec<Newcomer>> {
    let mut planned_stacks = planned_stacks(stacks)?;
    // In a real run, this is empty, so the search may import even an export that has left its template.
    let dropped = dropped_during_search(&planned_stacks);
    let mut newcomers = Vec::new();
    for stack in stacks {
        let Some(imported) = import_unless_skipped(view, stack, &planned_stacks, &dropped).await? else {
            continue;
        };
        let evaluate = || mover.evaluate(stack, &imported);
        let (newcomers_of_stack, listings) = reader.with_lookups(stack, evaluate).await?;
        newcomers.extend(newcomers_of_stack);

        for (key, listing) in &listings {
            // The next stacks can now import the outputs and exports of this stack.
            planned_stacks.set_planned(key, listing);
        }
    }
    Ok(newcomers)
}

/// Returns the plans of the stacks that can be planned. The final plans report what is wrong with the others.
async fn trial_plans(reader: &Reader, view: &View<'_>, stacks: &[UnplannedStack]) -> Result<Vec<Plan>> {
    let mut planned_stacks = planned_stacks(stacks)?;
    let dropped = dropped_during_search(&planned_stacks);
    let mut plans = Vec::new();
    for stack in stacks {
        let Some(imported) = import_unless_skipped(view, stack, &planned_stacks, &dropped).await? else {
            continue;
        };
        match stack::plan(reader, stack, &imported).await {
            Ok(planned) => {
                for (path, part) in &planned.parts {
                    planned_stacks.set_planned(&path.record_key(stack.key()), &part.listing);
                }
                plans.push(planned.into_plan());
            }
            Err(error) if error.kind() == Kind::Retryable => return Err(error),
            Err(_) => planned_stacks.set_failed(stack.key()),
        }
    }
    Ok(plans)
}
