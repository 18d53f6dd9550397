//! Carries out one try of a create, update or delete whose *intent* is already in the journal. It sends the call, polls its status,
//! reads the attributes of the resource, and writes the *outcome* to the journal. It can also resume the try of a dead invocation.
//!
//! [`Carry`] is a [`Machine`]: each method takes one reply, and returns the next state with the request to make (an [`Effect`]).
//! A *model* is the JSON of a resource's properties that AWS returns. The *mark* of a create is a tag that is derived from its
//! client token, and proves that this create has made the resource.
//!
//! A successful try goes through `try_to_send`, `on_accepted`, then `pause_before_poll` and `on_poll_response` in turns, then
//! `on_request_ended`, `collect_attributes` and `succeed`. A failed one ends in `fail`. The argument `tries` counts the
//! earlier tries of the same request, so it begins with 0.
//!
//! A resumed try begins with what the journal knows:
//!
//! ```text
//! the request token is stored      poll it                           pause_before_poll
//! the call can safely be repeated  send it again                     try_to_send
//! a delete has no request token    search for its request            find_delete
//! the client token has expired     see what the resource can tell    recover_forgotten_request
//! ```
//!
//! `intent.then` has the changes of the record for a success, and `intent.otherwise` the changes for a failure that may
//! have changed something. `intent.part` is empty unless the call is for one part of a resource, such as one inline
//! policy of an `AWS::IAM::Policy`.
//!
//! Other resources may use a resource *early*, while AWS is still creating it. To find out when they can,
//! `read_early_or_pause` reads the resource between two polls, and `on_early_model` puts it on record.

use std::time::Duration;

use serde_json::{Map, Value};

use super::outcome::{
    change_of_unanswered_create, changes_of_failed_update, changes_of_success, states_of_puts,
    tainted_resource,
};
use super::verdict::{
    attributes, attributes_of_identifier, failed_call, model_of_identifier, tolerated_refusal_warning,
    unknown_outcome_error,
};
use super::{MAX_TRIES, TimeBudget};
use crate::direct_calls::{self, Operation};
use crate::error::Error;
use crate::input::options::Wait;
use crate::name::PhysicalId;
use crate::protocol::journal::{Entry, Outcome, RecoveryStep, next_recovery_step};
use crate::protocol::step::{Effect, Machine, Next, Reply, all, out_of_step};
use crate::provider::custom::RESPONSE_EXPIRED;
use crate::provider::{Fault, Intent, Open, Progress, ProviderKind, ProviderResult, Refused, Status, mark};
use crate::schedule::backoff;
use crate::state::{Change, PendingDelete};
use crate::timestamp::{Timestamp, millis};
use crate::{schema, stack_plan};

/// How often a read from AWS is repeated if it is throttled or not answered.
const MAX_READ_RETRIES: u32 = 5;
/// How often a call that may have arrived is sent again if it is denied.
const MAX_RETRIES_IF_DENIED: u32 = 2;
/// The first wait for an outcome. Each wait is 1.5 times as long as the one before, up to
/// `LONGEST_POLL_PAUSE`.
const FIRST_POLL_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_POLL_PAUSE: Duration = Duration::from_millis(250);
/// The longest wait that Cloud Control's `RetryAfter` can cause.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(30);
/// The margin for clocks that differ when a request is looked for by its time (requirement L9).
const CLOCK_SKEW: Duration = Duration::from_mins(1);

/// How a call with a stored intent ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Carried {
    Done,
    /// The invocation has run out of time. The next one resumes the call.
    Unfinished,
    /// A recovered call has not arrived, or cdkd cannot tell that it has finished its work. For example, the resource
    /// of a recovered delete still exists. The step of the call is planned again.
    NotSent,
    /// The call failed, and the journal says so.
    Failed(Error),
    /// The create failed, but its resource stays in the record. Either the resource was used early, so other resources
    /// may depend on it, or its delete has failed too. The call is not retried.
    FailedOnRecord(Error),
}

