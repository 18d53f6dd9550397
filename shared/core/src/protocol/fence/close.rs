//! Leaves a stack at the end of a run: removes or ends its journal, and then unlocks it. Start with [`Close`].

use super::{Append, Lease};
use crate::protocol::journal::Entry;
use crate::protocol::lock::Unlock;
use crate::protocol::step::{Effect, Machine, Next, Reply, out_of_step};
use crate::timestamp::Timestamp;

/// The machine by which a run leaves a stack for good, with everything on record. It removes the journal
/// before the lock, so that whoever takes the lock next finds nothing to recover. If calls are still open,
/// the journal stays for the next run and gets the end of this invocation.
#[derive(Clone, Debug, PartialEq)]
pub struct Close {
    lease: Lease,
    journal: JournalRemainder,
    state: Closing,
}

/// What a run leaves in the journal of a stack.
#[derive(Clone, Debug, PartialEq)]
pub enum JournalRemainder {
    /// No call is open, so the journal is removed.
    Nothing,
    /// Calls are still open. The journal gets these entries in its next object, which has this number.
    Open { number: u64, entries: Vec<Entry> },
}

#[derive(Clone, Debug, PartialEq)]
enum Closing {
    Starting,
    /// The journal is removed together with the read of the lock.
    Removing(Unlock),
    Appending(Append),
    Unlocking(Unlock),
}

impl Close {
    pub fn new(lease: Lease, journal: JournalRemainder) -> Self {
        Self { lease, journal, state: Closing::Starting }
    }

    fn start_unlock(&self, now: Timestamp) -> Next<Unlock> {
        let Lease { key, execution, nonce, .. } = self.lease.clone();
        Unlock::new(key, execution, nonce).step(now, Vec::new())
    }

    fn unlock(self, now: Timestamp) -> Next<Self> {
        let next = self.start_unlock(now);
        self.continue_unlocking(next)
    }

    /// Removes the journal, and reads the lock at the same time.
    fn remove_journal(mut self, now: Timestamp) -> Next<Self> {
        let Next::Go(unlock, read_lock) = self.start_unlock(now) else {
            return Next::failed(out_of_step());
        };
        self.state = Closing::Removing(unlock);
        Next::Go(self, [read_lock, vec![Effect::RemoveJournal]].concat())
    }

    fn continue_unlocking(self, next: Next<Unlock>) -> Next<Self> {
        match next {
            Next::Go(unlock, effects) => {
                Next::Go(Self { state: Closing::Unlocking(unlock), ..self }, effects)
            }
            Next::End(end) => Next::End(end),
        }
    }

    fn continue_appending(self, now: Timestamp, next: Next<Append>) -> Next<Self> {
        match next {
            Next::Go(append, effects) => {
                Next::Go(Self { state: Closing::Appending(append), ..self }, effects)
            }
            Next::End(Ok(())) => self.unlock(now),
            Next::End(Err(error)) => Next::failed(error),
        }
    }
}

impl Machine for Close {
    type Output = ();

    fn step(self, now: Timestamp, mut replies: Vec<Reply>) -> Next<Self> {
        match self.state.clone() {
            Closing::Starting => match self.journal.clone() {
                JournalRemainder::Nothing => self.remove_journal(now),
                JournalRemainder::Open { number, entries } => {
                    let append = Append::new(&self.lease, number, entries);
                    self.continue_appending(now, append.step(now, Vec::new()))
                }
            },
            // The last reply is that for the removal of the journal, and the rest belongs to the unlock.
            Closing::Removing(unlock) => match replies.pop() {
                Some(Reply::Done) => self.continue_unlocking(unlock.step(now, replies)),
                Some(Reply::Failed(error)) => Next::failed(error),
                _ => Next::failed(out_of_step()),
            },
            Closing::Appending(append) => self.continue_appending(now, append.step(now, replies)),
            Closing::Unlocking(unlock) => self.continue_unlocking(unlock.step(now, replies)),
        }
    }
}
