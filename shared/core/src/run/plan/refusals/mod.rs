//! The checks that refuse the plan of a run or add a warning, with one file for each topic.
//!
//! These checks concern several stacks, or the guards of the run; those within one stack are in `stack_plan::checks`.
//! Start with `judge`, which calls the others.

mod alarms;
pub(super) mod bound;
pub(super) mod commits;
pub(super) mod consumers;
mod data;
pub(super) mod dependents;
pub(super) mod external_state;
pub(super) mod judge;
pub(super) mod owners;
pub(super) mod readers;
pub(super) mod snapshots;
pub(super) mod successors;
mod taken_names;
