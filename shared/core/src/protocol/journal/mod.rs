//! The write-ahead journal of a stack. It lets the next invocation continue where a function has died.
//!
//! The journal consists of the objects `cdkd-journal/{prefix}/{stack}/{region}/{number}`. Their numbers begin
//! with 0 and have no gaps. Each is created with `If-None-Match: *`, so of two concurrent writers, one fails and stops before its
//! next call. An object holds several [`Entry`]s.
//!
//! A call to AWS leaves up to three entries: its *intent* before it is sent, its request token once AWS has accepted
//! it, and its *outcome*. A call without an outcome is *open*.
//!
//! A *fence* is an entry that says until when an invocation may work on the stack. A commit removes the journal, and so
//! does an abort if no call is open. This module only defines and interprets the entries. The machines in
//! `protocol::fence` read and append the objects.
//!
//! Start with [`Entry`] and [`Journal`]. The part `open_calls` decides how an open call is recovered, and makes the
//! client tokens.

mod open_calls;

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) use self::open_calls::{RecoveryStep, next_recovery_step};
pub use self::open_calls::{TOKEN_LIFE, client_token};
use crate::address::{ResourceAddress, StackPath};
use crate::error::Result;
use crate::format::{self, Format};
use crate::name::PhysicalId;
use crate::provider::{Intent, Open};
use crate::state::{Change, Record, tree};
use crate::timestamp::Timestamp;

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The call failed or was never sent.
    Failed { code: String, message: String },
    /// The call succeeded, and the resource has this identifier now.
    #[serde(untagged)]
    Done { identifier: PhysicalId },
}

/// Returns the paths of the nested stacks in the record, either before or after the journal's changes are applied.
pub fn nested_paths(record: &Record, changes: &[Change]) -> BTreeSet<StackPath> {
    let mut after = record.clone();
    for change in changes {
        change.apply(&mut after);
    }
    tree::paths(record).into_iter().chain(tree::paths(&after)).collect()
}

/// Returns the logical ids that the changes of a journal have removed and that the record no longer has.
///
/// The caller uses these ids to find the records of deleted nested stacks. Such a record still exists if a run has died
/// after it wrote the parent's record, and before it deleted the nested stack's record.
pub fn removed_addresses<'c>(record: &Record, changes: &'c [Change]) -> BTreeSet<&'c ResourceAddress> {
    let mut removed = BTreeSet::new();
    for change in changes {
        if let Change::Remove { address } = change
            && record.resource(address).is_none()
        {
            removed.insert(address);
        }
    }
    removed
}

/// An entry of the journal. In JSON, the first field of an entry names its kind, as in `{"end": "…"}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Entry {
    /// A change of the state record.
    Change(Change),
    /// An invocation works on the stack until its `End`, or until `deadline` at the latest. `stack_id` is the
    /// `AWS::StackId`, or empty if the invocation does not know it.
    #[serde(untagged)]
    Fence {
        #[serde(rename = "fence")]
        invocation: String,
        execution: String,
        deadline: Timestamp,
        stack_id: String,
    },
    /// The invocation is still running, so its fence lasts until this `deadline`.
    #[serde(untagged)]
    Renewal {
        #[serde(rename = "renewal")]
        invocation: String,
        deadline: Timestamp,
    },
    /// The invocation has stopped working on the stack, so nobody has to wait for the deadline of its fence.
    #[serde(untagged)]
    End {
        #[serde(rename = "end")]
        invocation: String,
    },
    /// The record in S3 has every change before this entry, so earlier entries need not be read again.
    #[serde(untagged)]
    Checkpoint(Checkpoint),
    /// A call is about to be sent. `Accepted` and `Outcome` refer to it by its `id`.
    #[serde(untagged)]
    Intent(Intent),
    /// The provider has accepted the call. `identifier` is stored if it is known by then.
    #[serde(untagged)]
    Accepted {
        #[serde(rename = "accepted")]
        id: String,
        request_token: String,
        identifier: Option<PhysicalId>,
    },
    /// The call has ended, so it is no longer open.
    #[serde(untagged)]
    Outcome {
        #[serde(rename = "outcome")]
        id: String,
        #[serde(flatten)]
        outcome: Outcome,
    },
    /// The run failed with this cause and is being rolled back.
    #[serde(untagged)]
    Rollback {
        #[serde(rename = "undo")]
        execution: String,
        cause: Value,
    },
}

/// The information that is still needed from a journal once its changes are saved in the state record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Checkpoint {
    /// How many calls were intended so far.
    #[serde(rename = "checkpoint")]
    pub intents: u64,
    pub stack_id: Option<String>,
    #[serde(rename = "undo")]
    pub run_in_rollback: Option<RunInRollback>,
    pub open: Vec<Open>,
}

/// A run that has failed and is being rolled back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunInRollback {
    pub execution: String,
    pub cause: Value,
}

/// One object of the journal.
#[derive(Serialize, Deserialize)]
pub(crate) struct Segment<'e> {
    entries: Cow<'e, [Entry]>,
}

impl Format for Segment<'_> {
    const VERSION: u64 = 1;
}

/// What a journal says when its entries are read in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Journal {
    /// The number of the next object.
    pub next_number: u64,
    /// The calls without an outcome, in order.
    pub open: Vec<Open>,
    /// The changes to be replayed onto the record, in order.
    pub changes: Vec<Change>,
    /// The fences without an end, as (invocation, deadline).
    pub fences: Vec<(String, Timestamp)>,
    /// The `AWS::StackId` in the first fence that has one. The record may not have it yet.
    pub stack_id: Option<String>,
    pub run_in_rollback: Option<RunInRollback>,
    /// How many calls were intended so far. The next client token is made from this number.
    pub intents: u64,
}

