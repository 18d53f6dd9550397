//! The actions `awaitConsumers` and `signalProducers`, which order the rollback after a failure. A stack (the
//! *consumer*) may [create resources early](cdkd_core::run::early), while a stack that it depends on (the *producer*)
//! is still deploying. If the producer fails, the consumer has to roll back first.
//!
//! There is no race. The producer writes its failure signal, and then checks which consumers have started. A consumer
//! writes its first plan, and then reads the signals before any AWS call. So either the producer waits for the
//! consumer, or the consumer creates nothing.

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

/// Signals the stack's failure to the stacks that wait for it, and then lets it wait for the consumers that have
/// started early. The state machine is paused on the Step Functions task `token`. It resumes when all of them have
/// reported through `signal_producers` that nothing is left of them, or one reports that something is.
pub(crate) async fn await_consumers(payload: Payload, invocation: &Invocation) -> Result<()> {
    let Payload { run, stack, turn, token } = payload;
    let succeeded = false;
    turn.signal(invocation, &run, &stack, succeeded).await?;

    // The consumers are the stacks that the run deploys after this one.
    let documents = invocation.runs.documents(&run);
    let config = documents.read::<RunConfig>().await?;
    let mut consumers = config.stacks();
    consumers.retain(|other| config.stacks_before(other).contains(&stack.key()));
    let started = Error::collect(each(&consumers, |key| documents.has_started_early(key)).await)?;

    // Do not wait for a consumer that has not started: it may itself be waiting for this stack's concurrency slot.
    let mut after = Vec::new();
    for (key, has_started) in consumers.iter().zip(started) {
        if has_started {
            after.push(id_in_run(key));
        }
    }
    wait(WaitPayload { run, stack, phase: Phase::Undo, after, token }, invocation).await
}

/// Tells a consumer's producers whether they may roll back. They may only if nothing is left of the consumer.
pub(crate) async fn signal_producers(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<()> {
    let key = stack.key();
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    // The record is written before the first call, and deleted only when no resource and no open call is left.
    let is_gone = invocation.state.records().tree(&key, &[]).await?.merged().is_none();
    // A rollback reverses the order, so the stacks that wait here are those that are deployed before this one.
    let turn =
        Turn { phase: Phase::Undo, followers: config.stacks_before(&key).iter().map(id_in_run).collect() };
    turn.signal(invocation, run, stack, is_gone).await
}
