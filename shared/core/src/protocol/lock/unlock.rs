//! Releases the lock that a run holds on a stack. Start with [`Unlock`].

use super::MAX_READS;
use crate::name::RecordKey;
use crate::protocol::step::{Effect, FoundLock, Machine, Next, Reply, only};
use crate::timestamp::Timestamp;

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
