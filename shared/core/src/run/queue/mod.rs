//! The order in which runs get a stack, and in which the stacks of one run start.
//!
//! - `line` queues the runs that want the same stack.
//! - `turn` lets a stack wait for other stacks of its run, together with `statemachine/expressions.yaml`.
//! - `order` computes the order of deletes.
//! - `waves` divides a large run into several executions.
//! - `capacity` limits how many stacks work at once.

pub mod capacity;
pub mod line;
pub mod order;
pub mod turn;
pub mod waves;
