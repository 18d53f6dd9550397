//! The resource states of a record, whether they are live or wait for their deletes, and the changes that replace them.

use crate::address::ResourceAddress;
use crate::stack_plan::rollback::steps::pending;
use crate::state::{Change, Record, ResourceState};

/// A resource state of the record, or one that waits for its delete.
#[derive(Clone, Debug)]
pub(crate) struct RecordedResource {
    pub address: ResourceAddress,
    pub state: ResourceState,
    pub is_pending: bool,
}

impl RecordedResource {
    pub fn live(address: &ResourceAddress, state: &ResourceState) -> Self {
        Self { address: address.to_owned(), state: state.clone(), is_pending: false }
    }

    pub fn pending(address: &ResourceAddress, state: &ResourceState) -> Self {
        Self { is_pending: true, ..Self::live(address, state) }
    }

    pub fn is(&self, other: &Self) -> bool {
        (&self.address, self.is_pending) == (&other.address, other.is_pending)
            && self.state.is_same_resource(&other.state)
    }

    /// Returns the changes that put another version of the resource state in its place.
    pub(crate) fn becomes(&self, state: ResourceState) -> Vec<Change> {
        if self.is_pending {
            [self.leaves(), vec![Change::Later(pending(&self.address, &state))]].concat()
        } else {
            vec![put(&self.address, state)]
        }
    }

    /// Returns the changes that take the resource state off the record.
    pub fn leaves(&self) -> Vec<Change> {
        let address = self.address.clone();
        vec![if self.is_pending {
            Change::Forget(pending(&address, &self.state))
        } else {
            Change::Remove { address }
        }]
    }
}

pub(crate) fn put(address: &ResourceAddress, state: ResourceState) -> Change {
    Change::Put { address: address.to_owned(), state }
}

/// Returns the resource states of a record and its pending deletes.
pub(crate) fn all_recorded(record: &Record) -> Vec<RecordedResource> {
    let live = record.resource_states().map(|(id, state)| RecordedResource::live(id, state));
    live.chain(record.pending_resources().map(|(id, state)| RecordedResource::pending(id, state))).collect()
}
