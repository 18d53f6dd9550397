//! The parts of a deploy that depend on other stacks: creating resources before the stack's dependencies are deployed
//! (`early`, `offers`), waiting for imported resources (`imports`), and protecting resources that move between stacks
//! (`moves`).
//!
//! [`crate::run`] decides the order of the stacks. Start with `early`.

pub(super) mod early;
mod imports;
mod moves;
pub(super) mod offers;
