//! A model checker for the protocol in `cdkd_core::protocol`. It lets a few runs work on a few stacks, in every order
//! of the requests that runs of other stacks can see. For a single stack it tries every order of all requests. In
//! between, processes die, executions are stopped while their last invocation continues, and new runs follow.
//!
//! The machines that decide are those of the product, and so are the functions that decide what is written into records.
//! Only what carries out the requests is a model: a store with conditional writes, a Cloud Control with
//! client tokens, and a clock that moves when somebody waits. [`safeguards`] lists what the protocol rests on. A
//! test checks that without any one of these safeguards a property of [`search`] fails.

#![allow(
    clippy::missing_panics_doc,
    clippy::unwrap_used,
    reason = "what goes wrong in a model's helpers is a fault of the model"
)]

pub mod machine;
pub mod run;
pub mod safeguards;
pub mod scenes;
pub mod search;
pub mod worker;
pub mod world;
