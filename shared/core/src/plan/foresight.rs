//! What a plan knows of resources before their steps are carried out.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use super::recorded::{attribute, can_be_read, pending, reference};
use super::{Operation, Plan, Step};
use crate::error::Result;
use crate::resource_types::{facts, is_table_stream};
use crate::schema::{self, PropertyPath, TypeSchema};
use crate::state::Record;
use crate::template::cloudformation_only::APPLICATION;
use crate::template::{Imports, OutputRead, Resources};
use crate::value::{Node, Piece, Reason, Text};

/// What is known of a resource after its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Stays,
    /// The resource is updated, or may be. Attributes that are not part of its identity may change.
    MayChange,
    /// The resource [may be replaced](Step::may_replace) or gets another ARN, so any of its values may change.
    MayBeReplaced,
    /// The resource is created or replaced, so nothing of it is known.
    New,
}

/// The resources as they will be after a run, as far as that is known.
pub struct PlannedResources<'a> {
    record: &'a Record,
    fates: RefCell<HashMap<String, Fate>>,
    /// Whether the evaluation has used a value that may change.
    pub(super) met_change: Cell<bool>,
    /// Whether such values count as unknown. Otherwise they count as unchanged.
    assumes_change: Cell<bool>,
}

impl<'a> PlannedResources<'a> {
    pub(super) fn nothing(record: &'a Record) -> Self {
        Self {
            record,
            fates: RefCell::default(),
            met_change: Cell::new(false),
            assumes_change: Cell::new(false),
        }
    }

    /// Returns the resources as they will be after the steps of a plan.
    pub fn new(record: &'a Record, plan: &Plan) -> Self {
        let this = Self::nothing(record);
        for step in &plan.applies {
            this.note(step);
        }
        this
    }

    pub(super) fn note(&self, step: &Step) {
        let fate = match step.operation {
            Operation::Create | Operation::Adopt | Operation::Replace => Fate::New,
            _ if step.may_replace || changes_arn(step) => Fate::MayBeReplaced,
            Operation::Update | Operation::Check => Fate::MayChange,
            _ => Fate::Stays,
        };
        self.fates.borrow_mut().insert(step.logical_id.clone(), fate);
    }

    pub(super) fn fate(&self, logical_id: &str) -> Fate {
        self.fates.borrow().get(logical_id).copied().unwrap_or(Fate::Stays)
    }

    /// Evaluates something as if every value that may change did change.
    pub(crate) fn at_worst<T>(&self, evaluate: impl FnOnce() -> T) -> T {
        self.assumes_change.set(true);
        let evaluated = evaluate();
        self.assumes_change.set(false);
        evaluated
    }

    /// Returns imports whose values count as those of resources do, if an earlier stack of the run may change them.
    pub fn with_imports(&'a self, imports: &'a dyn Imports) -> impl Imports + 'a {
        PlannedImports { resources: self, imports }
    }

    /// Notes whether a value of a resource may change, and returns whether it counts as unknown.
    fn is_unknown(&self, fate: Fate, changes_in_place: impl FnOnce() -> bool) -> bool {
        let may_change = fate == Fate::MayBeReplaced || fate == Fate::MayChange && changes_in_place();
        self.met_change.set(self.met_change.get() || may_change);
        may_change && self.assumes_change.get()
    }
}

impl Resources for PlannedResources<'_> {
    fn reference(&self, logical_id: &str) -> Node {
        let fate = self.fate(logical_id);
        match self.record.view(logical_id).filter(|_| fate != Fate::New) {
            Some(row) if !self.is_unknown(fate, || reference_may_change(row.resource_type())) => {
                reference(row)
            }
            _ => pending(logical_id, None),
        }
    }

    fn attribute(&self, logical_id: &str, name: &str) -> Result<Node> {
        let fate = self.fate(logical_id);
        let Some(row) = self.record.view(logical_id).filter(|_| fate != Fate::New) else {
            return Ok(pending(logical_id, Some(name)));
        };
        let known = attribute(logical_id, row, name);
        let may_come = || {
            let lacks = |name: &str| attribute(logical_id, row, name).is_err();
            fate != Fate::Stays && may_come_with_update(row.resource_type(), name, &lacks)
        };
        if known.is_err() && (may_come() || can_be_read(row, name)) {
            self.met_change.set(true);
            return Ok(pending(logical_id, Some(name)));
        }
        if self.is_unknown(fate, || !is_identity(row.resource_type(), name)) {
            return Ok(pending(logical_id, Some(name)));
        }
        known
    }
}

