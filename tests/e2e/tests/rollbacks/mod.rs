//! Returns to earlier deploys, by a command or after an alarm.
//!
//! The automatic rollback of a failed deploy is tested in `resources` and `failures`. Start with `history`.

mod alarms;
mod commits;
mod history;
mod last_complete_deploy;
pub(super) mod restored;
mod revisions;
