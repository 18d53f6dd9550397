//! `finish` ends a run after the last of its stacks, whether all have succeeded or not. It writes the result
//! and returns it.

use cdkd_aws::edge::{CaughtError, Invocation};
use cdkd_core::Result;
use cdkd_core::error::Cause;
use cdkd_core::run::config::RunConfig;
use cdkd_core::run::finish::{Answer, Ended, Ending, Outcome, RunResult, StackReport, StackSummary};
use cdkd_core::run::unchanged::UnchangedStacks;
use cdkd_core::run::{Document as _, Run, StackRef, timeline};
use serde::{Deserialize, Serialize};

use crate::abort::AbortAnswer;
use crate::each;
use crate::steps::steps_to_tell;
use crate::tidy::tidy;

#[derive(Deserialize)]
pub(crate) struct Payload {
    run: Run,
    /// All stacks, as the last steps have returned them.
    stacks: Vec<StackRef>,
    /// A row for each stack, in the order of the levels.
    rows: Vec<StackSummary>,
    /// The error of the first stack that failed. It is null if none has.
    error: Option<CaughtError>,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum FinishAnswer {
    Succeeded { answer: Box<Answer> },
    Failed(AbortAnswer),
}

pub(crate) async fn finish(payload: Payload, invocation: &Invocation) -> Result<FinishAnswer> {
    let Payload { run, stacks, rows, error } = payload;
    // If no stack has changed, no handler was called, so there are no answers to delete. The sweep deletes
    // secrets that a recovery has kept.
    let called = rows.iter().any(|row| row.outcome != Outcome::Unchanged);
    let keys: Vec<_> = rows.iter().map(StackSummary::key).collect();
    let tidied = async { if called { tidy(invocation, &run, &keys).await } else { Ok(()) } };
    let (answer, tidied) =
        futures::join!(Box::pin(conclude(invocation, &run, (&stacks, &rows), error)), tidied);
    tidied.and(answer)
}

async fn conclude(
    invocation: &Invocation,
    run: &Run,
    (stacks, rows): (&[StackRef], &[StackSummary]),
    error: Option<CaughtError>,
) -> Result<FinishAnswer> {
    let documents = invocation.documents(run);
    let reports = async {
        let unchanged = &documents.read_if_written::<UnchangedStacks>().await?.unwrap_or_default();
        each(rows, |row| report(invocation, run, (stacks, unchanged), row))
            .await
            .into_iter()
            .collect::<Result<Vec<_>>>()
    };
    let (config, reports) = futures::try_join!(documents.read::<RunConfig>(), reports)?;
    let parts = rows.iter().cloned().zip(reports).collect();
    let ending = Ending { run, config: Some(&config), stacks: parts };
    if let Some(error) = error.as_ref().map(CaughtError::explain) {
        write_result(invocation, run, Some(&config), &ending.failed(Cause::from(&error))).await?;
        return Ok(FinishAnswer::Failed(AbortAnswer::new(&error, rows)));
    }
    let (answer, result) = ending.succeeded();
    write_result(invocation, run, Some(&config), &result).await?;
    Ok(FinishAnswer::Succeeded { answer: Box::new(answer) })
}

/// Writes `result.json`, and at the same time `timeline.html` if the run did anything.
pub(crate) async fn write_result(
    invocation: &Invocation,
    run: &Run,
    config: Option<&RunConfig>,
    result: &RunResult,
) -> Result<()> {
    let documents = invocation.documents(run);
    let levels = config.map(|config| config.levels.as_slice()).unwrap_or_default();
    let page = async {
        if result.timeline.is_none() {
            return Ok(());
        }
        let constructs = documents.constructs().await.unwrap_or_default();
        let Some(page) = timeline::page(&constructs.with_paths(result), levels) else { return Ok(()) };
        invocation.write_text(&run.document(timeline::NAME), page).await
    };
    futures::try_join!(Box::pin(documents.write(result)), Box::pin(page)).map(drop)
}

/// Returns how the run's part in a stack ended. If the stack could not be aborted, this is only what was done
/// there.
async fn report(
    invocation: &Invocation,
    run: &Run,
    (stacks, unchanged): (&[StackRef], &UnchangedStacks),
    row: &StackSummary,
) -> Result<Option<StackReport>> {
    let (documents, key) = (invocation.documents(run), row.key());
    if let Some((_, report)) = unchanged.of(&key) {
        return Ok(Some(report.clone()));
    }
    let stack = stacks.iter().find(|stack| stack.key() == key);
    if let Some(stack) = stack.filter(|stack| stack.documents.contains_key(Ended::NAME)) {
        return Ok(Some(documents.read_of::<Ended>(stack).await?.report));
    }
    if row.outcome == Outcome::NotStarted {
        return Ok(None);
    }
    Ok(Some(match documents.own_of::<Ended>(&key).await? {
        Some(ended) => ended.report,
        None => steps_to_tell(documents, &key).await?,
    }))
}
