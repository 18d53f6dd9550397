//! The final check of a rollback: compares each resource with its state before the run, using only the state record.
//!
//! All calls of a rollback can succeed and still leave a difference. For example, a resource was created again with a
//! new id, or AWS cannot remove a property. Each difference becomes an error, so that cdkd never reports an incomplete
//! rollback as complete.

use super::{Rollback, changed_generator};
use crate::address::ResourceAddress;
use crate::error::{Code, Error};
use crate::json::strings;
use crate::lifecycle::kept_values::unrestored;
use crate::provider::custom_attributes::replace_credential;
use crate::provider::{Subject, choose};
use crate::schema;
use crate::stack_plan::changes::kept_values::newly_kept;
use crate::stack_plan::{self, Step};
use crate::state::ResourceState;

impl Rollback<'_> {
    /// Returns an error for each resource that is not as before the run, unless one of the `errors` of the rollback explains that.
    pub(super) fn differences(&self, errors: &[Error]) -> Vec<Error> {
        let mut differences = Vec::new();

        for step in &self.plan.applies {
            // After an error, new resources are expected to be left.
            let is_expected_to_stay = !errors.is_empty() && step.before.is_none();
            if is_expected_to_stay || has_error_about(&step.id, errors) {
                continue;
            }
            let Some(difference) = self.difference(step) else { continue };

            let message = format!(
                "the deploy was rolled back, but one resource is not as it was before. `{}` ({}) \
                 {difference}",
                step.id, step.type_name
            );
            let error = Error::new(Code::ProvisioningFailed, message).hint(
                "check that your app still works with this difference. Then fix what caused the \
                     rollback, and deploy again",
            );
            differences.push(error.detail("logicalId", &step.id));
        }
        differences
    }

    /// Says how the resource of a step differs from before the run, or returns `None` if it does not. The text
    /// continues a sentence that begins with its address.
    fn difference(&self, step: &Step) -> Option<String> {
        let address = &step.id;

        // A tainted resource that its policy would delete is still on record only if the rollback has not deleted it.
        for added in self.added_deletes(address) {
            if added.taint().is_some() && stack_plan::is_deleted_by_policy(&added.state) {
                return Some(format!("left `{}` in AWS", added.state.id()));
            }
        }
        if self.engine.has_open_call(address) {
            return Some(
                "may still have the change, because cdkd did not learn the result of a call to AWS"
                    .to_owned(),
            );
        }

        // A resource that the run has added has no earlier state to compare with.
        let before = step.before.as_ref()?;
        let Some(current) = self.engine.resource(address) else {
            return Some(format!("was `{}`, which is gone", before.id()));
        };

        let kept = newly_kept(before, &current);
        if !kept.is_empty() {
            return Some(unrestored(&kept));
        }
        // The residue is the write-only properties that the run has set, and that AWS cannot remove again.
        if let Some(residue) = current.cdkd_metadata().residue.get()
            && before.cdkd_metadata().residue.get() != Some(residue)
        {
            return Some(format!(
                "keeps the values of {}, which no update can remove",
                serde_json::json!(residue)
            ));
        }
        if let Some(name) = overwritten_since_import(before, &current) {
            return Some(format!(
                "keeps the {name} that the deploy set, because cdkd does not know the value that the \
                 resource had when it was imported"
            ));
        }
        if let Some((value, user)) = self.user_of_earlier_response(address, before, &current) {
            return Some(format!(
                "has answered the rollback with another {value}, while {user} still has the earlier one"
            ));
        }
        // A generator is a property such as `GenerateSecretString`. A change of it makes AWS generate a new value.
        if changed_generator(before, &current).is_some() {
            return Some(
                "keeps its newly generated value. Secrets Manager has the earlier value as the version \
                 `AWSPREVIOUS`"
                    .to_owned(),
            );
        }

        if self.is_recreated_with_new_id(address, before, &current) {
            return Some(format!(
                "has a new physical id. `{}` had to be deleted, and was created again as `{}`. Update \
                 anything outside of the app that uses the old id",
                before.id(),
                current.id()
            ));
        }
        None
    }

    /// Returns a value that the handler of a custom resource has changed in the rollback, and something that still uses
    /// its earlier form.
    fn user_of_earlier_response(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
        current: &ResourceState,
    ) -> Option<(String, String)> {
        if !schema::is_custom(current.type_name()) {
            return None;
        }
        let attributes = current.attributes();
        let mut earlier_values = before.attributes();
        earlier_values.retain(|name, value| attributes.get(name) != Some(value));
        if !before.has_same_id(current) {
            earlier_values.insert("physical id".to_owned(), before.id().as_str().into());
        }

        let record = self.engine.record();
        let dependents =
            record.resource_states().filter(|(_, state)| state.depends_on().any(|it| it == address));
        let mut users: Vec<_> =
            dependents.map(|(user, state)| (format!("`{user}`"), state.properties().clone())).collect();
        users.push(("an output".to_owned(), record.outputs().into()));

        for (name, value) in earlier_values {
            let has_it = |used: &str| {
                strings(&value).any(|text| !text.is_empty() && replace_credential(used, text, "") != used)
            };
            if let Some((user, _)) = users.iter().find(|(_, values)| strings(values).any(has_it)) {
                return Some((name, user.clone()));
            }
        }
        None
    }

    /// Whether the rollback has created a resource again, and AWS has given it another id.
    fn is_recreated_with_new_id(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
        current: &ResourceState,
    ) -> bool {
        // The generation counts replacements, and a resource that the rollback creates again keeps its generation.
        if before.generation() != current.generation() {
            return false;
        }
        // A handler or CloudFormation chooses the id of an opaque resource, and an expanded one consists of several parts.
        if choose(Subject::Existing(current)).is_opaque() || schema::is_expanded(current.type_name()) {
            return false;
        }
        self.engine.physical_resources(address, before) != self.engine.physical_resources(address, current)
    }
}

/// Whether one of the errors is about a resource.
fn has_error_about(address: &ResourceAddress, errors: &[Error]) -> bool {
    let mut single_errors = errors.iter().flat_map(Error::single_errors);
    single_errors
        .any(|error| error.details().get("logicalId").is_some_and(|logical_id| logical_id == address))
}

/// Returns a property that an imported resource had with an unknown value, and that the run has set.
fn overwritten_since_import<'s>(before: &'s ResourceState, current: &ResourceState) -> Option<&'s str> {
    // A successful update leaves no deviation on record. So if AWS may still deviate, the run has not overwritten the
    // properties.
    if !before.is_imported() || current.may_deviate() {
        return None;
    }

    // `changed_by_hand` lists the properties whose values in AWS differed from the template. An import of cdkd 0.3.0 has
    // recorded such a value only if it was a number or a boolean.
    let metadata = before.cdkd_metadata();
    let is_unknown = |name: &&str| match metadata.imported_with.get() {
        Some(_) => metadata.unknown_at_import.items().any(|unknown| unknown == name),
        None => before.properties().get(name).is_some_and(|value| !value.is_number() && !value.is_boolean()),
    };
    before.changed_by_hand().find(is_unknown)
}
