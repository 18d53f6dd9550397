//! The actions `wait` and `signal`, which make a stack wait for the stacks that it depends on. See
//! [`cdkd_core::run::queue::turn`].
//!
//! A waiting stack stores its Step Functions task token in the runs bucket, and a finished stack stores a signal there.
//! Each side writes first and then reads the other side's documents. Whoever finds the wait over returns the token to
//! Step Functions, which resumes the waiting stack.
//!
//! For example, `Api` waits for `Db`. If `Db` finishes first, the `wait` of `Api` finds its signal. If `Api` waits
//! first, the `signal` of `Db` finds its token. Because both write before they read, they cannot miss each other.

use std::collections::{BTreeMap, BTreeSet};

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

/// Stores the task token of a stack, and hands it back at once if there is nothing to wait for.
pub(crate) async fn wait(payload: WaitPayload, invocation: &Invocation) -> Result<()> {
    let WaitPayload { run, stack, phase, after, token } = payload;
    let waiter = Waiter { execution: run.execution.clone(), token, after };
    invocation.runs.documents(&run).write_named(&stack, &phase.name::<Waiter>(), &waiter).await?;
    resume_if_wait_is_over(invocation, &run, phase, &[waiter], BTreeMap::new()).await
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

        // A stack that does not wait yet finds the signal when it starts to.
        let waiters = each(&self.followers, |follower| {
            read_waiter_or_signal::<Waiter>(documents, follower, self.phase)
        });
        let waiters: Vec<Waiter> = Error::collect(waiters.await)?.into_iter().flatten().collect();
        let own_outcome = BTreeMap::from([(own_id.as_str(), Some(succeeded))]);
        resume_if_wait_is_over(invocation, run, self.phase, &waiters, own_outcome).await
    }
}

/// Returns the task tokens of the waiters whose wait is over. `outcomes` says for the id of a stack whether it has
/// succeeded. The missing ones are read once, because all stacks of a stage wait for the same stacks.
async fn resume_if_wait_is_over<'a>(
    invocation: &Invocation,
    run: &Run,
    phase: Phase,
    waiters: &'a [Waiter],
    mut outcomes: BTreeMap<&'a str, Option<bool>>,
) -> Result<()> {
    let awaited = waiters.iter().flat_map(|waiter| &waiter.after).map(String::as_str);
    let unread = Vec::from_iter(awaited.filter(|id| !outcomes.contains_key(id)).collect::<BTreeSet<_>>());
    let signals =
        each(&unread, |id| read_waiter_or_signal::<Signal>(invocation.runs.documents(run), id, phase));
    let signals = Error::collect(signals.await)?;
    outcomes.extend(
        unread.into_iter().zip(signals).map(|(id, signal)| (id, signal.map(|signal| signal.succeeded))),
    );

    let outcomes = &outcomes;
    let wake_ups = each(waiters, |waiter| async move {
        let awaited: Vec<Option<bool>> = waiter.after.iter().map(|id| *outcomes.get(id.as_str())?).collect();
        // With `go: false`, an awaited stack has failed, and the resumed stack must not start.
        let Some(go) = may_go(&awaited) else { return Ok(()) };
        invocation
            .aws
            .executions
            .resume(&invocation.settings.region, &waiter.token, &json!({ "go": go }))
            .await
    });
    all_of(wake_ups.await)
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
