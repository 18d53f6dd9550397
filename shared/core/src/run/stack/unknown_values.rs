//! Finds the names of a stack's outputs and exports before the stack is planned.
//!
//! Planning a run has to know early which stack will export which name. So the outputs are evaluated with a
//! placeholder for every resource and import, which yields their names but hardly any values. A deploy uses the same
//! evaluation to find the outputs that it offers to early creates (`lifecycle::between_stacks::offers`).

use crate::address::{ResourceAddress, StackPath};
use crate::error::Result;
use crate::name::ExportName;
use crate::references::exports::{self, OutputEntries};
use crate::stack_plan::Recorded;
use crate::state::Record;
use crate::template::{Imports, OutputRead, Resources, StackTree, ValueSources};
use crate::value::{Node, Piece, Reason, Text};

/// Returns the outputs and exports that the stack at `path` will publish. Their values are mostly unknown.
pub(crate) fn outputs_without_values(tree: &StackTree<'_>, path: &StackPath) -> Result<OutputEntries> {
    Ok(exports::output_entries(&tree.outputs(path, ValueSources { resources: &Unknown, imports: &Unknown })?))
}

/// Returns the names that the stack at `path` will export. `before` is the record of that stack, or `None` if it is
/// new. `record` has the resources of the root and all nested stacks.
///
/// In a nested stack, an export name may depend on a resource, and so cannot be computed from placeholders. It is
/// computed from the recorded resources instead, and counts if the stack exports it already. The plan finds out later
/// whether that resource is replaced.
pub(crate) fn export_names(
    tree: &StackTree<'_>,
    path: &StackPath,
    record: &Record,
    before: Option<&Record>,
) -> Result<Vec<ExportName>> {
    let mut names: Vec<ExportName> = outputs_without_values(tree, path)?.export_names().cloned().collect();
    if path.is_root() {
        return Ok(names);
    }
    // A computed name counts only if it is exported already, and a new stack exports nothing yet.
    let Some(before) = before else { return Ok(names) };

    let deployed = ValueSources { resources: &Recorded(record), imports: &Unknown };
    for name in tree.known_computed_export_names(path, deployed) {
        if !names.contains(&name) && before.export(&name).is_some() {
            names.push(name);
        }
    }
    Ok(names)
}

/// A source of values in which every resource and every import is unknown.
struct Unknown;

fn unknown() -> Reason {
    Reason::Other("known after the deploy".to_owned())
}

/// Returns a value that is known to be a string, but whose content is unknown.
fn unknown_text() -> Node {
    let mut text = Text::default();
    text.push(Piece::Unknown(unknown()));
    Node::Text(text)
}

impl Resources for Unknown {
    fn reference(&self, _: &ResourceAddress) -> Node {
        unknown_text()
    }

    fn attribute(&self, _: &ResourceAddress, _: &str) -> Result<Node> {
        Ok(Node::Unknown(unknown()))
    }
}

impl Imports for Unknown {
    fn import(&self, _: &ExportName) -> Result<Node> {
        Ok(unknown_text())
    }

    fn output(&self, _: &OutputRead) -> Result<Node> {
        Ok(unknown_text())
    }
}
