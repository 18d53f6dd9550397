//! What must always be true of resources, from the second deploy on. Each module shows one invariant.
//!
//! The tests ask the services what exists. The record only tells them the names that cdkd has generated.

mod kept_values;
mod leftovers;
mod like_cloudformation;
mod outside;
mod ownership;
mod plan_bounds;
pub(crate) mod resources;
mod rollback;
pub(crate) mod runs;
mod schedules;
mod services_of_aws;
mod success;
mod undo_order;
mod value_types;
