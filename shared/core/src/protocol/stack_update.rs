//! Decides the next step of an update or delete that cdkd makes through a [temporary stack](crate::provider::temporary_stack).
//!
//! cdkd imports the resource into a new CloudFormation stack, lets CloudFormation update or delete it, and then deletes that stack.
//! The caller polls the status of the stack, and [`Stage::next`] says what to do about it.
//!
//! An update passes the stages `Changing` and `Changed`, and a delete passes `Importing` and `Deleting`. A failure
//! leads to `Failed`. In each of the last stages, the stack is deleted.
//!
//! Source: AWS CloudFormation User Guide, "Stack status codes".

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::stack_status::{StackMessage, failure_from_reason, is_busy};
use crate::provider::Status;
use crate::provider::temporary_stack::{CANNOT_IMPORT, NOT_ROLLED_BACK};

/// The progress of a call. The journal stores it instead of a request token, because a deleted stack no longer shows the outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// The first stage of an update: the resource is imported and then updated.
    Changing,
    /// The first stage of a delete.
    Importing,
    /// The resource of a delete is imported, and is now deleted with the stack.
    Deleting,
    /// The update has succeeded, and only the stack remains to be deleted.
    Changed,
    /// The call has failed, and only the stack remains to be deleted.
    Failed { code: String, message: String },
}

/// What the caller does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Wait,
    /// The caller creates the change set that imports the resource into a new stack.
    CreateChangeSet,
    ExecuteChangeSet,
    Update,
    /// The caller makes no change in AWS, and advances to `Stage::Deleting`.
    NoteImport,
    /// The caller makes no change in AWS, and advances to `Stage::Changed`.
    NoteSuccess,
    /// The caller finds the reason for the failure, and advances to the stage that `Stage::failed` returns.
    NoteFailure,
    DeleteStack,
    /// The stack is gone, and `Stage::outcome` says how the call has ended.
    End,
}

impl Stage {
    /// Returns the stage in the form in which the journal stores it as a request token. That is JSON, such as
    /// `"changing"` or `{"failed":{"code":"NotUpdatable","message":"…"}}`.
    pub fn token(&self) -> String {
        json!(self).to_string()
    }

    pub fn parse(token: &str) -> Option<Self> {
        serde_json::from_str(token).ok()
    }

    /// Chooses the next action from the status of the stack. Pass `DELETE_COMPLETE` for a stack that does not exist.
    pub fn next(&self, status: &str) -> Action {
        if is_busy(status) {
            return Action::Wait;
        }
        match (self, status) {
            (Self::Changing | Self::Importing, "DELETE_COMPLETE") => Action::CreateChangeSet,
            (Self::Changing | Self::Importing, "REVIEW_IN_PROGRESS") => Action::ExecuteChangeSet,
            (Self::Changing, "IMPORT_COMPLETE") => Action::Update,
            (Self::Changing, "UPDATE_COMPLETE") => Action::NoteSuccess,
            (Self::Importing, "IMPORT_COMPLETE") => Action::NoteImport,
            (Self::Changing | Self::Importing, _) | (Self::Deleting, "DELETE_FAILED") => Action::NoteFailure,
            // The remaining stages are `Deleting`, `Changed` and `Failed`, which only have to delete the stack.
            (_, "DELETE_COMPLETE") => Action::End,
            _ => Action::DeleteStack,
        }
    }

    /// Returns the stage after a failure that has left the stack in this status. The error code is `NOT_ROLLED_BACK` if
    /// an update may have changed the resource, and `CANNOT_IMPORT` if the call did not get past the import.
    pub fn failed(status: &str, message: String) -> Self {
        let needs_replacement = matches!(
            StackMessage::parse(&message),
            StackMessage::DeniedByPolicy | StackMessage::NeedsRollback
        );
        // In these statuses the import has worked, and CloudFormation has refused or undone the change itself.
        let is_change_refused =
            matches!(status, "IMPORT_COMPLETE" | "UPDATE_ROLLBACK_COMPLETE" | "DELETE_FAILED");

        let code = if needs_replacement {
            // cdkd makes replacements itself, and only if the plan has announced them.
            "NotUpdatable".to_owned()
        } else if is_change_refused && let Status::Failed { code, .. } = failure_from_reason(message.clone())
        {
            code
        } else if status.starts_with("UPDATE_") {
            // The update has begun, and was not rolled back completely.
            NOT_ROLLED_BACK.to_owned()
        } else {
            CANNOT_IMPORT.to_owned()
        };
        Self::Failed { code, message }
    }

    /// Returns the status with which the call ends once the stack is gone.
    pub fn outcome(self) -> Status {
        match self {
            Self::Changing | Self::Importing => Status::InProgress,
            Self::Changed | Self::Deleting => Status::Success,
            Self::Failed { code, message } => Status::Failed { code, message },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_is_deleted_only_after_the_outcome_is_known_and_in_any_case() {
        let failed = Stage::failed("REVIEW_IN_PROGRESS", "no".to_owned());

        for status in ["REVIEW_IN_PROGRESS", "IMPORT_COMPLETE", "UPDATE_COMPLETE", "UPDATE_ROLLBACK_FAILED"] {
            assert!(![Action::DeleteStack, Action::End].contains(&Stage::Changing.next(status)));
            assert_eq!(failed.next(status), Action::DeleteStack);
        }
        assert_eq!(Stage::parse(&failed.token()), Some(failed));
    }

    #[test]
    fn a_failure_says_how_far_cloudformation_has_come() {
        for (status, message, code) in [
            ("IMPORT_ROLLBACK_COMPLETE", "(HandlerErrorCode: NotFound)", CANNOT_IMPORT),
            ("UPDATE_ROLLBACK_COMPLETE", "(HandlerErrorCode: InvalidRequest)", "InvalidRequest"),
            ("UPDATE_ROLLBACK_COMPLETE", "Action denied by stack policy", "NotUpdatable"),
            ("UPDATE_ROLLBACK_FAILED", "(HandlerErrorCode: InvalidRequest)", NOT_ROLLED_BACK),
        ] {
            let expected = Stage::Failed { code: code.to_owned(), message: message.to_owned() };
            assert_eq!(Stage::failed(status, message.to_owned()), expected);
        }
    }
}
