//! The extra work that some resource types need around a create, an update or a delete.
//!
//! Which types those are stands in [`crate::resource_types`], and their requests are in [`crate::services`]. Start with `group_rules`, the
//! shortest example.

mod attachments;
mod companions;
mod group_rules;
mod neighbours;
mod new_secrets;
mod snapshots;
pub(super) mod stages;
