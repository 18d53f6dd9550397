//! Makes sure that only one Lambda invocation at a time works on a stack.
//!
//! The lock belongs to a whole run, but a retried invocation can overlap with its predecessor. So an invocation
//! *enters* a stack by writing a *fence* to the stack's journal: an entry that says until when it may work. It waits
//! until all earlier fences have ended, and only then reads the state record. Journal objects are numbered, and an
//! invocation that finds its next number taken makes no further call (requirements L4, L8, L11).
//!
//! For example, A has written object 4, and its fence ends in three seconds. Its retry B writes a fence as object 5. If
//! A still lives, its next write finds that number taken, and A stops. B's fence is written as already ended, so that
//! nobody waits for B while B waits. Once A's fence has ended, B renews its own, checks the lock again, and reads the
//! record.
//!
//! See `docs/contributing/decisions/recovery.md#the-lock-is-checked-again-after-the-fence` and
//! `docs/contributing/decisions/recovery.md#a-takeover-rewrites-every-record`.
//!
//! A fence lasts only for some seconds. An invocation that works longer renews it again and again, and stops if
//! it cannot (requirement L16). See `docs/contributing/decisions/recovery.md#a-lease-lasts-six-seconds`.
//!
//! Each operation is a [`Machine`]: it returns the next requests to make, and its caller passes back the replies.
//!
//! | machine | runs |
//! |---|---|
//! | [`TakeOver`] | in the first invocation of a run |
//! | [`Enter`] | in each later invocation |
//! | [`Append`] | for each write to the journal |
//! | [`Close`] | at the end of the run |
//! | [`FenceOff`] | before a lock is broken |
//!
//! A machine may run another one inside itself, such as [`Hold`] to check the lock. `step(now, Vec::new())` starts the
//! inner machine, which has no replies to handle yet. A method named `continue_…` passes on the requests of the inner
//! machine, and goes on when the inner machine has ended. The output of `Hold` says whether it has renewed the lock.
//! The reply `ConditionFailed` means that another writer was faster.

use std::time::Duration;

use super::journal::{Entry, Journal};
use super::lock::{Hold, Unlock};
use super::step::{Effect, Machine, Next, Reply, only, out_of_step};
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::text::format_time;
use crate::timestamp::Timestamp;

/// How often a write is tried if other writers are faster.
const MAX_WRITE_TRIES: u32 = 8;

/// The time that is added to the end of a fence because clocks differ (requirement L9) and calls may still be on their
/// way.
const CLOCK_SKEW: Duration = Duration::from_secs(1);

/// How long a fence lasts after it was stored or renewed. Whoever comes after an invocation that
/// has died waits this long.
const FENCE_DURATION: Duration = Duration::from_secs(6);

/// How long after it was stored or renewed a fence is renewed again. The rest of its duration is a margin for a slow bucket.
const RENEWED_AFTER: Duration = Duration::from_secs(2);

/// The right of one invocation to work on a stack: the lock of its run, and its own fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    pub key: RecordKey,
    /// The ARN of the execution.
    pub execution: String,
    /// The nonce of the run's lock.
    pub nonce: String,
    /// The random id of the invocation.
    pub invocation: String,
    /// The time by which Lambda has surely ended the invocation. No fence lasts longer. The field `deadline` of a
    /// journal entry is something else: the end of that fence.
    pub deadline: Timestamp,
    /// The time until which the invocation can wait for others and still do its own work.
    pub wait_until: Timestamp,
    /// The `AWS::StackId` of a stack that has none on record yet. It is empty if the invocation does not know
    /// it.
    pub stack_id: String,
}

/// What an invocation knows after it has entered a stack.
#[derive(Clone, Debug, PartialEq)]
pub struct Entered {
    /// The journal as the invocation found it, without its own fence. This shows what earlier invocations have left.
    pub found: Journal,
    /// The same journal with its own fence. The first fence has the id of the stack, so a checkpoint of the journal has
    /// to start from this copy.
    pub with_own_fence: Journal,
    /// The number of the next object in the journal.
    pub next: u64,
    /// When the fence of the invocation ends unless it is renewed.
    pub until: Timestamp,
    /// Whether the run's lock was renewed, because a third of its life had passed. A renewal of the fence does not
    /// count.
    pub has_renewed_lock: bool,
    /// Whether the state records were read successfully. If not, the caller reads them again, and gets the error then.
    pub has_records: bool,
}

impl Entered {
    /// Whether the stack had a journal before this invocation stored its fence.
    fn has_found_journal(&self) -> bool {
        self.found.next_number > 0
    }
}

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

impl Lease {
    /// Returns the machine that checks that the run still holds the lock.
    pub fn lock_check(&self) -> Hold {
        Hold::new(self.key.clone(), self.execution.clone(), self.nonce.clone())
    }

