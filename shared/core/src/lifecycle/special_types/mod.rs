//! The extra work that some resource types need around a create, an update or a delete.
//!
//! [`crate::resource_types`] says which types these are, and [`crate::direct_calls`] builds their requests. Start with
//! `group_rules`, the shortest example.

mod attachments;
mod companions;
mod group_rules;
mod neighbours;
mod new_secrets;
mod snapshots;
pub(super) mod stages;
