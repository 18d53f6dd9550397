//! `move` gives resources their new logical ids and stacks in the records.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::{Session, StackRecordStore};
use cdkd_core::run::planning::moves::{Move, changes};
use cdkd_core::run::steps::begin::note_first_deploy;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::{Error, Result};

use crate::each;

/// Makes the moves that `prepare` has decided. Another try goes on where this one has stopped.
pub(crate) async fn make(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<()> {
    let moves = &invocation.runs.documents(run).read::<Prepared>().await?.moves;
    let with = |counts: fn(&Move, &StackRef) -> bool| -> Vec<&StackRef> {
        stacks.iter().filter(|stack| moves.iter().any(|it| counts(it, stack))).collect()
    };
    let involved = with(|it, stack| it.leaves(&stack.key()) || it.enters(&stack.key()));
    let departures = each(&involved, |stack| {
        Session::work_on(invocation, run, stack, async |session| {
            let mut records = session.record().await?;
            let departures = changes::departures(&session.key, &records.record, moves);
            session.change(&mut records, departures).await?;
            save(session, &mut records).await?;
            Ok(changes::in_transit(&session.key, &records.record, moves))
        })
    });
    let in_transit =
        &Error::collect(departures.await)?.into_iter().flat_map(|(states, _)| states).collect::<Vec<_>>();
    let targets = with(|it, stack| it.enters(&stack.key()) && !it.leaves(&stack.key()));
    let arrivals = each(&targets, |stack| {
        Session::work_on(invocation, run, stack, async |session| {
            let mut records = session.record().await?;
            for change in changes::arrivals(&session.key, &records.record, in_transit, moves) {
                change.apply(&mut records.record);
            }
            // A destroy takes resources back to where all that they need is on record, so another one must not send them away again.
            if run.operation == RunOperation::Destroy {
                records.record.publish_arrivals();
            }
            save(session, &mut records).await
        })
    });
    Error::collect(arrivals.await).map(drop)
}

async fn save(session: &Session, records: &mut StackRecordStore) -> Result<()> {
    note_first_deploy(records, &session.stack_id);
    records.save().await.map(drop)
}
