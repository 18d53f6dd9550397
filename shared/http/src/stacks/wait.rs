//! Polls a CloudFormation stack or change set until its operation has ended.
//!
//! A Lambda function has to stop before its time limit. So the waits take a callback `has_time`, and return `Busy` or `Pending` as soon
//! as it is false.

use std::time::Duration;

use aws_smithy_async::rt::sleep::AsyncSleep as _;
use cdkd_core::protocol::stack_status::is_busy;
use serde_json::Value;

use super::change::field;
use super::{StackDriver, StackMessage};
use crate::Failure;

/// The pause between the first polls. It is short, because small changes finish quickly.
const SHORT_PAUSE: Duration = Duration::from_millis(500);

/// The time between later polls. All stacks of an account share one rate limit.
const LONG_PAUSE: Duration = Duration::from_secs(1);

const POLLS_WITH_SHORT_PAUSE: u32 = 6;

/// How a wait for a stack has ended.
#[derive(Clone, Debug, PartialEq)]
pub enum StackState {
    /// There is no such stack, or it was deleted.
    Gone,
    /// No operation is in progress. The value is the description of the stack.
    Idle(Value),
    /// The caller has no time left.
    Busy,
}

/// How a wait for a change set has ended.
#[derive(Clone, Debug, PartialEq)]
pub enum ChangeSetState {
    /// It was created, and has this description. Only its `ExecutionStatus` says whether it can be executed.
    Created(Value),
    /// The stack has that template already.
    NoChanges {
        reason: String,
    },
    Failed {
        reason: String,
    },
    /// The caller has no time left.
    Pending,
}

impl StackDriver {
    /// Waits without a time limit until no operation is in progress, and returns the status. A missing stack is `DELETE_COMPLETE`.
    pub async fn wait(&self) -> Result<String, Failure> {
        Ok(match self.wait_while(|| true).await? {
            StackState::Idle(description) => {
                description["StackStatus"].as_str().unwrap_or_default().to_owned()
            }
            // `Busy` cannot occur, because this wait always has time.
            StackState::Gone | StackState::Busy => "DELETE_COMPLETE".to_owned(),
        })
    }

    /// Waits until no operation is in progress on the stack, or until the caller has no time left.
    pub async fn wait_while(&self, has_time: impl Fn() -> bool) -> Result<StackState, Failure> {
        let mut poll_count = 0;
        loop {
            let description = self.describe().await?;
            match description["StackStatus"].as_str() {
                None | Some("DELETE_COMPLETE") => return Ok(StackState::Gone),
                Some(status) if !is_busy(status) => return Ok(StackState::Idle(description)),
                Some(_) if !has_time() => return Ok(StackState::Busy),
                Some(_) => self.pause(&mut poll_count).await,
            }
        }
    }

    /// Waits until the change set has been created or has failed, or until the caller has no time left.
    pub async fn wait_for_change_set(
        &self,
        name: &str,
        has_time: impl Fn() -> bool,
    ) -> Result<ChangeSetState, Failure> {
        let mut poll_count = 0;
        loop {
            let description = self.call("DescribeChangeSet", vec![field("ChangeSetName", name)]).await?;
            let reason =
                description["StatusReason"].as_str().unwrap_or("CloudFormation gives no reason").to_owned();

            match description["Status"].as_str() {
                Some("CREATE_COMPLETE") => return Ok(ChangeSetState::Created(description)),
                Some("CREATE_PENDING" | "CREATE_IN_PROGRESS") if has_time() => {
                    self.pause(&mut poll_count).await;
                }
                Some("CREATE_PENDING" | "CREATE_IN_PROGRESS") => return Ok(ChangeSetState::Pending),
                Some(_) if StackMessage::parse(&reason) == StackMessage::NoUpdates => {
                    return Ok(ChangeSetState::NoChanges { reason });
                }
                Some(_) => return Ok(ChangeSetState::Failed { reason }),
                None => return Err(Failure::unreadable()),
            }
        }
    }

    async fn pause(&self, poll_count: &mut u32) {
        *poll_count += 1;
        if let Some(timer) = self.config.sleep_impl() {
            timer.sleep(if *poll_count <= POLLS_WITH_SHORT_PAUSE { SHORT_PAUSE } else { LONG_PAUSE }).await;
        }
    }
}
