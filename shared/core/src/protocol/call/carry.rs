//! This module carries a call from its stored intent to its stored outcome.

use std::time::Duration;

use serde_json::{Map, Value};

use super::outcome::{completed, failed_update, put_states, remnant};
use super::verdict::{
    attributes, attributes_of_identifier, failed_call, model_of_identifier, stays_by_design, unknown,
};
use super::{TRIES, TimeBudget};
use crate::error::Error;
use crate::input::options::Wait;
use crate::name::PhysicalId;
use crate::protocol::journal::{Entry, Outcome, RecoveryStep, next_recovery_step};
use crate::protocol::step::{Effect, Machine, Next, Reply, all, out_of_step};
use crate::provider::{Fault, Intent, Open, Progress, ProviderKind, ProviderResult, Refused, Status, mark};
use crate::schedule::backoff;
use crate::services::Operation;
use crate::state::{Change, PendingDelete};
use crate::timestamp::{Timestamp, millis};
use crate::{schema, stack_plan};

/// How often a read from AWS is repeated if it is throttled or not answered.
const READS: u32 = 5;
/// How often a call that may have arrived is sent again if it is denied.
const DENIALS: u32 = 2;
/// The first wait for an outcome. Each wait is 1.5 times as long as the one before, up to
/// `LAST_POLL`.
const FIRST_POLL: Duration = Duration::from_millis(100);
const LAST_POLL: Duration = Duration::from_millis(250);
/// The longest wait that a hint of Cloud Control can cause.
const LONGEST_HINT: Duration = Duration::from_secs(30);
/// The margin for clocks that differ when a request is looked for by its time (requirement L9).
const CLOCK_SKEW: Duration = Duration::from_mins(1);

/// How a call with a stored intent ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Carried {
    Done,
    Unfinished,
    /// The call had no effect, and is planned again.
    NotSent,
    /// The call failed, and the journal says so.
    Failed(Error),
    /// The create failed and its resource is on record, because others may use it or it could not be deleted. The call is not
    /// repeated.
    FailedOnRecord(Error),
}

/// The machine that carries a call from its stored intent to its stored outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct Carry {
    budget: TimeBudget,
    intent: Intent,
    /// Whether the resource went on record while AWS still worked on it (requirement P30).
    is_on_record: bool,
    /// Whether the call was sent without a response. A refusal then does not prove that nothing has happened.
    may_have_arrived: bool,
    /// See [`super::Request::wait`].
    wait: Wait,
    doing: Carrying,
}

#[derive(Clone, Debug, PartialEq)]
enum Carrying {
    Send,
    Follow(Asked),
    Find,
    Inspect,
    /// The call is sent under its one client token until it is answered.
    Sending {
        tries: u32,
    },
    PausingToSend {
        tries: u32,
    },
    Noting(Asked),
    Pausing(Asked),
    Polling(Asked),
    /// Reads a resource on which AWS still works.
    ReadingEarly(Asked),
    /// Puts it on record.
    PuttingOnRecord(Asked),
    Reading {
        identifier: PhysicalId,
        tries: u32,
    },
    PausingToRead {
        identifier: PhysicalId,
        tries: u32,
    },
    Finding {
        tries: u32,
    },
    PausingToFind {
        tries: u32,
    },
    Seeing {
        tries: u32,
    },
    PausingToSee {
        tries: u32,
    },
    Failing {
        error: Error,
        left: Option<Box<PendingDelete>>,
    },
    Discarding(Error),
    /// AWS cannot delete the resource, and does not need to.
    Leaving {
        identifier: PhysicalId,
    },
    Ending(Carried),
}

/// A request that Cloud Control has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Asked {
    request_token: String,
    identifier: Option<PhysicalId>,
    wait: Duration,
    /// How many times in a row the status could not be read.
    silent: u32,
    /// How many times the resource was read before its create has ended, and when it is read next.
    early_reads: u32,
    next_early_read: Timestamp,
}

