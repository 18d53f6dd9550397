//! `check` finds out without any lock whether a deploy has nothing to do at all.
//!
//! It looks for other runs on its stacks before it reads the records, and again afterwards. If there is none, the result is
//! the same as if the deploy had locked the stacks for a moment.

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::lifecycle::needs_recovery;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::plan::{RunPlan, Timing};
use cdkd_core::run::queue::line::Position;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::{Error, Result};

use crate::prepare::{PrepareResponse, find_unchanged};
use crate::read::NO_JOURNAL;
use crate::{each, plans, survey};

/// Returns the summaries of all stacks if all are unchanged, and otherwise no summary. An error also gives no summary,
/// because the steps under the locks meet it again and report it.
pub(crate) async fn check(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
) -> Result<PrepareResponse> {
    Ok(Box::pin(try_check(invocation, run, stacks)).await.unwrap_or_else(|_| run.clone().into()))
}

async fn try_check(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<PrepareResponse> {
    let documents = invocation.runs.documents(run);
    let keys = stacks.iter().map(StackRef::key).collect::<Vec<_>>();
    let (config, is_busy_before) =
        futures::try_join!(documents.read::<RunConfig>(), is_busy(invocation, &keys))?;
    if is_busy_before {
        return Ok(run.clone().into());
    }
    let unlocked = Run { dry_run: true, ..run.clone() };
    // `is_busy` has just found no journal, so none has to be read.
    let without_journals: Vec<StackRef> =
        stacks.iter().map(|stack| stack.clone().with_journal(NO_JOURNAL)).collect();
    let view = View::ahead_of_run(invocation, &unlocked, config.deploy()?);
    let plan = Box::pin(plans::deploy(invocation, &view, &unlocked, &config, &without_journals)).await?;
    let unchanged = Box::pin(find_unchanged(invocation, run, &plan, stacks)).await;
    let is_unfinished = plan
        .stacks
        .iter()
        .any(|stack| needs_recovery(stack.record()) || stack.record().has_unfinished_moves());
    if is_unfinished
        || unchanged.stacks.len() < stacks.len()
        || survey::verdict(invocation, &view, &plan, Timing::Ahead).await?.check().is_err()
        || futures::try_join!(is_busy(invocation, &keys), has_failure_in_history(invocation, &plan))?
            != (false, false)
    {
        // A run asks CloudFormation for its exports only once (requirement E14).
        return Ok(view.keep_foreign_exports(run.clone()).await?.into());
    }
    let run = documents.write(&unchanged).await?;
    Ok(PrepareResponse {
        unchanged: unchanged.stacks.into_iter().map(|(summary, _)| summary).collect(),
        ..run.into()
    })
}

/// Whether the last deploy of a stack has failed, so that this one has to note its success. Fails if a record is lost.
async fn has_failure_in_history(invocation: &Invocation, plan: &RunPlan<'_>) -> Result<bool> {
    let lost_records = invocation.state.lost_records();
    let answers = each(&plan.stacks, |stack| async move {
        let traces = lost_records.traces(stack.key()).await?;
        if traces.contradict(Some(stack.record())) {
            lost_records.refuse(stack.key()).await?;
        }
        Ok(traces.has_failure())
    });
    Ok(Error::collect(answers.await)?.contains(&true))
}

/// Whether one of the stacks has a lock or a journal, or any run waits in line.
async fn is_busy(invocation: &Invocation, keys: &[RecordKey]) -> Result<bool> {
    let store = &invocation.aws.store;
    let settings = &invocation.settings;
    let line = Position::folder(&settings.prefix);
    let journals = RecordKey::journals(&settings.prefix);
    // Each lock is looked for by itself, because a listing of all stacks grows with the account.
    let object_keys: Vec<String> = keys.iter().map(|key| key.lock(&settings.prefix)).collect();
    let locks = each(&object_keys, |object_key| store.is_listed(&settings.state_bucket, object_key));
    let (locks, line, journals) = futures::try_join!(
        async { locks.await.into_iter().collect::<Result<Vec<bool>>>() },
        store.list(&settings.state_bucket, &line),
        store.list(&settings.state_bucket, &journals)
    )?;
    let has_journal = |key: &RecordKey| {
        let journal = key.journal(&settings.prefix);
        journals.iter().any(|object| object.key.starts_with(&journal))
    };
    Ok(locks.contains(&true) || !line.is_empty() || keys.iter().any(has_journal))
}