struct PlannedImports<'a> {
    resources: &'a PlannedResources<'a>,
    imports: &'a dyn Imports,
}

impl PlannedImports<'_> {
    fn foreseen(&self, value: Node, may_change: bool) -> Node {
        if !self.resources.is_unknown(Fate::MayChange, || may_change) {
            return value;
        }
        let mut text = Text::default();
        text.push(Piece::Unknown(Reason::Other("known after the deploy of another stack".to_owned())));
        Node::Text(text)
    }
}

impl Imports for PlannedImports<'_> {
    fn import(&self, export: &str) -> Result<Node> {
        Ok(self.foreseen(self.imports.import(export)?, self.imports.export_may_change(export)))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Ok(self.foreseen(self.imports.output(read)?, self.imports.output_may_change(read)))
    }
}

/// Whether a resource has to be read after an update, because its handler may return the old version.
pub fn has_to_be_read(type_name: &str) -> bool {
    let facts = facts(type_name);
    !facts.update_returns_version && !facts.versions.is_empty()
}

/// Whether an update may give a resource an attribute that it lacks: a table a stream, a custom resource what its handler answers,
/// and another version of an application other outputs.
fn may_come_with_update(type_name: &str, attribute: &str, lacks: &dyn Fn(&str) -> bool) -> bool {
    let top = attribute.split('.').next().unwrap_or_default();
    let is_told = |schema: TypeSchema| {
        // A part of something that is there has to be in the schema, because it may be a mistake.
        let is_listed =
            |path: &PropertyPath| path.segments().join(".") == attribute || path.top() == top && lacks(top);
        schema.read_only.is_empty() || schema.read_only.iter().any(is_listed)
    };
    type_name == APPLICATION || schema::is_custom(type_name) || schema::lookup(type_name).is_some_and(is_told)
}

/// Whether an update changes a part of the ARN, such as the path of a user or the name of a repository.
fn changes_arn(step: &Step) -> bool {
    let Some(row) = step.before.as_ref().filter(|_| step.operation == Operation::Update) else {
        return false;
    };
    let (before, attributes) = (row.properties(), row.attributes());
    let arns = attributes.values().filter_map(|value| value.as_str()?.strip_prefix("arn:"));
    let parts: Vec<&str> = arns.flat_map(|arn| arn.split([':', '/']).skip(4)).collect();
    step.why
        .iter()
        .any(|name| name == "Path" || before[name].as_str().is_some_and(|old| parts.contains(&old)))
}

/// Whether an update in place may change what `Ref` returns: a version, or the name of a policy.
fn reference_may_change(type_name: &str) -> bool {
    facts(type_name).versions.contains(&"Ref") || schema::is_expanded(type_name)
}

/// Whether an attribute is part of the identity of a resource. An update in place never changes it.
fn is_identity(type_name: &str, attribute: &str) -> bool {
    let path = PropertyPath::new([attribute]);
    let is_fixed = |schema: TypeSchema| {
        let is_named_so =
            schema.is_read_only(&path) && (attribute.ends_with("Arn") || attribute.ends_with("Id"));
        is_named_so || schema.create_only.contains(&path) || schema.primary_identifier.contains(&path)
    };
    !is_table_stream(type_name, attribute)
        && !facts(type_name).versions.contains(&attribute)
        && schema::lookup(type_name).is_some_and(is_fixed)
}
