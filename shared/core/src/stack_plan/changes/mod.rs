//! Decides whether a resource that stays in its stack changes, and whether that is an update or a replacement.
//!
//! What leaves the stack is planned in `removal`. Start with `diff`, which compares properties, and then `replacement`.

pub(super) mod attributes;
pub(super) mod diff;
pub(super) mod echoes;
pub mod masked;
pub mod pins;
pub(super) mod replacement;
pub(super) mod rotation;
pub mod snapshots;
pub(super) mod tags;
pub mod update_route;
