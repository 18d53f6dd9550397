//! Enters a stack: stores a fence, and waits until the earlier fences have ended. Start with [`Enter`].
//!
//! For example, A has written object 4, and its fence ends in three seconds. Its retry B writes a fence as object 5. If
//! A still lives, its next write finds that number taken, and A stops. B's fence is written as already ended, so that
//! nobody waits for B while B waits. Once A's fence has ended, B renews its own, checks the lock again, and reads the
//! record.
//!
//! See `docs/contributing/decisions/recovery.md#the-lock-is-checked-again-after-the-fence` and
//! `docs/contributing/decisions/recovery.md#a-takeover-rewrites-every-record`.

use std::time::Duration;

use super::{Entered, Lease, MAX_WRITE_TRIES, earlier_invocation_alive};
use crate::error::{Code, Error};
use crate::protocol::journal::{Entry, Journal};
use crate::protocol::lock::Hold;
use crate::protocol::step::{Effect, Machine, Next, Reply, only};
use crate::timestamp::Timestamp;

/// The time that is added to the end of a fence because clocks differ (requirement L9) and calls may still be on their
/// way.
const CLOCK_SKEW: Duration = Duration::from_secs(1);

/// The machine that enters a stack. It checks that the run holds the lock, stores a fence, waits for earlier
/// invocations and checks the lock again. Together with that check, it reads the records.
///
/// Fails with `LockLostError`, or with `EarlierInvocationAlive` if earlier invocations work longer than this
/// one can wait.
#[derive(Clone, Debug, PartialEq)]
pub struct Enter {
    lease: Lease,
    /// How often `read_journal` has run. It runs again whenever another writer was faster.
    tries: u32,
    /// Whether a check of the lock has renewed the lock.
    has_renewed_lock: bool,
    state: Entering,
}

/// What an [`Enter`] waits for, roughly in the order in which it goes through the states.
#[derive(Clone, Debug, PartialEq)]
enum Entering {
    Starting {
        checks_lock: bool,
    },
    /// The journal is read together with the first read of the lock.
    ReadingLock(Hold),
    /// The check of the lock needs more requests.
    CheckingLock(Hold),
    /// The journal is being read.
    ReadingJournal,
    /// The fence is being stored.
    StoringFence {
        /// The journal as it was read.
        found: Journal,
        /// The end of the new fence.
        until: Timestamp,
        /// The end of the last fence of another invocation, if that may still be running.
        busy_until: Option<Timestamp>,
    },
    /// The fences of earlier invocations have not ended yet.
    Waiting(Entered),
    /// The wait is over, and the fence is being renewed.
    Renewing {
        entered: Entered,
        until: Timestamp,
    },
    /// The records are read together with the second read of the lock.
    ReadingLockAgain(Entered, Hold),
    /// The second check of the lock needs more requests.
    RecheckingLock(Entered, Hold),
    /// The invocation ends its fence, or removes its last entry if the lock is lost, and then fails with this error.
    Leaving(Error),
}

impl Enter {
    pub fn new(lease: Lease) -> Self {
        Self { lease, tries: 0, has_renewed_lock: false, state: Entering::Starting { checks_lock: true } }
    }

    /// Creates the machine for an invocation that has just taken the lock and need not check it first.
    pub(crate) fn with_lock(lease: Lease) -> Self {
        Self { lease, tries: 0, has_renewed_lock: false, state: Entering::Starting { checks_lock: false } }
    }

    /// Enters a state, and requests the effect whose reply that state handles.
    fn enter_state(self, state: Entering, effect: Effect) -> Next<Self> {
        Next::go(Self { state, ..self }, effect)
    }

    /// Begins the first check of the lock, and reads the journal at the same time.
    fn read_lock(mut self, now: Timestamp) -> Next<Self> {
        match self.lease.lock_check().step(now, Vec::new()) {
            Next::Go(hold, effects) => {
                self.state = Entering::ReadingLock(hold);
                Next::Go(self, [vec![Effect::ReadJournal], effects].concat())
            }
            ended @ Next::End(_) => self.continue_lock_check(ended),
        }
    }

