//! Looks up a stack's *retained* resources: those that an earlier deploy removed from the stack but left in AWS. If a
//! plan needs such a resource again, it can reuse it instead of creating a new one. That requires that the resource
//! still exists, and that no other stack has taken it over.

use cdkd_aws::store::owners::{Wanted, check_not_in_cloudformation, check_unowned};
use cdkd_core::error::Kind;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::identifiers;
use cdkd_core::run::stack::UnplannedStack;
use cdkd_core::run::steps::resolve::retained::RetainedSearch;
use cdkd_core::stack_plan::Plan;
use cdkd_core::stack_plan::rollback::resources::{Earlier, RollbackResources};
use cdkd_core::stack_plan::rollback::retained::{RetainedInAws, RetainedResources};
use cdkd_core::state::ResourceState;
use cdkd_core::{Code, Result};

use super::Reader;
use crate::each;

impl Reader {
    /// Removes from `rollback_resources` the retained resources that have been deleted since. If a read fails, the
    /// resource stays, and the apply finds out.
    pub async fn forget_deleted(&self, key: &RecordKey, rollback_resources: &mut RollbackResources) {
        let retained_states: Vec<&ResourceState> = rollback_resources.retained.values().collect();
        let mut is_gone_in_order = each(&retained_states, |state| self.is_gone(key, state)).await.into_iter();
        // `retain` visits the resources in the same order as `values`, so each takes its own result.
        rollback_resources.retained.retain(|_, _| is_gone_in_order.next() != Some(true));
    }

    /// Whether Cloud Control confirms that a resource no longer exists.
    async fn is_gone(&self, key: &RecordKey, state: &ResourceState) -> bool {
        let retained_resource = Earlier::Retained(state);
        // A resource counts as existing if only its id is known, or if it is of a kind whose existence a single read
        // cannot tell, such as one that cdkd manages in several parts.
        if !retained_resource.has_properties() || !retained_resource.can_be_read() {
            return false;
        }
        // Most resources have one identifier. Of several, only the last one is read.
        let Some((type_name, identifier)) = identifiers(state).pop() else { return false };
        matches!(
            self.invocation.aws.cloud_control.for_region(&key.region).read(&type_name, &identifier).await,
            Ok(None)
        )
    }

    /// Returns the retained resources that still exist and match a create of the plan. The stack's history is read only
    /// if the plan has a create that could match.
    ///
    /// For example, a deploy has removed and retained the bucket `Logs`, and the template now adds `Logs` again. If the
    /// template asks for the same `BucketName`, the old bucket is in `to_reuse`. If only the logical id is the same, a
    /// new bucket is created, and the old one is in `left_behind`.
    ///
    /// # Errors
    /// Returns `CannotAdopt` if the plan needs the name of a retained resource that another stack has taken over since.
    pub async fn retained_resources_for_creates(
        &self,
        stack: &UnplannedStack,
        plan: &Plan,
    ) -> Result<RetainedInAws> {
        let mut retained_in_aws = RetainedInAws::default();
        let key = stack.key();

        let search = RetainedSearch::new(stack, plan);
        // `unused` are the data stores that a failed deploy has created and retained, and that this plan would put to use. They
        // are still in the record, so they need no history.
        self.refuse_if_in_cloudformation(key, &search.unused).await?;
        if !search.needs_history() {
            return Ok(retained_in_aws);
        }
        let candidates = search.candidates(&self.invocation.state.revisions(key).read_entries().await?);

        // A retained resource with the name that a create needs is reused.
        for (address, state) in candidates.under_names {
            if self.is_gone(key, &state).await {
                continue;
            }

            match check_unowned(&self.invocation, &[Wanted::retained(key, &address, &state)]).await {
                Ok(()) => drop(retained_in_aws.to_reuse.insert(address, state)),
                // Another stack has taken the resource over, but the new resource's name is not known yet and may
                // differ. So the plan is not refused. If the name turns out to be the same, the create fails.
                Err(error) if error.code() == Code::CannotAdopt && plan.has_unknown_name(&address) => {}
                Err(error) => return Err(error),
            }
        }

        // A retained resource that only has the same logical id stays behind, and the plan warns about it.
        for (address, state) in candidates.predecessors {
            if retained_in_aws.has(&address, &state) || self.is_gone(key, &state).await {
                continue;
            }

            match check_unowned(&self.invocation, &[Wanted::retained(key, &address, &state)]).await {
                // Another stack has taken the resource over, so its data is not abandoned.
                Err(error) if error.code() == Code::CannotAdopt => {}
                // A mere warning must not fail because some other stack's record is unreadable.
                Ok(()) | Err(_) => drop(retained_in_aws.left_behind.insert(address, state)),
            }
        }
        Ok(RetainedInAws { unused: search.unused, ..retained_in_aws })
    }

    /// Refuses to use resources that a failed deploy has created and retained, if CloudFormation has imported them
    /// since.
    async fn refuse_if_in_cloudformation(
        &self,
        key: &RecordKey,
        unused_resources: &RetainedResources,
    ) -> Result<()> {
        let resources_to_use: Vec<Wanted> =
            unused_resources.iter().map(|(address, state)| Wanted::retained(key, address, state)).collect();

        match check_not_in_cloudformation(&self.invocation, &resources_to_use).await {
            Err(error) if error.code() == Code::CannotAdopt || error.kind() == Kind::Retryable => Err(error),
            // Without the permission to ask, cdkd acts as if there were no CloudFormation.
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
