//! Starts, lists, polls and stops *runs*: the Step Functions executions of cdkd's state machines, such as `cdkd-deploy`.
//!
//! The usual sequence is [`Client::start`], [`Client::follow`], and [`Outcome::output`]. A run continues in AWS whether or not a client
//! follows it.

use std::time::{Duration, Instant};

use aws_sdk_sfn::types::ExecutionStatus;
use cdkd_core::arn::execution_name;
use cdkd_core::error::Cause;
use cdkd_core::input::execution::{DeployRequest, StartDeploy};
use cdkd_core::{Code, NextCommand};
use cdkd_http::Failure;
use serde_json::Value;

use crate::Client;
use crate::error::{Error, Result};

/// The time between the first two polls of an execution. Later polls are rarer.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(200);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long Step Functions may report a newly started execution as missing (Step Functions API Reference, `DescribeExecution`: "eventually
/// consistent").
const CONSISTENCY_DELAY: Duration = Duration::from_secs(30);
/// How long polls may fail for other reasons before the client stops following a run.
const MAX_OUTAGE: Duration = Duration::from_mins(5);

/// The state machine that can only plan. It is no [`Machine`], because earlier installations do not have it.
pub(crate) const PLAN: &str = "cdkd-plan";

/// A state machine of cdkd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Machine {
    Deploy,
    Destroy,
    Drift,
    Scrub,
}

impl Machine {
    pub const ALL: [Self; 4] = [Self::Deploy, Self::Destroy, Self::Drift, Self::Scrub];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Deploy => "cdkd-deploy",
            Self::Destroy => "cdkd-destroy",
            Self::Drift => "cdkd-drift",
            Self::Scrub => "cdkd-scrub",
        }
    }
}

/// An execution, as Step Functions lists it. The times are seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Execution {
    pub arn: String,
    pub machine: Machine,
    pub status: String,
    pub started: i64,
    pub ended: Option<i64>,
}

impl Execution {
    /// Returns the name of the run, which is the last part of the ARN.
    pub fn name(&self) -> &str {
        execution_name(&self.arn)
    }

    pub fn is_at_work(&self) -> bool {
        self.ended.is_none()
    }
}

/// How an execution has ended. Only `Client::describe` also returns one for an execution that is still running.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// It is `SUCCEEDED`, `FAILED`, `TIMED_OUT` or `ABORTED`. `Client::describe` may also return `RUNNING` or
    /// `PENDING_REDRIVE`.
    pub status: String,
    pub input: Value,
    /// The output of the execution, if it has succeeded.
    pub output: Value,
    /// It is `None` if the execution has succeeded or is still running.
    pub error: Option<Error>,
}

const HINT_AFTER_STOP: &str = "nothing is rolled back: the run's changes stay in AWS and in the state, and its stacks are unlocked in a \
 moment. Run the same command again to finish, or deploy the version of the app that you want";

/// The prefix of the cause of an execution that a client has stopped.
const STOPPED_BY: &str = "the run was stopped by ";

impl Outcome {
    /// Returns the response of a run that has succeeded.
    ///
    /// # Errors
    /// Returns the error of the run.
    pub fn output(self) -> Result<Value> {
        match self.error {
            Some(error) => Err(error),
            None => Ok(self.output),
        }
    }
}

impl Client {
    /// Returns the ARN of a state machine.
    pub fn machine(&self, machine: Machine) -> String {
        self.machine_arn(machine.name())
    }

    fn machine_arn(&self, name: &str) -> String {
        let partition = self.region.partition().name;
        let region = &self.region;
        format!("arn:{partition}:states:{region}:{}:stateMachine:{name}", self.account)
    }

    /// Returns the ARN that an execution with this name has.
    pub fn execution(&self, machine: Machine, name: &str) -> String {
        execution_arn(&self.machine(machine), name)
    }

    /// Returns the most recent executions of a state machine, newest first.
    ///
    /// # Errors
    /// Fails if Step Functions refuses to list them.
    pub async fn executions(&self, machine: Machine, max_count: i32) -> Result<Vec<Execution>> {
        self.list_executions(machine, machine.name(), None, max_count).await
    }

    /// Returns the most recent executions of `cdkd-plan`. They are listed as dry runs of [`Machine::Deploy`].
    ///
    /// # Errors
    /// Fails if Step Functions refuses to list them.
    pub async fn plans(&self, max_count: i32) -> Result<Vec<Execution>> {
        self.list_executions(Machine::Deploy, PLAN, None, max_count).await
    }

    /// Lists up to a hundred running executions, even if many newer ones have already ended.
    ///
    /// # Errors
    /// Fails if Step Functions refuses to list them.
    pub async fn running(&self, machine: Machine) -> Result<Vec<Execution>> {
        self.list_executions(machine, machine.name(), Some(ExecutionStatus::Running), 100).await
    }

