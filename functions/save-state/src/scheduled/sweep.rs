//! `sweep` unlocks the stacks of an execution that ended without doing so, because it was stopped, timed out,
//! or failed where no `Catch` sees it (requirement F7). It also removes the execution from the line of those that wait for a lock.
//!
//! A Step Functions event names one execution. The schedule names none, and then every lock is checked in case an event
//! was missed. In both cases, only Step Functions says whether an execution has ended (requirement U6), and only the
//! locks say which stacks it holds. So nobody can take a stack from a live run by invoking this function or by forging
//! a run's documents.

use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_aws::providers::macros;
use cdkd_aws::{Invocation, system};
use cdkd_core::arn::Arn;
use cdkd_core::error::Cause;
use cdkd_core::name::RecordKey;
use cdkd_core::render::notice::EndedExecution;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::result::RunResult;
use cdkd_core::run::steps::abort::Keep;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::schedule::backoff_from;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};

use crate::ending::abort::{abort_all, close_unfinished, config_if_readable};
use crate::ending::tidy::tidy;
use crate::locking::line;
use crate::saving::stabilization;
use crate::scheduled::expiry;
use crate::scheduled::log;
use crate::{all_of, each, ignore_if_changed};

/// How many times Step Functions is asked about an execution that has ended according to an event. Its responses
/// may be some seconds old (AWS Step Functions API Reference, `DescribeExecution`).
const MAX_POLLS: u32 = 4;
/// The pause before the second poll. Each further one is twice as long.
const FIRST_POLL_PAUSE: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
pub(crate) struct Payload {
    /// The execution that has ended. Without one, as by schedule, all locks are looked at.
    execution: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct Swept {
    /// How many stacks were unlocked.
    swept: usize,
    /// The status that Step Functions gives for the execution in the payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
}

/// Sweeps after the execution in the payload, or does the scheduled pass if there is none.
pub(crate) async fn sweep(payload: Payload, invocation: &Invocation) -> Result<Swept> {
    let Some(execution) = payload.execution else { return sweep_on_schedule(invocation).await };
    let Some(ended) = wait_for_end(invocation, &execution).await? else {
        // If it ends later, there will be another event.
        return Ok(Swept { swept: 0, status: Some("RUNNING".to_owned()) });
    };

    line::remove_execution(invocation, &execution).await?;
    let Locks { mut stacks_by_execution, errors } =
        read_locks(invocation, Holder::Execution(&execution)).await?;
    let keys = stacks_by_execution.remove(&execution).unwrap_or_default();
    let swept = match Run::from_execution(&execution) {
        Some(run) => sweep_run(invocation, &run, &ended.status, &keys).await,
        // The execution does not belong to one of cdkd's state machines.
        None => Ok(0),
    };
    // A lock that could not be read fails the sweep only now, after the other stacks have been dealt with.
    Error::first(errors)?;
    Ok(Swept { swept: swept?, status: Some(ended.status) })
}

/// Returns how an execution has ended, after an event has reported its end. Returns `None` if Step Functions still
/// shows it as running after several polls.
pub(crate) async fn wait_for_end(invocation: &Invocation, execution: &str) -> Result<Option<EndedExecution>> {
    for poll in 0..MAX_POLLS {
        if poll > 0 {
            system::sleep(backoff_from(FIRST_POLL_PAUSE, poll - 1)).await;
        }
        if let Some(ended) = invocation.aws.executions.ended(execution).await? {
            return Ok(Some(ended));
        }
    }
    Ok(None)
}

/// Whose locks [`read_locks`] returns.
#[derive(Clone, Copy)]
enum Holder<'e> {
    /// The execution with this ARN.
    Execution(&'e str),
    AnyExecutionOfCdkd,
}

struct Locks {
    /// The locked stacks, by the ARN of the execution that holds them.
    stacks_by_execution: BTreeMap<String, Vec<RecordKey>>,
    /// The errors of the locks that could not be read.
    errors: Vec<Error>,
}

/// Reads all locks, and returns those of `holder`.
async fn read_locks(invocation: &Invocation, holder: Holder<'_>) -> Result<Locks> {
    let keys: Vec<_> = invocation.catalog.list().await?.locks.into_iter().map(|(key, _)| key).collect();
    let locks = each(&keys, |key| invocation.state.records().read_lock(key)).await;
    let mut errors = Vec::new();
    let mut stacks_by_execution: BTreeMap<String, Vec<RecordKey>> = BTreeMap::new();
    for (key, lock) in keys.into_iter().zip(locks) {
        match lock {
            Ok(lock) => {
                // The lock has gone since the listing, or belongs to another tool, whose locks name no execution.
                let Some(execution) = lock.as_ref().and_then(|lock| lock.execution()) else { continue };
                let is_wanted = match holder {
                    Holder::Execution(wanted) => execution == wanted,
                    Holder::AnyExecutionOfCdkd => {
                        is_cdkd_execution_in_account(execution, invocation.settings.account.as_str())
                    }
                };
                if is_wanted {
                    stacks_by_execution.entry(execution.to_owned()).or_default().push(key);
                }
            }

            // Nobody knows whose lock this is, so a person has to break it.
            Err(error) if error.code() == Code::InvalidState => {}
            Err(error) => errors.push(error),
        }
    }
    Ok(Locks { stacks_by_execution, errors })
}

/// The scheduled pass: does the periodic housekeeping, and removes all locks whose execution has ended. One failure
/// does not stop the other work.
async fn sweep_on_schedule(invocation: &Invocation) -> Result<Swept> {
    let Locks { stacks_by_execution, mut errors } =
        read_locks(invocation, Holder::AnyExecutionOfCdkd).await?;
    errors.extend(do_housekeeping(invocation).await);

    let stacks_by_execution: Vec<(String, Vec<RecordKey>)> = stacks_by_execution.into_iter().collect();
    let outcomes =
        each(&stacks_by_execution, |(execution, keys)| sweep_if_ended(invocation, execution, keys)).await;
    let mut swept = 0;
    for outcome in outcomes {
        match outcome {
            Ok(unlocked_count) => swept += unlocked_count,
            Err(error) => errors.push(error),
        }
    }
    Error::first(errors)?;
    Ok(Swept { swept, status: None })
}

/// Runs the other periodic tasks, and returns their errors.
async fn do_housekeeping(invocation: &Invocation) -> Vec<Error> {
    let mut errors = Vec::new();
    errors.extend(macros::sweep(invocation).await.err());
    errors.extend(line::remove_ended(invocation).await.err());
    // This reports the creates that have failed after their deploy stopped waiting for them.
    errors.extend(stabilization::check_stabilizing_resources(invocation).await.err());
    errors.extend(Box::pin(expiry::sweep(invocation)).await.err());
    errors.extend(Box::pin(log::trim(invocation)).await.err());
    errors
}

/// Unlocks the stacks of an execution if it has ended. Returns the number of unlocked stacks.
async fn sweep_if_ended(invocation: &Invocation, execution: &str, keys: &[RecordKey]) -> Result<usize> {
    let execution_end = invocation.aws.executions.ended(execution).await?;
    match (execution_end, Run::from_execution(execution)) {
        (Some(ended), Some(run)) => sweep_run(invocation, &run, &ended.status, keys).await,
        _ => Ok(0),
    }
}

/// Unlocks the stacks that an execution has left locked, and writes a result that says how it ended, unless it has
/// written one itself. Returns the number of unlocked stacks.
async fn sweep_run(
    invocation: &Invocation,
    run: &Run,
    status: &str,
    locked_stacks: &[RecordKey],
) -> Result<usize> {
    // The run's document names all of its stacks, also those without a lock. They belong in the result, and
    // `tidy` has to delete the responses that their custom resources have left in S3.
    let config = config_if_readable(invocation, run).await?;
    let has_no_known_stacks = config.is_none() && locked_stacks.is_empty();
    if has_no_known_stacks {
        return Ok(0);
    }

    let mut stacks = config.as_deref().map_or_default(RunConfig::stacks);
    let unlisted: Vec<RecordKey> =
        locked_stacks.iter().filter(|key| !stacks.contains(key)).cloned().collect();
    stacks.extend(unlisted);

    if needs_failure_result(invocation, run, status, locked_stacks).await? {
        let error = Error::new(
            Code::InternalError,
            format!("the Step Functions execution ended with the status {status} before the run finished"),
        )
        .hint("completed changes are saved in the state: start the run again");

        // cdkd did not end the execution, so its status serves as the code.
        let cause = Cause { code: status.to_owned(), ..Cause::from(&error) };
        let stacks: Vec<StackRef> = stacks.iter().map(StackRef::from).collect();
        abort_all(invocation, run, config.as_deref(), &stacks, &error, cause).await?;
    } else {
        // No result has to be written, because the run has written one, has succeeded, holds no lock, or only examines
        // stacks, as a drift check does. `close_unfinished` saves the changes in the journal, and unlocks the stack.
        // Unless the run only examines stacks, it also gives up the export names that the run has claimed.
        let keep = if run.operation.only_examines() { Keep::Journal } else { Keep::JournalWithoutClaims };
        let locked_stacks: Vec<StackRef> = locked_stacks.iter().map(StackRef::from).collect();
        all_of(each(&locked_stacks, |stack| close_unfinished(invocation, run, stack, keep)).await)?;
    }
    tidy(invocation, run, &stacks).await?;
    Ok(locked_stacks.len())
}

/// Whether the execution was cut off while it was changing stacks, and has not written a result that says so.
async fn needs_failure_result(
    invocation: &Invocation,
    run: &Run,
    status: &str,
    locked_stacks: &[RecordKey],
) -> Result<bool> {
    let was_changing_stacks = !run.operation.only_examines() && !locked_stacks.is_empty();
    if !was_changing_stacks || status == "SUCCEEDED" {
        return Ok(false);
    }
    Ok(!has_result(invocation, run).await?)
}

/// Whether this very execution has written its result.
async fn has_result(invocation: &Invocation, run: &Run) -> Result<bool> {
    let result = ignore_if_changed(invocation.runs.documents(run).read_own::<RunResult>().await)?;
    Ok(result.flatten().is_some())
}

/// Whether an ARN is that of an execution of cdkd in this account, in any region.
pub(crate) fn is_cdkd_execution_in_account(execution: &str, account: &str) -> bool {
    Arn::parse(execution).is_some_and(|arn| arn.account == account)
        && Run::from_execution(execution).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f7_executions_of_this_product_are_told_by_their_arn() {
        let arn = |account: &str, machine: &str| {
            format!("arn:aws:states:eu-west-1:{account}:execution:{machine}:e")
        };
        let table = [
            (arn("123456789012", "cdkd-deploy"), true),
            (arn("123456789012", "cdkd-destroy"), true),
            (arn("123456789012", "cdkd-scrub"), true),
            (arn("123456789012", "cdkd-drift"), true),
            (arn("123456789012", "cdkd-deploy-2"), false),
            (arn("111122223333", "cdkd-deploy"), false),
            ("arn:aws:states:eu-west-1:123456789012:express:cdkd-deploy:e:1".to_owned(), false),
            ("ann@host:12".to_owned(), false),
            (String::new(), false),
        ];
        for (execution, ours) in table {
            assert_eq!(is_cdkd_execution_in_account(&execution, "123456789012"), ours, "{execution}");
        }
    }
}
