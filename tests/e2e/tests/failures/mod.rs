//! Runs that meet faults, die, are cancelled or wait for a lock.
//!
//! Returning to an earlier deploy is in `rollbacks`. Start with `faults`.

pub(super) mod cancel;
mod faults;
mod kills;
mod line;
pub(super) mod locks;
pub(super) mod lost_records;
mod slow_days;
mod slow_updates;
mod stops;
mod ways_on;
