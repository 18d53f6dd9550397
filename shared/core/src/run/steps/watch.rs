//! `watch` looks at the alarms of a deploy after its stacks are deployed, and before anything is deleted. An alarm also interrupts an
//! apply, and `watch` then starts the rollback of the other stacks.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::digest::Digest;
use crate::error::{Code, Error};
use crate::input::execution::StartDeploy;
use crate::input::options::{LockTimeout, OnExportChange, OnExportRemoval, Options};
use crate::run::{Run, document};

/// The seconds between two looks. The history of an alarm tells what has happened in between.
const PAUSE: i64 = 20;
/// How many seconds a rollback waits for the deploy to unlock its stacks.
const WAIT_IN_LINE: u32 = 3600;

/// What is wrong with an alarm.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Trouble {
    #[display("the alarm `{_0}` does not exist")]
    Missing(String),
    #[display("the alarm `{_0}` is in the state ALARM")]
    Alarm(String),
    #[display("the alarm `{_0}` has been in the state ALARM")]
    Earlier(String),
}

impl Trouble {
    /// Returns the error of a deploy that has not changed anything yet.
    pub fn before_deploy(&self) -> Error {
        Error::new(Code::AlarmTriggered, format!("{self}, so nothing is deployed")).hint(
            "go back with `cdkdctl rollback`, or deploy with `--rollback-trigger-alarm-arns none`, which takes the triggers off the stacks",
        )
    }

    /// Returns the error of a stack whose apply is interrupted.
    pub fn during_apply(&self) -> Error {
        Error::new(Code::AlarmTriggered, format!("{self}, so the deploy is interrupted"))
    }

    /// Returns the error of a deploy whose stacks are deployed or interrupted. `rollback` is the execution that undoes it, if there is one.
    pub fn after_deploy(&self, options: &Options, rollback: Option<&str>) -> Error {
        let Some(execution) = rollback else {
            let flag =
                if options.on_export_change == OnExportChange::Follow { " --update-consumers" } else { "" };
            return Error::new(
                Code::AlarmTriggered,
                format!("{self}; the stacks stay as they are, and nothing was deleted"),
            )
            .hint(format!("go back with `cdkdctl rollback{flag}`, or deploy again"));
        };
        let name = execution.rsplit(':').next().unwrap_or_default();
        Error::new(Code::AlarmTriggered, format!("{self}, so the run `{name}` rolls the deploy back"))
            .hint(format!("`cdkdctl logs {name}` shows how that has ended"))
            .detail("rollback", execution)
    }
}

/// Returns the seconds until the next look, which are 0 when the time is over. Both times are milliseconds since 1970.
pub fn pause(now: i64, until: i64) -> i64 {
    ((until - now + 999) / 1000).clamp(0, PAUSE)
}

/// The document `alarm.json`. Only functions can write it, so it shows that cdkd itself has asked for a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmRollback {
    /// The ARN and the input of the rollback.
    pub execution: String,
    pub input: Value,
}

document!(AlarmRollback, "alarm.json", execution);

impl AlarmRollback {
    /// How the name of such a run begins.
    pub const PREFIX: &str = "alarm-";

    /// Returns the rollback of a deploy with these options, and its run. Each try gets the same.
    pub fn of(deploy: &Run, options: &Options) -> (Run, Self) {
        let name: String =
            format!("{}{}", Self::PREFIX, Digest::of(deploy.execution.as_bytes())).chars().take(30).collect();
        let machine = deploy.execution.rsplit_once(':').map_or("", |(machine, _)| machine);
        let Options { cfn_fallback, on_export_change, service_calls, stack_concurrency, .. } = *options;
        let lock_timeout = LockTimeout { lock_wait_seconds: WAIT_IN_LINE, supersede: false };
        let input = StartDeploy {
            rollback_to: Some(format!("{}~1", deploy.name)),
            options: Options {
                cfn_fallback,
                on_export_change,
                // Another stack may have begun to import a new export, and must not keep the rest from going back.
                on_export_removal: OnExportRemoval::Retire,
                service_calls,
                stack_concurrency,
                lock_timeout,
                ..Options::default()
            },
            started_by: "an alarm".to_owned(),
            ..StartDeploy::default()
        };
        let run = Run::new(format!("{machine}:{name}"), name, deploy.operation);
        (run.clone(), Self { execution: run.execution, input: json!(input) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_look_is_not_before_the_end_of_the_time() {
        assert_eq!([0, 59_001, 60_000, 70_000].map(|now| pause(now, 60_000)), [20, 1, 0, 0]);
    }
}
