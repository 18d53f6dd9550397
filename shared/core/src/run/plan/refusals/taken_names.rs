//! Refuses a run in which a stack creates a resource whose name a later stack gives up only afterwards.
//!
//! The create would fail. The later stack does not depend on the failed one, and would still delete the resource, so the
//! app would have it in neither stack.

use crate::error::{Code, Error};
use crate::run::plan::{RunPlan, StackPlan};
use crate::stack_plan::Operation;
use crate::stack_plan::identity::{ResourceIdentity, described, physical_resources};

impl RunPlan<'_> {
    pub(super) fn refusals_of_taken_names(&self) -> Vec<Error> {
        let mut refusals = Vec::new();
        for (position, later) in self.stacks.iter().enumerate() {
            // The hint is for a deploy of the app.
            if later.deployment().is_none_or(|deployment| deployment.stack.rollback_resources().is_some()) {
                continue;
            }
            let deleted = deleted_identities(later);
            if deleted.is_empty() {
                continue;
            }

            let in_same_region = |earlier: &&StackPlan| earlier.key().region == later.key().region;
            for earlier in self.stacks.iter().take(position).filter(in_same_region) {
                for step in earlier.plan().applies.iter().filter(|step| step.operation == Operation::Create) {
                    let wanted = described(&step.type_name, &step.desired);
                    if wanted.iter().any(|resource| deleted.contains(&resource.identity)) {
                        refusals
                            .push(refusal(earlier, step.id.as_str(), later).detail("logicalId", &step.id));
                    }
                }
            }
        }
        refusals
    }
}

fn deleted_identities(stack: &StackPlan) -> Vec<ResourceIdentity> {
    let mut identities = Vec::new();
    for step in &stack.plan().deletes {
        if let Some(state) = &step.before
            && step.operation == Operation::Delete
            && !step.has_moved_away()
        {
            identities.extend(
                physical_resources(&step.address, state).into_iter().map(|physical| physical.identity),
            );
        }
    }
    identities
}

fn refusal(creator: &StackPlan, resource: &str, owner: &StackPlan) -> Error {
    let message = format!(
        "{} cannot create `{resource}`: AlreadyExists: {} has a resource with that name, and is deployed later",
        creator.key(),
        owner.key()
    );
    let hint = format!(
        "move the resource with `--moves auto`. Or, if it may be missing in between, deploy only {} first, with `--exclusively`",
        owner.key().stack
    );
    Error::new(Code::ProvisioningFailed, message).hint(hint).detail("awsCode", "AlreadyExists")
}
