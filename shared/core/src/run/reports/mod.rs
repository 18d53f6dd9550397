//! What people and their tools are shown of a run.

mod around;
pub mod constructs;
mod counts;
pub mod destroy;
pub mod masked;
pub mod notice;
pub mod progress;
pub mod result;
pub mod timeline;
