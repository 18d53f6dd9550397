//! Installing cdkd, checking the installation, and following the manual's examples.
//!
//! Other commands are in `command_line`. Start with `getting_started`.

mod doctor;
mod getting_started;
mod incidents;
mod installation;
mod npm;
pub(super) mod pipelines;
mod readme;
mod smoke_test;
mod verify;
mod verify_workflow;
