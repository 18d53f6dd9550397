//! The decisions of the steps of a run, in a file for each action of a function.
//!
//! No other module of a run uses this one, so what they share with a step belongs in [`super::documents`] or with its topic. Start with
//! the list of steps in [`super`].

pub mod abort;
pub mod alarm_monitoring;
pub mod apply;
pub mod begin;
pub mod clean_up;
pub mod commit;
mod counts;
pub mod finish;
pub mod prepare;
pub mod publish;
pub mod resolve;
pub mod rewrite;
pub mod stage;
pub mod turn;
pub mod unchanged;
