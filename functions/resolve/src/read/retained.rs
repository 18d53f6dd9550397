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
    /// Removes from `rollback_resources` the retained resources that somebody has deleted since, so that the rollback
    /// does not plan to reuse them. A resource that cannot be read stays in the list, and the apply finds out whether
    /// it exists.
    pub async fn forget_deleted_retained_resources(
        &self,
        key: &RecordKey,
        rollback_resources: &mut RollbackResources,
    ) {
        let retained_states: Vec<&ResourceState> = rollback_resources.retained.values().collect();
        let mut is_gone_in_order = each(&retained_states, |state| self.is_gone(key, state)).await.into_iter();
        // `retain` visits the resources in the same order as `values`, so each takes its own result.
        rollback_resources.retained.retain(|_, _| is_gone_in_order.next() != Some(true));
    }

    /// Whether Cloud Control confirms that a resource no longer exists.
    async fn is_gone(&self, key: &RecordKey, state: &ResourceState) -> bool {
        let retained_resource = Earlier::Retained(state);
        // Two kinds of resources count as existing without a read. For the first kind only the id is known, because the
        // input of the run or an old history entry names it. For the second kind a single read cannot tell, as with a
        // resource that cdkd manages in several parts.
        if !retained_resource.has_properties() || !retained_resource.can_be_read() {
            return false;
        }
        // `can_be_read` has ruled out the resources with parts, so one identifier is expected here.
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
        // For example, a failed deploy has created a table, and the policy `Retain` has kept the table through the
        // rollback. This plan would put the table to use. Such data stores are in `search.unused`. They are still in
        // the record, so finding them needs no history.
        self.refuse_if_in_cloudformation(key, &search.unused).await?;
        // `needs_history` is also true if there are `unused` stores, so this return loses none of them.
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
                // Another stack has taken the retained resource over. But the name of the new resource has a part that
                // is known only during the deploy, so the two names may still differ, and the plan is not refused. If
                // they turn out to be the same, the create fails.
                Err(error) if error.code() == Code::CannotAdopt && plan.has_unknown_name(&address) => {}
                Err(error) => return Err(error),
            }
        }

        // A *predecessor* is a retained data store in whose place the app gets an empty one, such as the old bucket
        // `Logs` with another `BucketName`. The plan warns that its data stays behind.
        for (address, state) in candidates.predecessors {
            if retained_in_aws.already_reuses(&address, &state) || self.is_gone(key, &state).await {
                continue;
            }

            match check_unowned(&self.invocation, &[Wanted::retained(key, &address, &state)]).await {
                // Another stack has taken the resource over, so its data is not abandoned.
                Err(error) if error.code() == Code::CannotAdopt => {}
                // Any other error, such as an unreadable record of another stack, must not fail the plan. The check
                // only decides about a warning, so the warning is given.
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
