//! The timing and the errors of the step `watch`, which monitors the CloudWatch alarms of a deploy, and the report on
//! the rollback that an alarm causes.
//!
//! The step runs after all stacks are applied and [staged](super::stage), and before their outputs become visible. An
//! alarm also interrupts an apply. The run then restores all its stacks, producers first, deletes what it has
//! created, consumers first, and reverses its moves. It keeps its locks until then, and makes no new plan, so nothing
//! can refuse the rollback.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::digest::Digest;
use crate::error::{Cause, Code, Error};
use crate::input::execution::StartDeploy;
use crate::input::options::{OnExportChange, Options};
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::run::documents::result::{Outcome, StackSummary};
use crate::run::{Run, document, rollback};
use crate::text::abridged;
use crate::timestamp::{Timestamp, whole_seconds};

/// The time between two polls. The history of an alarm tells what has happened in between.
const TIME_BETWEEN_POLLS: Duration = Duration::from_secs(20);

/// Returns the error of a run in which an alarm has gone off. `alarm` comes from
/// [`AlarmProblem::during_deploy`](crate::run::guards::alarms::AlarmProblem::during_deploy).
pub fn error_of_run(alarm: &Error, run: &Run, options: &Options) -> Error {
    let error = Error::new(Code::AlarmTriggered, alarm.message());
    if options.rollback {
        // The detail has the ARN of the run that will report on the rollback. `RollbackReport::is_due` looks for it.
        return error.detail("rollback", RollbackReport::run_of(run).execution);
    }
    // The command names only the run, and no stacks.
    let mut undo_command = rollback::command_to_undo_run([], &run.name);
    if options.on_export_change == OnExportChange::Follow {
        undo_command = undo_command.updating_consumers();
    }
    error.hint(format!(
        "rollback is off, so the changes of this deploy stay live, and nothing was deleted; roll back with {undo_command}, or deploy again"
    ))
}

/// Returns the error for a stack that was already applied when the alarm went off, and is rolled back.
pub fn error_after_alarm() -> Error {
    Error::new(Code::AlarmTriggered, "an alarm has gone off, so the stack is rolled back")
}

/// Returns the seconds until the next poll of the alarms, or 0 when the monitoring time is over.
pub fn seconds_until_poll(now: Timestamp, until: Timestamp) -> u64 {
    whole_seconds(until.since(now).min(TIME_BETWEEN_POLLS))
}

/// The document `report.json` of the reporting run `alarm-…`. Scripts wait for that run to learn how the rollback
/// after an alarm has ended. The run changes nothing, and only succeeds or fails as this document says.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RollbackReport {
    /// The ARN of the reporting run.
    pub execution: String,
    /// The input of the reporting run.
    pub input: Value,
    /// The error with which the reporting run fails, or `None` if the rollback has succeeded.
    pub error: Option<Cause>,
}

document!(RollbackReport, "report.json", execution);

impl RollbackReport {
    /// How the name of such a run begins.
    pub const PREFIX: &str = "alarm-";
    /// The detail of the deploy's error that says whether the rollback has `succeeded` or `failed`.
    pub const OUTCOME: &str = "rollbackOutcome";
    pub const SUCCESS: &str = "the rollback succeeded, and the stacks are as they were before";

    /// Returns the run that reports on a deploy. Its name depends only on the ARN of the deploy, so it is known before
    /// the `save-state` function starts that run. It is `alarm-` and the first 24 characters of the digest of that ARN.
    pub fn run_of(deploy: &Run) -> Run {
        let digest = Digest::compute(deploy.execution.as_bytes());
        let name: String = format!("{}{digest}", Self::PREFIX).chars().take(30).collect();
        let arn_before_name =
            deploy.execution.rsplit_once(':').map_or("", |(arn_before_name, _)| arn_before_name);
        Run::new(format!("{arn_before_name}:{name}"), name, deploy.operation)
    }

    /// Whether a deploy that ends with this error needs a reporting run, because it has rolled back after an alarm.
    /// [`error_of_run`] has then put the ARN of that run into the error.
    pub fn is_due(deploy: &Run, error: &Error) -> bool {
        let execution = Value::from(Self::run_of(deploy).execution);
        error.code() == Code::AlarmTriggered && error.details().get("rollback") == Some(&execution)
    }

    /// Returns the report on a deploy that ends with these stacks. `staged` lists the stacks that still have
    /// unpublished changes of an earlier run.
    pub fn new(deploy: &Run, stacks: &[StackSummary], staged: &[RecordKey]) -> Self {
        let error = error_of_rollback(deploy, stacks, staged).as_ref().map(Cause::from);

        // The reporting run has the input of an equivalent rollback. `RUN~1` means the state before that run.
        let input = StartDeploy {
            rollback_to: Some(format!("{}~1", deploy.name)),
            started_by: "an alarm".to_owned(),
            ..StartDeploy::default()
        };
        Self { execution: Self::run_of(deploy).execution, input: json!(input), error }
    }

