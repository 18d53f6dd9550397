//! Provides the values of `Ref` and `Fn::GetAtt` when [`crate::template`] evaluates a template.
//!
//! `recorded` has the values of deployed resources, and is the place to start. `planned_values` predicts the values after a plan.
//! `provenance`, `exposure` and `regional_exports` find out which resources the exported values come from, so that no resource is
//! deleted while another stack uses it.

pub(super) mod exposure;
pub(super) mod planned_values;
pub mod provenance;
pub(super) mod recorded;
pub(crate) mod regional_exports;
