//! Gives up calls after a cancellation, or for a rollback: Cloud Control is asked to cancel its request, and nobody waits for a handler.
//!
//! Such a call ends as one that has failed, so the record says what it may have changed.

use std::cell::Cell;
use std::time::Duration;

use super::engine::Engine;
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::name::PhysicalId;
use crate::provider::{CANCELLED, Intent, Progress, ProviderKind, ProviderResult, Status};
use crate::services::Operation;
use crate::state::{Change, Deploy};
use crate::timestamp::Timestamp;

/// How long a handler has in any case. Most answer by then, and the rollback would otherwise overtake their work.
const GRACE: Duration = Duration::from_secs(5);

/// Which calls an invocation gives up.
#[derive(Default)]
pub(super) struct GivingUp {
    /// Whether a plan is being applied, so that a cancellation interrupts it.
    pub is_applying: Cell<bool>,
    /// When that has happened.
    pub interrupted_at: Cell<Option<Timestamp>>,
    /// The calls that were made until this time are given up.
    calls_until: Cell<Option<Timestamp>>,
    /// The same for the calls of handlers alone.
    handlers_until: Cell<Option<Timestamp>>,
}

impl GivingUp {
    pub fn is_on(&self) -> bool {
        self.calls_until.get().is_some()
    }

    pub fn concerns(&self, intent: &Intent, provider: ProviderKind) -> bool {
        let until = Some(intent.at);
        until <= self.calls_until.get()
            || provider.responds_by_callback() && until <= self.handlers_until.get()
    }
}

impl Engine<'_> {
    /// Takes note that somebody has cancelled the run at this time. An apply is interrupted. A rollback goes on, and only stops to wait
    /// for the handlers that were silent by then.
    pub fn cancel(&self, requested_at: Timestamp) {
        let giving_up = &self.giving_up;
        giving_up.handlers_until.set(Some(requested_at - GRACE));

        if giving_up.is_applying.get() && giving_up.interrupted_at.get().is_none() {
            giving_up.interrupted_at.set(Some(self.host.now()));
            self.interrupt();
        }
    }

    /// Gives up the calls that were made until this time, as soon as somebody follows them.
    pub fn give_up_calls(&self, until: Timestamp) {
        self.giving_up.calls_until.set(Some(until));
    }

    /// Takes the status of a call that is given up, and returns the one that counts. `has_asked` remembers whether its provider has been
    /// asked to cancel it.
    pub(super) async fn give_up_call(
        &self,
        intent: &Intent,
        provider: ProviderKind,
        status: ProviderResult<Progress>,
        has_asked: &mut bool,
    ) -> ProviderResult<Progress> {
        let progress = status?;
        if progress.status != Status::InProgress {
            return Ok(progress);
        }

        if provider.responds_by_callback() {
            let is_silent = self.host.now() >= intent.at + GRACE;
            return Ok(if is_silent { self.stop_waiting_for_handler(intent, progress) } else { progress });
        }

        // Nobody would find what a create has made before it has an identifier. A delete cannot be taken back half way.
        let can_be_undone = match intent.operation {
            Operation::Create => progress.identifier.is_some(),
            Operation::Update => true,
            Operation::Delete => false,
        };
        if can_be_undone && !*has_asked {
            *has_asked = true;
            self.host.provider(provider).cancel(&progress.request_token).await;
        }
        Ok(progress)
    }

    fn stop_waiting_for_handler(&self, intent: &Intent, progress: Progress) -> Progress {
        let address = &intent.address;
        let mut warning = format!("the handler of `{address}` has not answered, and may still be at work");

        if intent.operation == Operation::Create {
            warning.push_str("; what it creates is in no stack, and the next run of this one names it");
        }
        if intent.operation != Operation::Delete {
            self.change_deploy(|deploy| {
                deploy.unanswered_calls.insert(address.to_string(), progress.request_token.as_str().into());
            });
        }
        self.log.warn(address, warning);

        let message = "cdkd has stopped waiting for the handler".to_owned();
        Progress {
            status: Status::Failed { code: CANCELLED.to_owned(), message },
            identifier: None,
            ..progress
        }
    }

    /// Looks whether a handler has done its work after cdkd had stopped waiting for it.
    pub(super) async fn read_late_response(&self, address: &ResourceAddress) -> Result<()> {
        let deploy = self.record().deploy().unwrap_or_default();
        let Some(token) = deploy.unanswered_calls.get(address.as_str()).and_then(|token| token.as_str())
        else {
            return Ok(());
        };

        match self.host.provider(ProviderKind::Custom).poll(token).await? {
            Ok(Progress { status: Status::InProgress, .. }) | Err(_) => return Ok(()),
            Ok(Progress { status: Status::Success, identifier: Some(identifier), .. }) => {
                self.note_late_work(address, &identifier).await?;
            }
            Ok(_) => {}
        }

        self.change_deploy(|deploy| drop(deploy.unanswered_calls.shift_remove(address.as_str())));
        Ok(())
    }

    /// Late work on the resource of the stack may have overwritten the undo, so the handler gets its properties again. Another
    /// resource is named, and stays in AWS, because its delete could hit what a later create makes under the same name.
    async fn note_late_work(&self, address: &ResourceAddress, identifier: &PhysicalId) -> Result<()> {
        let recorded = self.record().resource(address.as_str());
        let Some(mut state) = recorded.filter(|state| state.id() == identifier) else {
            let warning = format!(
                "the handler of `{address}` has created `{identifier}` after its deploy was cancelled; that is in no stack, and stays in AWS"
            );
            self.log.warn(address, warning);
            return Ok(());
        };

        let names: Vec<String> =
            state.properties().as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect();
        state.add_changed_by_hand(names.iter().map(String::as_str).filter(|name| *name != "ServiceToken"));
        self.change(vec![Change::Put { address: address.clone(), state }]).await.map(drop)
    }

    fn change_deploy(&self, change: impl FnOnce(&mut Deploy)) {
        let mut record = self.host.record().borrow_mut();
        if let Some(mut deploy) = record.deploy() {
            change(&mut deploy);
            record.set_deploy(&deploy);
        }
    }
}
