//! A rollback leaves a new resource in AWS if its policy retains it. If that has a fixed name, no later deploy could create it again, so
//! such a deploy takes it back.

use std::collections::BTreeMap;

use super::Plan;
use super::diagnostics::{FixedName, fixed_names};
use super::restoration::Earlier;
use crate::name::Account;
use crate::schema;
use crate::state::{Origin, Record, ResourceState};
use crate::template::DeletionPolicy;

/// The resources that a plan takes back, by their ids.
pub type UndoneCreates = BTreeMap<String, ResourceState>;

impl Plan {
    /// Returns the names that the plan needs for resources which a rollback would have retained.
    pub fn retained_names(&self, record: &Record, account: &Account) -> Vec<FixedName<'_>> {
        let mut names = fixed_names(self, record, account);
        names.retain(|name| {
            matches!(name.step.policy, Some(DeletionPolicy::Retain | DeletionPolicy::RetainExceptOnCreate))
        });
        names
    }

    /// Lets the step with an id take a resource back, instead of creating one.
    pub fn take_back(&mut self, id: &str, state: ResourceState) {
        if let Some(step) = self.applies.iter_mut().find(|step| step.id == id) {
            step.restores = Some(state.physical_id().to_owned());
            self.undone_creates.insert(id.to_owned(), state);
        }
    }
}

/// Returns those of the resources that rollbacks have retained which have one of the names, and fit. The latest come last.
pub fn retained_under(names: &[FixedName<'_>], retained: &[&ResourceState]) -> UndoneCreates {
    let find = |FixedName { step, property, .. }: &FixedName<'_>| {
        let has_name = |state: &&ResourceState| {
            state.resource_type() == step.type_name && state.properties()[property] == step.desired[property]
        };
        let state = retained.iter().rev().copied().find(has_name)?;
        let fits = schema::lookup(&step.type_name)?
            .changed_create_only(state.properties(), &step.desired)
            .is_empty();
        let is_own = matches!(state.origin(), Some(Origin::Create { .. }));
        (fits && is_own && Earlier::Retained(state).can_return()).then(|| (step.id.clone(), state.clone()))
    };
    names.iter().filter_map(find).collect()
}
