//! What all commands show and ask: the terminal, the progress of a run, the help, and Ctrl-C.
//!
//! The text of a plan is made in [`cdkd_core::render`]. Start with `terminal`.

mod account_flags;
mod estimate;
pub(super) mod follow;
pub(super) mod help;
#[cfg(test)]
mod hinted_commands;
pub(super) mod interrupt;
pub(super) mod leave;
pub(super) mod print;
pub(super) mod show;
pub(super) mod terminal;
pub(super) mod typed_command;
