//! The work on resources that has to respect another stack: early creates, imported values that are not ready, and moves.
//!
//! The order of the stacks is decided in [`crate::run`]. Start with `early`.

pub(super) mod early;
mod imports;
mod moves;
pub(super) mod offers;
