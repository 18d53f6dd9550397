//! Sends the calls and reads with which steps change AWS. Start with [`Engine::call`]: a new call goes through it,
//! `call_provider` and `drive`.
//!
//! - `effects` has `drive`, which runs the state machine of a call.
//! - `send` sends one request, and handles a create whose response was lost.
//! - `recover` recovers the calls that an earlier invocation has left *open* (the journal has their intent, but no
//!   outcome).

mod effects;
mod recover;
mod send;

use std::time::Duration;

use serde_json::Value;

use super::engine::{Engine, Locked, return_if_unfinished};
use super::host::Pending;
use crate::direct_calls::{self, Operation};
use crate::error::Result;
use crate::name::{PhysicalId, ResourceType};
use crate::protocol::call::{Call, End, Request, TimeBudget};
use crate::protocol::journal::{Entry, Journal, Outcome};
use crate::protocol::stabilization::{Stabilization, stabilization_of};
use crate::provider::diagnosis::Diagnosis;
use crate::provider::{Address, Intent, ProviderCall, ProviderKind, ProviderResult, Subject, choose};
use crate::schedule::backoff;
use crate::stack_plan;
use crate::state::ResourceState;

/// How often a read is tried in all if it is throttled or not answered.
pub(super) const MAX_READ_TRIES: u32 = 8;
/// The time between two polls of whether AWS has finished a resource.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The data of a call while its state machine runs.
struct RunningCall {
    provider: ProviderKind,
    /// The resource state that the call changes. For a create, it is the state that will be recorded.
    state: Option<ResourceState>,
    /// The journal entries of this call, which say whether it is open.
    journal: Journal,
    /// The id of the intent that was sent last.
    last_sent_id: Option<String>,
    /// Lines that explain the last failure of the call.
    diagnosis: Option<Diagnosis>,
    /// Whether the provider has been asked to cancel the call, or nobody follows it any more.
    is_cancelled: bool,
    /// The lock on the resource's parent, such as the API of a method. It is held until AWS has answered the call.
    parent_lock: Locked,
}

impl RunningCall {
    fn new(provider: ProviderKind, state: Option<ResourceState>) -> Self {
        Self {
            provider,
            state,
            journal: Journal::default(),
            last_sent_id: None,
            diagnosis: None,
            is_cancelled: false,
            parent_lock: Locked::new(),
        }
    }

    /// Returns the intent of the call, if it has no outcome yet.
    fn open_intent(&self) -> Option<&Intent> {
        self.journal.open.first().map(|open| &open.intent)
    }

    /// Whether the next invocation could go on without sending a request again: AWS has accepted the call and returned
    /// a request token to poll, or the call is not open.
    fn can_be_handed_over(&self) -> bool {
        self.journal.open.iter().all(|open| open.request_token.is_some())
    }

    /// Whether these entries say that the call has deleted its resource.
    fn is_delete_completed_by(&self, entries: &[Entry]) -> bool {
        matches!(entries.first(), Some(Entry::Outcome { outcome: Outcome::Done { .. }, .. }))
            && self.open_intent().is_some_and(|intent| intent.operation == Operation::Delete)
    }

    /// Whether these entries may be stored together with the next entries, and so be lost if the invocation dies first.
    ///
    /// Only `Entry::Accepted` may be lost. It has the request token, which the next invocation gets again by repeating
    /// the call with the same client token. That does not work for a custom resource or a temporary stack
    /// (`needs_stored_tokens`).
    fn may_store_later(&self, entries: &[Entry]) -> bool {
        if !matches!(entries, [Entry::Accepted { .. }]) || self.provider.needs_stored_tokens() {
            return false;
        }

        // A repeated direct call finds its resource by a mark. The create of an API Gateway deployment, for example,
        // removes the mark at its first poll. So the journal must have the resource's id by then.
        match (self.provider, &self.state) {
            (ProviderKind::Service, Some(state)) => !direct_calls::children::removes_mark(state.type_name()),
            _ => true,
        }
    }
}

