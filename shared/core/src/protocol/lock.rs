//! Takes, renews, releases and breaks the lock of a stack, an object in S3 (requirements L3, L4, L5, L6, L10, L12).
//!
//! Each operation is a [`Machine`]: it returns the next request to make (an [`Effect`]), and its caller passes back the reply.
//! The *nonce* is a random value that distinguishes two locks of the same execution.
//!
//! Every write is conditional on the `ETag` of the lock that was read. If another writer was faster, a
//! machine that takes or renews the lock reads it again.
//!
//! The machines are [`Acquire`], [`Hold`], [`Unlock`] and [`ForceUnlock`]. In each, `enter_state` enters a state and
//! requests the effect whose reply that state handles. The reply `ConditionFailed` means that another writer was faster.
//!
//! The state bucket is versioned, so each write of a lock leaves an old version. `DeleteOldLockVersions` removes those.

use super::fence::FenceOff;
use super::step::{Effect, FoundLock, Machine, Next, Reply, only, out_of_step};
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::state::lock::{Decision, Liveness, Lock, LockOwner, decide, is_given_up};
use crate::timestamp::Timestamp;

/// How often a lock that keeps changing hands is read.
const MAX_READS: u32 = 8;

/// Returns the ARN of the execution that holds a lock. A lock of another tool, such as the npm tool `cdkd`, names no
/// execution, so the owner that it states is returned.
fn owner_of(lock: &Lock) -> &str {
    lock.execution().unwrap_or_else(|| lock.owner())
}

/// A lock that was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taken {
    /// The nonce in the stored lock. If an earlier try of this run has taken the lock, it is the nonce of that try.
    pub nonce: String,
    /// Whether the stack was locked already, by an owner that is gone or by an earlier try of this run. Another
    /// invocation may then have worked on the stack.
    pub was_already_locked: bool,
}

/// The machine that takes the lock of a stack. It also succeeds if this run has taken the lock already.
///
/// Fails with `StackLocked` if someone else holds the lock. The error names the lock owner, the operation and
/// the times, and says how to free the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct Acquire {
    key: RecordKey,
    owner: LockOwner,
    reads: u32,
    /// The last execution that Step Functions was asked about, with the answer.
    execution_status: Option<(String, Liveness)>,
    state: Acquiring,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Acquiring {
    Starting,
    ReadingLock,
    Creating,
    TakingOver,
    /// Step Functions is asked whether this execution, which holds the lock, is still running.
    AskingAboutExecution(String),
}

impl Acquire {
    pub fn new(key: RecordKey, owner: LockOwner) -> Self {
        Self { key, owner, reads: 0, execution_status: None, state: Acquiring::Starting }
    }

    fn enter_state(self, state: Acquiring, effect: Effect) -> Next<Self> {
        Next::go(Self { state, ..self }, effect)
    }

    fn read_lock(mut self) -> Next<Self> {
        if self.reads == MAX_READS {
            let message =
                format!("{} could not be locked, because other deploys keep locking it first", self.key);
            let hint = "try again once the other deploys have finished";
            return Next::failed(Error::new(Code::StackLocked, message).hint(hint));
        }
        self.reads += 1;
        let read_lock = Effect::ReadLock(self.key.clone());
        self.enter_state(Acquiring::ReadingLock, read_lock)
    }

    /// Creates the lock, takes it over, asks about its owner or fails, depending on the lock that was `found`.
    fn act_on_lock(self, now: Timestamp, found: Option<FoundLock>) -> Next<Self> {
        let (lock, etag) = match found {
            Some(FoundLock { lock: Ok(lock), etag }) => (Some(lock), etag),
            Some(FoundLock { lock: Err(error), .. }) => return Next::failed(error),
            None => (None, String::new()),
        };
        let execution_status =
            self.execution_status.as_ref().map(|(execution, liveness)| (execution.as_str(), *liveness));
        let new_lock = Lock::new(&self.owner, now);
        match decide(lock.as_ref(), &self.owner, &self.key, now, execution_status) {
            Decision::Create => self.enter_state(Acquiring::Creating, Effect::CreateLock(new_lock)),
            // An earlier try of this run has taken the lock, and its response was lost.
            Decision::Ours { nonce } => Next::End(Ok(Taken { nonce, was_already_locked: true })),
            Decision::Ask { execution } => self.enter_state(
                Acquiring::AskingAboutExecution(execution.clone()),
                Effect::AskExecution(execution),
            ),
            Decision::TakeOver => {
                self.enter_state(Acquiring::TakingOver, Effect::ReplaceLock { lock: new_lock, etag })
            }
            Decision::Refuse(error) => Next::failed(error),
        }
    }
}

