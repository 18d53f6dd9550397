//! Makes one create, update or delete call to AWS, with retries, in a way that survives the death of the function.
//!
//! [`Call`] writes the *intent* of each try to the stack's journal before it sends the request, then the request token, and last the
//! *outcome* with the changes for the state record. A try that got no response is repeated with the same client token. A try that
//! failed is retried with a new token (requirements P1, P3, P7). [`Recover`] continues a call that a dead invocation left open.
//!
//! Both are [`Machine`]s: they return the next request to make, and their caller, `lifecycle/calls/effects.rs`, passes back the
//! replies. Both leave a single try to `Carry`. Start at [`Call`], which decides whether another try follows.
//!
//! - `carry` carries out one try.
//! - `recover` has [`Recover`].
//! - `verdict` says why a failure is worth a retry, and `retry_policy` for how long.
//! - `outcome` turns an outcome into changes for the record, and `recorded_attributes` picks the attributes for them.
//! - `errors` words the errors and their hints.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use self::carry::{Carried, Carry};
pub(crate) use self::errors::{failed_call, hint_for_taken_name};
use self::outcome::states_of_puts;
pub use self::recorded_attributes::attributes;
pub(crate) use self::recorded_attributes::attributes_of_identifier;
pub use self::recover::Recover;
use self::retry_policy::IAM_PROPAGATION;
pub(crate) use self::retry_policy::permission_interval;
pub(crate) use self::verdict::is_denied_to;
pub use self::verdict::is_refused_as_too_many;
use super::journal::{Entry, client_token};
use super::step::{Effect, Machine, Next, Reply, all, only};
use crate::address::ResourceAddress;
use crate::direct_calls::Operation;
use crate::error::Error;
use crate::input::options::Wait;
use crate::name::{PhysicalId, RecordKey, ResourceType};
use crate::provider::{Intent, ProviderKind, mark};
use crate::secrets::placeholders::SecretPlaceholders;
use crate::secrets::used_attribute::UsedAttribute;
use crate::state::Change;
use crate::timestamp::Timestamp;
use crate::{schema, stack_plan};

mod carry;
mod errors;
mod outcome;
mod recorded_attributes;
mod recover;
mod retry_policy;
#[cfg(test)]
mod tests;
mod verdict;

/// How often a call is sent with one client token if AWS does not answer it. It also limits the tries of a call that
/// fails as `RetryReason::Busy`.
const MAX_TRIES: u32 = 12;

/// A call that is to be made.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct Request {
    pub address: ResourceAddress,
    pub operation: Operation,
    pub type_name: ResourceType,
    /// If cdkd deploys the resource as several Cloud Control resources (*parts*), the key of the part to change. Otherwise empty.
    pub part: String,
    pub identifier: Option<PhysicalId>,
    /// The desired state or the patch, with placeholders for its secrets. It is `Value::Null` for a delete,
    /// except for the delete of a custom resource, or a delete that needs the service's own API (see `delete_body`).
    pub body: Value,
    pub placeholders: SecretPlaceholders,
    /// The version of each secret that is sent, by the name of the secret. Whoever repeats the call sends the
    /// same versions.
    pub versions: BTreeMap<String, String>,
    /// The changes to apply to the state record when the call succeeds.
    pub then: Vec<Change>,
    /// The changes to apply to the state record if the call fails after it may have changed something.
    pub otherwise: Vec<Change>,
    pub provider: ProviderKind,
    /// For a create, a name that no resource had before. See [`Intent::unused_name`].
    pub unused_name: Option<PhysicalId>,
    /// For a create that the service may answer with its latest existing resource, the identifier of that resource. See
    /// [`Intent::latest`].
    pub latest: Option<PhysicalId>,
    /// Whether an update through CloudFormation has to fail instead of replacing the resource.
    pub denies_replacement: bool,
    /// The attributes of a custom resource that the templates use.
    pub used_attributes: Vec<UsedAttribute>,
    /// Whether an update that Cloud Control refuses may be repeated in a temporary CloudFormation stack.
    pub has_fallback: bool,
    /// Whether the resource uses a role or policy that this run has created or changed (requirement P18).
    pub has_new_permissions: bool,
    /// The pause between the first tries while the new permissions are not visible yet.
    pub permission_interval: Duration,
    /// Whether the resource uses another one that this run has created (requirement P29).
    pub has_new_dependencies: bool,
    /// Until when a conflict is always retried. For example, a run was cancelled while AWS was creating a resource. AWS
    /// goes on with that create, and refuses the delete of the resource as a conflict until the create has ended.
    pub busy_until: Option<Timestamp>,
    /// What the create of a resource waits for. With `Usable`, AWS may still work on it when the call ends
    /// (requirement P31).
    pub wait: Wait,
}

