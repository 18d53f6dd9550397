//! Turns the text of a template into a [`Template`](super::Template), and expands its loops and computed names.
//!
//! The meaning of each intrinsic function is in `intrinsic`. Start with `parse`.

mod computed;
pub(super) mod loops;
pub(super) mod parse;
pub(super) mod path;
pub(crate) mod sub;
pub mod yaml;
