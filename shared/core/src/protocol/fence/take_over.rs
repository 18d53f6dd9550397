//! Enters a stack for the first time in a run, and makes the late writes of earlier invocations fail. Start with
//! [`TakeOver`].

use super::{Enter, Entered, Lease, MAX_WRITE_TRIES};
use crate::error::{Code, Error};
use crate::protocol::journal::Entry;
use crate::protocol::step::{Effect, Machine, Next, Reply, only, out_of_step};
use crate::timestamp::Timestamp;

/// The machine for the first invocation of a run in a stack. It enters the stack under the lock that was just taken,
/// and reads the record (requirement L7).
///
/// An earlier invocation may have worked on the stack, and its last write of the record may still be on its way. The
/// machine then applies the changes of the journal and writes the record, even if nothing has changed. That gives the
/// record a new `ETag`, so the late write fails.
///
/// Fails as [`Enter`] does, and with `StateConflict` if another writer ignores the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct TakeOver {
    /// Whether another invocation may have worked under this lock or the one before it.
    had_earlier_owner: bool,
    invocation: String,
    /// How often the rewrite of the records was repeated after a conflict.
    rewrites: u32,
    state: TakingOver,
}

#[derive(Clone, Debug, PartialEq)]
enum TakingOver {
    Entering(Box<Enter>),
    ReadingRecords(Entered),
    Rewriting(Entered),
    /// The invocation removes or ends its fence, and then fails with this error.
    Leaving(Error),
}

impl TakeOver {
    pub fn new(lease: Lease, had_earlier_owner: bool) -> Self {
        let invocation = lease.invocation.clone();
        Self {
            had_earlier_owner,
            invocation,
            rewrites: 0,
            state: TakingOver::Entering(Box::new(Enter::with_lock(lease))),
        }
    }

    fn enter_state(self, state: TakingOver, effect: Effect) -> Next<Self> {
        Next::go(Self { state, ..self }, effect)
    }

    fn continue_entering(self, next: Next<Enter>) -> Next<Self> {
        match next {
            Next::Go(enter, effects) => {
                Next::Go(Self { state: TakingOver::Entering(Box::new(enter)), ..self }, effects)
            }
            Next::End(Ok(entered)) if entered.has_records => self.rewrite_if_needed(entered),
            Next::End(Ok(entered)) => self.read_records(entered),
            Next::End(Err(error)) => Next::failed(error),
        }
    }

    fn read_records(self, entered: Entered) -> Next<Self> {
        let read = Effect::ReadRecords(Box::new(entered.found.clone()));
        self.enter_state(TakingOver::ReadingRecords(entered), read)
    }

    /// Writes the records again if the stack was already locked or had a journal. Otherwise no earlier invocation can
    /// have a write on its way, and the machine is done.
    fn rewrite_if_needed(self, entered: Entered) -> Next<Self> {
        if self.had_earlier_owner || entered.has_found_journal() {
            self.enter_state(TakingOver::Rewriting(entered), Effect::RewriteRecords)
        } else {
            Next::End(Ok(entered))
        }
    }

    /// Leaves the stack after nothing was done, so that nobody waits for this invocation. If it has created
    /// the journal, it removes the journal. Otherwise it stores its end there.
    fn leave_and_fail(self, entered: &Entered, error: Error) -> Next<Self> {
        let effect = if entered.has_found_journal() {
            let entries = vec![Entry::End { invocation: self.invocation.clone() }];
            Effect::WriteJournal { number: entered.next, entries }
        } else {
            Effect::RemoveJournal
        };
        self.enter_state(TakingOver::Leaving(error), effect)
    }
}

impl Machine for TakeOver {
    type Output = Entered;

    fn step(mut self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        match self.state.clone() {
            TakingOver::Entering(enter) => self.continue_entering(enter.step(now, replies)),
            TakingOver::ReadingRecords(entered) => match only(replies) {
                Reply::Done => self.rewrite_if_needed(entered),
                Reply::Failed(error) => self.leave_and_fail(&entered, error),
                _ => Next::failed(out_of_step()),
            },
            TakingOver::Rewriting(entered) => match only(replies) {
                Reply::Done => Next::End(Ok(entered)),
                // The late write of a dead invocation has arrived before the rewrite. That invocation sends no further
                // write, so the records are read and rewritten once more.
                Reply::Failed(error)
                    if error.code() == Code::StateConflict && self.rewrites < MAX_WRITE_TRIES =>
                {
                    self.rewrites += 1;
                    self.read_records(entered)
                }
                Reply::Failed(error) => self.leave_and_fail(&entered, error),
                _ => Next::failed(out_of_step()),
            },
            TakingOver::Leaving(error) => Next::failed(error),
        }
    }
}