    /// Lists the executions of the state machine `name`, and labels them as `listed_as`. The two differ only for
    /// `cdkd-plan`, which has no `Machine`.
    async fn list_executions(
        &self,
        listed_as: Machine,
        name: &str,
        status: Option<ExecutionStatus>,
        max_count: i32,
    ) -> Result<Vec<Execution>> {
        let list =
            self.states.list_executions().state_machine_arn(self.machine_arn(name)).max_results(max_count);
        let listed = list.set_status_filter(status).send().await;
        let listed = listed.map_err(|error| {
            self.explain(Failure::from_sdk(&error), &format!("list the runs of `{name}`"))
        })?;
        let executions = listed.executions.into_iter().map(|found| Execution {
            machine: listed_as,
            status: found.status.as_str().to_owned(),
            started: found.start_date.secs(),
            ended: found.stop_date.map(|date| date.secs()),
            arn: found.execution_arn,
        });
        Ok(executions.collect())
    }

    /// Starts an execution, and returns its ARN.
    ///
    /// # Errors
    /// Fails if Step Functions refuses to start it.
    pub async fn start(&self, machine: Machine, input: &Value) -> Result<String> {
        self.start_by_machine_name(machine.name(), input).await
    }

    /// Starts a dry run of a deploy, and returns its ARN. It uses `cdkd-plan`, or `cdkd-deploy` if the former is missing or not permitted.
    ///
    /// # Errors
    /// Fails as [`Client::start`].
    pub async fn start_plan(&self, input: &StartDeploy) -> Result<String> {
        self.start_whole_plan(input.clone().into()).await
    }

    /// Like [`Client::start_plan`], for the whole input of a deploy. `StartDeploy` gets no new fields, so that programs
    /// that build it still compile, and `DeployRequest` adds the newer ones.
    ///
    /// # Errors
    /// Fails as [`Client::start`].
    pub async fn start_whole_plan(&self, mut input: DeployRequest) -> Result<String> {
        input.start.options.dry_run = true;
        let input = serde_json::json!(input);
        match self.start_by_machine_name(PLAN, &input).await {
            Err(error) if error.is(Code::AccessDenied) || error.is(Code::NotInstalled) => {
                self.start(Machine::Deploy, &input).await
            }
            started => started,
        }
    }

    async fn start_by_machine_name(&self, machine_name: &str, input: &Value) -> Result<String> {
        let arn = self.machine_arn(machine_name);
        // With an explicit name, a retry by the SDK cannot start a second run.
        let run_name = uuid::Uuid::new_v4().to_string();
        let start = self.states.start_execution().state_machine_arn(&arn).name(&run_name);
        match start.input(input.to_string()).send().await.map_err(|error| Failure::from_sdk(&error)) {
            Ok(started) => Ok(started.execution_arn),
            // This was a retry, and the run that the first request started has already ended.
            Err(failure) if failure.code == "ExecutionAlreadyExists" => Ok(execution_arn(&arn, &run_name)),
            Err(failure) => Err(self.explain(failure, &format!("start `{machine_name}`"))),
        }
    }

    /// Returns the JSON definition of the state machine with this name.
    pub(crate) async fn definition(&self, machine: &str) -> Result<String> {
        let described =
            self.states.describe_state_machine().state_machine_arn(self.machine_arn(machine)).send().await;
        let described = described
            .map_err(|error| self.explain(Failure::from_sdk(&error), &format!("describe `{machine}`")))?;
        Ok(described.definition)
    }

    /// Waits until an execution has ended. Dropping the future stops only the waiting.
    ///
    /// # Errors
    /// Fails if Step Functions refuses to return the status, or has not answered for five minutes.
    pub async fn follow(&self, execution: &str) -> Result<Outcome> {
        let mut poll_interval = FIRST_POLL_INTERVAL;
        let mut last_response = Instant::now();
        loop {
            if let Some(outcome) = self.poll_with_retries(execution, &mut last_response).await? {
                return Ok(outcome);
            }
            tokio::time::sleep(poll_interval).await;
            poll_interval = (poll_interval * 3 / 2).min(LONGEST_POLL_INTERVAL);
        }
    }

    /// Like [`Client::poll`], but also returns `None` for a failure that may be temporary. It polls only once: the
    /// caller's loop is the retry. `last_response` is the time of the last successful poll, and is updated here. The
    /// error is returned once the polls have failed for too long.
    ///
    /// # Errors
    /// Fails as [`Client::follow`].
    pub async fn poll_with_retries(
        &self,
        execution: &str,
        last_response: &mut Instant,
    ) -> Result<Option<Outcome>> {
        let error = match self.poll(execution).await {
            Ok(outcome) => {
                *last_response = Instant::now();
                return Ok(outcome);
            }
            Err(error) => error,
        };
        let tolerated_outage = match error.code.as_str() {
            "ExecutionDoesNotExist" => CONSISTENCY_DELAY,
            "AccessDenied" | "InvalidArn" | "NoCredentials" => Duration::ZERO,
            _ => MAX_OUTAGE,
        };
        if last_response.elapsed() < tolerated_outage {
            return Ok(None);
        }

        let name = execution_name(execution);
        let how_to_follow =
            format!("the run may still be in progress, and {} follows it again", NextCommand::logs(name));
        let hint = match &error.hint {
            Some(hint) => format!("{hint}; {how_to_follow}"),
            None => how_to_follow,
        };
        Err(error.hint(hint))
    }

