//! Sends the calls and reads with which steps change AWS, and recovers the calls that an earlier invocation has left
//! *open* (the journal has their intent, but no outcome).
//!
//! A state machine of [`crate::protocol::call`] decides what a call does next, and returns that as an [`Effect`]: write
//! to the journal, send, poll or pause. This module carries out each effect with a provider or the host, and passes the
//! reply back.
//!
//! A new call goes through `call`, `call_provider` and `drive`. An open call goes through `recover_calls_where` and
//! `drive`. `drive` passes each effect to `carry_out`.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::engine::{Engine, Locked, affected_identities, return_if_unfinished};
use super::host::Pending;
use crate::address::ResourceAddress;
use crate::direct_calls::{self, Operation};
use crate::error::{DIAGNOSIS, Result};
use crate::name::{PhysicalId, ResourceType};
use crate::protocol::call::{Call, End, Recover, Request, TimeBudget};
use crate::protocol::journal::{Entry, Journal, Outcome};
use crate::protocol::migration::provider_of_open_call;
use crate::protocol::recorded::RecordedResource;
use crate::protocol::stabilization::{Stabilization, stabilization_of};
use crate::protocol::step::{Effect, Machine, Next, Reply, out_of_step};
use crate::provider::{
    Address, CANCELLED, Fault, Intent, Progress, ProviderCall, ProviderKind, ProviderResult, Refused, Sent,
    Status, Subject, choose, mark,
};
use crate::safeguard::Safeguard;
use crate::schedule::backoff;
use crate::stack_plan;
use crate::stack_plan::identity::ResourceIdentity;
use crate::state::{Change, ResourceState};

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
    diagnosis: Vec<String>,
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
            diagnosis: Vec::new(),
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

    /// Finds out the outcome of the open calls for an address, and records it.
    ///
    /// With `may_fail`, a permanent failure is also returned as an error. Set it for a call of this run, because the
    /// step would otherwise repeat the call forever. Do not set it for a call of an earlier run, whose failure must not
    /// fail this run.
    pub(super) async fn recover_calls(&self, address: &ResourceAddress, may_fail: bool) -> Result<End> {
        let is_for_address = |intent: &Intent| intent.address == address;

        let mut identities = BTreeSet::new();
        for open in self.open_calls.borrow().iter() {
            if is_for_address(&open.intent) {
                identities.extend(self.identities_changed_by(&open.intent));
            }
        }

        let _locked = self.lock(&identities).await;
        self.recover_calls_where(&is_for_address, may_fail).await
    }

    /// Calls `recover_calls` for the open calls of this run, and so fails if one of them has failed permanently.
    pub(super) async fn recover_calls_of_this_run(&self, address: &ResourceAddress) -> Result<End> {
        let may_fail = true;
        self.recover_calls(address, may_fail).await
    }

    /// Locks physical resources for a step, and recovers the open calls that could change them. Returns `None` if the
    /// time budget ends first.
    pub(super) async fn lock_and_recover(
        &self,
        identities: &BTreeSet<ResourceIdentity>,
    ) -> Result<Option<Locked>> {
        let mut identities = identities.clone();
        let mut locked = Locked::new();

        // The loop is skipped if there is nothing to lock. Otherwise it ends once the set has stopped growing.
        while !identities.is_empty() {
            locked = self.lock(&identities).await;

            // An open call may also change other physical resources. For example, the create of a replacement concerns
            // the old and the new resource. The recovery of the call needs the locks on all of them.
            let needed_identities = self.extend_by_open_calls(&identities);
            if needed_identities.len() == identities.len() {
                break;
            }

            // The next round locks the larger set. It would wait for itself if these locks were still held.
            identities = needed_identities;
            locked.clear();
        }

        let affects_locked_resources = |intent: &Intent| {
            !identities.is_empty() && !self.identities_changed_by(intent).is_disjoint(&identities)
        };
        // The failure of such a call does not fail the step that only needs the lock.
        let may_fail = false;
        let end = self.recover_calls_where(&affects_locked_resources, may_fail).await?;
        Ok(if end == End::Done { Some(locked) } else { None })
    }

    /// Returns `identities` together with everything that an open call on one of them may change.
    fn extend_by_open_calls(&self, identities: &BTreeSet<ResourceIdentity>) -> BTreeSet<ResourceIdentity> {
        let mut extended = identities.clone();
        for open in self.open_calls.borrow().iter() {
            let changed_by_call = self.identities_changed_by(&open.intent);
            if !changed_by_call.is_disjoint(identities) {
                extended.extend(changed_by_call);
            }
        }
        extended
    }

    /// Whether no open call is for an address, or may change one of its physical resources.
    pub(super) fn is_unaffected_by_open_calls(&self, address: &ResourceAddress) -> bool {
        let identities = self.identities_of(address);
        let affects_address = |intent: &Intent| {
            intent.address == address || !self.identities_changed_by(intent).is_disjoint(&identities)
        };
        !self.open_calls.borrow().iter().any(|open| affects_address(&open.intent))
    }

    /// Returns the physical resources that a call may change.
    fn identities_changed_by(&self, intent: &Intent) -> BTreeSet<ResourceIdentity> {
        let mut identities = BTreeSet::new();
        for (address, state) in intent.then.iter().filter_map(Change::resource) {
            identities.extend(affected_identities(address, state));
        }

        identities.extend(self.identities_of(&intent.address));
        identities
    }

    /// Recovers the selected open calls, one after the other. The caller has locked their physical resources.
    async fn recover_calls_where(
        &self,
        is_selected: &dyn Fn(&Intent) -> bool,
        may_fail: bool,
    ) -> Result<End> {
        loop {
            let position = self.open_calls.borrow().iter().position(|open| is_selected(&open.intent));
            let Some(position) = position else { return Ok(End::Done) };
            let mut open = self.open_calls.borrow_mut().remove(position);

            let state = self.state_of_call(&open.intent);
            let provider = provider_of_open_call(&self.settings.routing, &mut open, state.as_ref());

            if let Err(error) = self.host.recall_secrets(&open.intent).await {
                // The call is put back, because it is still open and the rollback has to know of it.
                self.open_calls.borrow_mut().push(open);
                return Err(error);
            }

            self.host.provider(provider).resume(&open).await;
            let running = RunningCall {
                journal: Journal { open: vec![open.clone()], ..Journal::default() },
                last_sent_id: Some(open.intent.id.clone()),
                ..RunningCall::new(provider, state)
            };

            let machine = if may_fail {
                Recover::within_same_run(self.budget(), open)
            } else {
                Recover::new(self.budget(), open)
            };
            return_if_unfinished!(Box::pin(self.drive(machine, running)).await?);
        }
    }

    /// Returns the resource state that an open call changes. Returns `None` for a call that changes only one part of a
    /// resource, such as one inline policy of an `AWS::IAM::Policy`.
    fn state_of_call(&self, intent: &Intent) -> Option<ResourceState> {
        // `then` lists the changes to make in the record if the call succeeds. A create has the state of its new
        // resource there (`Put`), and a pending delete has the state of its old resource (`Forget`). Any other call
        // changes the state that the record has under the address.
        let state_in_intent = intent.then.iter().find_map(|change| match change {
            Change::Put { state, .. } if intent.operation == Operation::Create => Some(state.clone()),
            Change::Forget(pending) => Some(pending.state.clone()),
            _ => None,
        });
        let state = state_in_intent.or_else(|| self.resource(&intent.address))?;

        let is_for_whole_resource = intent.part.is_empty() && state.type_name() == intent.type_name;
        if is_for_whole_resource { Some(state) } else { None }
    }

    /// Runs the machine of a call: carries out each effect that it asks for, and gives it the replies.
    async fn drive(&self, machine: impl Machine<Output = End>, mut running: RunningCall) -> Result<End> {
        let no_replies_yet = Vec::new();
        let mut next = machine.step(self.host.now(), no_replies_yet);
        loop {
            let (machine, effects) = match next {
                Next::Go(machine, effects) => (machine, effects),
                Next::End(end) => {
                    // A call without an outcome may still take effect, so it stays in the list of open calls.
                    self.open_calls.borrow_mut().append(&mut running.journal.open);
                    if running.diagnosis.is_empty() {
                        return end;
                    }
                    return end.map_err(|error| error.detail(DIAGNOSIS, running.diagnosis));
                }
            };

            let mut replies = Vec::new();
            for effect in effects {
                // An interrupt may end a pause only if the next invocation can go on with the call. Any other pause is
                // left to `carry_out`, where no interrupt shortens it.
                if let Effect::Pause { duration, jitter } = effect
                    && running.can_be_handed_over()
                {
                    self.interrupt.cut_short(self.sleep_within_budget(duration, jitter)).await;
                    if self.interrupt.has_come() {
                        self.open_calls.borrow_mut().append(&mut running.journal.open);
                        return Ok(End::Unfinished);
                    }
                    replies.push(Reply::Done);
                    continue;
                }

                let reply = self.carry_out(effect, &mut running).await.unwrap_or_else(Reply::Failed);
                self.diagnose_if_failed(&reply, &mut running).await;
                replies.push(reply);
            }

            next = machine.step(self.host.now(), replies);
        }
    }

    /// Asks the provider why a call has failed, if the reply says that it has. This cannot wait until the call ends,
    /// because the tasks of an ECS service are gone once the failed service is deleted.
    async fn diagnose_if_failed(&self, reply: &Reply, running: &mut RunningCall) {
        let Reply::ProviderResult(Ok(progress)) = reply else { return };
        let Some(intent) = running.open_intent() else { return };

        if matches!(&progress.status, Status::Failed { code, .. } if code != CANCELLED) {
            let diagnosis = self.host.provider(running.provider).diagnose(intent, progress).await;
            running.diagnosis = diagnosis;
        }
    }

    /// Carries out one effect of a machine. An error becomes a reply, so the machine decides what follows from it.
    async fn carry_out(&self, effect: Effect, running: &mut RunningCall) -> Result<Reply> {
        let provider = self.host.provider(running.provider);
        let state = running.state.as_ref();
        match effect {
            // The machine asks for the serial number of its next intent.
            Effect::Number => {
                self.intent_count.set(self.intent_count.get() + 1);
                return Ok(Reply::Number(self.intent_count.get()));
            }
            Effect::Send(intent) => {
                // The call is a repetition if this intent was also the last one that was sent.
                let previous_id = running.last_sent_id.replace(intent.id.clone());
                let is_repeat = previous_id.as_ref() == Some(&intent.id);
                let call = Sent { intent: &intent, state, is_repeat };
                let response = self.send(running.provider, call).await;
                // AWS has answered, so the next call may change the parent. `WaitForTurn` has taken this lock.
                running.parent_lock.clear();
                return response.map(Reply::ProviderResult);
            }
            Effect::Poll { request_token } => return self.poll_call(&request_token, running).await,
            Effect::FindDelete { ref type_name, ref identifier, since } => {
                let address = Address { type_name, identifier, state, call: None };
                return Ok(Reply::FoundDelete(provider.find_delete(address, since).await));
            }
            Effect::ReadModel { ref type_name, ref identifier } => {
                let call = running.open_intent();
                return Ok(Reply::Model(provider.read(Address { type_name, identifier, state, call }).await));
            }
            // `Discard` deletes the tainted resource that a failed create has left. After a cancelled create, the
            // resource stays in the record for the clean-up instead, so that the rollback does not wait for its delete.
            Effect::Discard(_) if running.is_cancelled => {
                let may_try_again = true;
                return Ok(Reply::Discarded(may_try_again));
            }
            Effect::Discard(remains) => {
                let tainted = RecordedResource::pending(remains.address(), &remains.state);
                // `None` means that the delete has failed. The resource then stays in the record, and the create is
                // not tried again.
                let may_try_again = Box::pin(self.delete_tainted_or_warn(&tainted)).await?.is_some();
                return Ok(Reply::Discarded(may_try_again));
            }
            Effect::Append(entries) => self.write_entries(entries, running).await?,
            Effect::Pause { duration, jitter } => self.sleep_within_budget(duration, jitter).await,
            Effect::WaitForTurn { type_name } => {
                self.host.wait_for_turn(running.provider, &type_name).await;
                running.parent_lock = self.lock_parent(running.provider, state).await;
            }
            Effect::Warn { address, error, .. } => self.log.warn(&address, error.message().to_owned()),
            _ => return Err(out_of_step()),
        }
        Ok(Reply::Done)
    }

    /// Asks the provider for the status of a call that AWS has accepted. If the run no longer waits for the call, as
    /// after a cancellation, `give_up_call` may cancel the call and report another status.
    async fn poll_call(&self, request_token: &str, running: &mut RunningCall) -> Result<Reply> {
        let provider = self.host.provider(running.provider);
        let state = running.state.as_ref();
        let open = running.journal.open.first().ok_or_else(out_of_step)?;
        let call = Sent { intent: &open.intent, state, is_repeat: true };
        let parent_lock = self.lock_parent(running.provider, state).await;
        let mut status = provider.follow(call, request_token).await?;
        drop(parent_lock);

        if self.giving_up.should_give_up(&open.intent, running.provider) {
            status =
                self.give_up_call(&open.intent, running.provider, status, &mut running.is_cancelled).await;
        } else if running.provider.responds_by_callback() {
            self.log.set_handler_deadline(&open.intent);
        }

        if let Ok(progress) = &status {
            self.record_given_up_request(&open.intent, running.provider, progress).await?;
        }
        Ok(Reply::ProviderResult(status))
    }

    /// Locks the parent of a resource for a direct call, such as the API of a method or the function of a Lambda
    /// permission. Locks nothing for other calls.
    ///
    /// A call waits here before its intent is stored, so that a stopped run sends none of the waiting calls.
    async fn lock_parent(&self, provider: ProviderKind, state: Option<&ResourceState>) -> Locked {
        let parent =
            state.and_then(|state| direct_calls::children::parent(state.type_name(), state.properties()));
        let (ProviderKind::Service, Some(name)) = (provider, parent) else { return Locked::new() };

        let identity = ResourceIdentity { kind: "parent".to_owned(), name: name.to_owned() };
        self.lock(&BTreeSet::from([identity])).await
    }

    /// Sends a call. The inner result is the answer of AWS, which may be a refusal.
    ///
    /// A create may be repeated because its response was lost, and the identifier with it. If the service refuses the
    /// repetition, the first try may still have created a resource. If the type has an existence check, as an S3 bucket
    /// does, this looks for that resource. It returns the refusal as a failed `Progress`, which can carry the
    /// resource's identifier. For any other type, this only warns of a possible copy.
    async fn send(&self, provider: ProviderKind, call: Sent<'_>) -> Result<ProviderResult<Progress>> {
        let type_name = &call.intent.type_name;
        let refused = match self.host.provider(provider).send(call).await? {
            Ok(progress) => return Ok(Ok(progress)),
            Err(refused) => refused,
        };
        self.reroute_if_denied(provider, call.intent, &refused);

        if !may_have_left_a_copy(provider, call, &refused) {
            return Ok(Err(refused));
        }

        if !direct_calls::has_existence_check(type_name) {
            self.warn_of_possible_copy(call.intent);
            return Ok(Err(refused));
        }

        let identifier = self.find_existing(type_name, &call.states()?.desired).await?;
        let status = Status::Failed { code: refused.code, message: refused.message };
        Ok(Ok(Progress { request_token: String::new(), status, identifier, model: None, retry_after: None }))
    }

    /// Warns that the first try of a create may have left a resource which cdkd cannot look up.
    fn warn_of_possible_copy(&self, intent: &Intent) {
        let Intent { address, type_name, .. } = intent;
        let mark = mark(&intent.client_token);
        let where_to_look = if direct_calls::children::is_child(type_name) {
            "in the API Gateway API or Lambda function that it belongs to".to_owned()
        } else {
            format!("with the tag `cdkd:token={mark}`")
        };
        self.log.warn(
            address,
            format!(
                "cdkd could not confirm whether `{address}` was created, so AWS may have a copy \
                 that belongs to no stack. Look for an extra {type_name} {where_to_look}, and delete it if \
                 the stack does not list it"
            ),
        );
    }

    /// Writes entries of a call to the journal, and updates the call's own copy of it.
    async fn write_entries(&self, mut entries: Vec<Entry>, running: &mut RunningCall) -> Result<()> {
        // Only tests switch a safeguard off.
        if !Safeguard::UndoFailedUpdates.is_on() {
            entries.retain(|entry| !matches!(entry, Entry::Change(Change::FailedUpdate { .. })));
        }

        // A Secrets Manager secret (the *attribute store*) keeps the secret attributes of a resource. It is deleted
        // before the outcome of the resource's delete is written, because no record leads to it afterwards.
        if running.is_delete_completed_by(&entries)
            && let Some(state) = &running.state
        {
            self.delete_attribute_store(state).await?;
        }

        if running.may_store_later(&entries) {
            self.host.append_later(entries.clone());
        } else {
            self.append(entries.clone()).await?;
        }

        // An outcome ends this try. `forget` lets the provider clean up, such as the response of a custom resource's
        // handler. The intent is still open in the call's own copy, which gets the entries only below.
        if let Some(Entry::Outcome { outcome, .. }) = entries.first()
            && let Some(intent) = running.open_intent()
        {
            self.remember_refused_patch(intent, outcome);
            self.show_wait_if_conflict(intent, running.state.as_ref(), outcome);
            self.host.provider(running.provider).forget(intent).await;
        }

        // The call's copy only has to tell whether the call is open, so it needs no changes of the record.
        for entry in entries.into_iter().filter(|entry| !matches!(entry, Entry::Change(_))) {
            running.journal.apply(entry);
        }
        Ok(())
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

/// Whether a refused call repeats a create whose first try may have left a resource that cdkd does not know.
fn may_have_left_a_copy(provider: ProviderKind, call: Sent<'_>, refused: &Refused) -> bool {
    let is_repeated_create = call.is_repeat && call.intent.operation == Operation::Create;
    if !is_repeated_create {
        return false;
    }

    // No unknown copy can exist if a client token or a known identifier leads to the resource of the first try.
    if provider.has_client_tokens() || call.intent.identifier.is_some() {
        return false;
    }

    // A retryable refusal and `AlreadyExists` are left to the state machine of the call. Any other refusal counts.
    !refused.is_retryable() && Fault::from_code(&refused.code) != Fault::AlreadyExists
}