/// Whether an object of the journal has a checkpoint. If so, the objects before it need not be read.
pub fn has_checkpoint(body: &[u8]) -> bool {
    let Ok(segment) = format::read::<Segment<'_>>(body) else { return false };
    segment.entries.iter().any(|entry| matches!(entry, Entry::Checkpoint(_)))
}

/// Returns the key of an object in the folder of a journal.
pub fn key(folder: &str, number: u64) -> String {
    format!("{folder}{number:010}")
}

/// Returns the number of an object of the journal, from its key.
pub fn number(folder: &str, key: &str) -> Option<u64> {
    key.strip_prefix(folder)?.parse().ok()
}

/// Returns the content of an object with these entries.
pub fn to_bytes(entries: &[Entry]) -> Vec<u8> {
    format::write(&Segment { entries: entries.into() })
}

/// Reads the objects of a journal, in the order of their numbers.
///
/// Every journal begins with a fence, so entries before the first fence or checkpoint are the remains of an old
/// journal. Either the removal of that journal has died halfway, or a slow write has arrived after the removal. These
/// entries are ignored: their changes are in the record, and their open calls were never sent.
///
/// # Errors
/// Returns `InvalidState` or `UnsupportedStateVersion` if an entry cannot be read. Such a journal is never ignored.
pub fn read(bodies: &[(u64, Vec<u8>)]) -> Result<Journal> {
    let mut journal = Journal::default();
    let mut has_seen_fence_or_checkpoint = false;
    for (number, body) in bodies {
        let segment: Segment<'_> = format::read(body).map_err(|why| {
            why.into_error(
                &format!(
                    "object {number} of the stack's deploy journal (cdkd's log of the changes in progress)"
                ),
                "restore an earlier version of the object, which is below `cdkd-journal/` in cdkd's \
                 versioned state bucket",
            )
        })?;
        for entry in segment.entries.into_owned() {
            has_seen_fence_or_checkpoint |= matches!(entry, Entry::Fence { .. } | Entry::Checkpoint(_));
            if has_seen_fence_or_checkpoint {
                journal.apply(entry);
            }
        }
        journal.next_number = number + 1;
    }
    Ok(journal)
}

impl Journal {
    /// Returns the entry that summarizes all entries before it. The checkpoint drops the earlier changes, so its writer
    /// must have saved them in the record. It also drops the earlier fences, so its writer must have waited until no
    /// earlier invocation can be running.
    pub fn checkpoint(&self) -> Entry {
        Entry::Checkpoint(Checkpoint {
            open: self.open.clone(),
            stack_id: self.stack_id.clone(),
            run_in_rollback: self.run_in_rollback.clone(),
            intents: self.intents,
        })
    }

    /// Applies the next entry.
    pub fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Fence { invocation, deadline, stack_id, .. } => {
                // The first fence may lack the stack id, and a later fence may have it. For example, a commit removes
                // the journal and dies before it unlocks the stack. Its next try begins a new journal without knowing
                // the id. The step `begin` of the next run knows the id, and writes it into its own fence.
                if !stack_id.is_empty() {
                    self.stack_id.get_or_insert(stack_id);
                }
                self.remove_fence(&invocation);
                self.fences.push((invocation, deadline));
            }
            Entry::Renewal { invocation, deadline } => {
                if let Some((_, until)) = self.fences.iter_mut().find(|(owner, _)| *owner == invocation) {
                    *until = deadline;
                }
            }
            Entry::End { invocation } => self.remove_fence(&invocation),
            Entry::Checkpoint(checkpoint) => {
                *self = Self {
                    next_number: self.next_number,
                    open: checkpoint.open,
                    stack_id: checkpoint.stack_id,
                    run_in_rollback: checkpoint.run_in_rollback,
                    intents: checkpoint.intents,
                    ..Self::default()
                };
            }
            Entry::Intent(intent) => {
                self.intents += 1;
                self.open.push(Open { intent, request_token: None, identifier: None });
            }
            Entry::Accepted { id, request_token, identifier } => {
                if let Some(open) = self.open.iter_mut().find(|open| open.intent.id == id) {
                    open.request_token = Some(request_token);
                    if identifier.is_some() {
                        open.identifier = identifier;
                    }
                }
            }
            Entry::Outcome { id, .. } => self.open.retain(|open| open.intent.id != id),
            Entry::Change(change) => self.changes.push(change),
            Entry::Rollback { execution, cause } => {
                self.run_in_rollback = Some(RunInRollback { execution, cause });
            }
        }
    }

    fn remove_fence(&mut self, invocation: &str) {
        self.fences.retain(|(owner, _)| owner != invocation);
    }

    /// Returns the latest deadline of the invocations other than `own_invocation` that have written a fence but no
    /// `End`. That time may have passed already. `None` means that there is no such invocation.
    pub fn busy_until(&self, own_invocation: &str) -> Option<Timestamp> {
        self.fences
            .iter()
            .filter(|(invocation, _)| invocation != own_invocation)
            .map(|(_, deadline)| *deadline)
            .max()
    }
}

#[cfg(test)]
pub(crate) mod tests;
