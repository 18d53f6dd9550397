//! The action `notify` publishes the end of a run to SNS: to the installation's topic, and to the `notificationArns` of
//! the run's stacks.
//!
//! An event of Step Functions triggers it, so it works for every end of a run, and no run waits for it.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::clients::topics::publish;
use cdkd_core::arn::Arn;
use cdkd_core::name::RecordKey;
use cdkd_core::render::notice::{Notice, RunFacts};
use cdkd_core::run::Run;
use cdkd_core::run::rollback::live::live_commit;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};

use crate::ending::abort::config_if_readable;
use crate::scheduled::sweep::{is_cdkd_execution_in_account, wait_for_end};

#[derive(Deserialize)]
pub(crate) struct Payload {
    /// The execution that has ended.
    execution: String,
}

#[derive(Serialize)]
pub(crate) struct Notified {
    /// How many topics were told.
    notified: usize,
}

/// Sends the notice about an ended execution to all topics.
pub(crate) async fn notify(payload: Payload, invocation: &Invocation) -> Result<Notified> {
    let execution = &payload.execution;
    if is_wave(execution) {
        return Ok(Notified { notified: 0 });
    }
    let run = run_of_execution(invocation, execution)?;

    let Some(ended) = wait_for_end(invocation, execution).await? else {
        return Err(Error::new(
            Code::ServiceUnavailable,
            format!(
                "cdkd cannot send the notification about the end of `{execution}` yet, because Step Functions says that \
                it is still running"
            ),
        ));
    };

    if ended.needs_attention() {
        // A CloudWatch metric with an alarm counts these log lines.
        tracing::warn!(execution, failed_run = 1, "a run has failed");
    }

    // A run that could change nothing, such as a dry run, gets no notice. That does not depend on its stacks, so it is
    // checked before the configuration is read.
    if Notice::for_run(&run, &ended, &RunFacts::default()).is_none() {
        return Ok(Notified { notified: 0 });
    }

    // A run that was refused early has no configuration, and one that destroys has no `notificationArns`.
    let config = config_if_readable(invocation, &run).await?;
    let mut facts = config.as_deref().map_or_default(RunFacts::from);
    if facts.is_rollback && facts.commit.is_none() && ended.status == "SUCCEEDED" {
        // The notice matters more than its commit.
        facts.commit = restored_commit(invocation, &facts.stacks).await.unwrap_or_default();
    }
    let Some(notice) = Notice::for_run(&run, &ended, &facts) else { return Ok(Notified { notified: 0 }) };

    let mut topics: BTreeSet<String> = invocation.settings.notice_topic.iter().cloned().collect();
    if let Some(deploy) = config.as_ref().and_then(|config| config.deploy().ok()) {
        topics.extend(deploy.stacks.iter().flat_map(|stack| stack.notification_arns.iter().cloned()));
    }

    // One topic that refuses the message must not keep the others from getting it.
    let mut errors = Vec::new();
    for topic in &topics {
        errors.extend(publish(invocation, topic, &notice).await.err());
    }
    let notified = topics.len() - errors.len();
    Error::first(errors).map(|()| Notified { notified })
}

/// Returns the commit that a rollback has made live. Only the history has that of a deploy without `git`.
async fn restored_commit(invocation: &Invocation, stacks: &[RecordKey]) -> Result<Option<String>> {
    let log = invocation.state.log().await?;
    for stack in stacks {
        if let Some(commit) = live_commit(stack, &log, &invocation.state).await? {
            return Ok(Some(commit));
        }
    }
    Ok(None)
}

/// Whether the execution is a wave: a child execution that deploys some of the stacks of a large run. The end of a wave
/// is not the end of the run. In the ARN of such a child, a `/` follows the name of the state machine.
fn is_wave(execution: &str) -> bool {
    let machine = Arn::parse(execution).and_then(|arn| arn.resource_name());
    machine.is_some_and(|machine| machine.contains('/'))
}

/// Returns the run of an execution. Fails if that is not an execution of cdkd in this account.
fn run_of_execution(invocation: &Invocation, execution: &str) -> Result<Run> {
    if is_cdkd_execution_in_account(execution, invocation.settings.account.as_str())
        && let Some(run) = Run::from_execution(execution)
    {
        return Ok(run);
    }

    let message = format!("`{execution}` is not an execution of cdkd in this account");
    Err(Error::new(Code::InvalidInput, message).hint(
        "give the ARN of an execution of `cdkd-deploy` or `cdkd-destroy` as `execution` in the payload",
    ))
}