impl Asked {
    fn new(request_token: String, identifier: Option<PhysicalId>) -> Self {
        Self {
            request_token,
            identifier,
            wait: FIRST_POLL,
            silent: 0,
            early_reads: 0,
            next_early_read: Timestamp::EPOCH,
        }
    }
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
            doing: Carrying::Send,
        }
    }

    /// Sets when the call ends. See [`super::Request::wait`].
    pub fn until(self, wait: Wait) -> Self {
        Self { wait, ..self }
    }

    /// Continues a call that an earlier invocation has left open.
    pub fn resume(budget: TimeBudget, open: &Open, now: Timestamp) -> Self {
        let new = Self::send(budget, open.intent.clone());
        match next_recovery_step(open, now) {
            RecoveryStep::Poll { request_token } => {
                Self { doing: Carrying::Follow(Asked::new(request_token, open.identifier.clone())), ..new }
            }
            RecoveryStep::SendAgain => Self { may_have_arrived: true, ..new },
            RecoveryStep::FindRequest => Self { doing: Carrying::Find, ..new },
            RecoveryStep::Inspect => Self { doing: Carrying::Inspect, ..new },
        }
    }

    fn on(self, doing: Carrying, effect: Effect) -> Next<Self> {
        Next::go(Self { doing, ..self }, effect)
    }

    fn is_late(&self, now: Timestamp) -> bool {
        now >= self.budget.ends
    }

    fn own_identifier(&self) -> PhysicalId {
        self.intent.target().clone()
    }

    fn try_to_send(self, tries: u32) -> Next<Self> {
        let send = Effect::Send(Box::new(self.intent.clone()));
        self.on(Carrying::Sending { tries }, send)
    }

    fn no_response(mut self, now: Timestamp, refused: Refused, tries: u32) -> Next<Self> {
        self.may_have_arrived |= refused.unknown && !refused.throttled;
        // Only a repeat with the same token finds what an earlier try has created, so a denied repeat is tried again.
        let may_pass = refused.may_pass() || refused.code.contains("AccessDenied") && tries < DENIALS;
        if !(self.may_have_arrived && may_pass) {
            let may_have_changed = self.may_have_arrived;
            return self.fail(None, &refused.code, &refused.message, may_have_changed);
        }
        let tries = tries + 1;
        if self.is_late(now) {
            return Next::End(Ok(Carried::Unfinished));
        }
        if tries >= TRIES {
            return Next::failed(refused.error);
        }
        self.on(Carrying::PausingToSend { tries }, Effect::Pause { duration: backoff(tries), jitter: true })
    }

    /// Notes that the provider has accepted the call, or has begun its next stage.
    fn accepted(self, progress: Progress) -> Next<Self> {
        if progress.status != Status::InProgress {
            return self.finished(progress);
        }
        let accepted = Entry::Accepted {
            id: self.intent.id.clone(),
            request_token: progress.request_token.clone(),
            identifier: progress.identifier.clone(),
        };
        let asked = Asked::new(progress.request_token, progress.identifier);
        self.on(Carrying::Noting(asked), Effect::Append(vec![accepted]))
    }

    fn pause(self, asked: Asked) -> Next<Self> {
        let pause = Effect::Pause { duration: asked.wait, jitter: false };
        self.on(Carrying::Pausing(asked), pause)
    }

    /// Takes the response to [`Effect::Poll`]. If the status could not be read, only the poll is repeated,
    /// never the call (requirement P1).
    fn polled(mut self, now: Timestamp, mut asked: Asked, response: ProviderResult<Progress>) -> Next<Self> {
        match response {
            Ok(mut progress) => {
                asked.silent = 0;
                asked.identifier = progress.identifier.take().or(asked.identifier);
                progress.identifier.clone_from(&asked.identifier);
                if progress.status != Status::InProgress {
                    return self.finished(progress);
                }
                if self.intent.provider.is_some_and(ProviderKind::directs_polls) {
                    if progress.request_token != asked.request_token {
                        return self.accepted(progress);
                    }
                    let pause = progress.retry_after.filter(|at| *at >= now).map(|at| at.since(now));
                    asked.wait = pause.unwrap_or(FIRST_POLL);
                    return self.pause(asked);
                }
                // Cloud Control names the time at which a resource may be complete, and not when others can
                // use it.
                let hint = if self.may_be_used_early() { None } else { progress.retry_after };
                let hint = hint.map_or(Duration::ZERO, |at| at.since(now)).min(LONGEST_HINT);
                let longer = Duration::from_millis(millis(asked.wait).unsigned_abs() * 3 / 2);
                asked.wait = longer.min(LAST_POLL).max(hint);
                match asked.identifier.clone() {
                    Some(identifier) if now >= asked.next_early_read && self.may_be_used_early() => {
                        asked.next_early_read = now + backoff(asked.early_reads);
                        asked.early_reads += 1;
                        let read = Effect::ReadModel { type_name: self.intent.type_name.clone(), identifier };
                        self.on(Carrying::ReadingEarly(asked), read)
                    }
                    _ => self.pause(asked),
                }
            }
            Err(refused) if refused.may_pass() => {
                asked.silent += 1;
                asked.wait = backoff(asked.silent);
                let pause = Effect::Pause { duration: asked.wait, jitter: true };
                self.on(Carrying::Pausing(asked), pause)
            }
            Err(refused) if refused.code == "RequestTokenNotFoundException" => {
                // Cloud Control forgets a request after seven days. A delete is planned again, and if the
                // resource is gone by then, it counts as deleted.
                match self.intent.operation {
                    Operation::Delete => self.not_sent(),
                    Operation::Create | Operation::Update => {
                        self.intent.identifier = asked.identifier.or(self.intent.identifier);
                        self.inspect()
                    }
                }
            }
            Err(refused) => Next::failed(refused.error),
        }
    }

    /// Continues a create or an update that AWS no longer remembers. An update counts as one that has failed half way, so the next
    /// plan sends all that it may have changed. The resource of a create is read, if its identifier is known.
    fn inspect(self) -> Next<Self> {
        let is_readable =
            self.intent.part.is_empty() && !self.intent.provider.is_some_and(ProviderKind::is_opaque);
        match self.intent.operation {
            Operation::Update if is_readable => {
                self.fail(None, "NotKnown", "AWS no longer remembers the request", true)
            }
            Operation::Create if is_readable && self.intent.identifier.is_some() => self.see(0),
            _ => Next::failed(unknown(&self.intent)),
        }
    }

    /// Decides the outcome of an open call from a read of its resource. A create has succeeded only if the resource has its mark.
    fn seen(self, model: Option<&Value>) -> Next<Self> {
        let identifier = self.own_identifier();
        match (self.intent.operation, model) {
            (Operation::Delete, None) => self.done(&identifier, None),
            (Operation::Delete, Some(_)) | (_, None) => self.not_sent(),
            (_, Some(model)) => match schema::lookup(&self.intent.type_name) {
                Some(schema) if stack_plan::is_marked(&schema, model, mark(&self.intent.client_token)) => {
                    self.done(&identifier, Some(&attributes(&schema, model)))
                }
                _ => Next::failed(unknown(&self.intent)),
            },
        }
    }

    /// Whether others may use the resource before its create has ended. This is only so for the first
    /// resource of its logical id, because a resource state on record must not be lost if the create fails.
    fn may_be_used_early(&self) -> bool {
        let is_first =
            |change: &Change| matches!(change, Change::Put { state, .. } if state.generation() == 0);
        !self.is_on_record
            && self.intent.operation == Operation::Create
            && self.intent.part.is_empty()
            && self.intent.then.iter().all(is_first)
            && stack_plan::is_usable_early(&self.intent.type_name)
    }

    /// Takes the model of a resource on which AWS still works, and puts it on record for those that can use
    /// it by now. AWS may not find it yet. It may also find one that somebody else has under this name: the
    /// create is about to fail then.
    fn read_early(self, asked: Asked, response: ProviderResult<Option<Value>>) -> Next<Self> {
        let schema = schema::lookup(&self.intent.type_name);
        let (Some(schema), Ok(Some(model)), Some(identifier)) = (schema, response, &asked.identifier) else {
            return self.pause(asked);
        };
        if !stack_plan::is_marked(&schema, &model, mark(&self.intent.client_token)) {
            return self.pause(asked);
        }
        let mut changes = completed(&self.intent, identifier, Some(&attributes(&schema, &model)));
        for state in put_states(&mut changes) {
            if self.wait == Wait::Usable {
                state.set_stabilizing(Some(&asked.request_token));
            } else {
                state.set_unfinished();
            }
        }
        if self.wait == Wait::Usable {
            let outcome = Outcome::Done { identifier: identifier.clone() };
            return self.end(Carried::Done, outcome, changes);
        }
        let entries = changes.into_iter().map(Entry::Change).collect();
        self.on(Carrying::PuttingOnRecord(asked), Effect::Append(entries))
    }

    /// Takes the outcome of a request that has ended.
    fn finished(self, progress: Progress) -> Next<Self> {
        if let Status::Failed { code, message } = &progress.status {
            let is_undone = self.intent.provider.is_some_and(|provider| provider.has_undone(code));
            return self.fail(progress.identifier.as_ref(), code, message, !is_undone);
        }
        let identifier = progress.identifier.unwrap_or_else(|| self.own_identifier());
        if self.intent.operation == Operation::Delete || !self.intent.part.is_empty() {
            return self.done(&identifier, None);
        }
        self.read_attributes(identifier, progress.model)
    }

    /// Keeps what `Fn::GetAtt` may ask for later: what AWS set, and what names the resource.
    fn read_attributes(self, identifier: PhysicalId, model: Option<Value>) -> Next<Self> {
        let type_name = &self.intent.type_name;
        if self.intent.provider.is_some_and(ProviderKind::is_opaque) {
            // The response of the handler, or the stack, has all attributes.
            let returned = model.as_ref().and_then(Value::as_object).cloned().unwrap_or_else(Map::new);
            return self.done(&identifier, Some(&returned));
        }
        let Some(schema) = schema::lookup(&self.intent.type_name) else {
            return self.done(&identifier, Some(&Map::new()));
        };
        let complete = |model: &Value| schema.read_only.iter().all(|path| model.get(path.top()).is_some());
        let is_old = self.intent.operation == Operation::Update && stack_plan::has_to_be_read(type_name);
        match model {
            _ if is_old => self.read(identifier, 0),
            Some(model) if complete(&model) => self.done(&identifier, Some(&attributes(&schema, &model))),
            _ => match attributes_of_identifier(&schema, &identifier) {
                Some(attributes) => self.done(&identifier, Some(&attributes)),
                None => self.read(identifier, 0),
            },
        }
    }

    fn read(self, identifier: PhysicalId, tries: u32) -> Next<Self> {
        let read =
            Effect::ReadModel { type_name: self.intent.type_name.clone(), identifier: identifier.clone() };
        self.on(Carrying::Reading { identifier, tries }, read)
    }

    fn find(self, tries: u32) -> Next<Self> {
        let find = Effect::FindDelete {
            type_name: self.intent.type_name.clone(),
            identifier: self.own_identifier(),
            since: self.intent.at - CLOCK_SKEW,
        };
        self.on(Carrying::Finding { tries }, find)
    }

    fn see(self, tries: u32) -> Next<Self> {
        let read =
            Effect::ReadModel { type_name: self.intent.type_name.clone(), identifier: self.own_identifier() };
        self.on(Carrying::Seeing { tries }, read)
    }

    /// Takes the model of a resource after a create or an update. AWS may not find a new resource at once
    /// (requirement P19). If the resource cannot be read at all, it is put on record with what its identifier says
    /// (requirement P26).
    fn take_model(
        self,
        now: Timestamp,
        identifier: PhysicalId,
        tries: u32,
        response: ProviderResult<Option<Value>>,
    ) -> Next<Self> {
        let may_pass = match &response {
            Ok(model) => model.is_none(),
            Err(refused) => refused.may_pass(),
        };
        if let Some((tries, pause)) = self.retry_read(now, may_pass, tries) {
            return self.on(Carrying::PausingToRead { identifier, tries }, pause);
        }
        let model = response.ok().flatten();
        // The resource state keeps what it has if the resource cannot be read after an update.
        let is_kept = model.is_none() && self.intent.operation == Operation::Update;
        let schema = if is_kept { None } else { schema::lookup(&self.intent.type_name) };
        let kept = schema.map(|schema| {
            let model = model.unwrap_or_else(|| model_of_identifier(&schema, &identifier));
            attributes(&schema, &model)
        });
        self.done(&identifier, kept.as_ref())
    }

    /// Returns the number of the next try and the pause before it, or `None` if the read is not repeated.
    fn retry_read(&self, now: Timestamp, may_pass: bool, tries: u32) -> Option<(u32, Effect)> {
        if !may_pass || tries >= READS || self.is_late(now) {
            return None;
        }
        let tries = tries + 1;
        Some((tries, Effect::Pause { duration: backoff(tries), jitter: true }))
    }

    fn done(self, identifier: &PhysicalId, attributes: Option<&Map<String, Value>>) -> Next<Self> {
        let changes = completed(&self.intent, identifier, attributes);
        let outcome = Outcome::Done { identifier: identifier.to_owned() };
        self.end(Carried::Done, outcome, changes)
    }

    fn not_sent(self) -> Next<Self> {
        let outcome = Outcome::Failed { code: "NotSent".to_owned(), message: String::new() };
        // A delete may have been begun, and have failed half way.
        let changes = self.intent.otherwise.clone();
        self.end(Carried::NotSent, outcome, changes)
    }

    fn end(self, carried: Carried, outcome: Outcome, changes: Vec<Change>) -> Next<Self> {
        let entries = self.outcome(outcome, changes);
        self.on(Carrying::Ending(carried), Effect::Append(entries))
    }

    fn outcome(&self, outcome: Outcome, changes: Vec<Change>) -> Vec<Entry> {
        let mut entries = vec![Entry::Outcome { id: self.intent.id.clone(), outcome }];
        entries.extend(changes.into_iter().map(Entry::Change));
        entries
    }

    /// Ends a call that has failed or was refused. `named` is the identifier in the response.
    fn fail(
        self,
        named: Option<&PhysicalId>,
        code: &str,
        message: &str,
        may_have_changed: bool,
    ) -> Next<Self> {
        let Intent { operation, address: logical_id, type_name, .. } = &self.intent;
        if *operation == Operation::Delete {
            let identifier = self.own_identifier();
            // A resource that does not exist counts as deleted (requirement P4).
            if Fault::of_code(code) == Fault::NotFound {
                return self.done(&identifier, None);
            }
            if let Some(error) = stays_by_design(&self.intent, message) {
                let warn =
                    Effect::Warn { address: logical_id.clone(), identifier: identifier.clone(), error };
                return self.on(Carrying::Leaving { identifier }, warn);
            }
        }
        let left = if !self.is_on_record && (named.is_some() || self.may_have_arrived) {
            remnant(&self.intent, named, code)
        } else {
            None
        };
        let mut changes: Vec<Change> = left.iter().cloned().map(Change::Later).collect();
        if may_have_changed && !matches!(Fault::of_code(code), Fault::NotFound | Fault::NotUpdatable) {
            changes.extend(failed_update(&self.intent));
            changes.extend(self.intent.otherwise.iter().cloned());
        }
        let mut error = failed_call(&self.budget.key, *operation, logical_id, type_name, code, message);
        // Nothing proves that the handler has made what it names, so that is not deleted.
        if let Some(other) = named.filter(|named| self.intent.identifier.as_ref() != Some(named))
            && *operation == Operation::Update
            && schema::is_custom(type_name)
        {
            let message = format!("{}; its handler may have left `{other}`", error.message());
            error = error.with_message(message);
        }
        let entries =
            self.outcome(Outcome::Failed { code: code.to_owned(), message: message.to_owned() }, changes);
        self.on(Carrying::Failing { error, left: left.map(Box::new) }, Effect::Append(entries))
    }
}

