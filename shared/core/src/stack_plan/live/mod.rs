//! Compares the live properties of a resource in AWS with the properties in cdkd's state record. Updates, adoption, recovery and
//! drift detection all need that.
//!
//! Start with `compare`. `same` knows how AWS respells values, and `shown` hides the values that may be secrets.

pub mod compare;
pub mod imported;
pub mod owners;
pub(crate) mod policies;
pub(crate) mod properties;
pub mod resource;
pub mod same;
pub mod shown;
pub(crate) mod typed_secrets;
