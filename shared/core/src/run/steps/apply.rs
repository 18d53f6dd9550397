//! `apply` creates, updates and replaces resources. This module decides what happens after one of them
//! failed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::{Code, Error, Result};
use crate::name::{PhysicalId, ResourceType};
use crate::run::{Document, StackRef, cancellation, document};
use crate::stack_plan::rollback::steps::RollbackStep;
use crate::stack_plan::{Operation, Step};
use crate::timestamp::Timestamp;

/// One of the documents in `done/`: what a slice, which is one invocation of `provision`, has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    pub execution: String,
    pub steps: Vec<DoneStep>,
    /// The steps that failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<DoneStep>,
}

document!(Done, "done", execution);

impl Done {
    pub fn name(number: usize) -> String {
        format!("{}/{number}.json", Self::NAME)
    }

    /// Returns how many of these documents earlier slices have written. This is the number of the next one.
    pub fn count(stack: &StackRef) -> usize {
        let known = 0..stack.documents.len();
        known.take_while(|number| stack.documents.contains_key(&Self::name(*number))).count()
    }
}

/// A step that has ended, as `result.json` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DoneStep {
    pub logical_id: String,
    /// What the step did. A failed step was to do this.
    pub operation: Work,
    #[serde(rename = "type")]
    pub type_name: Option<String>,
    /// The physical id of the resource, or null if it is gone.
    pub physical_id: Option<String>,
    /// When the step started, in milliseconds since 1970. If an earlier slice has begun its call, this is when.
    pub started: i64,
    /// The time from the start to the end of the step.
    pub milliseconds: i64,
    /// The logical id of the resource because of which the step did not start earlier. There is none if the step needed
    /// no other one. See [`Schedule::waited_for`](crate::schedule::Schedule::waited_for).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_for: Option<String>,
    /// What people should know about the step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl DoneStep {
    pub const fn started_at(&self) -> Timestamp {
        Timestamp::from_millis(self.started)
    }

    pub fn duration(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.milliseconds).unwrap_or(0))
    }

    pub fn ended_at(&self) -> Timestamp {
        self.started_at() + self.duration()
    }
}

/// What a step did to its resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Work {
    Create,
    /// A resource of CloudFormation was put on record.
    Adopt,
    Update,
    Replace,
    /// Only the record changed: dependencies or policies.
    Note,
    Delete,
    /// The resource was taken off the record, and stays in AWS.
    Retain,
    /// A rollback brought the resource back to what it was.
    Restore,
    /// A call that an earlier run had left open was brought to its end.
    #[serde(rename = "settle")]
    Recover,
}

/// What a step is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedStep {
    pub type_name: ResourceType,
    pub operation: Work,
    /// The resource that the step is about, if it exists.
    pub physical_id: Option<PhysicalId>,
}

impl From<&Step> for PlannedStep {
    fn from(step: &Step) -> Self {
        Self {
            type_name: step.type_name.clone(),
            operation: step.operation.into(),
            physical_id: step.identifier.clone(),
        }
    }
}

impl From<&RollbackStep> for PlannedStep {
    fn from(step: &RollbackStep) -> Self {
        let (state, operation) = match step {
            RollbackStep::Delete { state, .. } => (state, Work::Delete),
            RollbackStep::Restore { before: state, .. }
            | RollbackStep::Recreate { before: state, .. }
            | RollbackStep::Return { replacement: state, .. } => (state, Work::Restore),
            RollbackStep::Note { before, .. } => (before, Work::Note),
        };
        Self { type_name: state.type_name().to_owned(), operation, physical_id: Some(state.id().to_owned()) }
    }
}

impl From<Operation> for Work {
    /// Returns what a planned step does. A check that takes time is an update.
    fn from(planned: Operation) -> Self {
        match planned {
            Operation::Create => Self::Create,
            Operation::Adopt => Self::Adopt,
            Operation::Update | Operation::Check => Self::Update,
            Operation::Replace => Self::Replace,
            Operation::Note => Self::Note,
            Operation::Delete => Self::Delete,
            Operation::Retain => Self::Retain,
        }
    }
}

/// What happens after a resource could not be created, updated or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterFailure {
    /// The invocation fails, because this run has lost the lock or cannot know what happened. The next run finds out.
    Raise,
    /// The stack has failed, and the changes that were made stay.
    Fail,
    RollBack,
}