impl Machine for Carry {
    type Output = Carried;

    fn step(self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        let doing = self.doing.clone();
        match doing {
            Carrying::Send => return self.try_to_send(0),
            Carrying::Follow(asked) => return self.pause(asked),
            Carrying::Find => return self.find(0),
            Carrying::Inspect => return self.inspect(),
            _ => {}
        }
        let reply = match all(replies) {
            // A pause may come with another effect. One of their responses is enough.
            Ok(mut replies) => replies.pop().unwrap_or(Reply::Done),
            Err(error) => return Next::failed(error),
        };
        match (doing, reply) {
            (Carrying::Sending { .. }, Reply::ProviderResult(Ok(progress))) => self.accepted(progress),
            (Carrying::Sending { tries }, Reply::ProviderResult(Err(refused))) => {
                self.no_response(now, *refused, tries)
            }
            (Carrying::PausingToSend { tries }, Reply::Done) => self.try_to_send(tries),
            (Carrying::Noting(asked), Reply::Done) => self.pause(asked),
            (Carrying::Pausing(_), Reply::Done) if self.is_late(now) => Next::End(Ok(Carried::Unfinished)),
            (Carrying::Pausing(asked), Reply::Done) => {
                let poll = Effect::Poll { request_token: asked.request_token.clone() };
                self.on(Carrying::Polling(asked), poll)
            }
            (Carrying::Polling(asked), Reply::ProviderResult(response)) => self.polled(now, asked, response),
            (Carrying::ReadingEarly(asked), Reply::Model(response)) => self.read_early(asked, response),
            (Carrying::PuttingOnRecord(asked), Reply::Done) => {
                Self { is_on_record: true, ..self }.pause(asked)
            }
            (Carrying::Reading { identifier, tries }, Reply::Model(response)) => {
                self.take_model(now, identifier, tries, response)
            }
            (Carrying::PausingToRead { identifier, tries }, Reply::Done) => self.read(identifier, tries),
            (Carrying::Finding { .. }, Reply::Found(Ok(Some(progress))))
                if progress.status == Status::InProgress =>
            {
                self.accepted(progress)
            }
            // A delete that has ended may be that of an earlier resource with the same name. Only the
            // resource itself can tell.
            (Carrying::Finding { .. }, Reply::Found(Ok(_))) => self.see(0),
            (Carrying::Finding { tries }, Reply::Found(Err(refused))) => {
                match self.retry_read(now, refused.may_pass(), tries) {
                    Some((tries, pause)) => self.on(Carrying::PausingToFind { tries }, pause),
                    None => Next::failed(refused.error),
                }
            }
            (Carrying::PausingToFind { tries }, Reply::Done) => self.find(tries),
            (Carrying::Seeing { .. }, Reply::Model(Ok(model))) => self.seen(model.as_ref()),
            (Carrying::Seeing { tries }, Reply::Model(Err(refused))) => {
                match self.retry_read(now, refused.may_pass(), tries) {
                    Some((tries, pause)) => self.on(Carrying::PausingToSee { tries }, pause),
                    None if refused.may_pass() => Next::failed(refused.error),
                    None if self.intent.operation == Operation::Delete => self.not_sent(),
                    None => Next::failed(unknown(&self.intent)),
                }
            }
            (Carrying::PausingToSee { tries }, Reply::Done) => self.see(tries),
            (Carrying::Failing { error, left: Some(left) }, Reply::Done) => {
                self.on(Carrying::Discarding(error), Effect::Discard(*left))
            }
            (Carrying::Failing { error, .. } | Carrying::Discarding(error), reply) => {
                let is_on_record = self.is_on_record || reply == Reply::Is(false);
                let carried = if is_on_record { Carried::FailedOnRecord } else { Carried::Failed };
                Next::End(Ok(carried(error)))
            }
            (Carrying::Leaving { identifier }, Reply::Done) => self.done(&identifier, None),
            (Carrying::Ending(carried), Reply::Done) => Next::End(Ok(carried)),
            _ => Next::failed(out_of_step()),
        }
    }
}
