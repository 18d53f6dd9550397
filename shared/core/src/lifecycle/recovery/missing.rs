//! Improves the error of a failed deploy if the cause is a resource that somebody has deleted outside of cdkd.
//!
//! AWS complains only about a property, such as an invalid role ARN. So `phases` passes each failure here, where the
//! resources that the failed step refers to are read. If one is gone, the hint says how to create it again.

use crate::address::ResourceAddress;
use crate::error::Error;
use crate::json;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::host::Reach;
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::references::export_state::root_stack_of;
use crate::stack_plan::rollback::resources::Earlier;
use crate::stack_plan::{Plan, Step};
use crate::state::{Record, ResourceState};

/// How many resources are read at most.
const MOST_READS: usize = 10;

/// A resource that may have been deleted.
struct Suspect {
    stack: RecordKey,
    id: ResourceAddress,
    state: ResourceState,
}

impl Engine<'_> {
    /// Replaces the hint of an error if the failed step's resource, or a resource that it refers to, no longer exists.
    pub(crate) async fn with_missing_resource(&self, plan: &Plan, error: Error) -> Error {
        let detail = |name: &str| error.details().get(name).and_then(|value| value.as_str());
        let stack = detail("nestedStack").unwrap_or(self.key().stack.as_str());

        let failed = plan
            .applies
            .iter()
            .find(|step| step.stack == stack && detail("logicalId") == Some(&step.id.logical_id()));
        let Some(step) = failed.filter(|_| detail("awsCode").is_some()) else { return error };

        for Suspect { stack, id, state } in self.suspects(plan, step).await.into_iter().take(MOST_READS) {
            if matches!(self.read(&state, state.type_name(), &self.identifier(&state)).await, Ok(None)) {
                return error.hint(format!(
                    "`{id}` (`{}`) was deleted outside of cdkd: create it again with {}, and then deploy",
                    state.id(),
                    NextCommand::revert_drift([&stack])
                ));
            }
        }
        error
    }

    /// Returns the step's own resource, and each resource of the run's stacks whose id or ARN occurs in the step's
    /// properties.
    async fn suspects(&self, plan: &Plan, step: &Step) -> Vec<Suspect> {
        let is_named = |state: &ResourceState| {
            let mut names = [state.id().as_str()].into_iter().chain(state.arn());
            names.any(|name| !name.is_empty() && json::strings(&step.desired).any(|text| text.contains(name)))
                || step.before.as_ref().is_some_and(|before| before.has_same_id(state))
        };

        let mut suspects = Vec::new();
        let mut visit = |key: &RecordKey, record: &Record| {
            for (id, state) in record
                .resource_states()
                .filter(|(_, state)| key.region == self.key().region && is_named(state))
            {
                // The test is the same as for a retained resource: one read has to tell whether the resource exists.
                if Earlier::Retained(state).can_be_read() && !state.is_doubtful() {
                    suspects.push(Suspect {
                        stack: root_stack_of(key),
                        id: id.to_owned(),
                        state: state.clone(),
                    });
                }
            }
        };

        visit(self.key(), &self.record());
        if !plan.imports.exports.is_empty()
            && let Err(error) = self.host.other_stacks(Reach::Run, &mut visit).await
        {
            self.host.log_failure(&step.id, &error);
        }
        suspects
    }
}
