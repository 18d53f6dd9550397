//! Says why an alarm stops a deploy.

use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::next_command::NextCommand;

/// What is wrong with an alarm.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum AlarmProblem {
    #[display("the alarm `{_0}` does not exist")]
    Missing(String),
    #[display("the alarm `{_0}` is in the state ALARM")]
    Alarm(String),
    #[display("the alarm `{_0}` has been in the state ALARM")]
    Earlier(String),
}

impl AlarmProblem {
    /// Returns the error of a deploy that has not changed anything yet.
    pub(crate) fn before_deploy(&self, stacks: &[RecordKey]) -> Error {
        Error::new(Code::AlarmTriggered, format!("{self}. It is a rollback trigger of the stacks, so nothing is deployed")).hint(format!(
            "to deploy anyway, pass other alarms or `none` to `--rollback-trigger-alarm-arns`; to undo the last deploy, run {}",
            NextCommand::rollback(stacks)
        ))
    }

    /// Returns the error of a deploy that has begun to change its stacks.
    pub fn during_deploy(&self) -> Error {
        Error::new(Code::AlarmTriggered, format!("{self}, so the deploy has failed"))
    }
}
