//! What people type and see: `cdkdctl`, its settings, and how it runs the app.
//!
//! Tests of what a run does in AWS belong to the folder of their feature. Start with `command`.

mod audit;
mod cdk_judge;
pub(super) mod cdk_users;
pub(super) mod command;
mod hints;
mod local;
mod pages;
mod recorded_environment;
mod screens;
mod sign_in;
mod standby;
mod synthesis;
mod timeline;
mod watch;