    /// Handles the replies to `read_lock`. The first reply is the journal, and the rest belongs to the check of the
    /// lock. If that check has confirmed the lock, this journal is used. If the check needs more requests, such as a
    /// renewal of the lock, the journal is read again afterwards.
    fn after_lock_read(self, now: Timestamp, hold: Hold, replies: Vec<Reply>) -> Next<Self> {
        let mut replies = replies.into_iter();
        let journal_reply = replies.next();
        let lock_check = hold.step(now, replies.collect());

        let is_lock_confirmed = matches!(lock_check, Next::End(Ok(_)));
        match journal_reply {
            Some(Reply::Journal(journal)) if is_lock_confirmed => self.store_fence(now, journal),
            Some(Reply::Failed(error)) if is_lock_confirmed => Next::failed(error),
            _ => self.continue_lock_check(lock_check),
        }
    }

    /// Reads the journal, unless other writers have been faster too often.
    fn read_journal(mut self) -> Next<Self> {
        if self.tries == MAX_WRITE_TRIES {
            let message = format!(
                "an earlier invocation of cdkd's Lambda function is still working on {}",
                self.lease.key
            );
            return Next::failed(earlier_invocation_alive(message));
        }
        self.tries += 1;
        self.enter_state(Entering::ReadingJournal, Effect::ReadJournal)
    }

    /// Writes this invocation's fence. If this invocation has to wait for another one, its fence is written as already
    /// ended, so that a third invocation does not wait for a waiting one. `renew_fence` extends the fence after the
    /// wait.
    fn store_fence(self, now: Timestamp, journal: Journal) -> Next<Self> {
        let other_fence_end = journal.busy_until(&self.lease.invocation);
        let busy_until = other_fence_end.filter(|end| *end + CLOCK_SKEW > now);
        let until = if busy_until.is_some() { now } else { self.lease.fence_end(now) };
        let fence = self.lease.fence_entry(&journal, until);
        let write = Effect::WriteJournal { number: journal.next_number, entries: vec![fence] };
        self.enter_state(Entering::StoringFence { found: journal, until, busy_until }, write)
    }

    /// Waits for earlier invocations, if there are any and there is time for it, and then checks the lock again.
    fn after_fence_stored(
        self,
        now: Timestamp,
        found: Journal,
        until: Timestamp,
        busy_until: Option<Timestamp>,
    ) -> Next<Self> {
        let next_number = found.next_number + 1;
        let mut journal_with_fence = found.clone();
        journal_with_fence.apply(self.lease.fence_entry(&found, until));
        let entered = Entered {
            found,
            with_own_fence: journal_with_fence,
            next: next_number,
            until,
            has_renewed_lock: self.has_renewed_lock,
            has_records: false,
        };

        let Some(other_fence_end) = busy_until else { return self.recheck_lock(now, entered) };
        let free_at = other_fence_end + CLOCK_SKEW;
        let can_wait_until = self.lease.wait_until.max(now);
        if free_at > can_wait_until {
            // This invocation ends its own fence, so that the next try does not wait for it as well.
            let error = self.lease.wait_too_long_error(other_fence_end);
            return self.end_fence_and_fail(error, next_number);
        }
        self.enter_state(Entering::Waiting(entered), Effect::Wait { until: free_at })
    }

    /// Renews the fence after the wait. If another invocation has written to the journal meanwhile, the number is
    /// taken. `step` then checks the lock, and stores a new fence.
    fn renew_fence(self, now: Timestamp, entered: Entered) -> Next<Self> {
        let (renewal, until) = self.lease.renew(now);
        let write = Effect::WriteJournal { number: entered.next, entries: vec![renewal] };
        self.enter_state(Entering::Renewing { entered, until }, write)
    }

    /// Notes the stored renewal in `entered`, and checks the lock again. `renew` only builds an entry for the copy of
    /// the journal in memory, so nothing is written here.
    fn after_fence_renewed(self, now: Timestamp, mut entered: Entered, until: Timestamp) -> Next<Self> {
        let (renewal, _) = self.lease.renew(now);
        entered.with_own_fence.apply(renewal);
        entered.next += 1;
        entered.until = until;
        self.recheck_lock(now, entered)
    }

    /// Stores the end of this invocation, which has done nothing yet. If another writer takes that number
    /// first, the next try has to wait for that writer anyway.
    fn end_fence_and_fail(self, error: Error, number: u64) -> Next<Self> {
        let entries = vec![Entry::End { invocation: self.lease.invocation.clone() }];
        self.enter_state(Entering::Leaving(error), Effect::WriteJournal { number, entries })
    }

