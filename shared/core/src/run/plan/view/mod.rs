//! Decides what users and the administrator's review function see of the plan of a run.
//!
//! Single steps are described in [`crate::stack_plan::view`], and [`crate::render`] lays them out. Start with `stacks`.

mod context;
pub(super) mod dry_run;
pub mod masked;
mod stacks;
