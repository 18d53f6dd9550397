//! Writes the next object of the journal, and stops the invocation if its number is taken. Start with [`Append`].

use super::{Lease, earlier_invocation_alive};
use crate::name::RecordKey;
use crate::protocol::journal::Entry;
use crate::protocol::lock::Hold;
use crate::protocol::step::{Effect, Machine, Next, Reply, only};
use crate::timestamp::Timestamp;

/// The machine that stores entries under a number of the journal.
///
/// Fails if another invocation has written that number: with `LockLostError`, or with
/// `EarlierInvocationAlive` if the run still holds the lock. After that, the invocation must not make any
/// call.
#[derive(Clone, Debug, PartialEq)]
pub struct Append {
    key: RecordKey,
    hold: Hold,
    number: u64,
    entries: Vec<Entry>,
    state: Appending,
}

/// What an [`Append`] waits for. It reads the lock only after another writer was faster, to choose the error.
#[derive(Clone, Debug, PartialEq)]
enum Appending {
    Starting,
    Writing,
    ReadingLock(Hold),
}

impl Append {
    pub fn new(lease: &Lease, number: u64, entries: Vec<Entry>) -> Self {
        Self { key: lease.key.clone(), hold: lease.lock_check(), number, entries, state: Appending::Starting }
    }

    fn continue_lock_check(self, next: Next<Hold>) -> Next<Self> {
        match next {
            Next::Go(hold, effects) => {
                Next::Go(Self { state: Appending::ReadingLock(hold), ..self }, effects)
            }
            Next::End(Err(error)) => Next::failed(error),
            // The run still holds the lock, so the other writer is one of two:
            // - A later invocation of this run.
            // - An invocation of the run that had the lock before. It checked the lock just before the lock changed
            //   hands, and will stop at its second check.
            // Either way, the next try stores a new fence and waits for that writer.
            Next::End(Ok(_)) => Next::failed(earlier_invocation_alive(format!(
                "two invocations of cdkd's Lambda function were working on {} at once, so this one \
                 stopped",
                self.key
            ))),
        }
    }
}

impl Machine for Append {
    type Output = ();

    fn step(mut self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        match self.state.clone() {
            Appending::Starting => {
                self.state = Appending::Writing;
                let write = Effect::WriteJournal { number: self.number, entries: self.entries.clone() };
                Next::go(self, write)
            }
            Appending::ReadingLock(hold) => self.continue_lock_check(hold.step(now, replies)),
            Appending::Writing => match only(replies) {
                Reply::Written => Next::End(Ok(())),
                Reply::ConditionFailed => {
                    let hold = self.hold.clone();
                    self.continue_lock_check(hold.step(now, Vec::new()))
                }
                reply => Next::unexpected(reply),
            },
        }
    }
}
