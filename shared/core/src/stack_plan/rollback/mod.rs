//! Decides which earlier resources a stack gets again in a rollback, and which changes no rollback can reverse.
//!
//! [`crate::run::rollback`] chooses the stacks and the deploy that they return to. Start with `resources`, or with `steps` for
//! the rollback of a deploy that has failed.

pub(crate) mod irreversible;
pub mod resources;
pub mod retained;
pub mod steps;
