//! The actions `wait` and `signal`, which make a stack wait for the stacks that it depends on. See
//! [`cdkd_core::run::queue::turn`].
//!
//! A waiting stack stores its Step Functions task token in the runs bucket, and a finished stack stores a signal there.
//! Each side writes first and then reads the other side's documents. Whoever finds the wait over returns the token to
//! Step Functions, which resumes the waiting stack.
//!
//! For example, `Api` waits for `Db`. If `Db` finishes first, the `wait` of `Api` finds its signal. If `Api` waits
//! first, the `signal` of `Db` finds its token. Because both write before they read, they cannot miss each other.

use cdkd_aws::Invocation;
use cdkd_aws::store::run::RunDocuments;
use cdkd_core::name::RecordKey;
use cdkd_core::run::queue::turn::{Phase, Signal, Waiter, may_go};
use cdkd_core::run::{Document, Run, StackRef, id_in_run};
use cdkd_core::{Error, Result};
use serde::Deserialize;
use serde_json::json;

use crate::{all_of, each};

#[derive(Deserialize)]
pub(crate) struct WaitPayload {
    pub run: Run,
    pub stack: StackRef,
    pub phase: Phase,
    /// The ids of the stacks to wait for.
    pub after: Vec<String>,
    pub token: String,
}

#[derive(Deserialize)]
pub(crate) struct SignalPayload {
    run: Run,
    stack: StackRef,
    succeeded: bool,
    turn: Turn,
}

/// The stacks that wait for a stack to finish a phase of the run.
#[derive(Deserialize)]
pub(crate) struct Turn {
    pub phase: Phase,
    /// The ids of the stacks that wait for it, or will. These need not be followers in the sense of being redeployed.
    pub followers: Vec<String>,
}

/// The signal that this invocation has just stored, and so need not read again.
#[derive(Clone, Copy)]
struct OwnSignal<'a> {
    /// The id of the stack in the run.
    id: &'a str,
    succeeded: bool,
}

/// Stores the task token of a stack, and hands it back at once if there is nothing to wait for.
pub(crate) async fn wait(payload: WaitPayload, invocation: &Invocation) -> Result<()> {
    let WaitPayload { run, stack, phase, after, token } = payload;
    let waiter = Waiter { execution: run.execution.clone(), token, after };
    invocation.runs.documents(&run).write_named(&stack, &phase.name::<Waiter>(), &waiter).await?;
    resume_if_wait_is_over(invocation, &run, phase, &waiter, None).await
}

/// Tells the waiting stacks how a stack has ended a phase.
pub(crate) async fn signal(payload: &SignalPayload, invocation: &Invocation) -> Result<()> {
    payload.turn.signal(invocation, &payload.run, &payload.stack, payload.succeeded).await
}

impl Turn {
    /// Stores how a stack has ended a phase, and wakes the stacks whose wait is over.
    pub async fn signal(
        &self,
        invocation: &Invocation,
        run: &Run,
        stack: &StackRef,
        succeeded: bool,
    ) -> Result<()> {
        if self.followers.is_empty() {
            return Ok(());
        }
        let documents = invocation.runs.documents(run);
        let own_id = id_in_run(&stack.key());
        let signal = Signal { execution: run.execution.clone(), succeeded };
        documents.write_named(stack, &self.phase.name::<Signal>(), &signal).await?;

        let own_signal = OwnSignal { id: &own_id, succeeded };
        let wake_ups = each(&self.followers, |follower| async move {
            match read_waiter_or_signal::<Waiter>(documents, follower, self.phase).await? {
                Some(waiter) => {
                    resume_if_wait_is_over(invocation, run, self.phase, &waiter, Some(own_signal)).await
                }
                // That stack does not wait yet. It finds the signal when it starts to.
                None => Ok(()),
            }
        });
        all_of(wake_ups.await)
    }
}

/// Returns the task token to Step Functions if the wait is over.
async fn resume_if_wait_is_over(
    invocation: &Invocation,
    run: &Run,
    phase: Phase,
    waiter: &Waiter,
    own_signal: Option<OwnSignal<'_>>,
) -> Result<()> {
    let signals = each(&waiter.after, |id| async move {
        if let Some(own_signal) = own_signal
            && own_signal.id == id.as_str()
        {
            return Ok(Some(own_signal.succeeded));
        }
        let signal = read_waiter_or_signal::<Signal>(invocation.runs.documents(run), id, phase).await?;
        Ok::<_, Error>(signal.map(|signal| signal.succeeded))
    });

    let outcomes = Error::collect(signals.await)?;

    // The wait is over when all awaited stacks have succeeded (`go` is true), or one has failed (`go` is false, and the
    // resumed stack must not start). Until then `may_go` returns `None`.
    let Some(go) = may_go(&outcomes) else { return Ok(()) };
    invocation.aws.executions.resume(&invocation.settings.region, &waiter.token, &json!({ "go": go })).await
}

/// Reads the waiter or the signal of the stack with this id, which has the form `STACK/REGION`.
async fn read_waiter_or_signal<D: Document>(
    documents: RunDocuments<'_>,
    id: &str,
    phase: Phase,
) -> Result<Option<D>> {
    let (stack, region) = id.split_once('/').unwrap_or((id, ""));
    documents.read_own_named(&RecordKey::parse(stack, region)?, &phase.name::<D>()).await
}