/// The machine that carries a call from its stored intent to its stored outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct Carry {
    budget: TimeBudget,
    intent: Intent,
    /// Whether this try has put the resource on record while AWS was still creating it, so that dependent resources
    /// could start early (requirement P30).
    is_on_record: bool,
    /// Whether the call may have been sent before without getting a response, as after a timeout. If AWS then refuses a
    /// repeat, the first request may still have changed something.
    may_have_arrived: bool,
    /// Whether a create ends as soon as other resources can use its resource (`Usable`), or only when AWS has finished it (`Settled`).
    wait: Wait,
    state: CarryState,
}

/// What a [`Carry`] waits for. The first four are where it begins, and wait for nothing.
#[derive(Clone, Debug, PartialEq)]
enum CarryState {
    Send,
    /// An earlier invocation has stored the request token, so the status can be polled.
    ResumePolling(AcceptedRequest),
    /// An earlier invocation may have sent a delete, whose request token is not known.
    FindDelete,
    /// AWS no longer remembers the request, so only the resource can tell its outcome.
    Inspect,
    /// The call is sent under its one client token until it is answered.
    Sending {
        tries: u32,
    },
    PausingToSend {
        tries: u32,
    },
    StoringToken(AcceptedRequest),
    PausingToPoll(AcceptedRequest),
    Polling(AcceptedRequest),
    /// Reads a resource on which AWS still works.
    ReadingEarly(AcceptedRequest),
    /// Records that resource, so that dependent resources can start early.
    PuttingOnRecord(AcceptedRequest),
    /// Reads the attributes of a resource after its create or update.
    Reading {
        identifier: PhysicalId,
        tries: u32,
    },
    PausingToRead {
        identifier: PhysicalId,
        tries: u32,
    },
    FindingDelete {
        tries: u32,
    },
    PausingToFind {
        tries: u32,
    },
    CheckingExistence {
        tries: u32,
    },
    PausingToCheck {
        tries: u32,
    },
    /// Stores a failure. `leftover` is a resource that a failed create may have left, which is deleted next.
    StoringFailure {
        error: Error,
        leftover: Option<Box<PendingDelete>>,
    },
    /// Deletes the `leftover`, and then fails with the error of the create.
    Discarding(Error),
    /// Warns that AWS has refused a delete for an expected reason. The resource then counts as deleted.
    WarningOfRefusedDelete {
        identifier: PhysicalId,
    },
    /// Stores the outcome.
    StoringOutcome(Carried),
}

/// A request that the provider has accepted, and whose status is polled.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AcceptedRequest {
    request_token: String,
    identifier: Option<PhysicalId>,
    /// The pause before the next poll.
    poll_pause: Duration,
    /// How many times in a row the status could not be read.
    failed_polls: u32,
    /// How many times the resource was read before its create has ended, and when it is read next.
    early_reads: u32,
    next_early_read: Timestamp,
}

impl AcceptedRequest {
    fn new(request_token: String, identifier: Option<PhysicalId>) -> Self {
        Self {
            request_token,
            identifier,
            poll_pause: FIRST_POLL_PAUSE,
            failed_polls: 0,
            early_reads: 0,
            next_early_read: Timestamp::EPOCH,
        }
    }
}

/// A call that has failed or was refused.
#[derive(Clone, Copy)]
struct Failure<'a> {
    code: &'a str,
    message: &'a str,
    /// The identifier in the response, if it has one.
    reported_id: Option<&'a PhysicalId>,
    /// Whether the call may have changed the resource although it has failed.
    may_have_changed: bool,
}

impl Carry {
    /// Sends the call for the first time.
    pub fn send(budget: TimeBudget, intent: Intent) -> Self {
        Self {
            budget,
            intent,
            is_on_record: false,
            may_have_arrived: false,
            wait: Wait::Settled,
            state: CarryState::Send,
        }
    }

    /// Sets when the call ends. See [`super::Request::wait`].
    pub fn with_wait(self, wait: Wait) -> Self {
        Self { wait, ..self }
    }

