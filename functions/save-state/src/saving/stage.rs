//! The actions `stage` and `publishStaged`, for deploys with rollback alarms. Such a deploy may still be rolled back
//! after its apply, so stacks outside the run must not use its new outputs yet. `stage` writes them to a document that
//! only the same run reads. `publishStaged` publishes them once the monitoring time is over.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::Session;
use cdkd_core::run::documents::alarms::RolledBackStack;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::steps::stage::{self, Staged};
use cdkd_core::run::{Document as _, Run, StackRef};
use cdkd_core::{Code, Result};

use crate::saving::commit::{evaluate, publish_in_session};
use crate::{all_of, each};

/// Stages the outputs of a stack. Returns the stack reference with the digest of their document.
pub(crate) async fn stage(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<StackRef> {
    let documents = invocation.runs.documents(run);
    let (stack, journal) = Session::work_on(invocation, run, stack, async |session| {
        let config = documents.read::<RunConfig>().await?;
        let mut records = session.read_records().await?;
        let (planned, evaluation) = evaluate(session, &config, stack, &records).await?;
        let staged = stage::stage(&mut records, &planned.plan, &evaluation, &run.execution);
        // The records do not get the new outputs. They only note which resources are behind them, because later stacks
        // of the run may use these resources even if the run dies before it publishes.
        records.save().await?;
        documents.write_of(stack, &staged).await
    })
    .await?;
    Ok(stack.with_journal(journal))
}

/// Publishes the stacks that are staged and were not rolled back.
pub(crate) async fn publish_all(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<()> {
    let is_staged = |stack: &&StackRef| {
        stack.documents.contains_key(Staged::NAME) && !stack.documents.contains_key(RolledBackStack::NAME)
    };
    let staged: Vec<&StackRef> = stacks.iter().filter(is_staged).collect();
    all_of(each(&staged, |stack| Box::pin(publish(invocation, run, stack))).await)
}

/// Publishes one stack, unless its rollback has failed. Such a stack is normally unlocked by now. If it is still
/// locked, its journal (the write-ahead log of AWS calls) shows the unfinished rollback.
async fn publish(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<()> {
    let published = Session::work_on(invocation, run, stack, async |session| {
        let run_in_rollback = session.found_journal.run_in_rollback.as_ref();
        let is_half_rolled_back = run_in_rollback.is_some_and(|found| found.execution == run.execution);
        if is_half_rolled_back { Ok(()) } else { publish_in_session(session, stack).await }
    });

    match published.await {
        // The run no longer holds the lock, as after a rollback that has failed.
        Err(error) if error.code() == Code::LockLostError => Ok(()),
        other => other.map(drop),
    }
}
