//! Ends a try that has failed: it stores the failure with what the call may have left or changed, and builds the error. Start at
//! `fail`.

use super::{Carried, Carry, CarryState, Failure};
use crate::direct_calls::Operation;
use crate::error::Error;
use crate::protocol::call::errors::{failed_call, tolerated_refusal_warning};
use crate::protocol::call::outcome::{
    change_of_unanswered_create, changes_of_failed_update, tainted_resource,
};
use crate::protocol::journal::Outcome;
use crate::protocol::step::{Effect, Next, Reply};
use crate::provider::{Fault, Intent};
use crate::schema;
use crate::state::{Change, PendingDelete};

impl Carry {
    /// Ends a call that has failed or was refused. A delete may still count as a success.
    pub(super) fn fail(self, failure: Failure<'_>) -> Next<Self> {
        if self.intent.operation == Operation::Delete {
            let identifier = self.target_identifier();
            // A resource that does not exist counts as deleted (requirement P4).
            if Fault::from_code(failure.code) == Fault::NotFound {
                return self.succeed_without_attributes(&identifier);
            }
            if let Some(error) = tolerated_refusal_warning(&self.intent, failure.message) {
                let address = self.intent.address.clone();
                let warn = Effect::Warn { address, identifier: identifier.clone(), error };
                return self.enter_state(CarryState::WarningOfRefusedDelete { identifier }, warn);
            }
        }

        let leftover = self.leftover_of_failure(failure);
        let changes = self.changes_of_failure(failure, leftover.as_ref());
        let error = self.error_of_failure(failure);

        let outcome = Outcome::Failed { code: failure.code.to_owned(), message: failure.message.to_owned() };
        let entries = self.outcome_entries(outcome, changes);
        self.enter_state(
            CarryState::StoringFailure { error, leftover: leftover.map(Box::new) },
            Effect::Append(entries),
        )
    }

    /// Returns the tainted resource that a failed create may have left, unless the record has it already.
    fn leftover_of_failure(&self, failure: Failure<'_>) -> Option<PendingDelete> {
        let may_exist = failure.reported_id.is_some() || self.may_have_arrived;
        if self.is_on_record || !may_exist {
            return None;
        }
        tainted_resource(&self.intent, failure.reported_id, failure.code)
    }

    /// Returns the changes that record what a failed call may have left or changed.
    fn changes_of_failure(&self, failure: Failure<'_>, leftover: Option<&PendingDelete>) -> Vec<Change> {
        let mut changes = Vec::new();
        // `Later` records the leftover as a pending delete, before anything tries to delete it.
        if let Some(leftover) = leftover {
            changes.push(Change::Later(leftover.clone()));
        }
        changes.extend(change_of_unanswered_create(&self.intent, failure.code));

        let code_rules_out_change =
            matches!(Fault::from_code(failure.code), Fault::NotFound | Fault::NotUpdatable);
        if failure.may_have_changed && !code_rules_out_change {
            // The record notes a failed update, so that a rollback or a later deploy resets its properties.
            changes.extend(changes_of_failed_update(&self.intent, failure.code));
            changes.extend(self.intent.otherwise.iter().cloned());
        }
        changes
    }

    /// Returns the error that the user sees.
    fn error_of_failure(&self, failure: Failure<'_>) -> Error {
        let Intent { operation, address, type_name, .. } = &self.intent;
        let error =
            failed_call(&self.budget.key, *operation, address, type_name, failure.code, failure.message);

        // The handler of a custom resource may fail an update, and still report a new physical id. Nothing proves that
        // the handler has created a resource with that id. So cdkd does not delete it, and only tells the user.
        let updates_custom_resource = *operation == Operation::Update && schema::is_custom(type_name);
        if updates_custom_resource
            && let Some(new_physical_id) = failure.reported_id
            && self.intent.identifier.as_ref() != Some(new_physical_id)
        {
            let message = format!(
                "{}; its handler reported the new physical id `{new_physical_id}`, and may have left that \
                 resource in AWS; delete it yourself if it exists and nothing needs it",
                error.message()
            );
            return error.with_message(message);
        }
        error
    }

    /// Ends after a failure has been stored, and after the try to delete its leftover if it has one.
    pub(super) fn end_with_failure(&self, error: Error, reply: &Reply) -> Next<Self> {
        let could_not_delete_leftover = *reply == Reply::Discarded(false);
        if self.is_on_record || could_not_delete_leftover {
            Next::End(Ok(Carried::FailedOnRecord(error)))
        } else {
            Next::End(Ok(Carried::Failed(error)))
        }
    }
}
