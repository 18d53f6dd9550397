//! Answers questions about a template before anything is deployed: its errors, its dependencies, and what it reads from other stacks.
//!
//! Nothing here computes the properties of a resource. Start with `check`.

pub mod account_readers;
pub(super) mod analyzer;
pub(crate) mod attribute_uses;
pub(super) mod check;
pub mod drawn_names;
pub(super) mod graph;
pub(super) mod links;
pub(super) mod reads;
