//! Takes the lock of a stack, or takes it over from an owner that is gone. Start with [`Acquire`].

use super::MAX_READS;
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::protocol::step::{Effect, FoundLock, Machine, Next, Reply, only};
use crate::state::lock::{Decision, Liveness, Lock, LockOwner, decide};
use crate::timestamp::Timestamp;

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