    /// Continues a call that an earlier invocation has left open.
    pub fn resume(budget: TimeBudget, open: &Open, now: Timestamp) -> Self {
        let first_try = Self::send(budget, open.intent.clone());
        match next_recovery_step(open, now) {
            RecoveryStep::Poll { request_token } => Self {
                state: CarryState::ResumePolling(AcceptedRequest::new(
                    request_token,
                    open.identifier.clone(),
                )),
                ..first_try
            },
            RecoveryStep::SendAgain => Self { may_have_arrived: true, ..first_try },
            RecoveryStep::FindRequest => Self { state: CarryState::FindDelete, ..first_try },
            RecoveryStep::Inspect => Self { state: CarryState::Inspect, ..first_try },
        }
    }
}

impl Machine for Carry {
    type Output = Carried;

    fn step(self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        let state = self.state.clone();
        // The states in which the machine begins have no reply to handle.
        match state {
            CarryState::Send => return self.try_to_send(0),
            CarryState::ResumePolling(request) => return self.pause_before_poll(request),
            CarryState::FindDelete => return self.find_delete(0),
            CarryState::Inspect => return self.recover_forgotten_request(),
            _ => {}
        }

        let reply = match all(replies) {
            // Each state has requested one effect, so the last reply is its reply.
            Ok(mut replies) => replies.pop().unwrap_or(Reply::Done),
            Err(error) => return Next::failed(error),
        };

        match (state, reply) {
            (CarryState::Sending { .. }, Reply::ProviderResult(Ok(progress))) => self.on_accepted(progress),
            (CarryState::Sending { tries }, Reply::ProviderResult(Err(refused))) => {
                self.send_again_or_fail(now, *refused, tries)
            }
            (CarryState::PausingToSend { tries }, Reply::Done) => self.try_to_send(tries),
            (CarryState::StoringToken(request), Reply::Done) => self.pause_before_poll(request),
            (CarryState::PausingToPoll(_), Reply::Done) if self.is_out_of_time(now) => {
                Next::End(Ok(Carried::Unfinished))
            }
            (CarryState::PausingToPoll(request), Reply::Done) => {
                let poll = Effect::Poll { request_token: request.request_token.clone() };
                self.enter_state(CarryState::Polling(request), poll)
            }
            (CarryState::Polling(request), Reply::ProviderResult(response)) => {
                self.on_poll_response(now, request, response)
            }
            (CarryState::ReadingEarly(request), Reply::Model(response)) => {
                self.on_early_model(request, response)
            }
            (CarryState::PuttingOnRecord(request), Reply::Done) => {
                Self { is_on_record: true, ..self }.pause_before_poll(request)
            }
            (CarryState::Reading { identifier, tries }, Reply::Model(response)) => {
                self.on_model(now, identifier, tries, response)
            }
            (CarryState::PausingToRead { identifier, tries }, Reply::Done) => {
                self.read_model(identifier, tries)
            }
            (CarryState::FindingDelete { .. }, Reply::FoundDelete(Ok(Some(progress))))
                if progress.status == Status::InProgress =>
            {
                self.on_accepted(progress)
            }
            // No delete is in progress. If the search has found a finished delete, that proves nothing: it may have
            // deleted an earlier resource with the same name. So the resource itself is read.
            (CarryState::FindingDelete { .. }, Reply::FoundDelete(Ok(_))) => self.check_existence(0),
            (CarryState::FindingDelete { tries }, Reply::FoundDelete(Err(refused))) => {
                self.on_find_refused(now, *refused, tries)
            }
            (CarryState::PausingToFind { tries }, Reply::Done) => self.find_delete(tries),
            (CarryState::CheckingExistence { .. }, Reply::Model(Ok(model))) => {
                self.decide_from_model(model.as_ref())
            }
            (CarryState::CheckingExistence { tries }, Reply::Model(Err(refused))) => {
                self.on_check_refused(now, *refused, tries)
            }
            (CarryState::PausingToCheck { tries }, Reply::Done) => self.check_existence(tries),
            (CarryState::StoringFailure { error, leftover: Some(leftover) }, Reply::Done) => {
                self.enter_state(CarryState::Discarding(error), Effect::Discard(*leftover))
            }
            (CarryState::StoringFailure { error, .. } | CarryState::Discarding(error), reply) => {
                self.end_with_failure(error, &reply)
            }
            (CarryState::WarningOfRefusedDelete { identifier }, Reply::Done) => {
                self.succeed_without_attributes(&identifier)
            }
            (CarryState::StoringOutcome(carried), Reply::Done) => Next::End(Ok(carried)),
            _ => Next::failed(out_of_step()),
        }
    }
}

