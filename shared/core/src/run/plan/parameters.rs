//! A stack may write an SSM parameter that a later one of the run looks up. The plan of the later one has to show what follows from
//! the new value, or nobody could approve it.

use std::collections::BTreeMap;

use super::{RunPlan, StackPlan};
use crate::name::RecordKey;
use crate::plan::{Operation, Step};
use crate::references::edges::Edges;
use crate::resource_types::facts;
use crate::template::{Lookup, LookupResult, Lookups};

/// For each stack, the values that its lookups will have when its turn comes. `None` stands for one that only the deploy will tell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WrittenParameters(BTreeMap<RecordKey, BTreeMap<Lookup, Option<String>>>);

impl WrittenParameters {
    /// Returns the parameters that the steps of a plan write, and that later stacks of it look up.
    pub fn of(plan: &RunPlan<'_>) -> Self {
        let order: Edges = plan.config.order().into_iter().collect();
        let mut written = Self::default();
        for writer in &plan.stacks {
            let values: Vec<_> =
                writer.plan().applies.iter().filter_map(|step| value_of(writer, step)).collect();
            if values.is_empty() {
                continue;
            }
            let later = order.dependents([writer.key()]);
            for reader in plan.deployments().map(|deployment| &deployment.stack) {
                if !later.contains(reader.key()) || reader.key().region != writer.key().region {
                    continue;
                }
                for (name, value) in &values {
                    let lookups = [
                        Lookup::Parameter((*name).to_owned()),
                        Lookup::Token(format!("{{{{resolve:ssm:{name}}}}}")),
                    ];
                    for lookup in lookups.into_iter().filter(|lookup| reader.stack.lookups.has(lookup)) {
                        written.0.entry(reader.key().clone()).or_default().insert(lookup, value.clone());
                    }
                }
            }
        }
        written
    }

    /// Gives the lookups of a stack these values in the place of those that the account has now.
    pub fn apply(&self, key: &RecordKey, lookups: &Lookups) {
        for (lookup, value) in self.0.get(key).into_iter().flatten() {
            match value {
                Some(text) => lookups.extend([(lookup.clone(), LookupResult::Text(text.clone()))]),
                None => {
                    lookups.note_missing(lookup);
                }
            }
        }
    }
}

/// Returns the name of the parameter that a step changes, with its new value if that is certain.
fn value_of<'s>(stack: &StackPlan, step: &'s Step) -> Option<(&'s str, Option<String>)> {
    let name_property = facts(&step.type_name).parameter_name?;
    // A parameter that does not exist yet counts as unknown anyway.
    let before = step.before.as_ref().filter(|_| step.operation == Operation::Update)?;
    if before.properties()["Value"] == step.desired["Value"] {
        return None;
    }
    let name = step.desired[name_property].as_str()?;
    let value = stack.deployment()?.stack.certain_text(stack.plan(), &step.id, "Value");
    Some((name, value))
}
