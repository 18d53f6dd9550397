//! The decisions of the steps of a run, in a file for each action of a function.
//!
//! No other module of a run uses this one, so what they share with a step belongs in [`super::documents`] or with its topic. Start with
//! the step that writes the document which you look for:
//!
//! | step | document | decides |
//! |---|---|---|
//! | [`rewrite`] | `run.json`, `assets.json` | where assets go, and the references to them |
//! | [`begin`] | `begun.json` | what the record of a new stack says |
//! | [`prepare`], [`unchanged`] | `prepared.json`, `unchanged.json` | what each stack may do, and which stacks skip their steps |
//! | [`resolve`], [`turn`] | `plan.json` | what the plan of a stack gets in its turn, and which steps follow |
//! | [`apply`] | `done/` | what happens after a resource has failed |
//! | [`stage`], [`alarm_monitoring`] | `staged.json`, `interrupted.json`, `undone.json` | what later stacks read while alarms are watched, and how a run ends after an alarm |
//! | [`publish`] | | which outputs, exports, imports and revision the records have |
//! | [`clean_up`] | `released.json` | how exports that were held are withdrawn |
//! | [`commit`], [`abort`] | `ended.json` | the final records of a stack, and its summary |
//! | [`finish`] | `result.json` | the outcome of the run, and the output of its execution |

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
