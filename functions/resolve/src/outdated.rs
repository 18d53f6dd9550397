//! Says whose run has outdated a plan.

use cdkd_aws::Invocation;
use cdkd_core::Error;
use cdkd_core::run::guards::saved_plan::changed_stack;
use cdkd_core::text::format_time;

/// Adds the last run of a changed stack to an error. Without a history, the error stays as it is.
pub(crate) async fn with_last_run(invocation: &Invocation, error: Error) -> Error {
    let Some(stack) = changed_stack(&error) else { return error };

    let revisions = invocation.state.revisions(&stack);
    let Some(last) = revisions.history().await.unwrap_or_default().entries.pop() else { return error };
    let Ok(stored) = revisions.read_entry(&last).await else { return error };

    let claims = stored.entry.claims;
    let message = format!(
        "{}. The last run on {} was `{}` at {}{}",
        error.message(),
        stack.stack,
        last.run,
        format_time(last.time()),
        claims.as_suffix()
    );
    error.with_message(message).detail("run", last.run).detail("startedBy", claims.started_by)
}
