//! A resource that a stack has retained keeps its name in AWS. If that is a fixed one, no later deploy could create the resource
//! again, so such a deploy takes it back.

use std::collections::BTreeMap;

use serde_json::Value;

use super::diagnostics::fixed_names;
use super::restoration::Earlier;
use super::{Operation, Plan, Step};
use crate::name::Account;
use crate::schema;
use crate::state::{Origin, Record, ResourceState};
use crate::template::DeletionPolicy;

/// How the preview of a value begins that is not known yet.
pub(crate) const UNKNOWN: &str = "(known after";

/// The resources that a plan takes back, by their ids.
pub type RetainedResources = BTreeMap<String, ResourceState>;

/// A step that needs a name which the stack may have retained.
pub struct WantedName<'p> {
    step: &'p Step,
    property: String,
}

/// A resource that a stack has retained.
pub struct Retained<'r> {
    /// The id that it had in the stack, if the history tells.
    pub id: Option<&'r str>,
    pub state: &'r ResourceState,
}

impl Plan {
    /// Returns the names that the plan needs for resources which are retained when they leave.
    pub fn retained_names(&self, record: &Record, account: &Account) -> Vec<WantedName<'_>> {
        let known = fixed_names(self, record, account)
            .into_iter()
            .map(|name| WantedName { step: name.step, property: name.property });
        let mut names: Vec<_> =
            known.chain(self.applies.iter().filter_map(|step| self.name_from_reference(step))).collect();

        names.retain(|name| {
            matches!(name.step.policy, Some(DeletionPolicy::Retain | DeletionPolicy::RetainExceptOnCreate))
        });
        names
    }

    /// Returns a name that is not known yet, unless it contains one that this run generates, and that nothing can have had.
    fn name_from_reference<'p>(&self, step: &'p Step) -> Option<WantedName<'p>> {
        if !matches!(step.operation, Operation::Create | Operation::Replace) || step.restores.is_some() {
            return None;
        }
        let property = name_property(step)?;
        let preview = step.desired[&property].as_str().filter(|name| name.contains(UNKNOWN))?;

        let is_generated = |source: &Step| {
            ['`', '.'].iter().any(|end| preview.contains(&format!("`{}{end}", source.id)))
                && name_property(source).is_some_and(|name| source.desired[name].is_null())
        };
        (!self.applies.iter().any(is_generated)).then_some(WantedName { step, property })
    }

    /// Lets the step with an id take a resource back, instead of creating one.
    pub fn take_back(&mut self, id: &str, state: ResourceState) {
        let Some(step) = self.applies.iter_mut().find(|step| step.id == id) else { return };

        if name_property(step).is_some_and(|name| is_unknown(&step.desired[name])) {
            let physical_id = state.physical_id();
            self.warnings.push(format!("`{id}` gets `{physical_id}` back, which the stack has retained, if it is given that name again"));
        } else {
            step.restores = Some(state.physical_id().to_owned());
        }
        self.taken_back.insert(id.to_owned(), state);
    }
}

/// Whether a record still has a resource. The history entry of a run that has failed also lists such resources as retained.
pub fn is_on_record(record: &Record, retained: &ResourceState) -> bool {
    record.resources().chain(record.pending_states()).any(|(_, state)| state.has_same_id(retained))
}

fn name_property(step: &Step) -> Option<String> {
    Some(schema::lookup(&step.type_name)?.name.as_ref()?.property.clone())
}

fn is_unknown(preview: &Value) -> bool {
    preview.to_string().contains(UNKNOWN)
}

/// Returns those of the retained resources which have one of the names, and fit. The latest come last.
pub fn retained_under(names: &[WantedName<'_>], retained: &[Retained<'_>]) -> RetainedResources {
    let find = |WantedName { step, property }: &WantedName<'_>| {
        let name = &step.desired[property];
        let has_name = |Retained { id, state }: &&Retained<'_>| {
            state.resource_type() == step.type_name
                && if is_unknown(name) {
                    *id == Some(&step.id)
                } else {
                    state.properties()[property] == *name
                }
        };
        let state = retained.iter().rev().find(has_name)?.state;

        let schema = schema::lookup(&step.type_name)?;
        let changed = schema.changed_create_only(state.properties(), &step.desired);
        let may_fit = changed.iter().all(|path| is_unknown(&step.desired[path.top()]));
        let is_own = matches!(state.origin(), Some(Origin::Create { .. }));
        (may_fit && is_own && Earlier::Retained(state).can_return()).then(|| (step.id.clone(), state.clone()))
    };
    names.iter().filter_map(find).collect()
}
