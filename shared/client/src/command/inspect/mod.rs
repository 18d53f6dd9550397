//! The commands of the group "Inspect" in `--help`, which show what is deployed and what runs have done.
//!
//! A command that repairs or deletes something belongs in `maintain`. Start with `status`.

pub(super) mod explain;
pub(super) mod history;
pub(super) mod outputs;
pub(super) mod readers;
pub(super) mod resources;
pub(super) mod runs;
pub(super) mod stacks;
pub(super) mod status;
