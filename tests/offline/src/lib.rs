//! Tests that use `cdkd-core` as a whole, without AWS.
//!
//! - [`stack`] plans stacks.
//! - [`fuzz`] feeds mutated inputs to the parsers and the planner.
//! - [`speed`] measures the time and the memory of a plan for large templates.

#![allow(clippy::missing_panics_doc, reason = "these functions panic if they find a defect")]

pub mod fuzz;
mod sample_record;
pub mod speed;
pub mod stack;
