//! Adoptions, imports and releases, and records of other tools and earlier versions.
//!
//! Moves between stacks of cdkd are in `ownership`. Start with `adopt`.

pub(super) mod adopt;
pub(super) mod adopt_production;
mod adopted_outputs;
mod cdk_handlers;
mod imports;
mod records;
pub(super) mod release;
mod release_safety;
mod release_whole;
pub(super) mod tool;
pub(super) mod unadopted;
mod unadopted_handlers;
mod upgrade;
