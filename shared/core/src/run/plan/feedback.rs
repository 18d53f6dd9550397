//! Decides whether a run has to be planned again, because its plan shows that it was made from wrong inputs.
//!
//! For example, the plan may show that one stack writes an SSM parameter that a later stack has looked up with its
//! old value. The `resolve` function repeats the planning with this feedback until a plan shows nothing new.

use std::collections::BTreeMap;

use super::RunPlan;
use super::parameters::WrittenParameters;
use crate::name::RecordKey;
use crate::run::documents::config::RunConfig;
use crate::template::Lookups;

/// What earlier plans of a run have found out about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanFeedback {
    /// The values of the SSM parameters that one stack of the latest plan writes, and a later one looks up.
    parameters: WrittenParameters,
    /// The followers (stacks that are redeployed only to get new values) that take part in a move but cannot be
    /// deployed, each with its warning. The next plan leaves them out, so that their resources do not move.
    omitted_followers: BTreeMap<RecordKey, Option<String>>,
}

impl PlanFeedback {
    /// Returns the lookups with which a stack is planned. They already have the values of the SSM parameters that
    /// earlier stacks of the run will write.
    pub fn lookups(&self, config: &RunConfig, key: &RecordKey) -> Lookups {
        let lookups = config.early_lookups(key);
        self.parameters.apply(key, &lookups);
        lookups
    }

    pub fn leaves_out(&self, key: &RecordKey) -> bool {
        self.omitted_followers.contains_key(key)
    }

    /// Learns from a plan that was made with this feedback, and adds the omitted followers to the plan. Returns
    /// whether the run has to be planned again.
    pub fn learn(&mut self, plan: &mut RunPlan<'_>) -> bool {
        let before = self.clone();
        for (key, warning) in &plan.left_alone {
            if plan.moves.involve(key) {
                self.omitted_followers.insert(key.clone(), warning.clone());
            }
        }
        self.parameters = WrittenParameters::from_plan(plan);
        // The followers that earlier rounds have omitted were not planned at all, so the plan lacks their warnings.
        plan.left_alone.extend(self.omitted_followers.clone());
        *self != before
    }
}
