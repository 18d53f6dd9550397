//! The actions `publish` and `commit`, which save a successful run in a stack. `publish` comes after the creates and
//! updates, and makes the new outputs visible to other stacks. `commit` comes after the deletes (the *clean-up*), saves
//! the final state record, and unlocks the stack.
//!
//! Both may store a *revision*: the templates and settings from which the stack was deployed. Either may be invoked
//! twice, so `commit` looks for the result of an earlier try.
//!
//! `Ended` is the document with the result of a stack, and `Begun` has its state from when the run locked it. The
//! *index* maps export names to their stacks.
//!
//! Start with `commit`. The parts are:
//!
//! - `outputs` has the action `publish`.
//! - `records` saves or deletes the records of a stack for `commit`.

mod outputs;
mod records;

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::{Session, unlock_stack};
use cdkd_core::run::documents::alarms::{Interrupted, RolledBackStack};
use cdkd_core::run::documents::assets::StackAssets;
use cdkd_core::run::documents::result::Outcome;
use cdkd_core::run::documents::result::{Ended, StackSummary};
use cdkd_core::run::steps::alarm_monitoring::error_after_alarm;
use cdkd_core::run::{Document as _, Run, RunOperation, StackRef};
use cdkd_core::{Code, Error, Result};
use futures::FutureExt as _;
use futures::channel::oneshot;
use serde::{Deserialize, Serialize};

pub(crate) use self::outputs::{PublishResponse, evaluate, publish, publish_in_session};
use self::records::{commit_deploy, commit_destroy};
use crate::ending::abort;
use crate::locking::turn::Turn;

#[derive(Deserialize)]
pub(crate) struct Payload {
    run: Run,
    stack: StackRef,
    /// Whether the clean-up has taken place or was not needed. It is false if the clean-up was skipped, for example
    /// because a stack of the run that uses this one has failed. The deletes then stay on record for the next run. A
    /// destroy leaves this out, because its clean-up always comes first.
    #[serde(default = "yes")]
    cleaned: bool,
    /// The stacks to wake as soon as the record is saved.
    turn: Option<Turn>,
}

fn yes() -> bool {
    true
}

#[derive(Serialize)]
pub(crate) struct CommitResponse {
    #[serde(rename = "row")]
    summary: StackSummary,
    stack: StackRef,
}

/// Saves a stack's revision and record, and unlocks it. After a destroy, it deletes them instead. If an alarm has
/// interrupted or rolled back the deploy, the stack ends as in `abort`, and gets no new revision.
pub(crate) async fn commit(payload: Payload, invocation: &Invocation) -> Result<CommitResponse> {
    let Payload { run, stack, cleaned, turn } = payload;
    if let Some(error) = cause_of_rollback(invocation, &run, &stack).await? {
        let ended = Box::pin(abort::end_stack(invocation, &run, stack, error)).await?;
        return Ok(CommitResponse { summary: ended.summary, stack: ended.stack });
    }

    let documents = invocation.runs.documents(&run);
    let key = stack.key();
    let revisions = invocation.state.revisions(&key);
    let (record_saved, on_record_saved) = oneshot::channel();

    // `commit_deploy` needs this listing only at its end. A future does nothing until it is polled, so `start_listing`
    // polls a shared copy while the lock and the record are read. A destroy makes its own listing, in `delete_records`.
    let revision_listing = revisions.list().shared();
    let start_listing = async {
        if run.operation == RunOperation::Deploy {
            let _awaited_later = revision_listing.clone().await;
        }
    };

    let save_and_unlock = Session::work_and_close(invocation, &run, &stack, async |session| {
        // Each invocation adds an entry (a *fence*) to the stack's journal. If the journal still ends where the
        // previous step has left it (`stack.journal`), this commit has had no earlier try, and need not look for its
        // result.
        let may_be_retry = stack.journal != Some(session.found_journal.next_number);
        if may_be_retry && let Some(earlier) = documents.read_earlier_try::<Ended>(&stack).await? {
            return Ok(earlier);
        }

        let records = session.read_records().await?;
        let (ended, obsolete) = if run.operation == RunOperation::Destroy {
            (Box::pin(commit_destroy(session, documents, &stack, records)).await?, Vec::new())
        } else {
            Box::pin(commit_deploy(session, documents, &stack, records, cleaned, revision_listing.clone()))
                .await?
        };
        let _sent = record_saved.send(());

        let mark_deployed = async {
            let is_deployed = matches!(ended.summary.outcome, Outcome::Deployed | Outcome::DeletesPending);
            if is_deployed { invocation.state.lost_records().mark_deployed(&key).await } else { Ok(()) }
        };
        let (stack, deleted, marked) =
            futures::join!(documents.write_of(&stack, &ended), revisions.delete(&obsolete), mark_deployed);
        if let Err(error) = marked {
            tracing::warn!(
                error = error.message(),
                "the stack could not be marked as deployed; the next deploy marks it"
            );
        }
        if let Err(error) = deleted {
            tracing::warn!(
                error = error.message(),
                "old templates of the stack could not be deleted from the state bucket; the next \
                deploy deletes them"
            );
        }
        Ok((ended, stack?))
    });

    // The stacks that wait for this one are woken once the record is saved, and need not wait until it is unlocked. If
    // this fails, the step `signal` tells them.
    let wake_waiting_stacks = async {
        if let (Ok(()), Some(turn)) = (on_record_saved.await, &turn) {
            // If this stack has skipped its clean-up, its old resources may still use what the waiting stacks would
            // delete. So that counts as a failure for them.
            let succeeded = cleaned;
            let _signalled = Box::pin(turn.signal(invocation, &run, &stack, succeeded)).await;
        }
    };

    // The documents of the stack are prefetched during the commit, except for that of its assets.
    let is_needed = |document: &str| document != StackAssets::NAME;
    let commit_with_prefetch = documents.while_reading_ahead(&stack, is_needed, Box::pin(save_and_unlock));

    // The three futures above run only now, side by side.
    let (committed, (), ()) = futures::join!(commit_with_prefetch, wake_waiting_stacks, start_listing);

    let (ended, stack) = match committed {
        Err(error) if error.code() == Code::LockLostError => {
            // An earlier try may have stored its result and begun to unlock the stack, and its response was lost. That
            // result then counts. Without such a result, the lock is really lost.
            let Some(earlier) = documents.read_earlier_try::<Ended>(&stack).await? else { return Err(error) };
            let nonce = stack.nonce.as_deref().unwrap_or_default();
            unlock_stack(invocation, &key, &run.execution, nonce).await?;
            earlier
        }
        other => other?,
    };
    Ok(CommitResponse { summary: ended.summary, stack })
}

/// Returns the error with which the stack has to end, if an alarm has interrupted or rolled back its deploy.
async fn cause_of_rollback(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Option<Error>> {
    if stack.documents.contains_key(RolledBackStack::NAME) {
        let rolled_back = invocation.runs.documents(run).read_of::<RolledBackStack>(stack).await?;
        return Ok(Some(Error::from_cause(&rolled_back.error)));
    }

    if stack.documents.contains_key(Interrupted::NAME) {
        return Ok(Some(error_after_alarm()));
    }
    Ok(None)
}
