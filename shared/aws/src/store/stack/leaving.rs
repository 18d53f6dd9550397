//! Ends the work of a [`Session`]. An invocation *leaves* a stack when it writes its end to the journal.
//! After that, the run still has the lock. Only *closing* removes the journal and the lock. These are the ways to end:
//!
//! | method | used when | effect on the journal |
//! |---|---|---|
//! | `leave_with_checkpoint` | all work is recorded | gets the end and a checkpoint |
//! | `leave_after_failure` | the record may lack changes | gets only the end |
//! | `leave` | as `leave_with_checkpoint` | the same, but falls back to `leave_after_failure` |
//! | `leave_unchanged` | the work of `take_over` has failed | gets only the end, or is removed if it is new |
//! | `close` | the last work has succeeded | is removed, except for open calls |

use cdkd_core::Result;
use cdkd_core::protocol::fence::{Close, JournalRemainder};
use cdkd_core::protocol::journal::Entry;

use super::Session;
use crate::store::protocol::{LockAndJournal, drive};

impl Session {
    /// Returns the journal entry that says that this invocation has ended.
    fn end_entry(&self) -> Entry {
        Entry::End { invocation: self.lease.invocation.clone() }
    }

    /// Stores that this invocation has ended with all of its work recorded. The checkpoint spares the next invocation
    /// from reading the earlier entries.
    pub(super) async fn leave_with_checkpoint(&self) -> Result<()> {
        self.journal.append(vec![self.end_entry(), self.journal.checkpoint()]).await
    }

    /// Leaves the stack with a checkpoint, or without one if that fails.
    pub(super) async fn leave(&self) -> Result<()> {
        let leave_result = self.leave_with_checkpoint().await;
        if leave_result.is_err() {
            self.leave_after_failure().await;
        }
        leave_result
    }

    /// Writes the end of a failed invocation, so that the next invocation need not wait until the fence ends. There is
    /// no checkpoint, because the journal may have changes that the record lacks.
    ///
    /// An error is ignored. For example, the write fails if another invocation has taken over the journal, and then
    /// nobody waits for this entry.
    pub(super) async fn leave_after_failure(&self) {
        let _stored = self.journal.append(vec![self.end_entry()]).await;
    }

    /// Removes the journal and then the lock, after all changes are saved in the state record. See [`Close`].
    ///
    /// The journal may have an open call, such as a create whose response never arrived. That call stays in the
    /// journal, so that the next run can find out what became of it.
    pub(super) async fn close(&self) -> Result<()> {
        self.journal.renew_if_due().await?;
        let remainder = if self.journal.has_open_calls() {
            JournalRemainder::Open {
                number: self.journal.next_number(),
                entries: vec![self.end_entry(), self.journal.checkpoint()],
            }
        } else {
            JournalRemainder::Nothing
        };
        let effects = LockAndJournal { invocation: &self.invocation, key: &self.key };
        let close = Box::pin(drive(&effects, Close::new(self.lease.clone(), remainder)));
        self.journal.before_lease_ends(close).await
    }

    /// Ends the work of an invocation that has changed nothing. If it has created the journal, the journal is
    /// removed.
    pub(super) async fn leave_unchanged(&self) -> Result<()> {
        let did_journal_exist = self.found_journal.next_number > 0;
        if did_journal_exist {
            return self.journal.append(vec![self.end_entry()]).await;
        }
        self.journal.renew_if_due().await?;
        let settings = &self.invocation.settings;
        let journal = self.key.journal(&settings.prefix);
        let keep_current = false;
        let purge = self.invocation.aws.store.purge(&settings.state_bucket, &journal, keep_current);
        self.journal.before_lease_ends(purge).await
    }
}
