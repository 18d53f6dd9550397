//! Handles what an interrupted, cancelled or failed run has left unfinished, so that the next call can go ahead.
//!
//! Giving resources their earlier properties belongs in `rollback`. Start with `open_calls`.

pub(super) mod give_up;
mod leftovers;
mod missing;
mod ongoing;
pub(super) mod open_calls;
