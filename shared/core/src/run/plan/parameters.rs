//! Handles an SSM parameter that one stack of a run writes or deletes, and that a later stack looks up.
//!
//! The later stack has to be planned with the new value, or the plan that users approve would not show the changes
//! that follow from it. So `feedback.rs` collects the new values from one plan of the run, and the next round plans
//! with them. A delete of such a parameter is refused.

use std::collections::{BTreeMap, BTreeSet};

use super::{RunPlan, StackPlan};
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::references::edges::Edges;
use crate::resource_types::facts;
use crate::stack_plan::{Operation, Phase, Step};
use crate::template::{Lookup, LookupResult, Lookups};

/// For each stack, the values that its lookups will have when it is deployed. `None` means that the value is not
/// known before the deploy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WrittenParameters {
    by_reader: BTreeMap<RecordKey, BTreeMap<Lookup, Option<LookupResult>>>,
}

/// The lookup of an SSM parameter by a stack of the run.
struct ParameterLookup<'p, 'n> {
    reader: &'p RecordKey,
    /// The name of the parameter.
    name: &'n str,
    lookup: Lookup,
}

impl WrittenParameters {
    /// Returns the parameters that the steps of a plan write, and that later stacks of it look up.
    pub fn from_plan(plan: &RunPlan<'_>) -> Self {
        let mut written = Self::default();
        for writer in &plan.stacks {
            let values: BTreeMap<_, _> =
                writer.plan().applies.iter().filter_map(|step| written_value(writer, step)).collect();
            let names: Vec<&str> = values.keys().copied().collect();
            for ParameterLookup { reader, name, lookup } in plan.later_lookups(writer, &names) {
                written.by_reader.entry(reader.clone()).or_default().insert(lookup, values[name].clone());
            }
        }
        written
    }

    /// Overrides the current values in the lookups of a stack with the values that the run will write.
    pub fn apply(&self, key: &RecordKey, lookups: &Lookups) {
        for (lookup, value) in self.by_reader.get(key).into_iter().flatten() {
            match value {
                Some(value) => lookups.extend([(lookup.clone(), value.clone())]),
                // The value is not known yet. Lookups that were made for planning ahead of other stacks treat a missing
                // parameter as an unknown value.
                None => {
                    lookups.try_mark_missing(lookup);
                }
            }
        }
    }
}

impl RunPlan<'_> {
    /// Refuses to delete a parameter that a later stack looks up, because that stack would fail once the parameter is
    /// gone. A parameter is not lost if a step of the run creates or updates one with its name in the same region.
    pub(super) fn refusals_of_lost_parameters(&self) -> Vec<Error> {
        let mut desired_parameters = BTreeSet::new();
        for stack in &self.stacks {
            let names = stack.plan().applies.iter().filter_map(desired_name);
            desired_parameters.extend(names.map(|name| (&stack.key().region, name)));
        }

        let mut errors = Vec::new();
        for stack in &self.stacks {
            let key = stack.key();
            let deleted_names = stack.plan().steps().filter_map(deleted_name);
            let lost_names: Vec<_> =
                deleted_names.filter(|name| !desired_parameters.contains(&(&key.region, *name))).collect();
            for ParameterLookup { reader, name, .. } in self.later_lookups(stack, &lost_names) {
                let message = format!(
                    "{reader} looks up the SSM parameter `{name}`, but {key} deletes it earlier in the deploy"
                );
                let hint = "keep the parameter in the app, or remove the lookup in the same deploy";
                errors.push(Error::new(Code::ParameterNotFound, message).hint(hint));
            }
        }
        errors
    }

    /// Returns the lookups of the parameters `names` by the stacks that depend on `writer`.
    fn later_lookups<'n>(&self, writer: &StackPlan, names: &[&'n str]) -> Vec<ParameterLookup<'_, 'n>> {
        let mut matches = Vec::new();
        if names.is_empty() {
            return matches;
        }

        let readers = self.deployments().map(|deployment| &deployment.stack);
        for reader in readers.filter(|reader| reader.key().region == writer.key().region) {
            for &name in names {
                // A template reads an SSM parameter through a template parameter, or through a dynamic reference.
                let lookups = [
                    Lookup::Parameter(name.to_owned()),
                    Lookup::Token(format!("{{{{resolve:ssm:{name}}}}}")),
                ];
                let used = lookups.into_iter().filter(|lookup| reader.stack.lookups.has(lookup));
                matches.extend(used.map(|lookup| ParameterLookup { reader: reader.key(), name, lookup }));
            }
        }

        if !matches.is_empty() {
            let order: Edges = self.config.order_edges().into_iter().collect();
            let dependents_of_writer = order.dependents([writer.key()]);
            matches.retain(|found| dependents_of_writer.contains(found.reader));
        }
        matches
    }
}

/// Returns the name that the SSM parameter of a step has in the template, or `None` for any other type.
fn desired_name(step: &Step) -> Option<&str> {
    // Only the type of an SSM parameter has a `parameter_name`.
    let name_property = facts(&step.type_name).plan.parameter_name?;
    step.desired[name_property].as_str()
}

/// Returns the name of the SSM parameter that a step deletes, if it does.
fn deleted_name(step: &Step) -> Option<&str> {
    let before = step.before.as_ref()?;
    let deletes = match step.operation {
        Operation::Delete => true,
        Operation::Replace => step.phase == Phase::Apply && !step.retains(),
        _ => false,
    };
    if !deletes {
        return None;
    }
    let name_property = facts(before.type_name()).plan.parameter_name?;
    before.properties()[name_property].as_str()
}

/// Returns the name and the new value of the parameter that a step creates or changes, or `None` if the step writes no
/// new value. The inner `None` stands for a value that may still change, or has a secret.
fn written_value<'s>(stack: &StackPlan, step: &'s Step) -> Option<(&'s str, Option<LookupResult>)> {
    let name = desired_name(step)?;
    // A replacement creates a new parameter, so its value counts as written even if the old parameter had the same.
    let before = if step.operation == Operation::Replace { None } else { step.before.as_ref() };
    if before.is_some_and(|before| before.properties()["Value"] == step.desired["Value"]) {
        return None;
    }
    let text = stack.deployment()?.stack.certain_text(stack.plan(), &step.id, "Value");
    Some((name, text.map(LookupResult::Text)))
}
