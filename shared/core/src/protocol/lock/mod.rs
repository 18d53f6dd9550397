//! Takes, renews, releases and breaks the lock of a stack, an object in S3 (requirements L3, L4, L5, L6, L10, L12).
//!
//! Each operation is a [`Machine`](super::step::Machine): it returns the next request to make (an
//! [`Effect`](super::step::Effect)), and its caller passes back the reply.
//! The *nonce* is a random value that distinguishes two locks of the same execution.
//!
//! Every write is conditional on the `ETag` of the lock that was read. If another writer was faster, a
//! machine that takes or renews the lock reads it again.
//!
//! Each machine has its own part. Start with `acquire`.
//!
//! - `acquire` takes the lock ([`Acquire`]).
//! - `hold` checks and renews it ([`Hold`]).
//! - `unlock` releases it ([`Unlock`]).
//! - `force_unlock` breaks it ([`ForceUnlock`]).
//!
//! In each machine, `enter_state` enters a state and requests the effect whose reply that state handles. The reply
//! `ConditionFailed` means that another writer was faster.
//!
//! The state bucket is versioned, so each write of a lock leaves an old version. `DeleteOldLockVersions` removes those.

mod acquire;
mod force_unlock;
mod hold;
mod unlock;

pub use self::acquire::{Acquire, Taken};
pub use self::force_unlock::{Broken, ForceUnlock};
pub use self::hold::Hold;
pub use self::unlock::Unlock;
use crate::state::lock::Lock;

/// How often a lock that keeps changing hands is read.
const MAX_READS: u32 = 8;

/// Returns the ARN of the execution that holds a lock. A lock of another tool, such as the npm tool `cdkd`, names no
/// execution, so the owner that it states is returned.
fn owner_of(lock: &Lock) -> &str {
    lock.execution().unwrap_or_else(|| lock.owner())
}
