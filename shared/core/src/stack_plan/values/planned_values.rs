//! Answers `Ref` and `Fn::GetAtt` while a plan is made, for resources whose steps have not run yet.
//!
//! A value of a new resource is unknown, and a value of an unchanged resource comes from the state record. In between
//! are values that *may* change, such as the attributes of an updated resource. For example, a function uses the
//! endpoint address of a database that the plan updates. The evaluation returns the recorded address, and sets
//! `likelihood_of_used_values`. The planner (`stack_plan/build.rs`) sees that, and gives the function a `Check` step
//! although its properties look unchanged.
//!
//! [`PlannedResources::with_unknown_up_to`] evaluates the worst case instead, in which such values are unknown. Its
//! argument is a [`ChangeLikelihood`]. These are the variants, from the most to the least likely change:
//!
//! - `OnUpdate`: an update in place may change the value, such as the response of a custom resource.
//! - `OnReplacement`: the value changes only if an update turns out to be a replacement.
//! - `Unexpected`: the value should stay, such as the address of a database.
//!
//! The variants sort in this order, so `min` picks the more likely of two changes. `with_unknown_up_to(Unexpected, …)`
//! makes every value unknown that may change at all.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use super::recorded::{attribute, can_read_missing_attribute, reference, unknown_until_deployed};
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::name::{ExportName, ResourceType};
use crate::resource_types::facts;
use crate::schema;
use crate::stack_plan::changes::attributes::{AttributePrediction, Creation, Update};
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::{Deploy, Record, ResourceState};
use crate::template::cloudformation_only::APPLICATION;
use crate::template::{ChangeLikelihood, Imports, OutputRead, Resources};
use crate::value::{Node, Piece, Reason, Text};

/// What is known of a resource after its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlannedChange {
    Stays,
    /// The resource is updated, or may be. Attributes that are not part of its identity may change.
    MayChange,
    /// The resource [may be replaced](Step::may_replace) or gets another ARN, so any of its values may change.
    MayBeReplaced,
    /// The resource is created, adopted or replaced. Only the attributes that repeat its properties can be known.
    New,
}

/// The resources as they will be after a run, as far as that is known.
pub(crate) struct PlannedResources<'a> {
    record: &'a Record,
    deploy: Deploy,
    /// The effect of each step that `add_step` has added. The planner adds steps between evaluations, which only have a
    /// shared reference. So this field and the next ones are cells.
    planned_changes: RefCell<HashMap<ResourceAddress, PlannedChange>>,
    /// The updates in place, which predict the attributes of their resources.
    updates: RefCell<HashMap<ResourceAddress, Update>>,
    /// The new resources, with the attributes that are known before they exist.
    creations: RefCell<HashMap<ResourceAddress, Creation>>,
    /// The most likely change among the values that evaluations have used, or `None` if none of them can change. The
    /// planner resets it to `None` before it evaluates a resource, and reads it afterwards.
    pub(crate) likelihood_of_used_values: Cell<Option<ChangeLikelihood>>,
    /// Values that are at least this likely to change are returned as unknown. With `None`, all are assumed to stay.
    unknown_threshold: Cell<Option<ChangeLikelihood>>,
}

impl<'a> PlannedResources<'a> {
    /// Returns the resources as they are before any step is planned.
    pub(crate) fn without_steps(record: &'a Record) -> Self {
        Self {
            record,
            deploy: record.deploy().unwrap_or_default(),
            planned_changes: RefCell::default(),
            updates: RefCell::default(),
            creations: RefCell::default(),
            likelihood_of_used_values: Cell::default(),
            unknown_threshold: Cell::default(),
        }
    }

    /// Returns the resources as they will be after the steps of a plan.
    pub fn new(record: &'a Record, plan: &Plan) -> Self {
        let planned_resources = Self::without_steps(record);
        for step in &plan.applies {
            planned_resources.add_step(step, plan.change_likelihoods.get(&step.id).copied());
        }
        planned_resources
    }

    /// Makes later evaluations take a step into account. The step's properties may use values of other resources that
    /// can still change. `likelihood` is the most likely of these changes, or `None` if all the values are certain.
    pub(crate) fn add_step(&self, step: &Step, likelihood: Option<ChangeLikelihood>) {
        if let Some(creation) = Creation::from_step(step, likelihood) {
            self.creations.borrow_mut().insert(step.address.clone(), creation);
        }

        let update = Update::from_step(step, likelihood);
        let changes_arn = update.as_ref().is_some_and(|update| update.changes_arn);
        if let Some(update) = update {
            self.updates.borrow_mut().insert(step.address.clone(), update);
        }

        let planned_change = match step.operation {
            Operation::Create | Operation::Adopt | Operation::Replace => PlannedChange::New,
            _ if step.may_replace || changes_arn => PlannedChange::MayBeReplaced,
            Operation::Update | Operation::Check => PlannedChange::MayChange,
            _ => PlannedChange::Stays,
        };
        self.planned_changes.borrow_mut().insert(step.address.clone(), planned_change);
    }

