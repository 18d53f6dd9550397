//! Locks the stacks of a run, and lets runs and stacks take turns.

pub mod begin;
mod destroy;
pub mod early;
pub mod line;
pub mod turn;
pub mod unlock;
