//! Polls whether somebody has [cancelled](cdkd_core::run::cancellation) the deploy while `provision` runs a job, and
//! tells the lifecycle engine, which makes the AWS calls. How the engine has to react depends on the job.
//!
//! | the engine's method | its effect |
//! |---|---|
//! | `interrupt` | starts no further step, and leaves the calls that AWS has accepted to the next invocation |
//! | `give_up_calls_made_until` | stops waiting for the calls that were made until the given time |
//! | `cancel` | interrupts an apply, but not a rollback; both stop waiting for overdue handlers of custom resources |
//!
//! *Early creates* are the creates that a new stack makes while its dependencies are still deploying.

use std::convert::Infallible;
use std::pin::pin;

use cdkd_aws::store::stack::Session;
use cdkd_aws::system;
use cdkd_core::lifecycle::Engine;
use cdkd_core::run::RunOperation;
use cdkd_core::run::cancellation::INTERVAL;
use cdkd_core::timestamp::Timestamp;
use futures::future::{self, Either};

use crate::jobs::Job;

/// Runs `work`, and meanwhile passes a cancellation on to `engine`. Only a deploy is polled. The first poll comes after
/// one `INTERVAL`, so shorter work causes no request.
pub(crate) async fn run_cancellable<T>(
    session: &Session,
    engine: &Engine<'_>,
    job: &Job<'_>,
    work: impl Future<Output = T>,
) -> T {
    if session.run.operation != RunOperation::Deploy {
        return work.await;
    }

    match future::select(pin!(work), pin!(forward_cancellation(session, engine, job))).await {
        Either::Left((done, _)) => done,
        Either::Right((never, _)) => match never {},
    }
}

/// Polls for a cancellation until the future is dropped. Once the run is cancelled, it tells the engine again at each
/// poll.
async fn forward_cancellation(session: &Session, engine: &Engine<'_>, job: &Job<'_>) -> Infallible {
    loop {
        system::sleep(INTERVAL).await;
        let Some(requested_at) = session.invocation.runs.cancelled_at(&session.run).await else { continue };

        match job {
            // A recovery only waits for the calls that a dead run has left open. It stops waiting for all of them.
            Job::Recover => engine.give_up_calls_made_until(Timestamp::MAX),
            // No further delete starts. The next invocation finds the cancellation before its first step, and leaves
            // the remaining deletes to a later run.
            Job::CleanUp => engine.interrupt(),
            // The stack's turn never came, so the rollback has only early creates to undo, such as a database that AWS
            // is still creating. The job stops waiting for the calls that were made until one interval after the
            // cancellation. It still waits for later calls, such as its own deletes.
            Job::RollBack(rollback) if !rollback.has_had_turn() => {
                engine.give_up_calls_made_until(requested_at + INTERVAL);
                engine.cancel(requested_at);
            }
            Job::Apply | Job::RollBack(_) | Job::FinishRollback(_) => engine.cancel(requested_at),
            // The engine is not told. Early creates stop when the stack's dependencies do, and the update of the proxy
            // stack runs to its end.
            Job::CreateEarly(_) | Job::PublishProxy => {}
        }
    }
}
