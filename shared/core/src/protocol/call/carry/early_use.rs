//! Other resources may use a resource *early*, while AWS is still creating it. To find out when they can,
//! `read_early_or_pause` reads the resource between two polls, and `on_early_model` puts it on record.

use serde_json::Value;

use super::{AcceptedRequest, Carried, Carry, CarryState};
use crate::direct_calls::{self, Operation};
use crate::input::options::Wait;
use crate::protocol::call::outcome::{changes_of_success, states_of_puts};
use crate::protocol::call::recorded_attributes::attributes;
use crate::protocol::journal::{Entry, Outcome};
use crate::protocol::step::{Effect, Next};
use crate::provider::{Intent, ProviderResult, mark};
use crate::schedule::backoff;
use crate::state::Change;
use crate::timestamp::Timestamp;
use crate::{schema, stack_plan};

impl Carry {
    /// Waits for the next poll. From time to time, it first reads the unfinished resource, to see whether others can use it already.
    pub(super) fn read_early_or_pause(self, now: Timestamp, mut request: AcceptedRequest) -> Next<Self> {
        if let Some(identifier) = request.identifier.clone()
            && now >= request.next_early_read
            && self.may_be_used_early()
        {
            request.next_early_read = now + backoff(request.early_reads);
            request.early_reads += 1;
            let read = Effect::ReadModel { type_name: self.intent.type_name.clone(), identifier };
            return self.enter_state(CarryState::ReadingEarly(request), read);
        }
        self.pause_before_poll(request)
    }

    /// Whether the resource may still be put on record before its create has ended, so that dependent resources can use
    /// it. This is false once it is on record. A replacement is never used early, because it would overwrite the
    /// recorded state of the old resource, which is still needed if the create fails.
    pub(super) fn may_be_used_early(&self) -> bool {
        let Intent { operation, part, then, type_name, body, .. } = &self.intent;
        let creates_whole_resource = *operation == Operation::Create && part.is_empty();
        if self.is_on_record || !creates_whole_resource {
            return false;
        }
        let is_first_resource_of_logical_id = then.iter().all(puts_first_generation);
        if !is_first_resource_of_logical_id {
            return false;
        }
        // A Lambda function in a VPC may have to be deleted and created again if its role is new, and would then lose
        // what other resources have added to it.
        stack_plan::is_usable_early(type_name) && !direct_calls::may_have_to_be_made_again(type_name, body)
    }

    /// Handles the model of a resource that AWS is still creating, and records the resource so that dependent resources can start.
    ///
    /// The read may fail, or AWS may not find the resource yet. AWS may also return somebody else's resource with the
    /// same name, in which case the create is about to fail. In all these cases, polling continues, and tells the
    /// outcome.
    pub(super) fn on_early_model(
        self,
        request: AcceptedRequest,
        response: ProviderResult<Option<Value>>,
    ) -> Next<Self> {
        let (Ok(Some(model)), Some(identifier)) = (response, &request.identifier) else {
            return self.pause_before_poll(request);
        };
        let Some(changes) = self.changes_for_early_use(&request, &model) else {
            return self.pause_before_poll(request);
        };

        if self.wait == Wait::Usable {
            let outcome = Outcome::Done { identifier: identifier.clone() };
            return self.end(Carried::Done, outcome, changes);
        }
        let entries = changes.into_iter().map(Entry::Change).collect();
        self.enter_state(CarryState::PuttingOnRecord(request), Effect::Append(entries))
    }

    /// Returns the changes that record a resource which AWS is still creating. Returns `None` if the type has no
    /// schema, the identifier is not known yet, or the model lacks the mark of this create.
    pub(super) fn changes_for_early_use(
        &self,
        request: &AcceptedRequest,
        model: &Value,
    ) -> Option<Vec<Change>> {
        let schema = schema::lookup(&self.intent.type_name)?;
        let identifier = request.identifier.as_ref()?;
        if !stack_plan::is_marked(&schema, model, mark(&self.intent.client_token)) {
            return None;
        }

        let mut changes = changes_of_success(&self.intent, identifier, Some(&attributes(&schema, model)));
        for state in states_of_puts(&mut changes) {
            if self.wait == Wait::Usable {
                // The deploy need not wait until AWS has finished. With the request token, a scheduled job can find out
                // how the create ends.
                state.set_stabilizing(Some(&request.request_token));
            } else {
                // This call goes on polling.
                state.set_unfinished();
            }
        }
        Some(changes)
    }
}

/// Whether a change records the first resource of its logical id. The generation counts its replacements.
fn puts_first_generation(change: &Change) -> bool {
    matches!(change, Change::Put { state, .. } if state.generation() == 0)
}
