//! The action `finish`, the last step of a run, whether its stacks have succeeded or not. It collects the report of
//! each stack, writes `result.json`, and returns the execution's output or error. It also updates the log of deploys,
//! and deletes leftover responses of custom resource handlers.

use cdkd_aws::Invocation;
use cdkd_aws::edge::CaughtError;
use cdkd_core::Result;
use cdkd_core::error::Cause;
use cdkd_core::render::timeline;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::result::{
    Ended, ExecutionOutput, Outcome, RunResult, StackReport, StackSummary,
};
use cdkd_core::run::steps::finish::Ending;
use cdkd_core::run::steps::unchanged::UnchangedStacks;
use cdkd_core::run::{Document as _, Run, StackRef};
use serde::{Deserialize, Serialize};

use crate::each;
use crate::ending::abort::AbortResponse;
use crate::ending::log::{log_if_complete, log_if_unchanged, with_rollback_hint};
use crate::ending::steps::steps_to_report;
use crate::ending::tidy::tidy;
use crate::saving::alarm_monitoring;

#[derive(Deserialize)]
pub(crate) struct Payload {
    run: Run,
    /// All stacks, as the last steps have returned them. `finish` needs only the digests of their documents from here.
    stacks: Vec<StackRef>,
    /// A summary for each stack, in the order of the levels.
    #[serde(rename = "rows")]
    summaries: Vec<StackSummary>,
    /// The error of the first stack that failed. It is null if none has.
    error: Option<CaughtError>,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum FinishResponse {
    Succeeded {
        #[serde(rename = "answer")]
        response: Box<ExecutionOutput>,
    },
    Failed(AbortResponse),
}

/// How the run has ended in one stack.
struct StackEnd {
    /// This is `None` if the stack was not started.
    report: Option<StackReport>,
    /// Whether the run may have called a custom resource handler in this stack. If it has in no stack, `finish` need
    /// not look for responses to delete.
    may_have_called_handlers: bool,
}

/// Writes the result of the run, and returns the output or the error of the execution.
pub(crate) async fn finish(payload: Payload, invocation: &Invocation) -> Result<FinishResponse> {
    let Payload { run, stacks, summaries, error } = payload;
    let documents = invocation.runs.documents(&run);

    let reading_ends = read_ends(invocation, &run, &stacks, &summaries);
    let config_and_ends = futures::try_join!(documents.read::<RunConfig>(), Box::pin(reading_ends));
    // The responses of handlers are deleted even if the documents could not be read.
    let may_have_called_handlers = match &config_and_ends {
        Ok((_, ends)) => ends.iter().any(|end| end.may_have_called_handlers),
        Err(_) => true,
    };
    let keys: Vec<_> = summaries.iter().map(StackSummary::key).collect();

    // Three independent tasks run concurrently: deleting those responses, writing the result, and updating the log.
    let delete_responses =
        async { if may_have_called_handlers { tidy(invocation, &run, &keys).await } else { Ok(()) } };
    let write_conclusion = async {
        let (config, ends) = config_and_ends?;
        conclude(invocation, &run, &config, &summaries, ends, error).await
    };

    // This logs a deploy that has changed something. `conclude` logs one that has not.
    let update_log = log_if_complete(invocation, &run, &summaries);
    let (response, responses_deleted, ()) =
        futures::join!(Box::pin(write_conclusion), delete_responses, Box::pin(update_log));
    responses_deleted.and(response)
}

/// Returns how the run has ended in each stack, in the order of `summaries`.
async fn read_ends(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
    summaries: &[StackSummary],
) -> Result<Vec<StackEnd>> {
    let documents = invocation.runs.documents(run);
    let unchanged = &documents.read_if_written::<UnchangedStacks>().await?.unwrap_or_default();

    let ends = each(summaries, |summary| read_stack_end(invocation, run, stacks, unchanged, summary)).await;
    ends.into_iter().collect()
}

/// Writes the result, and returns the response for success or failure.
async fn conclude(
    invocation: &Invocation,
    run: &Run,
    config: &RunConfig,
    summaries: &[StackSummary],
    ends: Vec<StackEnd>,
    error: Option<CaughtError>,
) -> Result<FinishResponse> {
    let stacks = summaries.iter().cloned().zip(ends.into_iter().map(|end| end.report)).collect();
    let ending = Ending { run, config: Some(config), stacks, cdkd_version: cdkd_version::RELEASE };
    if let Some(error) = error.as_ref().map(CaughtError::to_error) {
        // The error also tells how a rollback after an alarm went, and how to roll back what is still live.
        let error = Box::pin(alarm_monitoring::report_rollback(invocation, run, error, summaries)).await?;
        let error = Box::pin(with_rollback_hint(invocation, run, summaries, error)).await;
        write_result(invocation, run, Some(config), &ending.failed(Cause::from(&error))).await?;
        return Ok(FinishResponse::Failed(AbortResponse::new(&error, summaries)));
    }

    let (response, result) = ending.succeeded();
    let (written, ()) = futures::join!(
        Box::pin(write_result(invocation, run, Some(config), &result)),
        Box::pin(log_if_unchanged(invocation, config, summaries))
    );
    written?;
    Ok(FinishResponse::Succeeded { response: Box::new(response) })
}

/// Writes `result.json`, and at the same time `timeline.html` if the run did anything.
pub(crate) async fn write_result(
    invocation: &Invocation,
    run: &Run,
    config: Option<&RunConfig>,
    result: &RunResult,
) -> Result<()> {
    let documents = invocation.runs.documents(run);
    let levels = config.map_or_default(|config| config.levels.as_slice());
    let write_timeline = async {
        if result.timeline.is_none() {
            return Ok(());
        }

        let constructs = documents.constructs().await.unwrap_or_default();
        let Some(page) = timeline::page(&constructs.with_paths(result), levels) else { return Ok(()) };
        invocation.runs.write_text(&run.document_key(cdkd_core::run::steps::finish::TIMELINE), page).await
    };
    futures::try_join!(Box::pin(documents.write(result)), Box::pin(write_timeline)).map(drop)
}

/// Returns how the run ended in one stack. If aborting the stack has failed too, the report has only the steps that
/// were done.
async fn read_stack_end(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
    unchanged: &UnchangedStacks,
    summary: &StackSummary,
) -> Result<StackEnd> {
    let documents = invocation.runs.documents(run);
    let key = summary.key();
    if let Some((_, report)) = unchanged.result_for(&key) {
        // The run has found the stack unchanged, and so has called no handler for it. If recovering an earlier run has
        // left secrets behind here, the action `sweep` deletes them.
        return Ok(StackEnd { report: Some(report.clone()), may_have_called_handlers: false });
    }

    let stack = stacks.iter().find(|stack| stack.key() == key);
    if let Some(stack) = stack
        && stack.documents.contains_key(Ended::NAME)
    {
        let Ended { report, without_handlers, .. } = documents.read_of(stack).await?;
        return Ok(StackEnd { report: Some(report), may_have_called_handlers: !without_handlers });
    }

    // No step has returned the digest of this stack's `Ended` document, so it is read without one, if it exists.
    let report = if summary.outcome == Outcome::NotStarted {
        None
    } else if let Some(ended) = documents.read_own_for_stack::<Ended>(&key).await? {
        Some(ended.report)
    } else {
        Some(steps_to_report(documents, &key).await?)
    };
    Ok(StackEnd { report, may_have_called_handlers: true })
}