impl Request {
    /// Creates a call for a whole resource, without identifier, body and secrets.
    pub fn new(
        operation: Operation,
        address: &ResourceAddress,
        type_name: &ResourceType,
        then: Vec<Change>,
    ) -> Self {
        Self {
            address: address.to_owned(),
            operation,
            type_name: type_name.to_owned(),
            part: String::new(),
            identifier: None,
            body: Value::Null,
            placeholders: SecretPlaceholders::default(),
            versions: BTreeMap::new(),
            then,
            otherwise: Vec::new(),
            provider: ProviderKind::CloudControl,
            unused_name: None,
            latest: None,
            denies_replacement: false,
            used_attributes: Vec::new(),
            has_fallback: false,
            has_new_permissions: false,
            permission_interval: IAM_PROPAGATION.interval,
            has_new_dependencies: false,
            busy_until: None,
            wait: Wait::Settled,
        }
    }
}

/// The context of the calls in one invocation: the stack, the role and the time limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeBudget {
    /// The stack that is worked on. This is the root, also for calls in its nested stacks.
    pub key: RecordKey,
    /// The nonce of the run's lock.
    pub nonce: String,
    /// The time after which this invocation starts no new try, and stops polling. The next invocation continues.
    pub ends: Timestamp,
    /// The name of the role with which Cloud Control acts.
    pub acting_role: String,
    /// Until when a delete is repeated while something still uses the resource
    /// (requirement P27).
    pub in_use_until: Timestamp,
}

/// How a call or step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Done,
    /// The time budget ended before the call or step did. The next invocation continues it.
    Unfinished,
}

/// The machine that makes a call and follows it to its end.
///
/// Fails with `ProvisioningFailed` if the call failed. It also fails if the journal cannot be written, or if
/// AWS does not let it ask for the outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    budget: TimeBudget,
    request: Request,
    /// When the first try began.
    began: Option<Timestamp>,
    /// How many tries have failed, each under a client token of its own.
    failed_tries: u32,
    state: CallState,
}

/// What a [`Call`] waits for. Each try goes through the states in this order.
#[derive(Clone, Debug, PartialEq)]
enum CallState {
    Starting,
    /// Calls are limited for each service, so a try may have to wait for others.
    WaitingForTurn,
    /// The number of the try makes its client token unique.
    GettingNumber,
    StoringIntent(Box<Intent>),
    /// [`Carry`] sends the call and follows it.
    Carrying(Box<Carry>),
    /// The try has failed, and another one follows.
    Pausing,
}

impl Call {
    pub fn new(budget: TimeBudget, request: Request) -> Self {
        Self { budget, request, began: None, failed_tries: 0, state: CallState::Starting }
    }

    fn start_try(mut self) -> Next<Self> {
        let turn = Effect::WaitForTurn { type_name: self.request.type_name.clone() };
        self.state = CallState::WaitingForTurn;
        Next::go(self, turn)
    }

