//! The actions that end a run: `finish` after its last stack, `abort` after a failure, and `notify`, which tells SNS
//! topics afterwards. The other modules are their helpers.

pub mod abort;
pub mod finish;
mod log;
pub mod notify;
pub mod steps;
pub mod tidy;
