//! Reads what CDK writes beside the templates: artifacts, assets, construct paths, annotations and validation reports.
//!
//! Which stacks a command concerns is decided in `stacks`. Start with `manifest`.

pub mod asset_manifest;
pub mod automatic_output;
pub mod constructs;
pub mod findings;
pub(super) mod lookups;
pub mod manifest;
pub mod metadata;
mod newer_schema;
pub mod resource;
pub mod tree;
pub(super) mod validation;