    /// Adds to the error of the deploy how the rollback has ended.
    pub fn add_to(&self, error: Error) -> Error {
        let outcome = if self.error.is_some() { "failed" } else { "succeeded" };
        error.hint(self.hint()).detail(Self::OUTCOME, outcome)
    }

    /// Says in words how the rollback has ended.
    pub fn hint(&self) -> String {
        let Some(cause) = &self.error else { return Self::SUCCESS.to_owned() };
        let error = cause.to_error();
        format!("{}; {}", error.message(), error.hint_text().unwrap_or_default())
    }
}

/// Returns why the stacks are not as they should be after the rollback, or `None` if it has succeeded.
fn error_of_rollback(deploy: &Run, stacks: &[StackSummary], staged: &[RecordKey]) -> Option<Error> {
    let not_restored: Vec<RecordKey> =
        stacks.iter().filter(|stack| !is_as_before(stack)).map(StackSummary::key).collect();
    if !not_restored.is_empty() {
        let message = format!("the rollback is not complete in {}", list_stacks(&not_restored));
        let hint = format!(
            "{} shows why; to try the rollback again, run {}",
            NextCommand::logs(&deploy.name),
            rollback::command_to_undo_run(&not_restored, &deploy.name)
        );
        return Some(Error::new(Code::CannotRollBack, message).hint(hint));
    }

    if !staged.is_empty() {
        let message = format!(
            "this deploy was rolled back. An earlier deploy of {} was interrupted while it monitored its alarms, and its \
             changes are still live",
            list_stacks(staged)
        );
        let hint = format!("to undo the earlier deploy too, run {}", NextCommand::rollback(staged));
        return Some(Error::new(Code::CannotRollBack, message).hint(hint));
    }
    None
}

fn is_as_before(stack: &StackSummary) -> bool {
    matches!(stack.outcome, Outcome::RolledBack | Outcome::NotStarted | Outcome::Unchanged)
}

fn list_stacks(keys: &[RecordKey]) -> String {
    let names: Vec<String> = keys.iter().map(ToString::to_string).collect();
    abridged(&names, 10, ", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::edges::tests::key;
    use crate::run::RunOperation;
    use crate::run::guards::alarms::AlarmProblem;

    #[test]
    fn the_report_fails_unless_all_stacks_are_as_before() {
        let run = Run::new("arn:machine:deploy-1".into(), "deploy-1".into(), RunOperation::Deploy);
        let alarm = AlarmProblem::Alarm("errors".into()).during_deploy();
        let is_due = |options: Options| RollbackReport::is_due(&run, &error_of_run(&alarm, &run, &options));
        assert!(is_due(Options::default()) && !is_due(Options { rollback: false, ..Options::default() }));
        let hint = |outcome: Outcome, staged: &[RecordKey]| {
            let stacks =
                [StackSummary::new(&key("Api"), Outcome::RolledBack), StackSummary::new(&key("Db"), outcome)];
            RollbackReport::new(&run, &stacks, staged).hint()
        };
        assert_eq!(hint(Outcome::NotStarted, &[]), RollbackReport::SUCCESS);
        assert!(
            hint(Outcome::DeletesPending, &[]).starts_with("the rollback is not complete in Db (us-east-1);")
        );
        assert!(hint(Outcome::RolledBack, &[key("Api")]).contains("its changes are still live"));
    }

    #[test]
    fn the_error_of_the_deploy_says_how_the_rollback_has_ended() {
        let run = Run::new("arn:machine:deploy-1".into(), "deploy-1".into(), RunOperation::Deploy);

        for (outcome, expected) in [(Outcome::RolledBack, "succeeded"), (Outcome::Failed, "failed")] {
            let report = RollbackReport::new(&run, &[StackSummary::new(&key("Api"), outcome)], &[]);
            let error = report.add_to(error_after_alarm());

            assert_eq!(error.details()[RollbackReport::OUTCOME], expected);
            assert_eq!(error.hint_text(), Some(report.hint().as_str()));
        }
    }

    #[test]
    fn the_last_look_is_not_before_the_end_of_the_time() {
        assert_eq!(
            [0, 59_001, 60_000, 70_000]
                .map(|now| seconds_until_poll(Timestamp::from_millis(now), Timestamp::from_secs(60))),
            [20, 1, 0, 0]
        );
    }
}
