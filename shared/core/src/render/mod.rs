//! Turns plans and results into output for people: plans (`plan`), the references between stacks (`graph`), the timing of a run
//! (`timeline`), notifications (`notice`), and the client's view of a result (`result`).
//!
//! This module only presents. No code that makes a decision uses it.

pub mod graph;
pub mod history;
pub mod notice;
pub mod plan;
pub mod result;
pub mod timeline;
