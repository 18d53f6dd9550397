//! Histories about the lifecycle of resources. Two stacks have types with all sorts of traits, and requests fail before, during or
//! after their effect. The invariants are those of `docs/lifecycle.md`.

pub mod api;
mod app;
mod check;
mod cloud;
pub mod generate;
pub mod play;
pub mod types;

use serde::{Deserialize, Serialize};

use self::app::Edit;
use crate::app::is_default;

/// The edits of a stack, and the run that follows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "each one is shrunk by itself")]
pub struct Change {
    /// The place of the stack in [`app::STACKS`].
    #[serde(skip_serializing_if = "is_default")]
    pub stack: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub edits: Vec<Edit>,
    #[serde(skip_serializing_if = "is_default")]
    pub is_destroy: bool,
    /// Whether a resource that comes after all others is invalid.
    #[serde(skip_serializing_if = "is_default")]
    pub fails_at_the_end: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub no_rollback: bool,
    /// Whether the installation lets Cloud Control make all changes.
    #[serde(skip_serializing_if = "is_default")]
    pub no_service_calls: bool,
    /// Whether the steps need several invocations.
    #[serde(skip_serializing_if = "is_default")]
    pub has_short_slices: bool,
    /// Whether a stack outside of the run imports the exports.
    #[serde(skip_serializing_if = "is_default")]
    pub is_imported: bool,
    /// Whether another tool has tagged everything before the run.
    #[serde(skip_serializing_if = "is_default")]
    pub is_tagged: bool,
    /// Whether the run takes over resources of its names that belong to nobody.
    #[serde(skip_serializing_if = "is_default")]
    pub adopts: bool,
}
