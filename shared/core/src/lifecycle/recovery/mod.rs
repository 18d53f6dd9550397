//! Deals with what an interrupted, cancelled or failed run has left unfinished: calls without an outcome, changes that
//! AWS still works on, and deletes that keep failing. The next deploy could not go ahead otherwise.
//!
//! Restoring earlier properties belongs in `rollback`. Start with `open_calls`.

pub(super) mod give_up;
mod leftovers;
mod missing;
mod ongoing;
pub(super) mod open_calls;
