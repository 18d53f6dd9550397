//! The response of `provision`. The state machine reads it to choose the next state: invoke the function again, go on
//! to the deletes, or end the stack with an error.

use cdkd_aws::edge::CaughtError;
use cdkd_core::Error;
use cdkd_core::lifecycle::Worked;
use cdkd_core::run::StackRef;
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct Response {
    pub status: Status,
    /// How many resources are to be deleted. This is 0 until it is known.
    pub deletes: usize,
    /// The error with which the stack fails. It comes with `failed`, but also with `done` if the stack cannot end yet:
    ///
    /// - An alarm has stopped the apply, and the rollback is finished later.
    /// - The rollback is postponed (`awaits_consumers`).
    /// - The stack is rolled back, and stays locked because the run watches alarms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<CaughtError>,
    /// Whether the stack has failed, but postpones its rollback because dependent stacks may have created resources
    /// from its outputs. They have to roll these back first.
    #[serde(rename = "awaitsConsumers", skip_serializing_if = "std::ops::Not::not")]
    pub awaits_consumers: bool,
    pub stack: StackRef,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Status {
    /// Work is left, so the function has to be invoked again.
    More,
    /// More resources can now be created ahead of the stack's dependencies, so `resolve` has to plan another round.
    Outdated,
    Done,
    Failed,
}

impl Response {
    pub const fn new(status: Status, stack: StackRef) -> Self {
        Self { status, deletes: 0, error: None, awaits_consumers: false, stack }
    }

    /// Converts the outcome of a job to a response.
    pub fn from_work(worked: Worked, stack: StackRef) -> Self {
        match worked {
            Worked::Unfinished { deletes } => Self { deletes, ..Self::new(Status::More, stack) },
            Worked::Done { deletes } => Self { deletes, ..Self::new(Status::Done, stack) },
            Worked::Failed(error, state) => {
                Self::new(Status::Failed, stack).with_error(&error.detail("outcome", state.name()))
            }
            Worked::Restored(error) => Self::new(Status::Done, stack).with_error(&error),
            Worked::AwaitsConsumers(error) => {
                Self { awaits_consumers: true, ..Self::new(Status::Done, stack).with_error(&error) }
            }
        }
    }

    fn with_error(self, error: &Error) -> Self {
        Self { error: Some(CaughtError::from(error)), ..self }
    }
}
