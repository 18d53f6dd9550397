//! What a plan knows of resources before their steps are carried out.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use super::attributes::{Creation, Outlook, Update};
use super::recorded::{attribute, can_be_read, pending, reference};
use super::{Operation, Plan, Step};
use crate::error::Result;
use crate::resource_types::facts;
use crate::schema::{self, PropertyPath, TypeSchema};
use crate::state::Record;
use crate::template::cloudformation_only::APPLICATION;
use crate::template::{Doubt, Imports, OutputRead, Resources};
use crate::value::{Node, Piece, Reason, Text};

/// What is known of a resource after its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlannedChange {
    Stays,
    /// The resource is updated, or may be. Attributes that are not part of its identity may change.
    MayChange,
    /// The resource [may be replaced](Step::may_replace) or gets another ARN, so any of its values may change.
    MayBeReplaced,
    /// The resource is created or replaced, so only what it is given is known.
    New,
}

/// The resources as they will be after a run, as far as that is known.
pub struct PlannedResources<'a> {
    record: &'a Record,
    planned_changes: RefCell<HashMap<String, PlannedChange>>,
    updates: RefCell<HashMap<String, Update>>,
    creations: RefCell<HashMap<String, Creation>>,
    /// The least doubt with which a value that the evaluation has used counts as unknown.
    pub(super) met: Cell<Option<Doubt>>,
    /// The doubt of the evaluation. Without one, all values that may change count as unchanged.
    doubt: Cell<Option<Doubt>>,
}

impl<'a> PlannedResources<'a> {
    pub(super) fn nothing(record: &'a Record) -> Self {
        Self {
            record,
            planned_changes: RefCell::default(),
            updates: RefCell::default(),
            creations: RefCell::default(),
            met: Cell::default(),
            doubt: Cell::default(),
        }
    }

    /// Returns the resources as they will be after the steps of a plan.
    pub fn new(record: &'a Record, plan: &Plan) -> Self {
        let this = Self::nothing(record);
        for step in &plan.applies {
            this.note(step, plan.doubts.get(&step.id).copied());
        }
        this
    }

    /// `doubt` is the least one with which a value counts as unknown that the step was planned with.
    pub(super) fn note(&self, step: &Step, doubt: Option<Doubt>) {
        self.creations
            .borrow_mut()
            .extend(Creation::of(step, doubt).map(|creation| (step.logical_id.clone(), creation)));
        let update = Update::of(step, doubt);
        let planned_change = match step.operation {
            Operation::Create | Operation::Adopt | Operation::Replace => PlannedChange::New,
            _ if step.may_replace || update.as_ref().is_some_and(|update| update.changes_arn) => {
                PlannedChange::MayBeReplaced
            }
            Operation::Update | Operation::Check => PlannedChange::MayChange,
            _ => PlannedChange::Stays,
        };
        self.planned_changes.borrow_mut().insert(step.logical_id.clone(), planned_change);
        self.updates.borrow_mut().extend(update.map(|update| (step.logical_id.clone(), update)));
    }

    pub(super) fn planned_change(&self, logical_id: &str) -> PlannedChange {
        self.planned_changes.borrow().get(logical_id).copied().unwrap_or(PlannedChange::Stays)
    }

    /// Evaluates something as if every value that this doubt covers did change.
    pub(crate) fn doubting<T>(&self, doubt: Doubt, evaluate: impl FnOnce() -> T) -> T {
        self.doubt.set(Some(doubt));
        let evaluated = evaluate();
        self.doubt.set(None);
        evaluated
    }

    /// Returns imports whose values count as those of resources do, if an earlier stack of the run may change them.
    pub fn with_imports(&'a self, imports: &'a dyn Imports) -> impl Imports + 'a {
        PlannedImports { resources: self, imports }
    }

    /// Returns an attribute of a new resource that repeats one of its properties, unless that counts as unknown.
    fn given(&self, logical_id: &str, name: &str) -> Option<Node> {
        let creations = self.creations.borrow();
        let creation = creations.get(logical_id)?;
        let value = creation.attribute(name)?;
        (!self.is_unknown(creation.doubt)).then_some(value)
    }

    /// Notes that the evaluation uses a value which is unknown from a doubt on, and returns whether it counts as unknown.
    fn is_unknown(&self, from: impl IntoIterator<Item = Doubt>) -> bool {
        let Some(from) = from.into_iter().min() else { return false };
        self.met.set(Some(self.met.get().map_or(from, |met| met.min(from))));
        self.doubt.get() >= Some(from)
    }
}