impl Machine for Acquire {
    type Output = Taken;

    fn step(mut self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        if self.state == Acquiring::Starting {
            // The lock is created without being read first, because most stacks are not locked. If this one is, the
            // conditional write fails, and the lock is read then.
            let create = Effect::CreateLock(Lock::new(&self.owner, now));
            return self.enter_state(Acquiring::Creating, create);
        }
        match (self.state.clone(), only(replies)) {
            (Acquiring::ReadingLock, Reply::Lock(found)) => self.act_on_lock(now, found),
            (Acquiring::Creating, Reply::Written) => {
                Next::End(Ok(Taken { nonce: self.owner.nonce, was_already_locked: false }))
            }
            (Acquiring::TakingOver, Reply::Written) => {
                Next::End(Ok(Taken { nonce: self.owner.nonce, was_already_locked: true }))
            }
            (Acquiring::Creating | Acquiring::TakingOver, Reply::ConditionFailed) => self.read_lock(),
            (Acquiring::AskingAboutExecution(execution), Reply::Execution(liveness)) => {
                // The lock is read again, and `decide` then gets this answer together with the current lock.
                self.execution_status = Some((execution, liveness));
                self.read_lock()
            }
            (_, reply) => Next::unexpected(reply),
        }
    }
}

/// The machine that checks that the run holds the lock, and renews it once a third of its life has passed.
/// Its output says whether it renewed the lock.
///
/// Fails with `LockLostError` if another run or nobody holds the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct Hold {
    key: RecordKey,
    execution: String,
    /// The nonce of the lock. If it is `None`, any lock of the run will do.
    nonce: Option<String>,
    reads: u32,
    state: Holding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holding {
    Starting,
    ReadingLock,
    Renewing,
    RemovingOldVersions,
}

impl Hold {
    pub fn new(key: RecordKey, execution: String, nonce: String) -> Self {
        Self { key, execution, nonce: Some(nonce), reads: 0, state: Holding::Starting }
    }

    /// Creates the machine that renews the lock of another stack of the same run. That stack may wait for the current one
    /// longer than its lock is valid (requirement L15).
    pub fn for_other_stack(key: RecordKey, execution: String) -> Self {
        Self { key, execution, nonce: None, reads: 0, state: Holding::Starting }
    }

    fn enter_state(self, state: Holding, effect: Effect) -> Next<Self> {
        Next::go(Self { state, ..self }, effect)
    }

    fn read_lock(mut self) -> Next<Self> {
        if self.reads == MAX_READS {
            return self.fail_as_lost("the lock kept changing while cdkd renewed it");
        }
        self.reads += 1;
        let read_lock = Effect::ReadLock(self.key.clone());
        self.enter_state(Holding::ReadingLock, read_lock)
    }

    /// Fails unless the lock that was `found` is that of this run, and renews it if that is due.
    fn check_and_renew(self, now: Timestamp, found: Option<FoundLock>) -> Next<Self> {
        let (lock, etag) = match found {
            Some(FoundLock { lock: Ok(lock), etag }) => (lock, etag),
            Some(FoundLock { lock: Err(error), .. }) => return Next::failed(error),
            None => return self.fail_as_lost("the lock was removed"),
        };
        if !self.is_held(&lock) {
            return self.fail_as_lost(&format!("`{}` has the lock now", owner_of(&lock)));
        }

        if !lock.wants_renewal(now) {
            let was_renewed = false;
            return Next::End(Ok(was_renewed));
        }
        self.enter_state(Holding::Renewing, Effect::ReplaceLock { lock: lock.renewed(now), etag })
    }

    /// Whether the lock is still that of this run.
    fn is_held(&self, lock: &Lock) -> bool {
        match &self.nonce {
            Some(nonce) => lock.is_held_by(&self.execution, nonce),
            None => lock.execution() == Some(self.execution.as_str()),
        }
    }

    fn fail_as_lost(&self, reason: &str) -> Next<Self> {
        let message = format!(
            "this command no longer holds the lock of {}, which keeps others from changing the stack at \
             the same time, so it stopped before its next change; {reason}",
            self.key
        );
        let error = Error::new(Code::LockLostError, message)
            .hint(
                "completed changes are saved; run your command again when nothing else is working on the \
                 stack",
            )
            .detail("stack", self.key.stack.as_str())
            .detail("region", self.key.region.as_str());
        Next::failed(error)
    }
}

