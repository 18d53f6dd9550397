//! Checks that a run still holds the lock of a stack, and renews the lock. Start with [`Hold`].

use super::{MAX_READS, owner_of};
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::protocol::step::{Effect, FoundLock, Machine, Next, Reply, only};
use crate::state::lock::Lock;
use crate::timestamp::Timestamp;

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
