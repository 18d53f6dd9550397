//! Relates the entries of the record to physical resources, and locks these resources. Several entries can stand for
//! one physical resource, so the locks use its [`ResourceIdentity`], not a logical id. Start with
//! [`Engine::identities_of`] and [`Engine::lock`].

use std::cell::RefMut;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::lock::OwnedMutexGuard;

use super::Engine;
use crate::address::ResourceAddress;
use crate::protocol::recorded::{RecordedResource, all_recorded};
use crate::resource_types::facts;
use crate::safeguard::Safeguard;
use crate::stack_plan::identity::{self, ResourceIdentity};
use crate::state::{Record, ResourceState};

/// Returns the physical resources that one resource state has, or is about to have. `Engine::identities_of` does the
/// same for all entries of a logical id.
pub(in crate::lifecycle) fn affected_identities(
    address: &ResourceAddress,
    state: &ResourceState,
) -> BTreeSet<ResourceIdentity> {
    // The properties can identify a resource before its create, when the state has no physical id yet.
    let described = identity::described(state.type_name(), state.properties());
    let mut identities: BTreeSet<_> = described.into_iter().map(|physical| physical.identity).collect();
    if !state.id().is_empty() {
        identities.extend(identity::identities(address, state));
    }
    identities
}

/// Locks on some physical resources, which are released on drop.
pub(in crate::lifecycle) type Locked = Vec<OwnedMutexGuard<()>>;

impl Engine<'_> {
    /// Returns the index, and builds it if this is its first use.
    fn index(&self) -> RefMut<'_, HashMap<ResourceIdentity, BTreeSet<ResourceAddress>>> {
        RefMut::map(self.index.borrow_mut(), |index| index.get_or_insert_with(|| build_index(&self.record())))
    }

    /// Adds a resource state to the index, because a rollback may write it to the record again.
    pub(in crate::lifecycle) fn index_state(&self, address: &ResourceAddress, state: &ResourceState) {
        add_to_index(&mut self.index(), address, state);
    }

    /// Returns the entries of the record that stand for a physical resource, apart from `excluded`. The remains of
    /// failed creates, and resources that have moved to another stack, are left out.
    pub(in crate::lifecycle) fn other_entries_for(
        &self,
        identity: &ResourceIdentity,
        excluded: &RecordedResource,
    ) -> Vec<RecordedResource> {
        let index = self.index();
        let Some(addresses) = index.get(identity) else { return Vec::new() };

        let mut entries = Vec::new();
        for recorded in addresses.iter().flat_map(|address| self.resources_of(address)) {
            let is_tainted_or_moved = recorded.taint().is_some() || recorded.state.destination().is_some();
            if recorded.is(excluded) || is_tainted_or_moved {
                continue;
            }

            // The index also has the logical ids that no longer refer to the physical resource.
            if identity::identities(&recorded.address, &recorded.state).contains(identity) {
                entries.push(recorded);
            }
        }
        entries
    }

    /// Waits until no other step works on these physical resources. The locks are taken in sorted order, which prevents
    /// deadlocks.
    pub(in crate::lifecycle) async fn lock(&self, identities: &BTreeSet<ResourceIdentity>) -> Locked {
        let mut locked = Vec::new();
        if Safeguard::LockIdentities.is_on() {
            for identity in identities {
                let lock = Arc::clone(self.locks.borrow_mut().entry(identity.clone()).or_default());
                locked.push(lock.lock_owned().await);
            }
        }
        locked
    }

    /// Returns the physical resources that a step for a logical id may write: those of its current resource and of its
    /// pending deletes.
    ///
    /// They include the items of an `embedded` list, which can also be resources of their own. For example, an update
    /// of a role writes all of its `Policies` back as it has read them, also those that an `AWS::IAM::Policy` has
    /// added.
    pub(in crate::lifecycle) fn identities_of(
        &self,
        address: &ResourceAddress,
    ) -> BTreeSet<ResourceIdentity> {
        let mut identities = BTreeSet::new();
        for RecordedResource { state, .. } in self.resources_of(address) {
            identities.extend(affected_identities(address, &state));
            if let Some(embedded) = &facts(state.type_name()).identity.embedded {
                let is_item = |identity: &&ResourceIdentity| {
                    identity.kind == embedded.type_name && identity.belongs_to(&state)
                };
                identities.extend(self.index().keys().filter(is_item).cloned());
            }
        }
        identities
    }
}

fn build_index(record: &Record) -> HashMap<ResourceIdentity, BTreeSet<ResourceAddress>> {
    let mut index = HashMap::new();
    for recorded in all_recorded(record) {
        add_to_index(&mut index, &recorded.address, &recorded.state);
    }
    index
}

pub(super) fn add_to_index(
    index: &mut HashMap<ResourceIdentity, BTreeSet<ResourceAddress>>,
    address: &ResourceAddress,
    state: &ResourceState,
) {
    for identity in identity::identities(address, state) {
        index.entry(identity).or_default().insert(address.to_owned());
    }
}
