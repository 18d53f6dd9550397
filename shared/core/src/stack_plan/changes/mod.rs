//! Decides whether a resource that stays in its stack changes, and how it is updated or replaced.
//!
//! Start with `diff`, which compares properties and builds the patch, and then read `replacement`. The other modules handle
//! special cases, such as tags, secrets and Lambda versions. Resources that leave the stack are planned in `removal`.

pub(super) mod attributes;
pub(super) mod diff;
pub(super) mod echoes;
pub mod kept_values;
pub mod masked;
pub mod pins;
pub(super) mod replacement;
pub(super) mod rotation;
pub mod snapshots;
pub(super) mod tags;
pub mod update_route;
