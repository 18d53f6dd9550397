//! Ends a run, whether it has succeeded or not.

pub mod abort;
pub mod finish;
mod log;
pub mod notify;
pub mod steps;
pub mod tidy;
