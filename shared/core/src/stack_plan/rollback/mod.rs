//! Decides which earlier resources a stack gets again in a rollback, and which changes no rollback can reverse.
//!
//! [`crate::run::rollback`] chooses the stacks and the deploy that they return to. Start with `resources`.

pub(crate) mod irreversible;
pub mod resources;
pub mod retained;