/// Decides what happens after a resource failed. `rollback` says whether the input of the run asks for a
/// rollback.
pub fn after_failure(error: &Error, rollback: bool) -> AfterFailure {
    match error.code() {
        Code::LockLostError | Code::InternalError => AfterFailure::Raise,
        _ if rollback || cancellation::is_cause_of(error) => AfterFailure::RollBack,
        _ => AfterFailure::Fail,
    }
}

/// Whether an error ends the invocation: see [`AfterFailure::Raise`].
pub fn is_raised(error: &Error) -> bool {
    after_failure(error, false) == AfterFailure::Raise
}

/// What the other steps do after one has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherSteps {
    /// Those that run come to their end, and no other one starts.
    Stop,
    /// Only those that need the failed one do not start. If there was no time to start all others, the next invocation does so, and
    /// also tries the failed one again. CloudFormation deletes like this too.
    GoOn,
    /// The same, but those that need the failed one start too.
    GoOnRegardless,
}

/// The number of errors that an invocation reports at most, so that they fit into its response. `result.json`
/// names all steps that have failed.
const REPORTED: usize = 50;

/// Returns the error with which an invocation reports its failed steps: the first one, or all of them if the
/// other steps went on. There is none yet if the next invocation tries them again.
pub(crate) fn error_of_steps(errors: Vec<Error>, others: OtherSteps, is_interrupted: bool) -> Result<()> {
    let raised = errors.iter().find(|error| is_raised(error));
    if let Some(raised) = raised {
        return Err(raised.clone());
    }
    match others {
        OtherSteps::Stop => errors.into_iter().next().map_or(Ok(()), Err),
        _ if is_interrupted => Ok(()),
        _ => Error::collect(errors.into_iter().take(REPORTED).map(Err::<(), _>)).map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;
    use crate::references::testing::key;
    use serde_json::json;

    #[test]
    fn a_failed_apply_is_rolled_back_unless_the_input_or_the_failure_forbids_it() {
        let table = [
            (Code::ProvisioningFailed, true, AfterFailure::RollBack),
            (Code::ProvisioningFailed, false, AfterFailure::Fail),
            (Code::LockLostError, true, AfterFailure::Raise),
            (Code::InternalError, false, AfterFailure::Raise),
        ];
        for (code, rollback, expected) in table {
            assert_eq!(after_failure(&Error::new(code, "m"), rollback), expected, "{code:?} {rollback}");
        }
    }

    #[test]
    fn how_failed_steps_are_reported() {
        use Code::{AccessDenied, InternalError, LockLostError, ProvisioningFailed, Throttled};
        use OtherSteps::{GoOn, Stop};
        // Columns: the errors, what the other steps did, whether work is left, and the reported errors.
        let table = [
            (&[][..], Stop, true, &[][..]),
            (&[ProvisioningFailed, Throttled], Stop, false, &[ProvisioningFailed]),
            (&[ProvisioningFailed, Throttled], Stop, true, &[ProvisioningFailed]),
            (&[ProvisioningFailed, AccessDenied], GoOn, false, &[ProvisioningFailed, AccessDenied]),
            // The whole invocation is tried again.
            (&[ProvisioningFailed, Throttled], GoOn, false, &[Throttled]),
            (&[ProvisioningFailed], GoOn, true, &[]),
            (&[ProvisioningFailed, LockLostError], Stop, true, &[LockLostError]),
            (&[ProvisioningFailed, InternalError], GoOn, true, &[InternalError]),
        ];
        for (codes, others, is_interrupted, expected) in table {
            let errors = codes.iter().map(|code| Error::new(*code, "m")).collect();
            let reported = error_of_steps(errors, others, is_interrupted).err();
            let reported: Vec<Code> = reported.iter().flat_map(Error::each).map(Error::code).collect();
            assert_eq!(reported, expected, "{codes:?}, {others:?}, {is_interrupted}");
        }
    }

    #[test]
    fn slices_number_what_they_did() {
        let mut stack = StackRef::from(&key("P")).with_document("plan.json", Digest::compute(b""));
        assert_eq!(Done::count(&stack), 0);
        for number in 0..11 {
            stack = stack.with_document(&Done::name(number), Digest::compute(b""));
        }
        assert_eq!((Done::count(&stack), Done::name(11).as_str()), (11, "done/11.json"));
        let step = DoneStep {
            logical_id: "Q".into(),
            operation: Work::Create,
            type_name: None,
            physical_id: None,
            started: 5,
            milliseconds: 1,
            waited_for: None,
            warning: None,
        };
        let told = json!({
            "logicalId": "Q", "operation": "create", "type": null, "physicalId": null, "started": 5, "milliseconds": 1,
        });
        assert_eq!(json!(step), told);
    }
}
