//! The order in which runs get a stack, and in which the stacks of one run start.
//!
//! `line` orders the runs, and `turn` the stacks, together with `statemachine/expressions.yaml`. `waves` divides a large run, and
//! `capacity` limits how many stacks work at once.

pub mod capacity;
pub mod line;
pub mod order;
pub mod turn;
pub mod waves;
