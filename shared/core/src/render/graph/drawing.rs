//! Turns a picture into the boxes and lines that DOT, Mermaid and the HTML page share. Start at [`Drawing::new`].

use std::collections::BTreeMap;

use super::{Kind, Picture, Read, ReadSource, StackNode};
use crate::address::StackPath;
use crate::name::RecordKey;

/// A box of the drawing: a stack with a record, or a source that only the record of another stack names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Vertex {
    pub(super) name: String,
    pub(super) region: String,
}

impl Vertex {
    pub(super) fn new(key: &RecordKey) -> Self {
        Self { name: key.stack.to_string(), region: key.region.to_string() }
    }

    /// Returns the name with short ids for nested stacks, such as `Web~Queues`. See `without_nested_stack_suffix`.
    pub(super) fn short_name(&self) -> String {
        let (root, nested) = StackPath::split_stack_name(&self.name);

        let mut short = StackPath::ROOT.child(without_nested_stack_suffix(root));
        for logical_id in nested.segments() {
            short = short.child(without_nested_stack_suffix(&logical_id));
        }
        short.to_string()
    }

    /// Returns the box for the stack from which a value is read. All CloudFormation stacks of a region share one box.
    fn for_source(source: &ReadSource) -> Self {
        match source {
            ReadSource::Stack(key) => Self::new(key),
            ReadSource::CloudFormation(region) => {
                Self { name: "CloudFormation".to_owned(), region: region.clone() }
            }
            ReadSource::InvalidName(stack, region) => Self { name: stack.clone(), region: region.clone() },
        }
    }
}

/// A line of the drawing. It stands for all values that a stack reads from another one with the same kind and the same
/// problem. For example, three imports share a line, and a fourth with an old value gets its own.
pub(super) struct Line<'p> {
    pub(super) kind: Kind,
    pub(super) problem: Option<&'static str>,
    pub(super) names: Vec<&'p str>,
}

/// What all reads of one [`Line`] have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LineKey {
    /// The index of the box that reads.
    pub(super) from: usize,
    /// The index of the box that it reads from.
    pub(super) to: usize,
    pub(super) kind: Kind,
    pub(super) problem: Option<&'static str>,
}

/// The boxes, and the lines between them.
pub(super) struct Drawing<'p> {
    /// Each box, with its stack if that has a state record.
    pub(super) vertices: Vec<(Vertex, Option<&'p StackNode>)>,
    pub(super) lines: BTreeMap<LineKey, Line<'p>>,
}

impl<'p> Drawing<'p> {
    pub(super) fn new(picture: &'p Picture) -> Self {
        let mut vertices: BTreeMap<Vertex, Option<&StackNode>> = BTreeMap::new();
        for stack in &picture.stacks {
            vertices.insert(Vertex::new(&stack.key), Some(stack));
            for read in &stack.reads {
                vertices.entry(Vertex::for_source(&read.source)).or_default();
            }
        }

        // Each stack and each source has a box by now, so the lookups in `positions` always succeed.
        let positions: BTreeMap<Vertex, usize> = vertices.keys().cloned().zip(0..).collect();
        let mut lines: BTreeMap<_, Line<'_>> = BTreeMap::new();
        for stack in &picture.stacks {
            let from = positions.get(&Vertex::new(&stack.key)).copied().unwrap_or_default();
            for read in &stack.reads {
                let to = positions.get(&Vertex::for_source(&read.source)).copied().unwrap_or_default();
                let problem = read.problem();
                let key = LineKey { from, to, kind: read.kind, problem };
                let empty_line = Line { kind: read.kind, problem, names: Vec::new() };
                lines.entry(key).or_insert(empty_line).names.push(&read.name);
            }
        }
        Self { vertices: vertices.into_iter().collect(), lines }
    }
}

impl Read {
    /// Returns a short text that says what is wrong with the reference, if anything is. The summary in `page.rs` counts
    /// the problems by these exact texts.
    fn problem(&self) -> Option<&'static str> {
        if self.missing {
            Some("missing")
        } else if self.stale {
            Some("old value")
        } else if self.retired {
            Some("retired")
        } else {
            None
        }
    }
}

/// Returns `Queues` for the logical id `QueuesNestedStackQueuesNestedStackResource1A2B3C4D`, and any other id as it is.
fn without_nested_stack_suffix(logical_id: &str) -> &str {
    match logical_id.split_once("NestedStack") {
        Some((construct_name, rest))
            if !construct_name.is_empty() && rest.contains("NestedStackResource") =>
        {
            construct_name
        }
        _ => logical_id,
    }
}