    pub(crate) fn planned_change(&self, address: &ResourceAddress) -> PlannedChange {
        self.planned_changes.borrow().get(address).copied().unwrap_or(PlannedChange::Stays)
    }

    /// Runs `evaluate` with every value as unknown whose change is at least as likely as `likelihood`.
    pub(crate) fn with_unknown_up_to<T>(
        &self,
        likelihood: ChangeLikelihood,
        evaluate: impl FnOnce() -> T,
    ) -> T {
        self.unknown_threshold.set(Some(likelihood));
        let evaluated = evaluate();
        self.unknown_threshold.set(None);
        evaluated
    }

    /// Wraps `imports`, so that a value which an earlier stack of the run may change is treated like a resource's value that may
    /// change.
    pub(crate) fn with_imports(&'a self, imports: &'a dyn Imports) -> impl Imports + 'a {
        PlannedImports { resources: self, imports }
    }

    /// Returns an attribute of a new resource that only repeats a property, and so is known before the resource exists.
    /// Returns `None` for any other attribute. Also returns `None` if the properties use a value that
    /// `with_unknown_up_to` makes unknown.
    fn attribute_from_properties(&self, address: &ResourceAddress, name: &str) -> Option<Node> {
        let creations = self.creations.borrow();
        let creation = creations.get(address)?;
        let value = creation.attribute(name)?;
        let is_unknown = self.track_use_and_check_unknown(creation.likelihood);
        if is_unknown { None } else { Some(value) }
    }

    /// Returns the `Ref` of a resource that somebody has deleted by hand, and that the plan recreates under its former
    /// name. Returns `None` for any other resource, or if the name has to be treated as unknown.
    ///
    /// For example, a function has the name of a deleted table in a variable. The table gets that name again, so the
    /// function looks unchanged. The name still counts as a value that may change, so the function gets a `Check` step.
    fn former_reference(&self, address: &ResourceAddress) -> Option<Node> {
        let former_name = self.deploy.former_name(address)?;
        let name = self.creations.borrow().get(address)?.former_reference(&former_name)?;
        let is_unknown = self.track_use_and_check_unknown(Some(ChangeLikelihood::Unexpected));
        if is_unknown { None } else { Some(name) }
    }

    /// Returns how likely an update in place is to change the `Ref` of a resource. `None` means that the plan has no
    /// such update, or that the `Ref` stays, as it does for most types.
    fn likelihood_of_new_reference(
        &self,
        address: &ResourceAddress,
        type_name: &ResourceType,
    ) -> Option<ChangeLikelihood> {
        let updates = self.updates.borrow();
        let update = updates.get(address)?;

        // For example, the `Ref` of a Batch job definition has its revision, and each update makes a new revision.
        let is_reference_a_version = facts(type_name).attributes.versions.contains(&"Ref");
        if is_reference_a_version {
            return Some(update.renewal_likelihood());
        }
        // An expanded type is one that cdkd deploys in parts, such as a policy on several roles. An update may give
        // such a policy another name.
        schema::is_expanded(type_name).then_some(ChangeLikelihood::Unexpected)
    }

    /// Returns an attribute of a resource that has a state on record, and that the plan does not create anew.
    fn attribute_of_existing(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
        name: &str,
    ) -> Result<Node> {
        let planned_change = self.planned_change(address);
        let recorded_value = attribute(address, state, name);

        // A missing attribute is unknown instead of an error if the update may add it, or if cdkd can still read it from AWS.
        if recorded_value.is_err() {
            let may_be_added =
                planned_change != PlannedChange::Stays && may_come_with_update(address, state, name);
            if may_be_added || can_read_missing_attribute(state, name) {
                self.track_use(ChangeLikelihood::OnUpdate);
                return Ok(unknown_until_deployed(address, Some(name)));
            }
        }

        let prediction = self.updates.borrow().get(address).map(|update| update.attribute(state, name));
        let (expected_value, likelihood_in_place) = match prediction {
            Some(AttributePrediction::Becomes(value, likelihood)) => (Ok(value), Some(likelihood)),
            Some(AttributePrediction::MayChange(likelihood)) => (recorded_value, Some(likelihood)),
            Some(AttributePrediction::Stays) | None => (recorded_value, None),
        };
        if self.track_use_and_check_unknown(planned_change.likelihood_of_new_value(likelihood_in_place)) {
            return Ok(unknown_until_deployed(address, Some(name)));
        }
        expected_value
    }

    /// Adds the use of a value to `likelihood_of_used_values`, and returns whether the value has to be treated as
    /// unknown. That happens only inside of `with_unknown_up_to`. `likelihood` is `None` for a value that cannot
    /// change.
    fn track_use_and_check_unknown(&self, likelihood: Option<ChangeLikelihood>) -> bool {
        let Some(likelihood) = likelihood else { return false };
        self.track_use(likelihood);

        // The most likely change sorts first.
        self.unknown_threshold.get().is_some_and(|threshold| likelihood <= threshold)
    }

    fn track_use(&self, likelihood: ChangeLikelihood) {
        let likelihood_so_far = self.likelihood_of_used_values.get().unwrap_or(likelihood);
        self.likelihood_of_used_values.set(Some(likelihood_so_far.min(likelihood)));
    }
}