impl Machine for Hold {
    type Output = bool;

    fn step(self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        if self.state == Holding::Starting {
            return self.read_lock();
        }
        match (self.state, only(replies)) {
            (Holding::ReadingLock, Reply::Lock(found)) => self.check_and_renew(now, found),
            (Holding::Renewing, Reply::Written) => {
                self.enter_state(Holding::RemovingOldVersions, Effect::DeleteOldLockVersions)
            }
            // Another step of the run may have renewed the lock just now.
            (Holding::Renewing, Reply::ConditionFailed) => self.read_lock(),
            (Holding::RemovingOldVersions, Reply::Done) => {
                let was_renewed = true;
                Next::End(Ok(was_renewed))
            }
            (_, reply) => Next::unexpected(reply),
        }
    }
}

/// The machine that unlocks a stack if this run still holds its lock under this nonce. It also removes the old
/// versions of the lock.
#[derive(Clone, Debug, PartialEq)]
pub struct Unlock {
    key: RecordKey,
    execution: String,
    nonce: String,
    reads: u32,
    state: Unlocking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unlocking {
    Starting,
    ReadingLock,
    Deleting,
    RemovingOldVersions,
}

impl Unlock {
    pub fn new(key: RecordKey, execution: String, nonce: String) -> Self {
        Self { key, execution, nonce, reads: 0, state: Unlocking::Starting }
    }

    fn read_lock(mut self) -> Next<Self> {
        self.reads += 1;
        let read_lock = Effect::ReadLock(self.key.clone());
        self.enter_state(Unlocking::ReadingLock, read_lock)
    }

    fn enter_state(self, state: Unlocking, effect: Effect) -> Next<Self> {
        Next::go(Self { state, ..self }, effect)
    }
}

impl Machine for Unlock {
    type Output = ();

    fn step(self, _now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        if self.state == Unlocking::Starting {
            return self.read_lock();
        }
        match (self.state, only(replies)) {
            (Unlocking::ReadingLock, Reply::Lock(Some(FoundLock { lock: Ok(lock), etag })))
                if lock.is_held_by(&self.execution, &self.nonce) =>
            {
                self.enter_state(Unlocking::Deleting, Effect::DeleteLock { etag })
            }
            // Another step of the run may have renewed the lock since it was read.
            (Unlocking::Deleting, Reply::ConditionFailed) if self.reads < MAX_READS => self.read_lock(),
            // If the lock is gone, an earlier try may have died before it removed the old versions.
            (Unlocking::ReadingLock, Reply::Lock(None)) | (Unlocking::Deleting, Reply::Written) => {
                self.enter_state(Unlocking::RemovingOldVersions, Effect::DeleteOldLockVersions)
            }
            // The lock is removed. Or it stays, because it is unreadable, belongs to someone else, or keeps changing.
            (Unlocking::RemovingOldVersions, Reply::Done)
            | (Unlocking::ReadingLock, Reply::Lock(Some(_)))
            | (Unlocking::Deleting, Reply::ConditionFailed) => Next::End(Ok(())),
            (_, reply) => Next::unexpected(reply),
        }
    }
}

/// A lock that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The execution or tool that held the lock, or `None` if the lock could not be read.
    pub owner: Option<String>,
}

/// The machine that breaks a lock at the request of a user. Its output is `None` if there was no lock.
///
/// Fails with `StackLocked` if the execution that holds the lock is running, or if its status is unknown and the lock
/// has not expired.
#[derive(Clone, Debug, PartialEq)]
pub struct ForceUnlock {
    key: RecordKey,
    /// The id of the invocation that breaks the lock. Its fence contains the id and the deadline.
    invocation: String,
    deadline: Timestamp,
    /// The lock to break. It is `None` until the lock has been read.
    found: Option<FoundLock>,
    state: ForceUnlocking,
}

#[derive(Clone, Debug, PartialEq)]
enum ForceUnlocking {
    Starting,
    ReadingLock,
    AskingAboutExecution,
    Fencing(FenceOff),
    Deleting,
    RemovingOldVersions,
}

impl ForceUnlock {
    pub fn new(key: RecordKey, invocation: String, deadline: Timestamp) -> Self {
        Self { key, invocation, deadline, found: None, state: ForceUnlocking::Starting }
    }

