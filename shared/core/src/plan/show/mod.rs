//! Shows a plan to people: as a [`StackView`], and as text that is made from such views alone.
//!
//! Both contain stored forms, so a secret is its dynamic reference or a mask, and its earlier value is a mask. They contain no
//! execution, and no time but that of an expiry, so equal plans give equal bytes.

pub mod approval;
mod assets;
mod build;
mod differences;
mod groups;
mod identifiers;
mod lines;
mod markdown;
mod names;
mod outsiders;
mod page;
mod pending;
mod readable;
mod right;
mod secrets;
mod stack_view;
mod summary;
mod text;
mod values;
mod words;

pub use assets::count_reused_assets;
pub use build::{Around, Exported, Published, view};
pub use differences::{Difference, differences};
pub use identifiers::Identifiers;
pub use markdown::{failure_as_markdown, markdown};
pub(crate) use names::unknown_values;
pub use names::{KnownResources, name_imports};
pub use page::page;
pub use secrets::{Plaintexts, mask_restored_secrets, mask_secrets};
pub(crate) use secrets::{mask_steps, mask_values};
pub use stack_view::{
    AmbiguousMove, ExportChange, ExportView, MoveView, NamedIdentifier, OutputView, Place, Reader,
    ReaderEffect, ResourceView, StackView, UncertainInputs,
};
pub use text::{REFUSED, Remarks, report, report_in, security, security_in, text};
pub(super) use words::listed;

pub use super::rights::{Right, RightChange, StatementChange};

/// Reads a view from its JSON, as a client does.
#[cfg(test)]
fn from_json<T: serde::de::DeserializeOwned>(document: &serde_json::Value) -> T {
    crate::state::field::convert(document).unwrap()
}
