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

use serde_json::Value;

use super::engine::{Engine, affected_identities, return_if_unfinished};
use super::host::Reach;
use super::steps::StepEnd;
use super::target::with_placeholders;
use crate::address::ResourceAddress;
use crate::direct_calls::{self, Operation, deletes};
use crate::error::Result;
use crate::protocol::call::{End, Request};
use crate::protocol::recorded::RecordedResource;
use crate::provider::{Fault, Subject, choose, custom, delete_body};
use crate::run::documents::done::Work;
use crate::run::steps::apply::ends_invocation;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan::identity::PhysicalResource;
use crate::stack_plan::ownership::{self, Ownership, Taint, can_be_marked, has_generated_id};
use crate::stack_plan::removal::delete_route::DeleteWithTemplate;
use crate::stack_plan::removal::failed_delete::after_failed_delete;
use crate::stack_plan::{self, Step};
use crate::state::tree::NESTED;
use crate::state::{Change, ResourceState};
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

    /// Does the same as `delete_tainted_if_owned`, but turns a failure into a warning and returns `None`. The resource
    /// then stays in the record for a later clean-up. Only an error that ends the invocation is returned.
    pub(super) async fn delete_tainted_or_warn(&self, tainted: &RecordedResource) -> Result<Option<End>> {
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
    pub(super) async fn discard_tainted(&self, address: &ResourceAddress) -> Result<End> {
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
    pub(super) async fn delete_tainted_if_owned(&self, tainted: &RecordedResource) -> Result<End> {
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

    /// Finds out whether this stack still owns a physical resource. The evidence is a generated id, the tags that cdkd
    /// has set on the create (its *marks*), or the records of other stacks.
    ///
    /// The first of these that applies decides:
    ///
    /// 1. The resource of an opaque provider counts as owned.
    /// 2. The resource is read if there is a doubt, or if it has marks and no generated id. Its tags or its absence
    ///    may decide.
    /// 3. A tainted resource that still lacks a proof counts as foreign.
    /// 4. Without a doubt, a generated id or the marks on record are enough.
    /// 5. The resource counts as owned unless another stack has it on record.
    pub(super) async fn ownership(
        &self,
        recorded: &RecordedResource,
        physical: &PhysicalResource,
    ) -> Result<Ownership> {
        let state = &recorded.state;
        let taint = recorded.taint();
        if choose(Subject::Existing(state)).is_opaque() || !Safeguard::ProveOwnership.is_on() {
            return Ok(Ownership::Own);
        }

        // Nobody else can get a generated id, such as that of a VPC. But a name from a template, such as a `RoleName`,
        // may have been freed and taken again. That can have happened if the create has failed (the resource is
        // tainted), or if the resource may be gone (it is *doubtful*). The record alone then does not prove that the
        // resource is this stack's.
        let is_id_generated = has_generated_id(state);
        let is_unproven_taint = taint == Some(Taint::Unproven);
        let is_tainted_or_doubtful = taint.is_some() || state.is_doubtful();
        let name_may_be_taken_over = is_tainted_or_doubtful && !is_id_generated;
        let needs_more_than_record = is_unproven_taint || name_may_be_taken_over;

        let schema = schema::lookup(&physical.type_name).unwrap_or_default();
        // `token` is the value of the tag `cdkd:token` that the create has set. A tagged resource with a name from the
        // template is read even if nothing is in doubt. For example, somebody may have deleted a queue by hand, and
        // another stack may have created a queue of the same name.
        let has_marks = can_be_marked(&schema, state.properties()) && state.token().is_some();
        let has_marked_name = has_marks && !is_id_generated;
        let is_worth_reading = needs_more_than_record || has_marked_name;

        if schema.provisionable() && is_worth_reading {
            match self.read(state, &physical.type_name, &physical.identifier).await {
                Ok(Some(live)) => {
                    if let Some(ownership) =
                        ownership::ownership_by_tags(&schema, state, taint, &live, &self.key().stack)
                    {
                        return Ok(ownership);
                    }
                }
                Ok(None) if is_unproven_taint => return Ok(Ownership::Gone),
                // A read may miss a resource that was just created, so the delete is sent anyway.
                Ok(None) => return Ok(Ownership::Own),
                Err(error) if needs_more_than_record => return Err(error),
                // The role may be allowed to delete, but not to read. Then the record is proof enough.
                Err(_) => {}
            }
        }

        if is_unproven_taint {
            return Ok(Ownership::Foreign("there is no proof that this stack created it".to_owned()));
        }
        let is_identified_by_record = is_id_generated || has_marks;
        if is_identified_by_record && !needs_more_than_record {
            return Ok(Ownership::Own);
        }
        self.ownership_by_records(state, physical).await
    }

    /// Assumes that this stack owns a physical resource, unless the record of another stack lists it too.
    async fn ownership_by_records(
        &self,
        state: &ResourceState,
        physical: &PhysicalResource,
    ) -> Result<Ownership> {
        // Normally only the stacks of this run are searched. All stacks are searched in two cases:
        // - The resource is a setting of a resource outside of this stack, such as the policy of an external bucket. A
        //   concurrent run may have written the same setting.
        // - The resource is doubtful, so another stack may have taken its name.
        let reach = if self.is_setting_of_external_resource(state, physical) || state.is_doubtful() {
            Reach::StackCatalog
        } else {
            Reach::Run
        };

        match self.other_owner(&physical.identity, reach).await? {
            Some(owner) => Ok(Ownership::Foreign(format!("{owner} manages it"))),
            None => Ok(Ownership::Own),
        }
    }

    /// Whether a physical resource is an attachment that a create overwrites, and its parent is not among the
    /// resource's dependencies in this stack. An example is an inline policy on an imported role.
    fn is_setting_of_external_resource(&self, state: &ResourceState, physical: &PhysicalResource) -> bool {
        // Such a type has a read before its create, because the create itself would not refuse an existing setting.
        let is_overwritten_by_create = direct_calls::has_existence_check(&physical.type_name);
        if !physical.identity.is_attachment() || !is_overwritten_by_create {
            return false;
        }

        let mut dependencies = state.depends_on().flat_map(|address| self.resources_of(address));
        !dependencies.any(|dependency| physical.identity.belongs_to(&dependency.state))
    }

    /// Adds to the request of a delete what its provider needs, and sends it.
    async fn send_delete(
        &self,
        state: &ResourceState,
        request: Request,
        takes_snapshot: bool,
    ) -> Result<End> {
        let provider = choose(Subject::Existing(state));
        // The handler of a custom resource gets the recorded properties, as far as their secrets can still be read.
        if provider.takes_all_properties() {
            let properties = self.host.readable(custom::in_handler_form(&state.parsed_properties())).await?;
            let (body, placeholders) = with_placeholders(&custom::body(&properties, None))?;
            return self.call(Request { body, placeholders, ..request }, Some(state)).await;
        }

        let body = delete_body(state, takes_snapshot);
        // Only the last call of a delete changes the record, so the calls before it have no changes.
        let request_by_physical_id = |operation: Operation, body: Value| Request {
            identifier: Some(state.id().to_owned()),
            body,
            ..Request::new(operation, &request.address, state.type_name(), Vec::new())
        };

        // `body` is an object only for a delete with options, such as a final snapshot. Some of these deletes need an
        // update first: an RDS cluster has to leave its global database.
        if body.is_object()
            && let Some(patch) = deletes::patch_before_delete(state.type_name(), state.properties())
        {
            match self.call(request_by_physical_id(Operation::Update, patch), None).await {
                // An earlier try has made the update, or the resource is gone.
                Err(error) if matches!(Fault::from_error(&error), Fault::NotUpdatable | Fault::NotFound) => {}
                end => return_if_unfinished!(end?),
            }
        }

        // If cdkd manages the resource through a CloudFormation stack of its own, a final snapshot takes two calls. The
        // first bypasses that stack, and deletes the resource with the snapshot.
        if takes_snapshot && provider.has_own_stack() {
            return_if_unfinished!(self.call(request_by_physical_id(Operation::Delete, body), None).await?);
            // The second call deletes the stack. CloudFormation accepts that its resource is gone.
            return self.call(request, Some(state)).await;
        }

        // The request for one part, such as one inline policy, has another type than the state.
        let is_for_whole_resource = request.type_name == state.type_name();
        let request = Request { body, ..request };

        // Cloud Control passes only the identifier to a delete, and not an option from the template that forces the
        // delete. CloudFormation passes such an option, so the resource is then deleted in a temporary stack.
        if is_for_whole_resource
            && self.provider_for(&request, Some(state)).patches_live_model()
            && let Some(delete) = DeleteWithTemplate::find(state, takes_snapshot)
        {
            return Box::pin(self.delete_in_stack(state, request, &delete)).await;
        }

        let changed_state = if is_for_whole_resource { Some(state) } else { None };
        match self.call(request.clone(), changed_state).await {
            // Only the refusal shows that an API deployment still serves its stage, and so needs the template too.
            Err(error) => match DeleteWithTemplate::after_refusal(state, error.message()) {
                Some(delete) => Box::pin(self.delete_in_stack(state, request, &delete)).await,
                None => Err(error),
            },
            end => end,
        }
    }
}
