//! Carries out what the state machine of a call asks for. A machine of [`crate::protocol::call`] returns its next
//! action as an [`Effect`]: write to the journal, send, poll or pause. Start with [`Engine::drive`], which passes each
//! effect to `carry_out`, and the reply back to the machine.

use std::collections::BTreeSet;

use super::RunningCall;
use crate::direct_calls;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, Locked};
use crate::protocol::call::End;
use crate::protocol::journal::Entry;
use crate::protocol::recorded::RecordedResource;
use crate::protocol::step::{Effect, Machine, Next, Reply, out_of_step};
use crate::provider::{Address, CANCELLED, ProviderKind, Sent, Status};
use crate::safeguard::Safeguard;
use crate::stack_plan::identity::ResourceIdentity;
use crate::state::{Change, ResourceState};

impl Engine<'_> {
    /// Runs the machine of a call: carries out each effect that it asks for, and gives it the replies.
    pub(super) async fn drive(
        &self,
        machine: impl Machine<Output = End>,
        mut running: RunningCall,
    ) -> Result<End> {
        let no_replies_yet = Vec::new();
        let mut next = machine.step(self.host.now(), no_replies_yet);
        loop {
            let (machine, effects) = match next {
                Next::Go(machine, effects) => (machine, effects),
                Next::End(end) => {
                    // A call without an outcome may still take effect, so it stays in the list of open calls.
                    self.open_calls.borrow_mut().append(&mut running.journal.open);
                    let Some(diagnosis) = running.diagnosis else { return end };
                    return end.map_err(|error| diagnosis.add_to(error));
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
}
