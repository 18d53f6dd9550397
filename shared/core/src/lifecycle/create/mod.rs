//! Creates resources. A create must never overwrite or take over a resource that the stack does not own.
//!
//! [`Deploy::create`] chooses between a new resource and the reuse of an earlier one, and generates the name.
//! [`Engine::create`] builds the request. [`Engine::send_create`] checks that the name is free, and sends the request.
//!
//! Throughout, `old` is the resource that the new one replaces. `changes_on_success` are changes of the record that are stored
//! together with the new resource. They turn `old` into a *pending delete*, which stays in the record until the
//! clean-up.
//!
//! An *opaque* provider is CloudFormation or the handler of a custom resource, whose calls to AWS cdkd does not see. A *child* is a
//! resource that belongs to an API or to the policy of a function (see `direct_calls::children`).
//!
//! - `new_state` builds the state of a new resource, and generates its name.
//! - `vacancy` checks that the name is free.

mod new_state;
mod vacancy;

use serde_json::json;

use super::apply::Deploy;
use super::engine::{Engine, return_if_unfinished};
use super::target::Target;
use crate::direct_calls::{self, Operation};
use crate::error::Result;
use crate::input::options::Wait;
use crate::name::PhysicalId;
use crate::protocol::call::{End, Request, hint_for_taken_name};
use crate::protocol::recorded::put;
use crate::provider::ProviderKind;
use crate::run::steps::apply::ends_invocation;
use crate::schema;
use crate::stack_plan::identity::Described;
use crate::stack_plan::rollback::steps::pending_delete_of;
use crate::stack_plan::{self, Step};
use crate::state::{Change, DeletionPolicy, ProvisionedBy, ResourceState};

/// The name that a resource gets if its template has none.
pub(super) enum Name {
    /// A generated name that no resource has ever had.
    New(String),
    /// The name of a resource that is gone. It is used again, so that references by name reach the new resource. Unlike
    /// a `New` name, it does not prove that the name is free.
    Former(String),
}

/// Returns the change that leaves a replaced resource to the clean-up, which deletes or retains it.
pub(super) fn schedule_delete_of_old(target: &Target<'_>, old: &ResourceState) -> Change {
    let mut state = old.clone();
    let policy = if target.retains_replaced {
        DeletionPolicy::Retain
    } else {
        stack_plan::replacement_policy(target.update_replace_policy, old, target.type_name())
    };
    // The clean-up reads the deletion policy, but `UpdateReplacePolicy` applies to a replaced resource.
    state.set_deletion_policy(Some(policy));
    Change::Later(pending_delete_of(target.address, &state))
}

impl Deploy<'_> {
    /// Gives a logical id a new resource. `old` is the one that it replaces, if that still exists.
    pub(super) async fn create(
        &self,
        step: &Step,
        target: &Target<'_>,
        old: Option<&ResourceState>,
    ) -> Result<End> {
        let engine = self.engine;

        let is_displaced = |state: &ResourceState| self.is_displaced_by_rollback(target, state);
        Box::pin(engine.check_departures(target.address, &is_displaced)).await?;

        // An earlier resource that still waits for its delete is reused, if it fits the template.
        let is_unfit = |state: &ResourceState| self.is_unfit_for_reuse(step, target, state);
        if let Some(earlier) = engine.reusable_pending_delete(target, &is_unfit).await? {
            return engine.reuse(target, earlier, old).await;
        }

        // A handler may use the same name for the new resource as in an earlier, failed create. A later delete of the
        // remains of that create (a *tainted* resource) would then hit the new resource. So the remains go first.
        let is_custom_resource = target.provider_of_type.takes_all_properties();
        if is_custom_resource {
            return_if_unfinished!(Box::pin(engine.discard_tainted(target.address)).await?);
        }

        let (mut state, name) = self.new_state_and_name(step, target, old)?;
        // An API deployment that takes over a stage remembers which deployment that stage has served so far.
        Box::pin(engine.remember_served_deployment(&mut state)).await?;
        let changes_on_success: Vec<Change> =
            old.map(|old| schedule_delete_of_old(target, old)).into_iter().collect();
        let refusal = match engine.create(target, state, name, changes_on_success).await {
            Ok(end) => return Ok(end),
            Err(refusal) => refusal,
        };

        // Lambda refuses to publish a version that equals the function's last version. If this stack has retained that
        // version, the stack reuses it.
        match Box::pin(self.retained_version(target, &refusal)).await? {
            Some(version) => Box::pin(engine.reuse(target, version, old)).await,
            None => Err(refusal),
        }
    }

    /// Whether a resource has moved away from the target's logical id, and this run rolls back to a deploy in which
    /// that id did not have this resource.
    ///
    /// For example, the logical id `Table` had table A, later got table B, and B has moved to another stack. A rollback
    /// to the deploy with A does not want B back. So the move of B does not block a create, and B is not reused.
    fn is_displaced_by_rollback(&self, target: &Target<'_>, state: &ResourceState) -> bool {
        let Some(rollback_resources) = self.rollback_resources else { return false };
        state.destination().is_some() && !rollback_resources.had_at(target.address, state)
    }

    /// Whether a pending delete must not be reused for the target, even if it fits the template.
    fn is_unfit_for_reuse(&self, step: &Step, target: &Target<'_>, state: &ResourceState) -> bool {
        // The step demands a new resource.
        if step.is_forced() {
            return true;
        }

        // A snapshot, such as a Lambda version, has captured an earlier state of its sources.
        if self.is_outdated(target, state) {
            return true;
        }

        if self.is_displaced_by_rollback(target, state) {
            return true;
        }

        // A *spared leftover*, such as a bucket that an earlier deploy has failed to delete, is a resource whose delete
        // this run does not try again. It is reused only if the plan has a delete step for it.
        self.plan.spared_leftovers.has(target.address, state)
            && self.plan.delete_of(target.address, state).is_none()
    }
}

