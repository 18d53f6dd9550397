//! The commands of the group "Set up" in `--help`, which install cdkd and check the installation.
//!
//! Nothing here reads the user's app. Start with `installation`.

pub(super) mod doctor;
mod find_package;
pub(super) mod installation;
pub(super) mod storage;
pub(super) mod verify;
