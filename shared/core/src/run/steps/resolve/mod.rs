//! The decisions of the `resolve` function, which plans a run and each of its stacks.
//!
//! The function alternates between reading from AWS and calling these modules, which say what to read next and what
//! follows from the results. The plans themselves are made in [`crate::run::stack`] and [`crate::run::plan`]. Start
//! with [`stored_stack`], where the plan of each stack begins.

pub mod fixed_names;
pub mod lost_sources;
pub mod moves;
pub mod outdated;
pub mod preparation;
mod response;
pub mod retained;
pub mod retire;
pub mod stored_stack;

pub use self::response::{Changes, Resolved};
