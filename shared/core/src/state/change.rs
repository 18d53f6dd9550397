//! The changes of a record that a journal stores.

use serde::{Deserialize, Serialize};

use super::{PendingDelete, Record, Row};

/// A change of a record. All changes, replayed in order, bring any older version of the record to the same
/// state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Change {
    /// Notes a physical resource that has to be deleted later.
    Later(PendingDelete),
    /// Removes that note, because the resource is deleted or in use again.
    Forget(PendingDelete),
    /// Adds or replaces a row.
    #[serde(untagged)]
    Put {
        #[serde(rename = "put")]
        logical_id: String,
        row: Row,
    },
    /// Removes a row.
    #[serde(untagged)]
    Remove {
        #[serde(rename = "remove")]
        logical_id: String,
    },
    /// Notes that an update has failed, after which the resource was to have this row. It may have changed some properties.
    #[serde(untagged)]
    FailedUpdate {
        #[serde(rename = "failedUpdate")]
        logical_id: String,
        row: Row,
        call: String,
    },
}

impl Change {
    /// Returns the row that the change puts on record, with its logical id.
    pub fn row(&self) -> Option<(&str, &Row)> {
        match self {
            Change::Put { logical_id, row }
            | Change::FailedUpdate { logical_id, row, .. }
            | Change::Later(PendingDelete { logical_id, row }) => Some((logical_id, row)),
            Change::Remove { .. } | Change::Forget(_) => None,
        }
    }

    /// Applies the change to a record. A second time it changes nothing.
    pub fn apply(&self, record: &mut Record) {
        match self {
            Change::Put { logical_id, row } => record.put_row(logical_id, row.clone()),
            Change::Remove { logical_id } => {
                record.remove_row(logical_id);
            }
            Change::FailedUpdate { logical_id, row, call } => {
                if let Some(mut known) = record.row(logical_id).filter(|known| known.is_same_resource(row)) {
                    known.note_failed_update(row, call);
                    record.put_row(logical_id, known);
                }
            }
            Change::Later(pending) => record.add_pending_delete(pending),
            Change::Forget(pending) => record.remove_pending_delete(pending),
        }
    }
}
