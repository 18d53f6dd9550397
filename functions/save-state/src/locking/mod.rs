//! The actions that make runs and stacks wait for each other. `begin` locks the stacks of a run, `line` queues runs
//! that need the same stacks, and `turn` orders the stacks within one run.

pub mod begin;
mod destroy;
pub mod early;
pub mod line;
pub mod turn;
pub mod unlock;
