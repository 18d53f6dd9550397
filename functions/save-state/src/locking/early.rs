//! After a failure, [early creates](cdkd_core::run::early) are rolled back before the stacks on which they were built.
//!
//! The producer signals its failure, and then looks which later stacks have started. Such a stack writes its first plan, and then
//! reads the signals before any call. So either the producer waits for it, or it creates nothing.

use cdkd_aws::Invocation;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::queue::turn::Phase;
use cdkd_core::run::{Run, StackRef, id_in_run};
use cdkd_core::{Error, Result};
use serde::Deserialize;

use super::turn::{Turn, WaitPayload, wait};
use crate::each;

#[derive(Deserialize)]
pub(crate) struct Payload {
    run: Run,
    stack: StackRef,
    turn: Turn,
    token: String,
}

/// Tells the followers that a stack has failed. The token comes back when those that have started early have ended.
pub(crate) async fn await_consumers(payload: Payload, invocation: &Invocation) -> Result<()> {
    let Payload { run, stack, turn, token } = payload;
    turn.signal(invocation, &run, &stack, false).await?;
    let documents = invocation.runs.documents(&run);
    let config = documents.read::<RunConfig>().await?;
    let mut later = config.stacks();
    later.retain(|other| config.before(other).contains(&stack.key()));
    let started = Error::collect(each(&later, |key| documents.has_started_early(key)).await)?;
    // A stack that has not started may be waiting for the place that this one has among the concurrent stacks.
    let after =
        later.iter().zip(started).filter(|(_, has_started)| *has_started).map(|(key, _)| id_in_run(key));
    wait(WaitPayload { run, stack, phase: Phase::Undo, after: after.collect(), token }, invocation).await
}

/// Lets the stacks before this one be rolled back if nothing is left of it, and otherwise tells them to stay.
pub(crate) async fn signal_producers(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<()> {
    let key = stack.key();
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    // The record is written before the first call, and deleted only when no resource and no open call is left.
    let is_gone = invocation.state.records().tree(&key, &[]).await?.merged().is_none();
    let turn = Turn { phase: Phase::Undo, followers: config.before(&key).iter().map(id_in_run).collect() };
    turn.signal(invocation, run, stack, is_gone).await
}