impl Carry {
    /// Enters a state, and requests the effect whose reply that state handles.
    fn enter_state(self, state: CarryState, effect: Effect) -> Next<Self> {
        Next::go(Self { state, ..self }, effect)
    }

    fn is_out_of_time(&self, now: Timestamp) -> bool {
        now >= self.budget.ends
    }

    fn target_identifier(&self) -> PhysicalId {
        self.intent.target().clone()
    }

    fn try_to_send(self, tries: u32) -> Next<Self> {
        let send = Effect::Send(Box::new(self.intent.clone()));
        self.enter_state(CarryState::Sending { tries }, send)
    }

    /// Handles an error response to the call, or the lack of a response.
    ///
    /// If the call may have arrived, and the error may pass, it is sent again with the same client token. Otherwise
    /// this try fails, even if it was only throttled, and `Call` decides about a retry with a new token.
    fn send_again_or_fail(mut self, now: Timestamp, refused: Refused, tries: u32) -> Next<Self> {
        // `unknown` means that the error does not say whether AWS has carried the call out. A throttled call was
        // certainly not carried out.
        self.may_have_arrived |= refused.unknown && !refused.throttled;

        // For example, a create has timed out, and its repeat is denied. The first request may have created the
        // resource, and only a repeat with the same client token can find that out. So a denial is tried again too, a
        // few times.
        let is_denial_to_retry = refused.code.contains("AccessDenied") && tries < MAX_RETRIES_IF_DENIED;
        let is_worth_retrying = refused.is_retryable() || is_denial_to_retry;
        let sends_again = self.may_have_arrived && is_worth_retrying;
        if !sends_again {
            let failure = Failure {
                code: &refused.code,
                message: &refused.message,
                reported_id: None,
                may_have_changed: self.may_have_arrived,
            };
            return self.fail(failure);
        }

        let tries = tries + 1;
        if self.is_out_of_time(now) {
            return Next::End(Ok(Carried::Unfinished));
        }
        // No outcome is stored, so the call stays open in the journal, and is recovered later.
        if tries >= MAX_TRIES {
            return Next::failed(refused.error);
        }

        self.enter_state(CarryState::PausingToSend { tries }, pause_before_try(tries))
    }

    /// Stores the request token in the journal, after the provider has accepted the call or begun its next stage. A
    /// request that has ended already needs no token.
    fn on_accepted(self, progress: Progress) -> Next<Self> {
        if progress.status != Status::InProgress {
            return self.on_request_ended(progress);
        }

        let accepted = Entry::Accepted {
            id: self.intent.id.clone(),
            request_token: progress.request_token.clone(),
            identifier: progress.identifier.clone(),
        };
        let mut entries = vec![accepted];
        let request = AcceptedRequest::new(progress.request_token, progress.identifier);

        // The response of a create through the service's own API may describe the resource already, which saves the
        // early read. Cloud Control may only echo the request. Unlike in `on_early_model`, the call goes on polling
        // whatever `wait` says.
        if self.intent.provider.is_some_and(ProviderKind::first_model_is_real)
            && self.may_be_used_early()
            && let Some(model) = &progress.model
            && let Some(changes) = self.changes_for_early_use(&request, model)
        {
            entries.extend(changes.into_iter().map(Entry::Change));
            return self.enter_state(CarryState::PuttingOnRecord(request), Effect::Append(entries));
        }
        self.enter_state(CarryState::StoringToken(request), Effect::Append(entries))
    }

    /// Waits until the next poll.
    fn pause_before_poll(self, request: AcceptedRequest) -> Next<Self> {
        let pause = Effect::Pause { duration: request.poll_pause, jitter: false };
        self.enter_state(CarryState::PausingToPoll(request), pause)
    }

