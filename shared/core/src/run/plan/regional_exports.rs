//! With `crossRegionReferences`, a custom resource of CDK copies values to the regions of their consumers. It writes each name
//! only once, so no consumer can follow a replacement.

use serde_json::Value;

use super::StackPlan;
use crate::error::{Code, Error};
use crate::plan::{Operation, Step};
use crate::references::removed::RemovedResources;
use crate::resource_types::facts;

/// Returns the names and values that the resource of a step has published so far.
pub(super) fn published(step: &Step) -> impl Iterator<Item = (&String, &Value)> {
    let exports = step.before.as_ref().zip(facts(&step.type_name).regional_exports);
    exports
        .and_then(|(state, pointer)| state.properties().pointer(pointer)?.as_object())
        .into_iter()
        .flatten()
}

impl StackPlan {
    /// Returns the names that get another value in the template but not in the other region, each with its present value.
    fn frozen_exports(&self) -> Vec<(&String, &Value)> {
        let mut frozen = Vec::new();
        for step in self.plan().applies.iter().filter(|step| step.operation == Operation::Update) {
            let wanted =
                facts(&step.type_name).regional_exports.and_then(|pointer| step.desired.pointer(pointer));
            let Some(wanted) = wanted else { continue };
            frozen.extend(
                published(step).filter(|(name, value)| wanted.get(name).is_some_and(|new| new != *value)),
            );
        }
        frozen
    }

    /// Refuses to delete a resource whose name stays published.
    pub(super) fn refusals_of_regional_exports(&self) -> Vec<Error> {
        let refusal = |(name, value): (&String, &Value)| {
            let deletes = |step: &&Step| {
                matches!(step.operation, Operation::Replace | Operation::Delete) && !step.retains()
            };
            let removed = RemovedResources::of_steps(self.plan().steps().filter(deletes), self.record());
            let id = removed.found_in(value).next()?;
            let message = format!(
                "{} cannot delete the present `{id}`, because a stack in another region imports it as `{name}`, which CDK never updates",
                self.key()
            );
            let hint = "give the construct another id with this change, so that the export gets another name";
            Some(Error::new(Code::StackHasActiveImportsError, message).hint(hint).detail("logicalId", id))
        };
        self.frozen_exports().into_iter().filter_map(refusal).collect()
    }

    pub(super) fn warnings_of_regional_exports(&self) -> impl Iterator<Item = String> {
        let warning = |(name, _)| {
            format!(
                "a new value of `{name}` does not reach the other region, because CDK never updates such an export"
            )
        };
        self.frozen_exports().into_iter().map(warning)
    }
}
