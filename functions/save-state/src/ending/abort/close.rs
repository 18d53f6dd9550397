//! Saves the actual state of a stack that a run has not finished, and unlocks the stack. Start at `close_unfinished`.
//!
//! `Keep` says what is written to a record before the stack is unlocked:
//!
//! - `Journal` writes only the changes in the journal.
//! - `JournalWithoutClaims` also gives up the export names that the run has reserved for new exports.
//! - `FailedDeploy` does both, and records the state in which the failed deploy has left the stack.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::{Session, StackRecordStore, unlock_stack};
use cdkd_core::address::StackPath;
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::steps::abort::{self, Keep, UnfinishedState, remove_empty_nested};
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::{Code, Result};

use super::config_if_readable;
use crate::ignore_if_changed;
use crate::locking::line::nonce_of_own_lock;
use crate::saving::templates;

/// Writes the changes in a stack's journal to its record, and unlocks the stack. If calls are still open, the journal
/// stays, and the next run recovers them. `keep` says what else the record keeps of this run.
pub(crate) async fn close_unfinished(
    invocation: &Invocation,
    run: &Run,
    stack: &StackRef,
    keep: Keep,
) -> Result<()> {
    let key = stack.key();
    let Some(nonce) = nonce_of_own_lock(invocation, run, &key).await? else {
        // The run does not hold the lock. But an earlier try may have removed the lock, and died before it removed the
        // lock's old S3 versions. With an empty nonce, `unlock_stack` matches no lock, and only cleans those up.
        let no_nonce = "";
        return unlock_stack(invocation, &key, &run.execution, no_nonce).await;
    };

    // The nonce comes from the lock itself, because the payload has none if `begin` has failed.
    let locked_stack = StackRef { nonce: Some(nonce.clone()), ..stack.clone() };
    let save_and_unlock = Session::work_and_close(invocation, run, &locked_stack, async |session| {
        save_actual_state(session, stack, keep).await
    });
    match save_and_unlock.await {
        // Another run holds the lock by now.
        Err(error) if error.code() == Code::LockLostError => Ok(()),
        // The record is lost, so the journal cannot be written to it. The stack is unlocked, and the journal stays.
        // Once somebody has restored the record, the next run applies the journal.
        Err(error) if error.code() == Code::StateRecordLost => {
            unlock_stack(invocation, &key, &run.execution, &nonce).await
        }
        other => other,
    }
}

/// Writes the actual state of the stack to its records, or deletes the records if a first deploy has left nothing
/// behind. After a deploy, this also deletes unused revisions, and notes a failure in the stack's history.
async fn save_actual_state(session: &Session, stack: &StackRef, keep: Keep) -> Result<()> {
    // `read_records_checking_absence` returns the records with the changes of `session.found_journal` applied. So
    // saving them is all that `Keep::Journal` needs, and a journal without changes needs nothing. `failed_state` is
    // `None` if no failed deploy has to be recorded.
    let failed_state = match keep {
        Keep::Journal if session.found_journal.changes.is_empty() => return Ok(()),
        Keep::Journal => return session.read_records_checking_absence().await?.save().await.map(drop),
        Keep::JournalWithoutClaims => None,
        Keep::FailedDeploy(state) => Some(state),
    };

    // Remove the nested stacks that this run has added but left empty.
    let mut records = session.read_records_checking_absence().await?;
    let nested = remove_empty_nested(&records.record, &session.found_journal.open);
    session.change(&mut records, nested).await?;

    // `Begun` has what the run found when it locked the stack. A rollback returns to that.
    let begun = match failed_state {
        Some(UnfinishedState::RolledBack) => {
            let documents = session.invocation.runs.documents(&session.run);
            ignore_if_changed(documents.read_of::<Begun>(stack).await)?
        }
        _ => None,
    };

    // The core changes the records only in memory. After a rollback it restores the exports that the run had withdrawn,
    // and the index of exports has to list them again.
    let closed =
        abort::close_unfinished(&mut records, failed_state, begun.as_ref(), &session.found_journal.open);
    if closed.has_restored_exports {
        records.update_export_index().await;
    }

    let revisions = session.invocation.state.revisions(&session.key);
    // This mark is only informational, so a failure must not keep the stack locked.
    if failed_state == Some(UnfinishedState::RolledBack)
        && let Err(error) = Box::pin(revisions.mark_rolled_back(&session.run.name)).await
    {
        tracing::warn!(
            error = error.message(),
            "the stack was rolled back, but its history could not be updated to show that; \
            nothing has to be done"
        );
    }

    // The stack was never deployed, and has no resources.
    if closed.gone {
        revisions.delete_all_but_history().await?;
        return records.delete().await;
    }
    records.save().await?;

    if session.run.operation != RunOperation::Deploy || records.stored(&StackPath::ROOT).is_none() {
        return Ok(());
    }

    // Delete unused revisions (stored templates). The run may have stored a revision and failed before it published it.
    // Or it may have published its revision, so that the earlier one is unused.
    let stored_revisions = revisions.list_all().await?;
    let obsolete = revisions.obsolete(stored_revisions, &records).await?;
    revisions.delete(&obsolete).await?;

    if matches!(failed_state, Some(UnfinishedState::RolledBack | UnfinishedState::Failed)) {
        futures::try_join!(revisions.mark_failure(), store_attempted_templates(session, &records))?;
    }
    Ok(())
}

/// Keeps the templates of a failed deploy, if the documents of the run can still be read.
async fn store_attempted_templates(session: &Session, records: &StackRecordStore) -> Result<()> {
    let invocation = &session.invocation;
    let run = &session.run;
    if let Ok(Some(config)) = config_if_readable(invocation, run).await
        && let Ok(inputs) = invocation.runs.documents(run).read_inputs(&config, &session.key).await
    {
        templates::keep_attempted(invocation, records, &inputs).await?;
    }
    Ok(())
}
