//! Finds what is wrong with the resources of a plan before any of them is touched.
//!
//! Errors in the template language are found in [`crate::template`], and reasons that concern other stacks in [`crate::run::plan`]. Start
//! with `validation`.

pub(super) mod default_rules;
pub mod diagnostics;
pub(crate) mod secret_names;
pub(super) mod validation;
