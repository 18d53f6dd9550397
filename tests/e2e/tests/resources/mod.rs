//! How single resources are created, changed and deleted, through each provider.
//!
//! What happens between stacks is in `cross_stack`. Start with `lifecycle`.

mod custom;
mod delete_options;
mod foreign_queues;
pub(super) mod lifecycle;
pub(super) mod neighbours;
mod outbound_rules;
mod properties;
mod providers;
mod real_handlers;
mod services;
pub(super) mod single_resource_stacks;
mod snapshots;
mod temporary_stacks;
mod waits;
