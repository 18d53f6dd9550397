//! The documents that say what a run has to do. Those with the outcome of a step are in the file of that step.

pub mod assembly;
pub mod assets;
pub mod config;
pub mod constructs;
pub mod deploy_summary;
pub mod destroy_outlook;
pub mod history;
pub mod plan;
pub mod progress;