    /// Checks the lock again after the fence is stored. Between the first check and the fence, another run may have
    /// taken the stack over, finished, and removed the journal. The fence would then have been stored without any
    /// conflict. After this check, any run that takes over finds the fence.
    ///
    /// The records are read together with that check. That is safe: if the run still holds the lock, it has held it all
    /// the time, and otherwise the machine fails.
    fn recheck_lock(mut self, now: Timestamp, entered: Entered) -> Next<Self> {
        match self.lease.lock_check().step(now, Vec::new()) {
            Next::Go(hold, effects) => {
                let read = Effect::ReadRecords(Box::new(entered.found.clone()));
                self.state = Entering::ReadingLockAgain(entered, hold);
                Next::Go(self, [vec![read], effects].concat())
            }
            ended @ Next::End(_) => self.continue_lock_recheck(ended, entered),
        }
    }

    /// Splits the replies: the first is for the records, and the rest belongs to the check of the lock.
    fn after_second_lock_read(
        self,
        now: Timestamp,
        entered: Entered,
        hold: Hold,
        replies: Vec<Reply>,
    ) -> Next<Self> {
        let mut replies = replies.into_iter();
        let has_records = replies.next() == Some(Reply::Done);
        let lock_check = hold.step(now, replies.collect());
        self.continue_lock_recheck(lock_check, Entered { has_records, ..entered })
    }

    /// Continues the check of the lock that follows the fence. A success ends the machine. After a failure, the
    /// invocation first has to take back what it has written to the journal.
    fn continue_lock_recheck(self, next: Next<Hold>, entered: Entered) -> Next<Self> {
        match next {
            Next::Go(hold, effects) => {
                Next::Go(Self { state: Entering::RecheckingLock(entered, hold), ..self }, effects)
            }
            Next::End(Ok(renewed)) => {
                Next::End(Ok(Entered { has_renewed_lock: entered.has_renewed_lock || renewed, ..entered }))
            }
            // The lock is lost, and this invocation's entry would stay until the next run of the stack. So the
            // invocation removes its last entry. After a wait, that entry is the renewal, and the fence before it is
            // left alone: another run may have removed the journal meanwhile, and reused the number of the fence.
            Next::End(Err(lost)) if lost.code() == Code::LockLostError => self.enter_state(
                Entering::Leaving(lost),
                Effect::RemoveJournalObject { number: entered.next - 1 },
            ),
            Next::End(Err(error)) => self.end_fence_and_fail(error, entered.next),
        }
    }

    /// Continues a check of the lock that precedes a write of the fence. After a success, the journal is read.
    fn continue_lock_check(mut self, next: Next<Hold>) -> Next<Self> {
        match next {
            Next::Go(hold, effects) => {
                Next::Go(Self { state: Entering::CheckingLock(hold), ..self }, effects)
            }
            Next::End(Ok(renewed)) => {
                self.has_renewed_lock |= renewed;
                self.read_journal()
            }
            Next::End(Err(error)) => Next::failed(error),
        }
    }
}

impl Machine for Enter {
    type Output = Entered;

    fn step(self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        let state = self.state.clone();
        match state {
            Entering::Starting { checks_lock: true } => return self.read_lock(now),
            Entering::Starting { checks_lock: false } => return self.read_journal(),
            Entering::ReadingLock(hold) => return self.after_lock_read(now, hold, replies),
            Entering::CheckingLock(hold) => return self.continue_lock_check(hold.step(now, replies)),
            Entering::ReadingLockAgain(entered, hold) => {
                return self.after_second_lock_read(now, entered, hold, replies);
            }
            Entering::RecheckingLock(entered, hold) => {
                return self.continue_lock_recheck(hold.step(now, replies), entered);
            }
            // It does not matter whether the last write succeeded.
            Entering::Leaving(error) => return Next::failed(error),
            _ => {}
        }

        // Each of the other states has requested exactly one effect.
        match (state, only(replies)) {
            (Entering::ReadingJournal, Reply::Journal(journal)) => self.store_fence(now, journal),
            (Entering::StoringFence { found, until, busy_until }, Reply::Written) => {
                self.after_fence_stored(now, found, until, busy_until)
            }
            (Entering::Renewing { entered, until }, Reply::Written) => {
                self.after_fence_renewed(now, entered, until)
            }
            // Another invocation wrote this number first. This one reads the journal again and stores its
            // fence behind that entry. But first it checks the lock: if another run has the stack by now, the
            // fence would hold up that run.
            (Entering::StoringFence { .. } | Entering::Renewing { .. }, Reply::ConditionFailed) => {
                let hold = self.lease.lock_check();
                self.continue_lock_check(hold.step(now, Vec::new()))
            }
            (Entering::Waiting(entered), Reply::Done) => self.renew_fence(now, entered),
            (_, reply) => Next::unexpected(reply),
        }
    }
}
