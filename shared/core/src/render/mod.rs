//! Turns what the engine has decided or done into text and pages for people. Nothing that decides uses this module.

pub mod graph;
pub mod notice;
pub mod plan;
pub mod result;
pub mod timeline;
