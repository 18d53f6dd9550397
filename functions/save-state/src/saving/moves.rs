//! The actions `move` and `moveBack`. A *move* gives a resource another logical id or stack by changing only the state
//! records. `move` runs before any stack is deployed, and `moveBack` undoes it if an alarm rolls the deploy back.
//! A destroy uses `move` too, to return the resources of an unfinished move to their old stack.
//!
//! A move between stacks has two halves. For example, `Queue` moves from stack `A` to `B`. The *departure* turns it
//! into a pending delete of `A`, marked so that it is never deleted. The *arrival* then adds it to the record of `B`.
//! The move is *unfinished* until the stacks are deployed, or until `moveBack` has reversed it.
//!
//! A `Session` is an invocation's access to one locked stack, and `Prepared` has what the step `prepare` has decided.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::{Session, StackRecordStore};
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::alarms::RolledBackStack;
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::moves::expiring_stacks::set_inherited_expiry;
use cdkd_core::run::moves::{Move, changes};
use cdkd_core::run::steps::begin::note_first_deploy;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::{Document as _, Run, RunOperation, StackRef};
use cdkd_core::state::ResourceState;
use cdkd_core::{Error, Result};

use crate::each;
use crate::locking::line::nonce_of_own_lock;

/// Makes the moves that `prepare` has decided. A retry continues where this try has stopped.
pub(crate) async fn make_moves(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<()> {
    let prepared = invocation.runs.documents(run).read::<Prepared>().await?;
    let involved = involved_stacks(stacks, &prepared.moves);
    depart_and_arrive(invocation, run, &prepared, &involved, &prepared.moves).await
}

/// Reverses the moves of the run if `may_move_back` holds for every stack that takes part in one. Otherwise no move is
/// reversed, and all stay unfinished.
pub(crate) async fn move_back(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<()> {
    let prepared = invocation.runs.documents(run).read::<Prepared>().await?;
    let reversed_moves: &Vec<Move> = &prepared.moves.iter().map(Move::reversed).collect();
    let involved = involved_stacks(stacks, reversed_moves);

    let may_move = Error::collect(each(&involved, |stack| may_move_back(invocation, run, stack)).await)?;
    if may_move.contains(&false) {
        return Ok(());
    }
    Box::pin(depart_and_arrive(invocation, run, &prepared, &involved, reversed_moves)).await?;

    // A normal move is finished by the deploy of its stacks. A reversed move needs no deploy, because the deployed
    // templates still have the resources at their original logical ids. So it is finished here.
    let finish_in_records = each(&involved, |stack| {
        Session::work_on(invocation, run, stack, async |session| {
            finish_reversed_moves(session, stack, reversed_moves).await
        })
    });
    Error::collect(finish_in_records.await).map(drop)
}

/// Finishes the reversed moves in the records of one stack, and removes the nested stacks that only the moves have added.
async fn finish_reversed_moves(session: &Session, stack: &StackRef, reversed_moves: &[Move]) -> Result<()> {
    let mut records = session.read_records().await?;
    let finishing_changes = changes::finish_reversed_moves(&session.key, &records.record, reversed_moves);
    session.change(&mut records, finishing_changes).await?;

    let begun = session.invocation.runs.documents(&session.run).read_of::<Begun>(stack).await?;
    let nested_stack_removals = changes::empty_nested_stack_removals(&records.record, &begun);
    session.change(&mut records, nested_stack_removals).await?;

    // For example, `Queue` has moved into the new stack `B`, and an alarm fired before `B` was started. `B` has a
    // record only because of that move, and the record is empty again. A stack that was not started gets no `abort`, so
    // its record is deleted here.
    let is_gone = !is_started(stack) && records.record.is_empty() && !records.record.was_deployed();
    if is_gone { records.delete().await } else { save(session, &mut records).await }
}

/// Whether the stack's deploy has been planned in this run.
fn is_started(stack: &StackRef) -> bool {
    stack.documents.contains_key(PlanDocument::NAME)
}

/// Whether the moves of a stack may be reversed. All of these must hold:
///
/// - The stack was rolled back, or was never started.
/// - It had no unfinished moves before this run.
/// - This run still holds its lock.
async fn may_move_back(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<bool> {
    if is_started(stack) && !stack.documents.contains_key(RolledBackStack::NAME) {
        return Ok(false);
    }
    // If an earlier run left moves unfinished, the old addresses do not match the deployed templates, so moving back is
    // not safe.
    let begun = invocation.runs.documents(run).read_of::<Begun>(stack).await?;
    Ok(!begun.is_moving && nonce_of_own_lock(invocation, run, &stack.key()).await?.is_some())
}

/// Returns the stacks that a move leaves or enters.
fn involved_stacks<'s>(stacks: &'s [StackRef], moves: &[Move]) -> Vec<&'s StackRef> {
    let is_involved = |key: &RecordKey| moves.iter().any(|moved| moved.leaves(key) || moved.enters(key));
    stacks.iter().filter(|stack| is_involved(&stack.key())).collect()
}

/// Saves all departures, and then all arrivals.
async fn depart_and_arrive(
    invocation: &Invocation,
    run: &Run,
    prepared: &Prepared,
    involved: &[&StackRef],
    moves: &[Move],
) -> Result<()> {
    let save_departures = each(involved, |stack| {
        Session::work_on(invocation, run, stack, async |session| {
            let mut records = session.read_records().await?;
            let departures = changes::departures(&session.key, &records.record, moves);
            session.change(&mut records, departures).await?;
            save(session, &mut records).await?;
            Ok(changes::in_transit(&session.key, &records.record, moves))
        })
    });

    // All departures are saved before the first arrival, so two stacks never own one resource, wherever the
    // run dies.
    let mut in_transit: Vec<(Move, ResourceState)> = Vec::new();
    for (departed_resources, _journal) in Error::collect(save_departures.await)? {
        in_transit.extend(departed_resources);
    }
    let in_transit = &in_transit;

    // Only a move from another stack needs an arrival. `changes::departures` has already completed the moves within one
    // stack.
    let needs_arrival = |key: &RecordKey| moves.iter().any(|moved| moved.enters(key) && !moved.leaves(key));
    let targets: Vec<&StackRef> =
        involved.iter().copied().filter(|stack| needs_arrival(&stack.key())).collect();
    let arrivals = each(&targets, |stack| {
        Session::work_on(invocation, run, stack, async |session| {
            save_arrivals(session, prepared, in_transit, moves).await
        })
    });
    Error::collect(arrivals.await).map(drop)
}

/// Adds to the records of one stack the resources that move into it. `in_transit` are all resources that have left
/// their old stacks.
async fn save_arrivals(
    session: &Session,
    prepared: &Prepared,
    in_transit: &[(Move, ResourceState)],
    moves: &[Move],
) -> Result<()> {
    let mut records = session.read_records().await?;

    // Other stacks have to see the arrivals, and they read this stack's record. So the arrivals go straight into the
    // record, and not through the journal.
    for change in changes::arrivals(&session.key, &records.record, in_transit, moves) {
        change.apply(&mut records.record);
    }

    // A new stack inherits the expiry date of the stacks whose resources move into it.
    if let Some(expires_at) = prepared.for_stack(&session.key).inherited_expiry {
        let config = session.invocation.runs.documents(&session.run).read::<RunConfig>().await?;
        // The expiry goes into the section `deploy`, so that section cannot wait until `save` adds it.
        note_first_deploy(&mut records, &session.stack_id);
        set_inherited_expiry(&mut records.record, config.deploy()?.stack(&session.key)?, expires_at);
    }

    // For example, the move of `Queue` from `A` to `B` is unfinished, and both stacks are destroyed. The destroy first
    // moves `Queue` back to `A`, whose record has all its dependencies. That arrival is made final, so that a second
    // destroy does not move `Queue` again.
    if session.run.operation == RunOperation::Destroy {
        records.record.mark_arrivals_published();
    }
    save(session, &mut records).await
}

/// Saves the records. A stack that has a record only because of a move gets its stack id first.
async fn save(session: &Session, records: &mut StackRecordStore) -> Result<()> {
    note_first_deploy(records, &session.stack_id);
    records.save().await.map(drop)
}
