//! A plan may show that it should have been made from other inputs. Then it is made again, until it shows nothing new.

use std::collections::BTreeMap;

use super::RunPlan;
use super::parameters::WrittenParameters;
use crate::name::RecordKey;
use crate::run::documents::config::RunConfig;
use crate::template::Lookups;

/// What earlier plans of a run have found out about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanFeedback {
    parameters: WrittenParameters,
    /// The followers that cannot follow although resources were to move in them, each with its warning. They are left out, so that
    /// their resources stay where they are.
    stranded: BTreeMap<RecordKey, Option<String>>,
}

impl PlanFeedback {
    /// Returns the lookups with which a stack is planned.
    pub fn lookups(&self, config: &RunConfig, key: &RecordKey) -> Lookups {
        let lookups = config.early_lookups(key);
        self.parameters.apply(key, &lookups);
        lookups
    }

    pub fn leaves_out(&self, key: &RecordKey) -> bool {
        self.stranded.contains_key(key)
    }

    /// Completes a plan that was made with this feedback, and learns from it. Returns whether it has to be made again.
    pub fn learn(&mut self, plan: &mut RunPlan<'_>) -> bool {
        let before = self.clone();
        let stranded = plan.left_alone.iter().filter(|(key, _)| plan.moves.involve(key));
        self.stranded.extend(stranded.map(|(key, warning)| (key.clone(), warning.clone())));
        self.parameters = WrittenParameters::from_plan(plan);
        plan.left_alone.extend(self.stranded.clone());
        *self != before
    }
}