    /// Returns the journal entry that describes a try before it is sent.
    fn intent(&self, now: Timestamp, attempt: u64) -> Intent {
        let request = &self.request;
        let TimeBudget { nonce, key, .. } = &self.budget;
        let stack = key.stack.as_str();
        let token = client_token(nonce, stack, &request.address, request.operation, attempt);

        let mut body = request.body.clone();
        let mut then = request.then.clone();

        // A create tags its resource with a *mark*, derived from the client token. With it, a later run can prove who created it.
        let creates_whole_resource = request.operation == Operation::Create && request.part.is_empty();
        if creates_whole_resource && let Some(schema) = schema::lookup(&request.type_name) {
            let mark = mark(&token);
            // The recorded state keeps the mark, because an update of the tags has to send it again.
            for state in states_of_puts(&mut then) {
                state.set_token(mark);
            }

            // An *opaque* provider gets no tags: it is the handler of a custom resource, or a CloudFormation stack for
            // this one resource. The name of such a stack already proves who created the resource, and the next update
            // of its template would drop the tags.
            if !request.provider.is_opaque() {
                body = stack_plan::mark(&schema, body, stack, &request.address, mark);
            }
        }

        if request.provider.responds_by_callback() {
            // The state of a custom resource records which call its attributes come from.
            for state in states_of_puts(&mut then) {
                state.change_cdkd_metadata(|metadata| metadata.answered.set(Some(token.clone())));
            }
        }

        Intent {
            id: format!("{attempt}"),
            address: request.address.clone(),
            operation: request.operation,
            type_name: request.type_name.clone(),
            part: request.part.clone(),
            identifier: request.identifier.clone(),
            body: request.placeholders.node(&body).to_document(),
            versions: request.versions.clone(),
            then,
            otherwise: request.otherwise.clone(),
            provider: Some(request.provider),
            unused_name: request.unused_name.clone(),
            latest: request.latest.clone(),
            denies_replacement: request.denies_replacement,
            used_attributes: request.used_attributes.clone(),
            has_fallback: request.has_fallback,
            client_token: token,
            at: now,
        }
    }

    /// Passes on what [`Carry`] asks for, or ends the try with its outcome.
    fn after_carry_step(self, now: Timestamp, next: Next<Carry>) -> Next<Self> {
        match next {
            Next::Go(carry, effects) => {
                Next::Go(Self { state: CallState::Carrying(Box::new(carry)), ..self }, effects)
            }
            // `End::Done` says only that the call has ended. `NotSent` means that the call has not arrived, or may not
            // have done all of its work, so the record still lacks its result.
            Next::End(Ok(Carried::Done | Carried::NotSent)) => Next::End(Ok(End::Done)),
            Next::End(Ok(Carried::Unfinished)) => Next::End(Ok(End::Unfinished)),
            Next::End(Ok(Carried::Failed(error))) => self.retry_or_fail(now, error),
            // With `FailedOnRecord`, the resource of a failed create stays in the record, so no other try follows.
            Next::End(Ok(Carried::FailedOnRecord(error)) | Err(error)) => Next::failed(error),
        }
    }

    /// Tries a failed call again if that may help, and fails with its error otherwise.
    fn retry_or_fail(mut self, now: Timestamp, error: Error) -> Next<Self> {
        self.failed_tries += 1;
        let Some(duration) = self.pause_before_retry(now, &error) else { return Next::failed(error) };

        self.state = CallState::Pausing;
        Next::go(self, Effect::Pause { duration, jitter: true })
    }
}

impl Machine for Call {
    type Output = End;

    fn step(mut self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        match self.state.clone() {
            CallState::Starting => self.start_try(),
            CallState::Carrying(carry) => self.after_carry_step(now, carry.step(now, replies)),
            CallState::Pausing => match all(replies) {
                Ok(_) => self.start_try(),
                Err(error) => Next::failed(error),
            },
            CallState::WaitingForTurn => match only(replies) {
                Reply::Failed(error) => Next::failed(error),
                // This try has no intent in the journal yet, so stopping here leaves no open call.
                _ if now >= self.budget.ends => Next::End(Ok(End::Unfinished)),
                _ => {
                    self.began.get_or_insert(now);
                    self.state = CallState::GettingNumber;
                    Next::go(self, Effect::Number)
                }
            },
            CallState::GettingNumber => match only(replies) {
                Reply::Number(attempt) => {
                    let intent = self.intent(now, attempt);
                    self.state = CallState::StoringIntent(Box::new(intent.clone()));
                    Next::go(self, Effect::Append(vec![Entry::Intent(intent)]))
                }
                reply => Next::unexpected(reply),
            },
            CallState::StoringIntent(intent) => match only(replies) {
                Reply::Done => {
                    let carry = Carry::send(self.budget.clone(), *intent).with_wait(self.request.wait);
                    self.after_carry_step(now, carry.step(now, Vec::new()))
                }
                reply => Next::unexpected(reply),
            },
        }
    }
}
