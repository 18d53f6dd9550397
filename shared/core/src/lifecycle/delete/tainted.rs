//! Deletes *tainted* resources, the remains of failed creates, if this stack has created them. Start with
//! [`Engine::delete_tainted_if_owned`].

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::protocol::call::End;
use crate::protocol::recorded::RecordedResource;
use crate::provider::{Subject, choose};
use crate::run::steps::apply::ends_invocation;
use crate::stack_plan;
use crate::stack_plan::ownership::{Ownership, Taint};
use crate::template::DeletionPolicy;

impl Engine<'_> {
    /// Does the same as `delete_tainted_if_owned`, but turns a failure into a warning and returns `None`. The resource
    /// then stays in the record for a later clean-up. Only an error that ends the invocation is returned.
    pub(in crate::lifecycle) async fn delete_tainted_or_warn(
        &self,
        tainted: &RecordedResource,
    ) -> Result<Option<End>> {
        let error = match self.delete_tainted_if_owned(tainted).await {
            Ok(end) => return Ok(Some(end)),
            Err(error) if ends_invocation(&error) => return Err(error),
            Err(error) => error,
        };
        self.host.log_failure(&tainted.address, &error);
        self.log.warn(&tainted.address, error.message().to_owned());

        let Some(mut tainted) = self.latest_entry(tainted) else { return Ok(None) };
        if !choose(Subject::Existing(&tainted.state)).is_opaque() {
            // Before a later run tries again, somebody else may reuse the name. A doubtful resource is read before it
            // is used.
            tainted.state.set_doubtful(true);
        }
        // The record keeps the run in which the delete has first failed. `discard_tainted` skips such a resource.
        if tainted.state.failed_delete().is_none() {
            tainted.state.set_failed_delete(Some(self.nonce_of_run()));
        }

        self.change_record(tainted.changes_to_store(tainted.state.clone())).await?;
        Ok(None)
    }

    /// Deletes the tainted resources of a logical id, except those whose delete was refused before.
    ///
    /// This precedes the create of a custom resource. Its handler may use the same name again, so a later delete could
    /// hit the new resource.
    pub(in crate::lifecycle) async fn discard_tainted(&self, address: &ResourceAddress) -> Result<End> {
        for recorded in self.resources_of(address) {
            if recorded.taint().is_some() && recorded.state.failed_delete().is_none() {
                // A failed delete (`None`) has become a warning, and does not hold up the create.
                let end = self.delete_tainted_or_warn(&recorded).await?.unwrap_or(End::Done);
                return_if_unfinished!(end);
            }
        }
        Ok(End::Done)
    }

    /// Deletes a tainted resource, and fails if AWS refuses.
    ///
    /// The resource is deleted only with proof that this stack has created it. For example, a create may have failed
    /// because somebody else has a role of the same name. Without proof, the resource stays in AWS. It is recorded as
    /// retained, so that the run's result names it even if this invocation dies.
    pub(in crate::lifecycle) async fn delete_tainted_if_owned(
        &self,
        tainted: &RecordedResource,
    ) -> Result<End> {
        let mut tainted = tainted.clone();
        let physical = self.physical_resources(&tainted.address, &tainted.state).pop();

        if let Some(physical) = physical
            && tainted.taint() == Some(Taint::Unproven)
        {
            match self.ownership(&tainted, &physical).await? {
                Ownership::Gone => return self.change_record(tainted.changes_to_remove()).await,
                Ownership::Own => Taint::Proven.record_in(&mut tainted.state),
                Ownership::Foreign(why) => {
                    self.warn_that_it_stays(&tainted, &physical, &why);
                    tainted.state.set_deletion_policy(Some(DeletionPolicy::Retain));
                    return self.change_record(tainted.changes_to_store(tainted.state.clone())).await;
                }
            }
        }

        Ok(self.dispose(&tainted, stack_plan::policy_of(&tainted.state)).await?.end())
    }
}
