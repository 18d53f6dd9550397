//! The edits that provisioning makes to the state record of a stack.
//!
//! A run does not rewrite the record after every call to AWS. It appends each edit to the stack's journal, a write-ahead log in S3.
//! If the function dies, the next invocation replays these edits onto the stored record.

use serde::{Deserialize, Serialize};

use super::{PendingDelete, Record, ResourceState};
use crate::address::ResourceAddress;

/// A change of a record. All changes, replayed in order, bring any older version of the record to the same
/// state.
///
/// In the journal, the first two variants are wrapped in their name. The others are flat, and the name of their first
/// field tells them apart:
///
/// ```text
/// {"later": {…}}
/// {"put": "Queue", "row": {…}}
/// {"remove": "Queue"}
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Change {
    /// Adds a pending delete: a physical resource that has to be deleted later.
    Later(PendingDelete),
    /// Removes a pending delete, because the resource is deleted or in use again.
    Forget(PendingDelete),
    /// Adds or replaces a resource state.
    #[serde(untagged)]
    Put {
        #[serde(rename = "put")]
        address: ResourceAddress,
        #[serde(rename = "row")]
        state: ResourceState,
    },
    /// Removes a resource state.
    #[serde(untagged)]
    Remove {
        #[serde(rename = "remove")]
        address: ResourceAddress,
    },
    /// Notes that an update has failed, and may have changed some properties. `state` is what the update should have produced.
    #[serde(untagged)]
    FailedUpdate {
        #[serde(rename = "failedUpdate")]
        address: ResourceAddress,
        #[serde(rename = "row")]
        state: ResourceState,
        /// The client token of the failed call.
        call: String,
        /// Whether cdkd has stopped waiting for the handler of a custom resource.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        unanswered: bool,
    },
    /// Notes that cdkd has stopped waiting for the handler of a custom resource to answer a create.
    #[serde(untagged)]
    UnansweredCreate {
        #[serde(rename = "unansweredCreate")]
        address: ResourceAddress,
    },
}

impl Change {
    /// Returns the resource state that the change carries into the record, with its address. For `FailedUpdate` it is
    /// the state that the update should have produced, and for `Later` that of the resource to delete.
    pub fn resource(&self) -> Option<(&ResourceAddress, &ResourceState)> {
        match self {
            Change::Put { address, state } | Change::FailedUpdate { address, state, .. } => {
                Some((address, state))
            }
            Change::Later(pending) => Some((pending.address(), &pending.state)),
            Change::Remove { .. } | Change::Forget(_) | Change::UnansweredCreate { .. } => None,
        }
    }

    /// Applies the change to a record. Applying it twice has the same effect as applying it once.
    pub fn apply(&self, record: &mut Record) {
        match self {
            Change::Put { address, state } => record.put_resource(address, state.clone()),
            Change::Remove { address } => {
                record.remove_resource(address);
            }
            Change::FailedUpdate { address, state, call, unanswered } => {
                // Without an entry at this address, there is no resource on which to note the failure.
                let Some(mut recorded) = record.resource(address) else { return };
                if !recorded.is_same_resource(state) {
                    // The record has another physical resource at this address, which the update has not touched.
                    return;
                }
                recorded.note_failed_update(state, call);
                if *unanswered {
                    recorded.note_unanswered_update();
                }
                record.put_resource(address, recorded);
            }
            Change::UnansweredCreate { address } => record.note_unanswered_create(address),
            Change::Later(pending) => record.add_pending_delete(pending),
            Change::Forget(pending) => record.remove_pending_delete(pending),
        }
    }
}
