//! Finds all templates of a stack, and brings them into their final form: nested stacks, includes and macros.
//!
//! Parsing and evaluating them belongs in [`crate::template`]. Start with `nested`.

pub mod forget;
pub(super) mod include;
pub mod macros;
pub(super) mod nested;
pub mod template_url;
