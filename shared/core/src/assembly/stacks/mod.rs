//! Decides which stacks of an app a command concerns, in which order, and in which accounts.
//!
//! Stacks that join a run without being in the app are added in [`crate::run::selection`]. Start with `select`.

pub mod accounts;
pub mod bundling;
pub mod glob;
mod order;
pub mod select;
pub mod selection;
pub mod stages;
