//! Makes sure that only one Lambda invocation at a time works on a stack.
//!
//! The lock belongs to a whole run, but a retried invocation can overlap with its predecessor. So an invocation
//! *enters* a stack by writing a *fence* to the stack's journal: an entry that says until when it may work. It waits
//! until all earlier fences have ended, and only then reads the state record. Journal objects are numbered, and an
//! invocation that finds its next number taken makes no further call (requirements L4, L8, L11).
//!
//! A fence lasts only for some seconds. An invocation that works longer renews it again and again, and stops if
//! it cannot (requirement L16). See `docs/contributing/decisions/recovery.md#a-lease-lasts-six-seconds`.
//!
//! Each operation is a [`Machine`](super::step::Machine): it returns the next requests to make, and its caller passes
//! back the replies.
//!
//! | machine | part | runs |
//! |---|---|---|
//! | [`TakeOver`] | `take_over` | in the first invocation of a run |
//! | [`Enter`] | `enter` | in each later invocation |
//! | [`Append`] | `append` | for each write to the journal |
//! | [`Close`] | `close` | at the end of the run |
//! | [`FenceOff`] | `fence_off` | before a lock is broken |
//!
//! This file has what the machines share. Start with [`Lease`].
//!
//! A machine may run another one inside itself, such as [`Hold`] to check the lock. `step(now, Vec::new())` starts the
//! inner machine, which has no replies to handle yet. A method named `continue_…` passes on the requests of the inner
//! machine, and goes on when the inner machine has ended. The output of `Hold` says whether it has renewed the lock.
//! The reply `ConditionFailed` means that another writer was faster.

mod append;
mod close;
mod enter;
mod fence_off;
mod take_over;

use std::time::Duration;

pub use self::append::Append;
pub use self::close::{Close, JournalRemainder};
pub use self::enter::Enter;
pub use self::fence_off::FenceOff;
pub use self::take_over::TakeOver;
use super::journal::{Entry, Journal};
use super::lock::Hold;
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::text::format_time;
use crate::timestamp::Timestamp;

/// How often a write is tried if other writers are faster.
const MAX_WRITE_TRIES: u32 = 8;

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