    /// Returns the journal entry for a fence that ends at `until`.
    fn fence_entry(&self, journal: &Journal, until: Timestamp) -> Entry {
        Entry::Fence {
            invocation: self.invocation.clone(),
            execution: self.execution.clone(),
            deadline: until,
            stack_id: journal.stack_id.clone().unwrap_or_else(|| self.stack_id.clone()),
        }
    }

    /// Returns the end of a fence that is stored or renewed at `now`.
    fn fence_end(&self, now: Timestamp) -> Timestamp {
        self.deadline.min(now + FENCE_DURATION)
    }

    /// Returns the entry that renews the fence, and when the fence then ends.
    pub fn renew(&self, now: Timestamp) -> (Entry, Timestamp) {
        let deadline = self.fence_end(now);
        (Entry::Renewal { invocation: self.invocation.clone(), deadline }, deadline)
    }

    /// Returns when to renew a fence that ends at `until`. A fence that lasts as long as the invocation is never renewed.
    pub fn renewal_due(&self, until: Timestamp) -> Timestamp {
        if until >= self.deadline {
            return Timestamp::MAX;
        }
        let stored_at = until - FENCE_DURATION;
        stored_at + RENEWED_AFTER
    }

    /// Returns the error of an invocation whose fence has ended before it was renewed.
    pub fn lapsed_error(&self) -> Error {
        Error::new(
            Code::EarlierInvocationAlive,
            format!(
                "cdkd stopped working on {}, because it could not write its progress to the state bucket \
                 in time",
                self.key
            ),
        )
    }

    /// Returns the error of an invocation that would have to wait for another one longer than it can.
    fn wait_too_long_error(&self, other_fence_end: Timestamp) -> Error {
        let key = &self.key;
        let until = format_time(other_fence_end);
        earlier_invocation_alive(format!(
            "an earlier invocation of cdkd's Lambda function may still be working on {key} until {until}"
        ))
        .detail("until", other_fence_end)
    }
}

/// Returns the error of an invocation that has to give way to another one.
fn earlier_invocation_alive(message: String) -> Error {
    Error::new(Code::EarlierInvocationAlive, message)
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

/// The machine that stops running invocations before a lock is broken. It appends a fence and its end to the
/// journal, so that an invocation under that lock finds its next number taken. This also works if the journal
/// cannot be read. If there is no journal, it creates one only if the lock belongs to a run of cdkd (`is_lock_of_run`),
/// because other tools write no journal.
///
/// Fails with `StateConflict` if others write the journal faster.
#[derive(Clone, Debug, PartialEq)]
pub struct FenceOff {
    key: RecordKey,
    entries: Vec<Entry>,
    is_lock_of_run: bool,
    tries: u32,
    state: FencingOff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FencingOff {
    Starting,
    Listing,
    Writing,
}

impl FenceOff {
    pub fn new(key: RecordKey, invocation: String, deadline: Timestamp, is_lock_of_run: bool) -> Self {
        let entries = vec![
            Entry::Fence {
                invocation: invocation.clone(),
                execution: String::new(),
                deadline,
                stack_id: String::new(),
            },
            // Nothing is done under this fence, so the next run need not wait for it.
            Entry::End { invocation },
        ];
        Self { key, entries, is_lock_of_run, tries: 0, state: FencingOff::Starting }
    }

    fn list_journal(mut self) -> Next<Self> {
        if self.tries == MAX_WRITE_TRIES {
            let message = format!("another deploy or destroy is still changing {}", self.key);
            let hint = format!(
                "wait until it has finished, and try again; {} shows what is in progress",
                NextCommand::runs()
            );
            return Next::failed(Error::new(Code::StateConflict, message).hint(hint));
        }
        self.tries += 1;
        self.state = FencingOff::Listing;
        Next::go(self, Effect::ListJournal)
    }
}

impl Machine for FenceOff {
    type Output = ();

    fn step(mut self, _now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        if self.state == FencingOff::Starting {
            return self.list_journal();
        }
        match (self.state, only(replies)) {
            // The reply has the number of the last journal object, or `None` if there is no journal.
            (FencingOff::Listing, Reply::LastJournalObject(None)) if !self.is_lock_of_run => {
                Next::End(Ok(()))
            }
            (FencingOff::Listing, Reply::LastJournalObject(last)) => {
                self.state = FencingOff::Writing;
                let number = last.map_or(0, |last| last + 1);
                let write = Effect::WriteJournal { number, entries: self.entries.clone() };
                Next::go(self, write)
            }
            (FencingOff::Writing, Reply::Written) => Next::End(Ok(())),
            (FencingOff::Writing, Reply::ConditionFailed) => self.list_journal(),
            (_, reply) => Next::unexpected(reply),
        }
    }
}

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
