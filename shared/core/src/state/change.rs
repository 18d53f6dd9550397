//! The changes of a record that a journal stores.

use serde::{Deserialize, Serialize};

use super::{PendingDelete, Record, ResourceState};

/// A change of a record. All changes, replayed in order, bring any older version of the record to the same
/// state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Change {
    /// Notes a physical resource that has to be deleted later.
    Later(PendingDelete),
    /// Removes that note, because the resource is deleted or in use again.
    Forget(PendingDelete),
    /// Adds or replaces a resource state.
    #[serde(untagged)]
    Put {
        #[serde(rename = "put")]
        logical_id: String,
        #[serde(rename = "row")]
        state: ResourceState,
    },
    /// Removes a resource state.
    #[serde(untagged)]
    Remove {
        #[serde(rename = "remove")]
        logical_id: String,
    },
    /// Notes that an update has failed, after which the resource was to have this resource state. It may have
    /// changed some properties.
    #[serde(untagged)]
    FailedUpdate {
        #[serde(rename = "failedUpdate")]
        logical_id: String,
        #[serde(rename = "row")]
        state: ResourceState,
        call: String,
    },
}

impl Change {
    /// Returns the resource state that the change puts on record, with its logical id.
    pub fn resource(&self) -> Option<(&str, &ResourceState)> {
        match self {
            Change::Put { logical_id, state }
            | Change::FailedUpdate { logical_id, state, .. }
            | Change::Later(PendingDelete { logical_id, state }) => Some((logical_id, state)),
            Change::Remove { .. } | Change::Forget(_) => None,
        }
    }

    /// Applies the change to a record. A second time it changes nothing.
    pub fn apply(&self, record: &mut Record) {
        match self {
            Change::Put { logical_id, state } => record.put_resource(logical_id, state.clone()),
            Change::Remove { logical_id } => {
                record.remove_resource(logical_id);
            }
            Change::FailedUpdate { logical_id, state, call } => {
                if let Some(mut known) =
                    record.resource(logical_id).filter(|known| known.is_same_resource(state))
                {
                    known.note_failed_update(state, call);
                    record.put_resource(logical_id, known);
                }
            }
            Change::Later(pending) => record.add_pending_delete(pending),
            Change::Forget(pending) => record.remove_pending_delete(pending),
        }
    }
}
