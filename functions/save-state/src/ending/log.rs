//! Notes in the log of deploys that a run is complete, or tells from it what a rolled-back one has returned to.
//!
//! Neither decides the outcome of the run, so a failure here is only logged.

use cdkd_aws::Invocation;
use cdkd_core::revision::history::RunKind;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::deploy_summary::DeploySummary;
use cdkd_core::run::rollback::attempts::Attempts;
use cdkd_core::run::rollback::target::NamedStacks;
use cdkd_core::run::steps::finish::{Outcome, StackSummary, is_complete};
use cdkd_core::run::{Run, RunOperation, cancellation, rollback};
use cdkd_core::{Error, Result};

pub(crate) async fn note_completion(invocation: &Invocation, run: &Run, summaries: &[StackSummary]) {
    if run.operation == RunOperation::Deploy
        && is_complete(summaries)
        && let Err(error) = invocation.state.log_completion(&run.name).await
    {
        tracing::warn!(error = error.message(), "the log does not say that the run is complete");
    }
}

/// Notes a deploy that has changed nothing, so that a later rollback does not go back further than to its app.
pub(crate) async fn note_confirmation(
    invocation: &Invocation,
    config: &RunConfig,
    summaries: &[StackSummary],
) {
    let is_deploy = !config.run.dry_run && config.deploy().is_ok_and(|task| task.kind == RunKind::Deploy);
    let is_unchanged = |summary: &StackSummary| summary.outcome == Outcome::Unchanged;
    if !is_deploy || summaries.is_empty() || !summaries.iter().all(is_unchanged) {
        return;
    }

    let summary = DeploySummary::unchanged(config);
    if let Err(error) = invocation.state.log_confirmation(&config.run.name, &summary).await {
        tracing::warn!(error = error.message(), "the log does not say that the run has changed nothing");
    }
}

/// Adds to the error of a cancelled run how to undo the stacks that were through.
pub(crate) fn with_published_stacks(run: &Run, summaries: &[StackSummary], error: Error) -> Error {
    let stacks = cancellation::to_roll_back(summaries);
    if !cancellation::is_cause_of(&error) || stacks.is_empty() {
        return error;
    }

    let first = error.hint_text().map(|hint| format!("{hint}; ")).unwrap_or_default();
    let command = rollback::command(&stacks, &run.name);
    error.hint(format!("{first}some stacks were through already, and `{command}` undoes them"))
}

/// Adds to the error of a run that its rollback has only returned to what an incomplete run had left.
pub(crate) async fn with_incomplete_run(
    invocation: &Invocation,
    run: &Run,
    summaries: &[StackSummary],
    error: Error,
) -> Error {
    if summaries.iter().all(|summary| summary.outcome != Outcome::RolledBack) {
        return error;
    }

    match incomplete_run(invocation, run).await {
        Ok(Some((name, command))) => {
            let first = error.hint_text().map(|hint| format!("{hint}; ")).unwrap_or_default();
            let hint = format!(
                "{first}what the incomplete run `{name}` has changed before this one is still live, and `{command}` returns to the last complete deploy"
            );
            error.hint(hint).detail("incompleteRun", name)
        }
        Ok(None) => error,
        Err(unread) => {
            tracing::warn!(error = unread.message(), "the log of deploys could not be read");
            error
        }
    }
}

/// Returns the name of that run, and the command that undoes it together with the later ones.
async fn incomplete_run(invocation: &Invocation, run: &Run) -> Result<Option<(String, String)>> {
    let state = &invocation.state;
    let log = state.log().await?;
    let Some(own) = log.runs.iter().find(|logged| logged.name == run.name && logged.is_deploy()) else {
        return Ok(None);
    };

    let last = (own, state.summary(own).await?);
    let attempts = Attempts::up_to(last, &NamedStacks::default(), &log, state).await?;
    Ok(attempts.first_still_live(&log, state).await?.map(|run| (run.name.clone(), attempts.command(&log))))
}