    /// Returns how an execution has ended, or `None` if it still runs.
    ///
    /// # Errors
    /// Fails if Step Functions does not return the status.
    pub async fn poll(&self, execution: &str) -> Result<Option<Outcome>> {
        let outcome = self.describe(execution).await?;
        let is_running = ["RUNNING", "PENDING_REDRIVE"].contains(&outcome.status.as_str());
        Ok(if is_running { None } else { Some(outcome) })
    }

    /// Returns the status of an execution with its input, and its output or error if it has ended.
    ///
    /// # Errors
    /// Fails as [`Client::follow`].
    pub async fn describe(&self, execution: &str) -> Result<Outcome> {
        let described = self.states.describe_execution().execution_arn(execution).send().await;
        let described = described
            .map_err(|error| Error::from_sdk(&error, &format!("describe the execution `{execution}`")))?;

        let status = described.status.as_str().to_owned();
        let error = error_of_execution(&status, described.error, described.cause);
        let input = json_or_null(described.input.as_deref());
        let output = json_or_null(described.output.as_deref());
        Ok(Outcome { status, input, output, error })
    }

    /// Returns the state that an execution has entered last.
    ///
    /// # Errors
    /// Fails as [`Client::follow`].
    pub async fn state(&self, execution: &str) -> Result<Option<String>> {
        let history = self.states.get_execution_history().execution_arn(execution).reverse_order(true);
        let events = history.max_results(100).include_execution_data(false).send().await;
        let events =
            events.map_err(|error| Error::from_sdk(&error, &format!("read the history of `{execution}`")))?;
        let entered = events.events.into_iter().find_map(|event| event.state_entered_event_details);
        Ok(entered.map(|entered| entered.name))
    }

    /// Stops an execution. cdkd unlocks its stacks by itself, and the next run goes on from there.
    ///
    /// # Errors
    /// Fails if Step Functions refuses to stop it, unless it has ended already.
    pub async fn stop(&self, execution: &str) -> Result<()> {
        let cause = format!("{STOPPED_BY}{} before it finished", self.caller);
        let stopped = self.states.stop_execution().execution_arn(execution).cause(cause).send().await;
        let Err(error) = stopped else { return Ok(()) };

        let has_ended = matches!(self.poll(execution).await, Ok(Some(_)));
        if has_ended {
            return Ok(());
        }
        Err(Error::from_sdk(&error, &format!("stop the execution `{execution}`")))
    }
}

fn execution_arn(machine_arn: &str, name: &str) -> String {
    format!("{}:{name}", machine_arn.replace(":stateMachine:", ":execution:"))
}

fn json_or_null(text: Option<&str>) -> Value {
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or(Value::Null)
}

/// Builds an error from the fields `status`, `error` and `cause` of an execution. Returns `None` if it still runs or has succeeded.
fn error_of_execution(status: &str, code: Option<String>, cause: Option<String>) -> Option<Error> {
    if !["FAILED", "TIMED_OUT", "ABORTED"].contains(&status) {
        return None;
    }

    let code = code.unwrap_or_else(|| status.to_owned());
    let cause = cause.unwrap_or_default();
    if cause.is_empty() && status != "FAILED" {
        return Some(Error::new(&code, "the run was stopped before it finished").hint(HINT_AFTER_STOP));
    }
    if cause.starts_with(STOPPED_BY) {
        return Some(Error::new(&code, cause).hint(HINT_AFTER_STOP));
    }
    Some(error_from_cause(code, cause))
}

/// Reads the cause with which an execution or a function of cdkd has failed. If something else has failed, the cause is
/// plain text.
pub(crate) fn error_from_cause(code: String, cause: String) -> Error {
    match serde_json::from_str::<Cause>(&cause) {
        Ok(cause) => Cause { code, ..cause }.into(),
        Err(_) => Error::new(&code, cause),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_read_as_cdkd_or_another_has_written_it() {
        let own = r#"{"code":"StackLocked","message":"m","hint":"h","details":{"stack":"Web"}}"#;
        let error = error_from_cause("StackLocked".into(), own.into());
        assert_eq!((error.message.as_str(), error.hint.as_deref()), ("m", Some("h")));
        assert_eq!(error.details["stack"], "Web");
        let foreign = error_from_cause("States.Timeout".into(), "no answer".into());
        assert_eq!(foreign.to_string(), "States.Timeout: no answer");
    }
}
