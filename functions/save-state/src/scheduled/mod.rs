//! Housekeeping that a schedule or a Step Functions event starts, outside any run. `sweep` is the action: it removes
//! the locks of dead runs, and also calls the other two modules.

pub mod expiry;
pub mod log;
pub mod sweep;