impl PlannedChange {
    /// Returns the least doubt with which even the identity of the resource counts as unknown.
    fn doubt(self) -> Option<Doubt> {
        (self == Self::MayBeReplaced).then_some(Doubt::Possible)
    }
}

impl Resources for PlannedResources<'_> {
    fn reference(&self, logical_id: &str) -> Node {
        let planned_change = self.planned_change(logical_id);
        let Some(state) = self.record.view(logical_id) else {
            return pending(logical_id, None);
        };
        if planned_change == PlannedChange::New {
            return pending(logical_id, None);
        }
        let in_place = self.updates.borrow().get(logical_id).and_then(|update| {
            let type_name = state.resource_type();
            let is_version = facts(type_name).versions.contains(&"Ref");
            // An update may give a policy another name.
            is_version
                .then(|| update.of_any_change())
                .or(schema::is_expanded(type_name).then_some(Doubt::Remote))
        });
        if self.is_unknown(in_place.into_iter().chain(planned_change.doubt())) {
            return pending(logical_id, None);
        }
        reference(state)
    }

    fn attribute(&self, logical_id: &str, name: &str) -> Result<Node> {
        let planned_change = self.planned_change(logical_id);
        let Some(state) = self.record.view(logical_id) else {
            return Ok(self.given(logical_id, name).unwrap_or_else(|| pending(logical_id, Some(name))));
        };
        if planned_change == PlannedChange::New {
            return Ok(self.given(logical_id, name).unwrap_or_else(|| pending(logical_id, Some(name))));
        }
        let known = attribute(logical_id, state, name);
        let may_come = || {
            let lacks = |name: &str| attribute(logical_id, state, name).is_err();
            planned_change != PlannedChange::Stays
                && may_come_with_update(state.resource_type(), name, &lacks)
        };
        if known.is_err() && (may_come() || can_be_read(state, name)) {
            self.is_unknown([Doubt::Likely]);
            return Ok(pending(logical_id, Some(name)));
        }
        let outlook = self.updates.borrow().get(logical_id).map(|update| update.attribute(state, name));
        let (known, in_place) = match outlook {
            Some(Outlook::Becomes(value, doubt)) => (Ok(value), Some(doubt)),
            Some(Outlook::Doubted(doubt)) => (known, Some(doubt)),
            Some(Outlook::Stays) | None => (known, None),
        };
        if self.is_unknown(in_place.into_iter().chain(planned_change.doubt())) {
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
    fn foreseen(&self, value: Node, doubt: Option<Doubt>) -> Node {
        if !self.resources.is_unknown(doubt) {
            return value;
        }
        let mut text = Text::default();
        text.push(Piece::Unknown(Reason::Other("known after the deploy of another stack".to_owned())));
        Node::Text(text)
    }
}

impl Imports for PlannedImports<'_> {
    fn import(&self, export: &str) -> Result<Node> {
        Ok(self.foreseen(self.imports.import(export)?, self.imports.export_doubt(export)))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Ok(self.foreseen(self.imports.output(read)?, self.imports.output_doubt(read)))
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
    let is_returned = |schema: &TypeSchema| {
        // A part of something that is there has to be in the schema, because it may be a mistake.
        let is_listed =
            |path: &PropertyPath| path.segments().join(".") == attribute || path.top() == top && lacks(top);
        schema.read_only.is_empty() || schema.read_only.iter().any(is_listed)
    };
    type_name == APPLICATION
        || schema::is_custom(type_name)
        || schema::lookup(type_name).as_deref().is_some_and(is_returned)
}
