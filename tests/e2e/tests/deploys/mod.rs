//! Ordinary deploys of whole apps, and the template language.
//!
//! Runs that fail or are stopped are in `failures`. Start with `webapp`.

pub(super) mod cdk_edits;
mod code_updates;
mod early_creates;
mod estate;
mod greeter;
mod inputs;
mod language;
mod large_runs;
mod lenient;
mod macros;
pub(super) mod nested;
mod real_apps;
mod refusals;
mod routes;
mod several;
mod shop;
pub(super) mod turns;
mod webapp;