    /// Handles the response to [`Effect::Poll`]. If the status could not be read, only the poll is repeated,
    /// never the call (requirement P1).
    fn on_poll_response(
        mut self,
        now: Timestamp,
        mut request: AcceptedRequest,
        response: ProviderResult<Progress>,
    ) -> Next<Self> {
        let refused = match response {
            Ok(progress) => return self.on_status(now, request, progress),
            Err(refused) => refused,
        };

        // Unlike a read of the resource, a poll is repeated until the invocation runs out of time.
        if refused.is_retryable() {
            request.failed_polls += 1;
            request.poll_pause = backoff(request.failed_polls);
            let pause = Effect::Pause { duration: request.poll_pause, jitter: true };
            return self.enter_state(CarryState::PausingToPoll(request), pause);
        }
        if refused.code != "RequestTokenNotFoundException" {
            return Next::failed(refused.error);
        }

        // The request token is unknown, because Cloud Control forgets a request after seven days. A delete is planned
        // again, and if the resource is gone by then, it counts as deleted.
        if self.intent.operation == Operation::Delete {
            return self.end_as_not_sent();
        }
        self.intent.identifier = request.identifier.or(self.intent.identifier);
        self.recover_forgotten_request()
    }

    /// Handles the status of a request, and decides when to poll again.
    fn on_status(self, now: Timestamp, mut request: AcceptedRequest, mut progress: Progress) -> Next<Self> {
        // A status need not repeat the identifier that an earlier one had.
        request.failed_polls = 0;
        request.identifier = progress.identifier.take().or(request.identifier);
        progress.identifier.clone_from(&request.identifier);

        // The response of a custom resource has expired. Its handler may have done the work, so the handler is asked again.
        if matches!(&progress.status, Status::Failed { code, .. } if code == RESPONSE_EXPIRED) {
            return Self { may_have_arrived: true, ..self }.try_to_send(0);
        }
        if progress.status != Status::InProgress {
            return self.on_request_ended(progress);
        }

        // A direct call or a temporary stack says exactly when to poll again, and begins each stage of its work with a new token.
        if self.intent.provider.is_some_and(ProviderKind::directs_polls) {
            if progress.request_token != request.request_token {
                return self.on_accepted(progress);
            }
            request.poll_pause = directed_poll_pause(now, progress.retry_after);
        } else {
            // Cloud Control's `RetryAfter` estimates when the resource is complete. A resource that can be used early
            // may be usable before then, so its polls ignore the estimate.
            let estimated_completion = if self.may_be_used_early() { None } else { progress.retry_after };
            request.poll_pause = longer_poll_pause(now, request.poll_pause, estimated_completion);
        }

        self.read_early_or_pause(now, request)
    }

