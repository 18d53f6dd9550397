//! Finds all that refuses the plan of a run or deserves a warning, in a file for each reason.
//!
//! What is wrong within one stack is found in `stack_plan::checks`. Start with `judge`, which calls the others.

mod alarms;
pub(super) mod bound;
pub(super) mod consumers;
mod data;
pub(super) mod dependents;
pub(super) mod external_state;
pub(super) mod judge;
pub(super) mod owners;
pub(super) mod readers;
pub(super) mod snapshots;
pub(super) mod successors;
