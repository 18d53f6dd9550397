//! The life of a resource, from its create to its delete.

pub mod ownership;
