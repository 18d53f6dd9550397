//! The action `check` ends a deploy early if none of its stacks has changed. It takes no locks, which makes such a
//! deploy fast.
//!
//! It looks for other runs on the stacks both before and after it reads their state records. If there are none, the
//! result is the same as if it had held the locks.

use cdkd_aws::references::View;
use cdkd_core::Result;
use cdkd_core::lifecycle::needs_recovery;
use cdkd_core::name::RecordKey;
use cdkd_core::run::plan::{RunPlan, StackPlan, Timing};
use cdkd_core::run::steps::resolve::preparation::PrepareResponse;
use cdkd_core::run::{Run, StackRef};

use crate::read::{NO_JOURNAL, Reader};
use crate::rounds;
use crate::rounds::verdict::survey_and_judge;
use crate::write::Writer;

/// Returns the summaries of all stacks as `unchanged` if the run has nothing to do. Otherwise the response has only the
/// run, and the deploy goes on with its regular steps. That is also the response after an error, because these steps
/// will meet the error again and report it.
pub(crate) async fn check(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stacks: &[StackRef],
) -> PrepareResponse {
    Box::pin(try_check(reader, writer, run, stacks)).await.unwrap_or_else(|_| go_on(run.clone()))
}

async fn try_check(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stacks: &[StackRef],
) -> Result<PrepareResponse> {
    let keys = stacks.iter().map(StackRef::key).collect::<Vec<_>>();
    let (config, is_busy_before) = futures::try_join!(reader.config(run), reader.is_busy(&keys))?;
    if is_busy_before {
        return Ok(go_on(run.clone()));
    }

    // Nothing is locked, so the records are read as in a dry run.
    let as_dry_run = Run { dry_run: true, ..run.clone() };
    // `is_busy` has just found no journal, so none has to be read.
    let without_journals: Vec<StackRef> =
        stacks.iter().map(|stack| stack.clone().with_journal(NO_JOURNAL)).collect();
    let view = reader.view_ahead_of_run(&as_dry_run, config.deploy()?);
    let plan = Box::pin(rounds::run::deploy(reader, &view, &as_dry_run, &config, &without_journals)).await?;
    let unchanged = Box::pin(rounds::run::find_unchanged_stacks(reader, run, &plan, stacks)).await;

    let has_work = plan.stacks.iter().any(is_unfinished) || unchanged.stacks.len() < stacks.len();
    let verdict =
        if has_work { None } else { Some(survey_and_judge(reader, &view, &plan, Timing::Ahead).await?) };
    let Some(verdict) = verdict.filter(|verdict| verdict.check().is_ok()) else {
        return keep_exports_and_go_on(&view, run).await;
    };
    if is_busy_or_has_failed(reader, &keys, &plan).await? {
        return keep_exports_and_go_on(&view, run).await;
    }

    let (run, ()) =
        futures::try_join!(writer.write_document(run, &unchanged), writer.write_commit_notes(&verdict))?;
    Ok(PrepareResponse {
        unchanged: unchanged.stacks.into_iter().map(|(summary, _)| summary).collect(),
        ..run.into()
    })
}

/// Returns the response with which the deploy goes on to its regular steps.
fn go_on(run: Run) -> PrepareResponse {
    run.into()
}

/// Keeps the CloudFormation exports that were read, because a run asks for them only once (requirement E14).
async fn keep_exports_and_go_on(view: &View<'_>, run: &Run) -> Result<PrepareResponse> {
    Ok(go_on(view.keep_foreign_exports(run.clone()).await?))
}

/// Whether another run has appeared while the records were read, or the last deploy of a stack has failed. After such a
/// failure, even a deploy without changes has to go on, because it deletes the marker of the failure.
async fn is_busy_or_has_failed(reader: &Reader, keys: &[RecordKey], plan: &RunPlan<'_>) -> Result<bool> {
    let (is_busy, has_failed) =
        futures::try_join!(reader.is_busy(keys), reader.has_failure_in_history(plan))?;
    Ok(is_busy || has_failed)
}

/// Whether an earlier run has left work on a stack.
fn is_unfinished(stack: &StackPlan) -> bool {
    needs_recovery(stack.record()) || stack.record().has_unfinished_moves()
}
