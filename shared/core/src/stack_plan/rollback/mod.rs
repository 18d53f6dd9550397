//! Plans the rollback of one stack.
//!
//! - `steps` undoes a deploy that has just failed.
//! - `resources` finds the resources that a stack gets back when the user rolls back to an earlier deploy.
//!   [`crate::run::rollback`] chooses the stacks and that deploy.
//! - `retained` reuses resources that the stack has retained.
//! - `irreversible` finds the changes that no rollback can undo.

pub(crate) mod irreversible;
pub mod resources;
pub mod retained;
pub mod steps;
