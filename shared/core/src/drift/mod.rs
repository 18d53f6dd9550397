//! Finds out what has changed in AWS since it was deployed.
//!
//! `cdkd-drift` reads each resource that is on record. A resource is compared twice:
//!
//! 1. [`crate::stack_plan::live::compare`] looks for properties that the template sets, but that have another value in AWS. AWS returns many
//!    values in another form than it was given, and [`crate::stack_plan::live::same`] knows these forms.
//! 2. AWS also returns properties that no template sets. The first check after a deploy [remembers](observations) them, and later
//!    checks report what has changed since.
//!
//! Two kinds of values need more than that: the [code] of functions, and properties with dynamic references, whose secrets may have
//! had a [rotation].
//!
//! What AWS returns may have secrets that people have typed there. So a value is only reported, and only
//! kept, if it cannot be one ([`crate::stack_plan::live::shown`]).

pub mod aliases;
pub mod code;
pub mod consent;
pub mod hotfixes;
pub mod not_compared;
pub mod observations;
pub mod report;
pub mod rotation;
pub mod scope;
pub mod secrets;
pub mod settings;
pub mod steps;
pub mod versions;