    /// Waits for the next poll. From time to time, it first reads the unfinished resource, to see whether others can use it already.
    fn read_early_or_pause(self, now: Timestamp, mut request: AcceptedRequest) -> Next<Self> {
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

    /// Continues a create or an update that AWS no longer remembers. An update is treated as having failed halfway, so the next
    /// plan resends everything that it may have changed. For a create, the resource is read if its identifier is known.
    fn recover_forgotten_request(self) -> Next<Self> {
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
    fn decide_from_model(self, model: Option<&Value>) -> Next<Self> {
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

    /// Whether the resource may still be put on record before its create has ended, so that dependent resources can use
    /// it. This is false once it is on record. A replacement is never used early, because it would overwrite the
    /// recorded state of the old resource, which is still needed if the create fails.
    fn may_be_used_early(&self) -> bool {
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
    fn on_early_model(self, request: AcceptedRequest, response: ProviderResult<Option<Value>>) -> Next<Self> {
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
    fn changes_for_early_use(&self, request: &AcceptedRequest, model: &Value) -> Option<Vec<Change>> {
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

    /// Handles a request that has ended.
    fn on_request_ended(self, progress: Progress) -> Next<Self> {
        if let Status::Failed { code, message } = &progress.status {
            let is_rolled_back = self
                .intent
                .provider
                .is_some_and(|provider| provider.has_rolled_back(self.intent.operation, code));
            let reported_id = progress.identifier.as_ref();
            return self.fail(Failure { code, message, reported_id, may_have_changed: !is_rolled_back });
        }

        let identifier = progress.identifier.unwrap_or_else(|| self.target_identifier());
        if self.intent.operation == Operation::Delete || !self.intent.part.is_empty() {
            return self.succeed_without_attributes(&identifier);
        }
        self.collect_attributes(identifier, progress.model)
    }

    /// Collects the attributes that `Fn::GetAtt` may ask for later, and reads the resource if the response lacks some.
    fn collect_attributes(self, identifier: PhysicalId, model: Option<Value>) -> Next<Self> {
        let type_name = &self.intent.type_name;
        if self.intent.provider.is_some_and(ProviderKind::is_opaque) {
            // The handler of a custom resource, or the CloudFormation stack of this one resource, returns all
            // attributes.
            let returned = model.as_ref().and_then(Value::as_object).cloned().unwrap_or_else(Map::new);
            return self.succeed(&identifier, Some(&returned));
        }

        let Some(schema) = schema::lookup(&self.intent.type_name) else {
            return self.succeed(&identifier, Some(&Map::new()));
        };

        // The response to an update may still have old attributes, such as the earlier `LatestVersionNumber` of a
        // launch template.
        if self.intent.operation == Operation::Update && stack_plan::needs_read_after_update(type_name) {
            return self.read_model(identifier, 0);
        }

        // The read is skipped if the response has all attributes, or if they all follow from the identifier.
        if let Some(model) = model
            && schema.read_only.iter().all(|path| model.get(path.top()).is_some())
        {
            return self.succeed(&identifier, Some(&attributes(&schema, &model)));
        }
        match attributes_of_identifier(&schema, &identifier) {
            Some(attributes) => self.succeed(&identifier, Some(&attributes)),
            None => self.read_model(identifier, 0),
        }
    }

    fn read_model(self, identifier: PhysicalId, tries: u32) -> Next<Self> {
        let read =
            Effect::ReadModel { type_name: self.intent.type_name.clone(), identifier: identifier.clone() };
        self.enter_state(CarryState::Reading { identifier, tries }, read)
    }

    /// Searches for the delete request that an earlier invocation may have sent.
    fn find_delete(self, tries: u32) -> Next<Self> {
        let find = Effect::FindDelete {
            type_name: self.intent.type_name.clone(),
            identifier: self.target_identifier(),
            since: self.intent.at - CLOCK_SKEW,
        };
        self.enter_state(CarryState::FindingDelete { tries }, find)
    }

    /// Repeats the search for the delete request if that may help, and fails otherwise.
    fn on_find_refused(self, now: Timestamp, refused: Refused, tries: u32) -> Next<Self> {
        if refused.is_retryable() && self.may_repeat_read(now, tries) {
            let tries = tries + 1;
            return self.enter_state(CarryState::PausingToFind { tries }, pause_before_try(tries));
        }
        Next::failed(refused.error)
    }

    /// Reads the resource of an open call, to learn the outcome of that call.
    fn check_existence(self, tries: u32) -> Next<Self> {
        let read = Effect::ReadModel {
            type_name: self.intent.type_name.clone(),
            identifier: self.target_identifier(),
        };
        self.enter_state(CarryState::CheckingExistence { tries }, read)
    }

    /// Handles a failed read of the resource of an open call. If the resource cannot be read at all, a delete is
    /// planned again, because a second delete does no harm. A second create could make a second resource, so the
    /// outcome of a create is reported as unknown.
    fn on_check_refused(self, now: Timestamp, refused: Refused, tries: u32) -> Next<Self> {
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

    /// Handles the model of a resource after a create or an update. AWS may not find a new resource at once
    /// (requirement P19). If the resource cannot be read at all, it is recorded with the attributes in its identifier
    /// (requirement P26).
    fn on_model(
        self,
        now: Timestamp,
        identifier: PhysicalId,
        tries: u32,
        response: ProviderResult<Option<Value>>,
    ) -> Next<Self> {
        let may_next_read_succeed = match &response {
            Ok(model) => model.is_none(),
            Err(refused) => refused.is_retryable(),
        };

        if may_next_read_succeed && self.may_repeat_read(now, tries) {
            let tries = tries + 1;
            return self
                .enter_state(CarryState::PausingToRead { identifier, tries }, pause_before_try(tries));
        }

        let model = response.ok().flatten();
        // The resource state keeps what it has if the resource cannot be read after an update.
        if model.is_none() && self.intent.operation == Operation::Update {
            return self.succeed_without_attributes(&identifier);
        }
        let Some(schema) = schema::lookup(&self.intent.type_name) else {
            return self.succeed_without_attributes(&identifier);
        };

        let model = model.unwrap_or_else(|| model_of_identifier(&schema, &identifier));
        self.succeed(&identifier, Some(&attributes(&schema, &model)))
    }

    fn may_repeat_read(&self, now: Timestamp, tries: u32) -> bool {
        tries < MAX_READ_RETRIES && !self.is_out_of_time(now)
    }

    /// Ends a call that has succeeded. Without `attributes`, the resource state keeps the ones that it has.
    fn succeed(self, identifier: &PhysicalId, attributes: Option<&Map<String, Value>>) -> Next<Self> {
        let changes = changes_of_success(&self.intent, identifier, attributes);
        let outcome = Outcome::Done { identifier: identifier.to_owned() };
        self.end(Carried::Done, outcome, changes)
    }

    fn succeed_without_attributes(self, identifier: &PhysicalId) -> Next<Self> {
        self.succeed(identifier, None)
    }

    /// Ends a recovered call that has had no effect, or perhaps not all of it, so that its step is planned again.
    fn end_as_not_sent(self) -> Next<Self> {
        let outcome = Outcome::Failed { code: "NotSent".to_owned(), message: String::new() };
        // A delete may have begun and failed halfway. So the record gets the changes for a failure.
        let changes = self.intent.otherwise.clone();
        self.end(Carried::NotSent, outcome, changes)
    }

    /// Stores the outcome and the changes of the record. The machine then returns `carried`.
    fn end(self, carried: Carried, outcome: Outcome, changes: Vec<Change>) -> Next<Self> {
        let entries = self.outcome_entries(outcome, changes);
        self.enter_state(CarryState::StoringOutcome(carried), Effect::Append(entries))
    }

    /// Returns the journal entries for an outcome and its changes of the record.
    fn outcome_entries(&self, outcome: Outcome, changes: Vec<Change>) -> Vec<Entry> {
        let mut entries = vec![Entry::Outcome { id: self.intent.id.clone(), outcome }];
        entries.extend(changes.into_iter().map(Entry::Change));
        entries
    }

    /// Ends a call that has failed or was refused. A delete may still count as a success.
    fn fail(self, failure: Failure<'_>) -> Next<Self> {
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
    fn end_with_failure(&self, error: Error, reply: &Reply) -> Next<Self> {
        let could_not_delete_leftover = *reply == Reply::Discarded(false);
        if self.is_on_record || could_not_delete_leftover {
            Next::End(Ok(Carried::FailedOnRecord(error)))
        } else {
            Next::End(Ok(Carried::Failed(error)))
        }
    }
}

fn pause_before_try(tries: u32) -> Effect {
    Effect::Pause { duration: backoff(tries), jitter: true }
}

/// Returns the pause until the time at which the provider wants the next poll.
fn directed_poll_pause(now: Timestamp, next_poll: Option<Timestamp>) -> Duration {
    match next_poll {
        Some(next_poll) if next_poll >= now => next_poll.since(now),
        _ => FIRST_POLL_PAUSE,
    }
}

/// Returns the pause that follows `last_pause`. It grows with each poll, or lasts until the completion that AWS has estimated.
fn longer_poll_pause(
    now: Timestamp,
    last_pause: Duration,
    estimated_completion: Option<Timestamp>,
) -> Duration {
    let grown_pause =
        Duration::from_millis(millis(last_pause).unsigned_abs() * 3 / 2).min(LONGEST_POLL_PAUSE);
    let Some(completion) = estimated_completion else { return grown_pause };
    let until_completion = completion.since(now).min(LONGEST_RETRY_AFTER);
    grown_pause.max(until_completion)
}

/// Whether a change records the first resource of its logical id. The generation counts its replacements.
fn puts_first_generation(change: &Change) -> bool {
    matches!(change, Change::Put { state, .. } if state.generation() == 0)
}
