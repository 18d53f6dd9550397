//! Says what is not as before, although all calls of a rollback have been made.

use super::{Rollback, changed_generator};
use crate::address::ResourceAddress;
use crate::error::{Code, Error};
use crate::provider::{Subject, choose};
use crate::schema;
use crate::stack_plan::live::imported::can_be_recorded;
use crate::stack_plan::{self, Step};
use crate::state::ResourceState;

impl Rollback<'_> {
    /// Returns the differences that the errors of the rollback do not explain.
    pub(super) fn differences(&self, errors: &[Error]) -> Vec<Error> {
        let is_named = |address: &ResourceAddress| {
            errors
                .iter()
                .flat_map(Error::each)
                .any(|error| error.details().get("logicalId").is_some_and(|named| named == address))
        };
        let steps = self
            .plan
            .applies
            .iter()
            .filter(|step| errors.is_empty() || step.before.is_some() && !is_named(&step.id));
        steps.filter_map(|step| self.difference(step)).collect()
    }

    fn difference(&self, step: &Step) -> Option<Error> {
        let id = &step.id;
        let added = self.added_deletes(id);
        let left = added
            .iter()
            .find(|recorded| recorded.remnant().is_some() && stack_plan::is_deleted(&recorded.state));
        let difference = if let Some(left) = left {
            format!("has left `{}` in AWS", left.state.id())
        } else if self.engine.has_open_call(id) {
            "has a call whose outcome is not known".to_owned()
        } else if let Some(before) = step.before.as_ref()
            && self.engine.resource(id).is_none()
        {
            format!("was `{}`, which is gone", before.id())
        } else {
            let before = step.before.as_ref()?;
            let now = self.engine.resource(id)?;
            let is_other = before.generation() == now.generation()
                && self.engine.physical_resources(id, before) != self.engine.physical_resources(id, &now);
            if let Some(kept) =
                now.own().residue.get().filter(|kept| before.own().residue.get() != Some(kept))
            {
                format!("keeps the values of {}, which no update can remove", serde_json::json!(kept))
            } else if let Some(name) = overwritten_since_import(before, &now) {
                format!(
                    "keeps its new {name}, because cdkd has not stored the value with which it was imported"
                )
            } else if changed_generator(before, &now).is_some() {
                "keeps its new value; Secrets Manager has the earlier one as the version `AWSPREVIOUS`"
                    .to_owned()
            } else if is_other
                && !choose(Subject::Existing(&now)).is_opaque()
                && !schema::is_expanded(now.type_name())
            {
                format!("was `{}`, which had to be deleted, and is now `{}`", before.id(), now.id())
            } else {
                return None;
            }
        };
        let error = Error::new(Code::ProvisioningFailed, format!("`{id}` ({}) {difference}", step.type_name));
        Some(error.hint("deploy the template that you want").detail("logicalId", id))
    }
}

/// Returns a property that an imported resource had with an unknown value, and that the run has set.
fn overwritten_since_import<'s>(before: &'s ResourceState, now: &ResourceState) -> Option<&'s str> {
    let is_unknown = |name: &&str| before.properties().get(name).is_some_and(|value| !can_be_recorded(value));
    before.changed_by_hand().find(is_unknown).filter(|_| before.is_imported() && !now.may_deviate())
}
