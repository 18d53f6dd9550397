//! Which app and stack own a resource: moves, renames, pruning and expiry.
//!
//! Taking resources over from other tools is in `migration`. Start with `moves`.

mod empty_stores;
mod expiry;
mod leaving;
pub(super) mod moves;
pub(super) mod new_owners;
mod owners;
mod renames;