impl Engine<'_> {
    /// Returns the time limits for a call, with the adjustments that a rollback or a clean-up has made.
    fn budget(&self) -> TimeBudget {
        let ends = self.waits_until.get();
        TimeBudget { ends, in_use_until: self.in_use_until.get(), ..self.settings.budget.clone() }
    }

    /// Returns the provider for a call about a resource on record.
    pub(super) fn provider_for(&self, request: &Request, state: Option<&ResourceState>) -> ProviderKind {
        let mut routing = self.settings.routing.clone();
        // Once IAM has denied a direct call for an address, direct calls are switched off for that address.
        routing.service_calls &= !self.denied_direct_calls.borrow().contains(&request.address);

        choose(Subject::Call(
            &routing,
            ProviderCall {
                operation: request.operation,
                type_name: &request.type_name,
                identifier: request.identifier.as_ref().unwrap_or(PhysicalId::unknown()),
                body: &request.placeholders.node(&request.body),
                state,
            },
        ))
    }

    /// Makes a call and follows it until it ends or the time budget is spent. `state` is the resource state that the call changes.
    /// A direct call that IAM has denied may be repeated through Cloud Control.
    pub(super) fn call<'a>(
        &'a self,
        request: Request,
        state: Option<&'a ResourceState>,
    ) -> Pending<'a, Result<End>> {
        Box::pin(async move {
            let provider = self.provider_for(&request, state);
            match self.call_provider(provider, request.clone(), state).await {
                Err(error) if self.goes_to_cloud_control(provider, &request, state, &error) => {
                    self.call_provider(ProviderKind::CloudControl, request, state).await
                }
                end => end,
            }
        })
    }

    /// Does the same as [`Self::call`] with a given provider, and no other.
    pub(super) fn call_provider<'a>(
        &'a self,
        provider: ProviderKind,
        mut request: Request,
        state: Option<&'a ResourceState>,
    ) -> Pending<'a, Result<End>> {
        Box::pin(async move {
            // A slow resource, such as a CloudFront distribution, is recorded as `stabilizing` while AWS still creates
            // it. AWS refuses calls until it has finished. `No` means that AWS still works, and the time is up. After
            // any other result, the call is sent, and reports any problem.
            if let Some(request_token) = state.and_then(ResourceState::stabilizing)
                && self.wait_for_stabilization(request_token).await? == Stabilization::No
            {
                return Ok(End::Unfinished);
            }

            if let Some(state) = state {
                return_if_unfinished!(self.wait_for_given_up_request(&request.address, state).await?);
                // A cancelled run may have left an update that the service still carries out, as RDS does. So the call
                // retries a conflict until `busy_until`.
                request.busy_until = state.busy_until();
            }

            // This refuses a request that would write a placeholder to AWS.
            super::last_check::check(provider, &request)?;
            request.provider = provider;
            request.versions = self.read_secrets_of_call(&request).await?;
            let gives_permissions = stack_plan::gives_permissions(&request.type_name);

            let running = RunningCall::new(provider, state.cloned());
            let end = self.drive(Call::new(self.budget(), request), running).await;

            // A step that starts EC2 instances waits for some time after the last change of a role or policy.
            if gives_permissions {
                self.permissions_changed_at.set(self.host.now());
            }
            end
        })
    }

    /// Asks whether AWS has finished a resource that was recorded while AWS still worked on it (requirement P31).
    pub(super) async fn stabilization(&self, request_token: &str) -> Result<Stabilization> {
        Ok(stabilization_of(&self.host.provider(ProviderKind::CloudControl).poll(request_token).await?))
    }

    /// Polls until AWS has ended the Cloud Control request with this token, or refuses to tell its status. Returns
    /// [`Stabilization::No`] if the time budget is spent first.
    pub(super) async fn wait_for_stabilization(&self, request_token: &str) -> Result<Stabilization> {
        loop {
            let stabilization = self.stabilization(request_token).await?;
            if stabilization != Stabilization::No || self.is_out_of_time() {
                return Ok(stabilization);
            }
            self.pause(POLL_INTERVAL).await;
        }
    }

    /// Makes a read, and repeats it while it is throttled or not answered.
    pub(super) async fn read_with_retries<'a, T>(
        &self,
        read: impl Fn() -> Pending<'a, ProviderResult<T>>,
    ) -> Result<T> {
        let mut tries = 0;
        loop {
            tries += 1;
            match read().await {
                Err(refused) if refused.is_retryable() && tries < MAX_READ_TRIES => {
                    let jitter = true;
                    self.sleep_within_budget(backoff(tries), jitter).await;
                }
                response => return response.map_err(|refused| refused.error),
            }
        }
    }

    /// Reads a resource, or a part of it. The model may have secrets, so it is neither stored nor shown.
    pub(super) async fn read(
        &self,
        state: &ResourceState,
        type_name: &ResourceType,
        identifier: &PhysicalId,
    ) -> Result<Option<Value>> {
        let provider = self.host.provider(choose(Subject::Existing(state)));
        self.read_with_retries(|| {
            provider.read(Address { type_name, identifier, state: Some(state), call: None })
        })
        .await
    }

    /// Does the same as `read` for a whole resource, but first fetches the secrets in its state, so that they are
    /// masked if AWS repeats them. Returns `None` if the resource does not exist.
    pub(super) async fn live_model(
        &self,
        state: &ResourceState,
        identifier: &PhysicalId,
    ) -> Result<Option<Value>> {
        self.host.recognize_secrets(state).await;
        self.read(state, state.type_name(), identifier).await
    }
}