impl PlannedChange {
    /// Returns how likely a value of the resource is to change. `in_place` is the likelihood that an update in place
    /// changes the value. If the resource may be replaced, the result is at least as likely as `OnReplacement`.
    fn likelihood_of_new_value(self, in_place: Option<ChangeLikelihood>) -> Option<ChangeLikelihood> {
        if self != Self::MayBeReplaced {
            return in_place;
        }
        let by_replacement = ChangeLikelihood::OnReplacement;
        Some(in_place.unwrap_or(by_replacement).min(by_replacement))
    }
}

impl Resources for PlannedResources<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        let planned_change = self.planned_change(address);
        let Some(state) = self.record.view(address) else {
            return self.former_reference(address).unwrap_or_else(|| unknown_until_deployed(address, None));
        };
        if planned_change == PlannedChange::New {
            return unknown_until_deployed(address, None);
        }

        let likelihood_in_place = self.likelihood_of_new_reference(address, state.type_name());
        if self.track_use_and_check_unknown(planned_change.likelihood_of_new_value(likelihood_in_place)) {
            return unknown_until_deployed(address, None);
        }
        reference(state)
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        if let Some(state) = self.record.view(address)
            && self.planned_change(address) != PlannedChange::New
        {
            return self.attribute_of_existing(address, state, name);
        }

        let known_value = self.attribute_from_properties(address, name);
        Ok(known_value.unwrap_or_else(|| unknown_until_deployed(address, Some(name))))
    }
}

/// Gives the values of other stacks, and tracks the use of each value that an earlier stack of the run may change.
struct PlannedImports<'a> {
    resources: &'a PlannedResources<'a>,
    imports: &'a dyn Imports,
}

impl PlannedImports<'_> {
    fn value_or_unknown(&self, value: Node, likelihood: Option<ChangeLikelihood>) -> Node {
        if !self.resources.track_use_and_check_unknown(likelihood) {
            return value;
        }
        let mut text = Text::default();
        text.push(Piece::Unknown(Reason::Other("known after the deploy of another stack".to_owned())));
        Node::Text(text)
    }
}

impl Imports for PlannedImports<'_> {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Ok(self.value_or_unknown(self.imports.import(export)?, self.imports.export_change_likelihood(export)))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Ok(self.value_or_unknown(self.imports.output(read)?, self.imports.output_change_likelihood(read)))
    }
}

/// Whether a resource has to be read after an update. Some attributes name a version, such as `LatestVersionNumber` of
/// a launch template. Each update changes them, but its handler may return the version from before the update.
pub(crate) fn needs_read_after_update(type_name: &ResourceType) -> bool {
    let facts = facts(type_name);
    !facts.attributes.update_returns_version && !facts.attributes.versions.is_empty()
}

/// Whether an update may give a resource an attribute that it lacks. A table may get a stream, the handler of a custom resource
/// may return anything, and another version of an application may have other outputs.
fn may_come_with_update(address: &ResourceAddress, state: &ResourceState, name: &str) -> bool {
    let type_name = state.type_name();
    if type_name == APPLICATION || schema::is_custom(type_name) {
        return true;
    }

    let Some(schema) = schema::lookup(type_name) else { return false };
    // The read-only properties are the attributes. If the schema lists none, cdkd cannot rule out any name.
    let is_listed = schema.read_only.iter().any(|path| path.segments().join(".") == name);
    if is_listed || schema.read_only.is_empty() {
        return true;
    }

    // The schema may list only `Endpoint`, while the template asks for `Endpoint.Port`. If the resource has no
    // `Endpoint` yet, the update may add it. If it has an `Endpoint` without `Port`, the name is probably misspelt.
    let top_level_name = name.split('.').next().unwrap_or_default();
    let is_top_level_listed = schema.read_only.iter().any(|path| path.top() == top_level_name);
    is_top_level_listed && attribute(address, state, top_level_name).is_err()
}
