//! The life of a resource: create, update, replace, delete and undo. `docs/concepts/lifecycle.md` states what always holds.
//!
//! This code waits for others, so it is `async`, but it has no runtime and no clock. Everything outside comes from a [`Host`]
//! and its four [providers](crate::provider). The function `provision` gives it AWS, and the simulation a cloud in memory.

mod adopt;
mod apply;
mod attachments;
mod calls;
mod companions;
mod create;
mod delete;
mod destroy;
mod early;
mod engine;
mod exposed;
mod found_values;
mod give_up;
mod group_rules;
mod host;
mod imports;
mod last_check;
mod leftovers;
mod masked;
mod missing;
mod moves;
mod neighbours;
mod offers;
mod phases;
mod recover;
mod remains;
mod snapshots;
mod stages;
mod step_log;
mod steps;
mod take_back;
mod target;
mod temporary_stack;
mod undo;
mod update;
mod used_attributes;

pub use adopt::Adoption;
pub use engine::{Engine, Settings};
pub use exposed::{uses_of_exposed, with_concealed_attributes};
pub use host::{Host, Pending, Reach};
pub use phases::{DeployOptions, Worked};
pub use recover::needs_recovery;
pub use step_log::StepLog;
pub use undo::UndoScope;
