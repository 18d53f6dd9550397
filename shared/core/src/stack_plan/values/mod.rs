//! Says which values the resources of a stack have before and after its plan, and which resources each value comes from.
//!
//! Templates are evaluated in [`crate::template`], which asks this folder for ids and attributes. Start with `recorded`.

pub(super) mod exposure;
pub(super) mod planned_values;
pub mod provenance;
pub(super) mod recorded;
pub(crate) mod regional_exports;