    /// Returns the lock, if it exists and can be read. An unreadable lock is broken too, because there is no other way to remove it.
    fn lock(&self) -> Option<&Lock> {
        self.found.as_ref()?.lock.as_ref().ok()
    }

    fn broken(&self) -> Broken {
        Broken { owner: self.lock().map(|lock| owner_of(lock).to_owned()) }
    }

    /// Asks whether the execution that holds the lock is still running. A lock that is unreadable or belongs to another
    /// tool names no execution, and is broken without asking.
    fn ask_about_owner(self, now: Timestamp) -> Next<Self> {
        let Some(execution) = self.lock().and_then(Lock::execution) else { return self.fence_off(now) };
        let ask = Effect::AskExecution(execution.to_owned());
        self.enter_state(ForceUnlocking::AskingAboutExecution, ask)
    }

    fn fence_off_if_owner_is_dead(self, now: Timestamp, liveness: Liveness) -> Next<Self> {
        let Some(lock) = self.lock() else { return Next::failed(out_of_step()) };
        let is_unknown_and_expired = is_given_up(lock, liveness, now);
        let is_owner_dead = liveness == Liveness::Ended || is_unknown_and_expired;
        if is_owner_dead { self.fence_off(now) } else { Next::failed(lock.refusal(&self.key)) }
    }

    /// Appends a fence to the stack's journal. An invocation that still believes it has the lock then fails at its next
    /// journal write, because the number of its next object is taken.
    fn fence_off(self, now: Timestamp) -> Next<Self> {
        // Other tools write no journal, so `FenceOff` begins a new one only for the lock of a run.
        let is_lock_of_run = self.lock().is_some_and(|lock| lock.execution().is_some());
        let fence = FenceOff::new(self.key.clone(), self.invocation.clone(), self.deadline, is_lock_of_run);
        self.continue_fence_off(fence.step(now, Vec::new()))
    }

    /// Passes on the requests of the inner machine, and deletes the lock once the fence is stored.
    fn continue_fence_off(self, next: Next<FenceOff>) -> Next<Self> {
        match next {
            Next::Go(fence, effects) => {
                Next::Go(Self { state: ForceUnlocking::Fencing(fence), ..self }, effects)
            }
            Next::End(Ok(())) => {
                let etag = self.found.as_ref().map(|found| found.etag.clone()).unwrap_or_default();
                self.enter_state(ForceUnlocking::Deleting, Effect::DeleteLock { etag })
            }
            Next::End(Err(error)) => Next::failed(error),
        }
    }

    fn lock_changed_error(&self) -> Error {
        let message = format!(
            "the lock of {} was not removed, because another command that works on the stack \
             has just renewed or taken it",
            self.key
        );
        let hint = format!(
            "run {} to see whether a new deploy has locked the stack, before you try again",
            NextCommand::status()
        );
        Error::new(Code::StateConflict, message).hint(hint)
    }

    fn enter_state(self, state: ForceUnlocking, effect: Effect) -> Next<Self> {
        Next::go(Self { state, ..self }, effect)
    }
}

impl Machine for ForceUnlock {
    type Output = Option<Broken>;

    fn step(mut self, now: Timestamp, replies: Vec<Reply>) -> Next<Self> {
        if self.state == ForceUnlocking::Starting {
            let read_lock = Effect::ReadLock(self.key.clone());
            return self.enter_state(ForceUnlocking::ReadingLock, read_lock);
        }
        if let ForceUnlocking::Fencing(fence) = self.state.clone() {
            return self.continue_fence_off(fence.step(now, replies));
        }
        match (self.state.clone(), only(replies)) {
            (ForceUnlocking::ReadingLock, Reply::Lock(None)) => Next::End(Ok(None)),
            (ForceUnlocking::ReadingLock, Reply::Lock(Some(found))) => {
                self.found = Some(found);
                self.ask_about_owner(now)
            }
            (ForceUnlocking::AskingAboutExecution, Reply::Execution(liveness)) => {
                self.fence_off_if_owner_is_dead(now, liveness)
            }
            (ForceUnlocking::Deleting, Reply::Written) => {
                self.enter_state(ForceUnlocking::RemovingOldVersions, Effect::DeleteOldLockVersions)
            }
            (ForceUnlocking::Deleting, Reply::ConditionFailed) => Next::failed(self.lock_changed_error()),
            (ForceUnlocking::RemovingOldVersions, Reply::Done) => Next::End(Ok(Some(self.broken()))),
            (_, reply) => Next::unexpected(reply),
        }
    }
}
