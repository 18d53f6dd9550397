//! Recovers the open calls of an address, or those that may change a physical resource. Start with
//! [`Engine::recover_calls`] and [`Engine::lock_and_recover`]. Each open call goes through `recover_calls_where` and
//! `drive`.

use std::collections::BTreeSet;

use super::RunningCall;
use crate::address::ResourceAddress;
use crate::direct_calls::Operation;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, Locked, affected_identities, return_if_unfinished};
use crate::protocol::call::{End, Recover};
use crate::protocol::journal::Journal;
use crate::protocol::migration::provider_of_open_call;
use crate::provider::Intent;
use crate::stack_plan::identity::ResourceIdentity;
use crate::state::{Change, ResourceState};

impl Engine<'_> {
    /// Finds out the outcome of the open calls for an address, and records it.
    ///
    /// With `may_fail`, a permanent failure is also returned as an error. Set it for a call of this run, because the
    /// step would otherwise repeat the call forever. Do not set it for a call of an earlier run, whose failure must not
    /// fail this run.
    pub(in crate::lifecycle) async fn recover_calls(
        &self,
        address: &ResourceAddress,
        may_fail: bool,
    ) -> Result<End> {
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
    pub(in crate::lifecycle) async fn recover_calls_of_this_run(
        &self,
        address: &ResourceAddress,
    ) -> Result<End> {
        let may_fail = true;
        self.recover_calls(address, may_fail).await
    }

    /// Locks physical resources for a step, and recovers the open calls that could change them. Returns `None` if the
    /// time budget ends first.
    pub(in crate::lifecycle) async fn lock_and_recover(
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
    pub(in crate::lifecycle) fn is_unaffected_by_open_calls(&self, address: &ResourceAddress) -> bool {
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
}
