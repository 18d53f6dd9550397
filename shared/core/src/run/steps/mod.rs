//! The decisions of the steps of a run. A step is one action of a Lambda function, and each has its own file here.
//!
//! No other module of `run` may use this one, so types that are shared with a step belong in [`super::documents`] or in
//! the module of their feature. The table shows which step writes which document:
//!
//! | step | document | decides |
//! |---|---|---|
//! | [`rewrite`] | `run.json`, `assets.json` | where assets go, and the references to them |
//! | [`begin`] | `begun.json` | what the record of a new stack says |
//! | [`prepare`], [`unchanged`] | `prepared.json`, `unchanged.json` | what each stack may do, and which stacks skip their steps |
//! | [`resolve`], [`turn`] | `plan.json` | the final plan of a stack, just before it is deployed, and which steps follow |
//! | [`apply`] | `done/` | what happens after a resource has failed |
//! | [`stage`], [`alarm_monitoring`] | `staged.json`, `interrupted.json`, `undone.json` | what later stacks read while alarms are watched, and how a run ends after an alarm |
//! | [`publish`] | | which outputs, exports, imports and revision the records have |
//! | [`clean_up`] | `released.json` | how the exports that were kept for other stacks of the run are removed |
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
