//! Deletes or retains resources, and removes them from the state record. Clean-up, replacement, rollback, recovery and
//! destroy all end in [`Engine::dispose_physical`], which deletes a resource only if its policy allows that, nothing else uses
//! it, and this stack owns it.
//!
//! A *pending delete* is an old resource that the record lists beside the current one of its logical id. A *tainted*
//! resource is the remains of a failed create. An *attachment* is only a setting of another resource, such as a bucket policy. An
//! *opaque* provider is CloudFormation or the handler of a custom resource, whose calls to AWS cdkd does not see.
//!
//! The order of the calls is `delete` (one step), `dispose` (one entry of the record, a [`RecordedResource`]),
//! `dispose_physical` (each physical resource of that entry) and `send_delete`.
//!
//! - `ownership` finds out whether this stack owns a physical resource.
//! - `send` builds and sends the calls of a delete.
//! - `tainted` deletes the remains of failed creates.

mod ownership;
mod send;
mod tainted;

use super::engine::{Engine, affected_identities, return_if_unfinished};
use super::steps::StepEnd;
use crate::address::ResourceAddress;
use crate::direct_calls::Operation;
use crate::error::Result;
use crate::protocol::call::Request;
use crate::protocol::recorded::RecordedResource;
use crate::provider::{Subject, choose};
use crate::resource_types::is_part;
use crate::revision::retained::RetainedResource;
use crate::run::documents::done::Work;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan::identity::PhysicalResource;
use crate::stack_plan::ownership::{Ownership, Taint};
use crate::stack_plan::removal::failed_delete::after_failed_delete;
use crate::stack_plan::{self, Step};
use crate::state::Change;
use crate::state::tree::NESTED;
use crate::template::DeletionPolicy;

impl RecordedResource {
    /// Returns the resource that a step of a clean-up is about.
    pub(crate) fn from_delete_step(step: &Step) -> Option<Self> {
        // The step is about the current resource of its address, or about one of its pending deletes.
        Some(Self {
            is_pending: step.is_pending_delete(),
            ..Self::live(&step.address, step.before.as_ref()?)
        })
    }

    /// If the resource is the remains of a failed create, returns whether it is proven that this stack has created it.
    /// Returns `None` for any other resource, and always for the current one of a logical id.
    pub(crate) fn taint(&self) -> Option<Taint> {
        if self.is_pending { Taint::from_state(&self.state) } else { None }
    }
}