impl Engine<'_> {
    /// Creates a resource. `changes_on_success` are made when its state goes on record.
    pub(super) async fn create(
        &self,
        target: &Target<'_>,
        mut state: ResourceState,
        name: Option<Name>,
        changes_on_success: Vec<Change>,
    ) -> Result<End> {
        // An `AWS::IAM::Policy` is made of several parts in AWS, one for each role. A new resource has no part yet.
        if target.provider_of_type.has_parts() {
            state.set_parts(Vec::new());
            return self.write_parts(target, &state, changes_on_success).await;
        }
        // Several resources of the stack may write the same setting, such as the policy of one bucket.
        if let Some(shared) = self.shared_attachment(target, &state) {
            return self.write_shared_attachment(target, &state, &shared, changes_on_success).await;
        }

        // The changes of the record are set below, once `state` is complete.
        let no_changes_yet = Vec::new();
        let mut request = Request {
            wait: target.wait,
            ..target.request(Operation::Create, target.body.clone(), no_changes_yet)
        };
        let provider = self.provider_for(&request, None);

        // `provisioned_by` says which form the recorded physical id has. The `Ref` of an API's child does not name the
        // API, so a child is always recorded with Cloud Control's identifier.
        let is_child = direct_calls::children::is_child(target.type_name());
        state.set_provisioned_by(if is_child {
            ProvisionedBy::CloudControl
        } else {
            provider.provisioned_by()
        });
        // A custom resource is created by its handler.
        if provider.takes_all_properties() {
            let no_earlier_state = None;
            return self.ask_handler(target, no_earlier_state, state, changes_on_success).await;
        }

        // The generated name goes into the request, unless the provider is CloudFormation. CloudFormation names a
        // resource itself, and would replace the resource if its template had another name later.
        let mut new_ids = target.new_ids.clone();
        if let Some(naming) = &target.schema.name
            && let Some(name) = name
            && !provider.is_opaque()
        {
            let (Name::New(text) | Name::Former(text)) = &name;
            request.body[&naming.property] = json!(text);
            if let Name::New(text) = name {
                request.unused_name = Some(text.clone().into());
                new_ids.push(text.into());
            }
        }

        request.then = [vec![put(target.address, state.clone())], changes_on_success].concat();
        self.send_create(request, &new_ids, &state).await
    }

    /// Sends a create, unless the resource exists already. Every create goes through this function. `new_ids` are names
    /// and ids that no resource had before this run.
    pub(super) async fn send_create(
        &self,
        mut request: Request,
        new_ids: &[PhysicalId],
        state: &ResourceState,
    ) -> Result<End> {
        // `wanted` describes the physical resource that the create would make. It is `None` if the identity of that
        // resource is known only after the create.
        let wanted =
            Described::from_properties(&request.type_name, request.placeholders.stored(&request.body));
        return_if_unfinished!(Box::pin(self.delete_colliding_tainted(&request, wanted.as_ref())).await?);
        let mut provider = Box::pin(self.provider_for_create(&request, new_ids)).await?;

        // A create must not overwrite a resource, or collide with one. The check is skipped for an opaque provider,
        // which chooses the name by itself.
        if !provider.is_opaque()
            && let Some(wanted) = wanted
        {
            let name = wanted.identity.name.to_lowercase();
            // A name that contains an id from this run cannot have existed before, such as `/aws/lambda/<new
            // function>`. That saves the existence check.
            let is_new = new_ids.iter().any(|id| name.contains(&id.to_lowercase()));
            if is_new || self.check_vacancy(&request.address, &wanted, provider, state).await? {
                // No resource had the name, so the clean-up after a failed create may delete what has the name now.
                // If the identifier is not known yet, `PhysicalId::unknown()` says that any identifier is new.
                request.unused_name =
                    Some(wanted.identifier.as_ref().unwrap_or(PhysicalId::unknown()).clone());
            }
            request.identifier = wanted.identifier;
        }

        // AWS may build the identifier from a parent's name, as for the alias of a function. If that name is new, so is
        // the identifier.
        if request.unused_name.is_none() {
            request.unused_name = self.new_id_in_body(&request.body, new_ids, state);
        }

        // Lambda may answer the create of a version with the latest existing version. The call needs the identifier of
        // that version to notice that nothing was created.
        if provider == ProviderKind::Service && direct_calls::may_return_latest(&request.type_name) {
            let properties = request.placeholders.stored(&request.body);
            match self.find_existing(&request.type_name, &properties).await {
                Ok(latest) => request.latest = latest,
                Err(error) if self.is_denial(&error) => provider = ProviderKind::CloudControl,
                Err(error) => return Err(error),
            }
        }

        // A call for one part, such as one inline policy, has no resource state of its own.
        let changed_state = if request.part.is_empty() { Some(state) } else { None };
        match self.call_provider(provider, request.clone(), changed_state).await {
            Err(error)
                if error.hint_text() == Some(&hint_for_taken_name(self.key(), &request.address, None)) =>
            {
                let properties = request.placeholders.stored(&request.body);
                let physical_id = request
                    .identifier
                    .map(|identifier| schema::reference(&request.type_name, &identifier, &properties));
                Err(error.hint(hint_for_taken_name(self.key(), &request.address, physical_id.as_deref())))
            }
            Err(error) if self.goes_to_cloud_control(provider, &request, None, &error) => {
                // IAM has denied the direct call, so the address is now routed to Cloud Control. The create starts
                // over, because the checks above depend on the provider.
                Box::pin(self.send_create(request, new_ids, state)).await
            }
            end => end,
        }
    }

    /// Returns the provider for a create. A direct call to the service is replaced by Cloud Control if it would be
    /// unsafe, or could not wait as requested.
    async fn provider_for_create(&self, request: &Request, new_ids: &[PhysicalId]) -> Result<ProviderKind> {
        let provider = self.provider_for(request, None);
        if provider != ProviderKind::Service {
            return Ok(provider);
        }

        // With `Wait::Usable`, the run may end before AWS has finished the resource. Only a request of Cloud Control
        // can be followed after that.
        if request.wait == Wait::Usable && stack_plan::is_usable_early(&request.type_name) {
            return Ok(ProviderKind::CloudControl);
        }

        // Most types are safe to create directly. An API method, for example, is not (`needs_vacancy`): it has no tag,
        // so a repeated create takes any method in the same place for its own. So the place has to be vacant. That is
        // certain in a new API, and otherwise takes a read.
        if !direct_calls::children::needs_vacancy(&request.type_name) {
            return Ok(provider);
        }
        let properties = request.placeholders.stored(&request.body);
        if new_ids.iter().any(|id| direct_calls::children::is_placed_in(&properties, id)) {
            return Ok(provider);
        }

        // If the place is taken or the read fails, Cloud Control makes the create. It refuses a duplicate by itself,
        // and needs no permission to read for that.
        match self.find_existing(&request.type_name, &properties).await {
            Ok(None) => Ok(provider),
            Err(error) if ends_invocation(&error) => Err(error),
            Ok(Some(_)) | Err(_) => Ok(ProviderKind::CloudControl),
        }
    }
}
