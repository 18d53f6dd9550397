//! Finds out the outcome of an open call whose request cannot be polled, from a search for the request or a read of the resource.
//!
//! A resumed try begins with what the journal knows:
//!
//! ```text
//! the request token is stored      poll it                           pause_before_poll
//! the call can safely be repeated  send it again                     try_to_send
//! a delete has no request token    search for its request            find_delete
//! the client token has expired     see what the resource can tell    recover_forgotten_request
//! ```

use std::time::Duration;

use serde_json::Value;

use super::{Carry, CarryState, Failure, pause_before_try};
use crate::direct_calls::Operation;
use crate::protocol::call::errors::unknown_outcome_error;
use crate::protocol::call::recorded_attributes::attributes;
use crate::protocol::step::{Effect, Next};
use crate::provider::{ProviderKind, Refused, mark};
use crate::timestamp::Timestamp;
use crate::{schema, stack_plan};

/// The margin for clocks that differ when a request is looked for by its time (requirement L9).
const CLOCK_SKEW: Duration = Duration::from_mins(1);

impl Carry {
    /// Continues a create or an update that AWS no longer remembers. An update is treated as having failed halfway, so the next
    /// plan resends everything that it may have changed. For a create, the resource is read if its identifier is known.
    pub(super) fn recover_forgotten_request(self) -> Next<Self> {
        // cdkd cannot check a part, or a resource that CloudFormation or a handler manages.
        let is_readable =
            self.intent.part.is_empty() && !self.intent.provider.is_some_and(ProviderKind::is_opaque);
        match self.intent.operation {
            Operation::Update if is_readable => {
                let message = "an earlier deploy started this update, and AWS no longer reports how it ended. The \
                 resource may be partly updated. The app needs no change: deploy again, which repeats \
                 the update";
                self.fail(Failure { code: "NotKnown", message, reported_id: None, may_have_changed: true })
            }
            Operation::Create if is_readable && self.intent.identifier.is_some() => self.check_existence(0),
            _ => Next::failed(unknown_outcome_error(&self.intent)),
        }
    }

    /// Decides the outcome of an open create or delete from a read of its resource. `model` is `None` if the resource
    /// does not exist. A create has succeeded only if the resource has its mark. A resource without the mark may belong
    /// to somebody else, so the outcome is unknown then.
    pub(super) fn decide_from_model(self, model: Option<&Value>) -> Next<Self> {
        let identifier = self.target_identifier();
        match (self.intent.operation, model) {
            (Operation::Delete, None) => self.succeed_without_attributes(&identifier),
            // A delete has left its resource, or a create has made none.
            (Operation::Delete, Some(_)) | (_, None) => self.end_as_not_sent(),
            (_, Some(model)) => match schema::lookup(&self.intent.type_name) {
                Some(schema) if stack_plan::is_marked(&schema, model, mark(&self.intent.client_token)) => {
                    self.succeed(&identifier, Some(&attributes(&schema, model)))
                }
                _ => Next::failed(unknown_outcome_error(&self.intent)),
            },
        }
    }

    /// Searches for the delete request that an earlier invocation may have sent.
    pub(super) fn find_delete(self, tries: u32) -> Next<Self> {
        let find = Effect::FindDelete {
            type_name: self.intent.type_name.clone(),
            identifier: self.target_identifier(),
            since: self.intent.at - CLOCK_SKEW,
        };
        self.enter_state(CarryState::FindingDelete { tries }, find)
    }

    /// Repeats the search for the delete request if that may help, and fails otherwise.
    pub(super) fn on_find_refused(self, now: Timestamp, refused: Refused, tries: u32) -> Next<Self> {
        if refused.is_retryable() && self.may_repeat_read(now, tries) {
            let tries = tries + 1;
            return self.enter_state(CarryState::PausingToFind { tries }, pause_before_try(tries));
        }
        Next::failed(refused.error)
    }

    /// Reads the resource of an open call, to learn the outcome of that call.
    pub(super) fn check_existence(self, tries: u32) -> Next<Self> {
        let read = Effect::ReadModel {
            type_name: self.intent.type_name.clone(),
            identifier: self.target_identifier(),
        };
        self.enter_state(CarryState::CheckingExistence { tries }, read)
    }

    /// Handles a failed read of the resource of an open call. If the resource cannot be read at all, a delete is
    /// planned again, because a second delete does no harm. A second create could make a second resource, so the
    /// outcome of a create is reported as unknown.
    pub(super) fn on_check_refused(self, now: Timestamp, refused: Refused, tries: u32) -> Next<Self> {
        if refused.is_retryable() {
            if self.may_repeat_read(now, tries) {
                let tries = tries + 1;
                return self.enter_state(CarryState::PausingToCheck { tries }, pause_before_try(tries));
            }
            return Next::failed(refused.error);
        }

        if self.intent.operation == Operation::Delete {
            return self.end_as_not_sent();
        }
        Next::failed(unknown_outcome_error(&self.intent))
    }
}