impl Engine<'_> {
    /// Carries out one step of a clean-up or a destroy.
    pub(super) async fn delete(&self, step: &Step) -> Result<StepEnd> {
        let address = &step.address;
        // A step without an earlier state has nothing to delete.
        let Some(planned) = RecordedResource::from_delete_step(step) else { return Ok(StepEnd::Unchanged) };

        return_if_unfinished!(self.recover_calls_of_this_run(address).await?);
        let Some(_locked) = self.lock_and_recover(&affected_identities(address, &planned.state)).await?
        else {
            return Ok(StepEnd::Unfinished);
        };

        // An earlier invocation, or a call that was just recovered, may have taken the resource off the
        // record.
        let Some(recorded) = self.latest_entry(&planned) else { return Ok(StepEnd::Unchanged) };

        // A resource that has moved to another stack is listed as a pending delete, but must not be deleted.
        if let Some(destination) = recorded.state.destination()
            && recorded.is_pending
        {
            return match step.operation {
                stack_plan::Operation::Retain => {
                    Ok(self.change_record(recorded.changes_to_remove()).await?.did(Work::Retain))
                }
                _ => Box::pin(self.forget_moved_resource(&recorded, &destination)).await,
            };
        }

        match step.operation {
            // The step changes only the record.
            stack_plan::Operation::Note => {
                Ok(self.change_record(recorded.changes_to_remove()).await?.did(Work::Note))
            }
            stack_plan::Operation::Retain => self.dispose(&recorded, DeletionPolicy::Retain).await,
            // A nested stack stays on record while it has resources, because they are found through it (requirement
            // E8).
            _ if planned.state.type_name() == NESTED && self.has_resources_inside(address) => {
                Ok(StepEnd::Unchanged)
            }
            _ => self.dispose(&recorded, step.policy.unwrap_or(DeletionPolicy::Retain)).await,
        }
    }

    /// Whether anything of a nested stack is on record.
    pub(super) fn has_resources_inside(&self, nested_stack: &ResourceAddress) -> bool {
        self.record().addresses().any(|id| id.is_inside(nested_stack))
            || self.pending_deletes().iter().any(|recorded| recorded.address.is_inside(nested_stack))
    }

    /// Warns that a physical resource is not deleted. `why` continues the sentence after "because".
    pub(super) fn warn_that_it_stays(
        &self,
        recorded: &RecordedResource,
        physical: &PhysicalResource,
        why: &str,
    ) {
        let logical_id = &recorded.address;
        let PhysicalResource { type_name, identifier, .. } = physical;
        let warning = format!(
            "the {type_name} `{identifier}` of `{logical_id}` stays in AWS, because {why}; delete it \
             yourself if nothing needs it"
        );
        self.log.warn(logical_id, warning);
    }

    /// Removes a resource from the record, and deletes or retains its physical resources according to `policy`. Most
    /// resources have one physical resource. Some have several *parts*, such as an `AWS::IAM::Policy` with one inline
    /// policy per role.
    pub(super) async fn dispose(
        &self,
        recorded: &RecordedResource,
        policy: DeletionPolicy,
    ) -> Result<StepEnd> {
        let mut recorded = recorded.clone();
        let is_deleted = stack_plan::is_deleting(policy, recorded.state.type_name());

        if is_deleted {
            // If a stage still serves this API deployment, the stage first gets another deployment. A custom resource
            // first leaves its adopted CloudFormation stack. These calls do nothing for other resources.
            let no_returning_deployment = None;
            return_if_unfinished!(
                Box::pin(self.hand_stage_over(&recorded.address, &recorded.state, no_returning_deployment))
                    .await?
            );
            return_if_unfinished!(Box::pin(self.take_out_of_stack(&recorded.state)).await?);

            // An unadopted resource is deleted directly if its CloudFormation stack no longer has it.
            if let Some(state) =
                Box::pin(self.state_if_stack_has_lost_it(&recorded.state, Operation::Delete)).await?
            {
                return_if_unfinished!(self.change_record(recorded.changes_to_store(state.clone())).await?);
                recorded.state = state;
            }
        } else {
            // cdkd may manage the resource through a CloudFormation stack of its own. That stack has to go now, because
            // no later run would know of it.
            let provider = self.host.provider(choose(Subject::Existing(&recorded.state)));
            if !provider.retain(&recorded.state).await {
                return Ok(StepEnd::Unfinished);
            }
        }

        let mut physical_resources = self.physical_resources(&recorded.address, &recorded.state);
        // The step reports only what it has done with its last part. A part that another entry shares stays in AWS, and
        // would not be reported as a delete. So the shared parts go first (`false` sorts before `true`).
        let is_unshared =
            |physical: &PhysicalResource| self.other_entries_for(&physical.identity, &recorded).is_empty();
        physical_resources.sort_by_cached_key(is_unshared);

        // A nested stack has nothing in AWS to delete, and only leaves the record.
        let last_part = if recorded.state.type_name() == NESTED { None } else { physical_resources.pop() };
        let Some(last_part) = last_part else {
            let work = if is_deleted { Work::Delete } else { Work::Retain };
            return Ok(self.change_record(recorded.changes_to_remove()).await?.did(work));
        };

        // The state loses its parts one by one and leaves the record with the last, so another invocation can
        // go on with the rest.
        for physical in physical_resources {
            let mut remaining_state = recorded.state.clone();
            if schema::is_expanded(remaining_state.type_name()) {
                remaining_state.remove_part(&physical.identifier, &physical.type_name);
                remaining_state.set_incomplete(true);
            }

            let changes = recorded.changes_to_store(remaining_state.clone());
            return_if_unfinished!(self.dispose_physical(&recorded, &physical, policy, changes).await?.end());
            recorded.state = remaining_state;
        }
        self.dispose_physical(&recorded, &last_part, policy, recorded.changes_to_remove()).await
    }

    /// Deletes or retains one physical resource of a recorded resource, and then applies `changes_on_success` to the
    /// record. The physical resource is deleted only if the policy says so, no other entry of the record uses it
    /// (requirement P11), and this stack owns it (requirement P2).
    pub(super) async fn dispose_physical(
        &self,
        recorded: &RecordedResource,
        physical: &PhysicalResource,
        policy: DeletionPolicy,
        changes_on_success: Vec<Change>,
    ) -> Result<StepEnd> {
        let RecordedResource { address: logical_id, state, .. } = recorded;

        // From here on, `changes_on_success` is `request.then`. The cases that send no delete store it directly.
        let mut request =
            Request::new(Operation::Delete, logical_id, &physical.type_name, changes_on_success);
        request.identifier = Some(physical.identifier.clone());
        if Safeguard::DoubtFailedDeletes.is_on() && choose(Subject::Existing(state)).can_read() {
            // `otherwise` is applied to the record if the call fails. The delete may have taken effect all the same, so
            // the state is then marked to be read again.
            request.otherwise = recorded.changes_to_store(after_failed_delete(state, physical));
        }

        // For example, two resources of the template write the policy of the same bucket, and only one is removed.
        if Safeguard::KeepSharedResources.is_on()
            && !self.other_entries_for(&physical.identity, recorded).is_empty()
        {
            let end = Box::pin(self.leave_to_other_sharers(recorded, physical, request)).await?;
            return Ok(end.did(Work::Note));
        }

        if !stack_plan::is_deleting(policy, state.type_name()) {
            if state.is_incomplete() {
                // An *incomplete* resource may be only partly written, such as an `AWS::IAM::Policy` that has reached
                // one of its two roles. Its physical id may not name this part, so a warning does.
                self.warn_that_it_stays(recorded, physical, "its removal policy retains it");
            }
            // A custom resource has nothing that could be looked up, and each deploy may retain a Lambda version.
            if !schema::is_custom(state.type_name()) && !is_part(state.type_name()) {
                let resource = RetainedResource {
                    logical_id: logical_id.clone(),
                    path: None,
                    type_name: physical.type_name.clone(),
                    physical_id: state.id().to_owned(),
                };
                self.host.note_retained(resource, &physical.identifier).await?;
            }
            return Ok(self.change_record(request.then).await?.did(Work::Retain));
        }

        // The delete is skipped if it would harm a resource that stays: by revoking a rule of a security group, or by
        // letting a custom resource empty a bucket, for example.
        if self.is_inline_rule_too(state) || Box::pin(self.would_empty_what_stays(recorded)).await? {
            return Ok(self.change_record(request.then).await?.did(Work::Note));
        }

        Box::pin(self.check_former_stack(recorded)).await?;
        match Box::pin(self.ownership_for_delete(recorded, physical)).await? {
            Ownership::Own => {
                // The delete of a `Custom::S3BucketNotifications` also undoes the notifications that its neighbours
                // have set on the same bucket. So they are marked, and the next deploy updates them.
                Box::pin(self.mark_neighbours_for_update(logical_id, state)).await?;
                let takes_snapshot = policy == DeletionPolicy::Snapshot;
                Ok(Box::pin(self.send_delete(state, request, takes_snapshot)).await?.did(Work::Delete))
            }
            Ownership::Gone => Ok(self.change_record(request.then).await?.did(Work::Delete)),
            Ownership::Foreign(why) => {
                self.warn_that_it_stays(recorded, physical, &why);
                Ok(self.change_record(request.then).await?.did(Work::Retain))
            }
        }
    }
}
