//! Exports, imports and reads of outputs, also across accounts and with CloudFormation.
//!
//! Resources that move between stacks are in `ownership`. Start with `references`.

mod accounts;
pub(super) mod followers;
mod foreign;
mod holders;
mod index;
mod planned_values;
pub(super) mod proxy_stacks;
mod races;
mod references;
mod retirement;
mod scan;
mod weak_references;
