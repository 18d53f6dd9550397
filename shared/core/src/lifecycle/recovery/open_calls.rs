//! Brings the state record in line with AWS before a run is planned, after an earlier run has died or failed.
//!
//! [`Engine::recover`] finds out the outcome of each *open call* (the journal has its intent, but no outcome). It also
//! reads each *doubtful* resource, which may be gone, for example after a failed delete. A resource whose create has
//! failed half way is deleted.

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::direct_calls::{self, Operation};
use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::host::Reach;
use crate::lifecycle::phases::Worked;
use crate::lifecycle::steps::StepEnd;
use crate::name::PhysicalId;
use crate::protocol::call::End;
use crate::protocol::journal::{Entry, Outcome};
use crate::protocol::recorded::{RecordedResource, all_recorded, put};
use crate::protocol::stabilization::Stabilization;
use crate::provider::{Intent, ProviderKind, Subject, choose};
use crate::references::unadopted::Address;
use crate::repair::exposed_credentials;
use crate::run::documents::done::{PlannedStep, Work};
use crate::run::steps::apply::{OtherSteps, ends_invocation};
use crate::schema;
use crate::stack_plan::identity::{Described, PhysicalResource, ResourceIdentity};
use crate::stack_plan::live::compare::compare;
use crate::stack_plan::ownership::{Ownership, Taint};
use crate::stack_plan::rollback::retained::left_by_failed_deploys;
use crate::stack_plan::rollback::steps::pending_delete_of;
use crate::stack_plan::values::provenance::fingerprint;
use crate::state::tree::NESTED;
use crate::state::{Change, Record, ResourceState};
use crate::value::Node;

/// Whether a record may be wrong, so that [`Engine::recover`] has to run before the plan.
pub fn needs_recovery(record: &Record) -> bool {
    !addresses_to_check(record).is_empty() || !exposed_credentials::resources_to_repair(record).is_empty()
}

/// Returns the resources whose recorded state has to be checked:
///
/// - A failed deploy has created the resource, such as a bucket, and its policy has retained it in the rollback. Users
///   often delete such a resource by hand before they try again.
/// - An earlier version of cdkd has noted that the resource's handler has not answered an update.
/// - The resource is doubtful.
/// - AWS was still creating the resource when its run ended.
fn addresses_to_check(record: &Record) -> BTreeSet<ResourceAddress> {
    let mut addresses = left_by_failed_deploys(record);
    addresses.extend(record.unanswered_updates().into_iter().map(|(address, _)| address));

    for RecordedResource { address, state, is_pending, .. } in all_recorded(record) {
        // An unfinished nested stack is no failed create. It only lacks some of its resources.
        let is_half_created = state.is_unfinished() && state.type_name() != NESTED;
        let was_in_progress = !is_pending && (state.stabilizing().is_some() || is_half_created);

        if state.is_doubtful() || was_in_progress {
            addresses.insert(address);
        }
    }
    addresses
}

impl Engine<'_> {
    /// Finds out the outcome of the calls that earlier runs have left open, and corrects the record where it may be wrong.
    pub async fn recover(&self) -> Result<Worked> {
        self.giving_up.is_recovering.set(true);
        let open_intents: Vec<Intent> =
            self.open_calls.borrow().iter().map(|open| open.intent.clone()).collect();
        let planned_step = |intent: &Intent| PlannedStep {
            type_name: intent.type_name.clone(),
            operation: Work::Recover,
            physical_id: None,
        };
        self.log.set_planned_steps(
            open_intents.iter().map(|intent| (intent.address.clone(), planned_step(intent))),
        );

        Box::pin(self.repair_exposed_credentials()).await?;
        for intent in &open_intents {
            self.fail_create_if_taken(intent).await?;
        }

        let retained_by_failed_deploys = left_by_failed_deploys(&self.record());
        let mut ids = addresses_to_check(&self.record());
        ids.extend(open_intents.iter().map(|intent| intent.address.clone()));

        // Each address is a step of its own, which waits for no other. All steps have the same weight in the schedule.
        let steps = ids.into_iter().map(|id| {
            let (no_needs, weight) = (Vec::new(), 1);
            (id, no_needs, weight)
        });
        let end = self.run_steps(OtherSteps::Stop, steps, async |id| {
            self.recover_address(id, &open_intents, &retained_by_failed_deploys).await
        });

        let planned_deletes = 0;
        Ok(Worked::from_end(end.await?, planned_deletes))
    }

    /// Recovers the open calls of one address, and corrects its entries in the record. `retained_by_failed_deploys` has
    /// the resources that a failed deploy has created, and that their policy has kept through its rollback.
    async fn recover_address(
        &self,
        id: &ResourceAddress,
        open_intents: &[Intent],
        retained_by_failed_deploys: &BTreeSet<ResourceAddress>,
    ) -> Result<StepEnd> {
        // If a handler has never answered an update, the record is changed so that the next deploy sends it again.
        let repeat_update = self.record().repeat_of_unanswered_update(id);
        if let Some(repeat_update) = repeat_update {
            return_if_unfinished!(self.change_record(vec![repeat_update]).await?);
        }

        // A failed call of an earlier run does not fail this run.
        let may_fail = false;
        return_if_unfinished!(self.recover_calls(id, may_fail).await?);
        // Open calls of other addresses may change the same physical resources, so they are recovered too.
        let Some(_locked) = self.lock_and_recover(&self.identities_of(id)).await? else {
            return Ok(StepEnd::Unfinished);
        };

        self.record_stabilization(id).await?;
        self.recheck_all_doubtful(id).await?;

        let was_interrupted = open_intents.iter().any(|intent| intent.address == id)
            || self.resource(id).is_some_and(|state| state.is_unfinished());
        if !was_interrupted {
            if retained_by_failed_deploys.contains(id) {
                self.remove_from_record_if_gone(id).await?;
            }
            return Ok(StepEnd::Unchanged);
        }

        // A resource whose create has failed half way is deleted, so that the plan creates it again.
        Ok(self.discard_unfinished(id).await?.did(Work::Recover))
    }

    /// Removes a resource from the record if AWS says that it does not exist. Otherwise the record is not written, so a
    /// saved plan stays valid.
    async fn remove_from_record_if_gone(&self, address: &ResourceAddress) -> Result<()> {
        let Some(state) = self.resource(address) else { return Ok(()) };
        match self.read(&state, state.type_name(), &self.identifier(&state)).await {
            Ok(None) => self
                .change_record(RecordedResource::live(address, &state).changes_to_remove())
                .await
                .map(drop),
            Err(error) if ends_invocation(&error) => Err(error),
            // The resource exists, or could not be read. It stays on record in both cases.
            _ => Ok(()),
        }
    }

    /// Marks an open create as failed if somebody else has created the resource in the meantime. For example, a run
    /// dies before it sends the create of a queue policy, and then another stack sets a policy on the same queue.
    /// Sending the create again would overwrite that policy.
    async fn fail_create_if_taken(&self, intent: &Intent) -> Result<()> {
        // Cloud Control needs no check, because it refuses to create a resource that exists.
        if intent.operation != Operation::Create
            || intent.provider.is_some_and(ProviderKind::refuses_duplicates)
        {
            return Ok(());
        }
        // An API method, for example, has no tag of cdkd. So a repeated create takes any method in the same place for
        // its own.
        if direct_calls::children::needs_vacancy(&intent.type_name) {
            return self.fail_create_if_child_exists(intent).await;
        }
        // For a type without an existence check, the create itself refuses a resource that lacks its tag.
        if !direct_calls::has_existence_check(&intent.type_name) {
            return Ok(());
        }

        let properties = Node::from_document(&intent.body)?.stored().unwrap_or_default();
        let Some(wanted) = Described::from_properties(&intent.type_name, properties) else { return Ok(()) };
        let Some(identifier) = self.find_existing(&wanted.type_name, &wanted.properties).await? else {
            return Ok(());
        };

        if self.is_attachment_with_other_content(&wanted, &identifier).await?
            || self.other_owner(&wanted.identity, Reach::EveryRecord).await?.is_some()
        {
            self.fail_open_create(intent).await?;
        }
        Ok(())
    }

    /// Whether an existing resource is an attachment, such as a queue policy, that lacks the `wanted` properties. A
    /// single call writes a whole attachment. So if the content differs, somebody else has written it, and not the open
    /// create.
    async fn is_attachment_with_other_content(
        &self,
        wanted: &Described,
        identifier: &PhysicalId,
    ) -> Result<bool> {
        if !wanted.identity.is_attachment() {
            return Ok(false);
        }

        let state = ResourceState::new(&wanted.type_name, identifier);
        let Some(live) = self.read(&state, &wanted.type_name, identifier).await? else { return Ok(false) };
        let Some(schema) = schema::lookup(&wanted.type_name) else { return Ok(false) };
        let differences = compare(&schema, &wanted.properties, None, &live);
        // `deployed` lists the wanted properties that have another value in AWS.
        Ok(!differences.deployed.is_empty())
    }

    /// Marks the open create of an API's child as failed if another stack has created an equal child. Sending it again
    /// would take that child over.
    async fn fail_create_if_child_exists(&self, intent: &Intent) -> Result<()> {
        let properties = Node::from_document(&intent.body)?.stored().unwrap_or_default();
        let identifier = match self.find_existing(&intent.type_name, &properties).await {
            Ok(Some(identifier)) => identifier,
            Err(error) if ends_invocation(&error) => return Err(error),
            // If the API cannot be read, the create cannot take anything over either.
            Ok(None) | Err(_) => return Ok(()),
        };

        if let Some(identity) =
            ResourceIdentity::from_properties(&intent.type_name, Some(&identifier), &properties)
            && self.other_owner(&identity, Reach::EveryRecord).await?.is_some()
        {
            self.fail_open_create(intent).await?;
        }
        Ok(())
    }

    /// Records an open create as failed, so that it is not sent again.
    async fn fail_open_create(&self, intent: &Intent) -> Result<()> {
        let outcome = Outcome::Failed { code: "AlreadyExists".to_owned(), message: String::new() };
        self.append(vec![Entry::Outcome { id: intent.id.clone(), outcome }]).await?;
        self.open_calls.borrow_mut().retain(|open| open.intent.id != intent.id);
        Ok(())
    }

    /// [Rechecks](Self::recheck_if_doubtful) all resources of a logical id. A failed read is only logged, because a step that needs
    /// the resource reads it again.
    pub(crate) async fn recheck_all_doubtful(&self, address: &ResourceAddress) -> Result<()> {
        // A stack policy protects a logical id. So a protected resource stays on record even if it is gone, until its
        // successor has inherited the protection.
        let can_leave = |recorded: &RecordedResource| recorded.is_pending || !recorded.state.is_protected();
        for recorded in self.resources_of(address).into_iter().filter(can_leave) {
            match self.recheck_if_doubtful(&recorded).await {
                Err(error) if ends_invocation(&error) => return Err(error),
                Err(error) => self.host.log_failure(address, &error),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Checks which parts of a [doubtful](crate::state::ResourceState::is_doubtful) resource still exist and
    /// belong to the stack, and takes the others off the record. Returns the remaining state, or `None` if the whole
    /// resource has left the record.
    pub(crate) async fn recheck_if_doubtful(
        &self,
        recorded: &RecordedResource,
    ) -> Result<Option<ResourceState>> {
        let mut state = recorded.state.clone();
        if !state.is_doubtful() {
            return Ok(Some(state));
        }

        for physical in self.physical_resources(&recorded.address, &recorded.state) {
            let exists = self.may_exist(&state, &physical).await?;

            // `Unproven` marks the remains of a failed create that may belong to somebody else. They stay on record
            // here, because their delete checks the ownership, and warns if they stay in AWS.
            let is_unproven = recorded.taint() == Some(Taint::Unproven);
            let stays_on_record =
                exists && (is_unproven || self.ownership(recorded, &physical).await? == Ownership::Own);
            if stays_on_record {
                continue;
            }

            let consists_of_parts = schema::is_expanded(state.type_name());
            if !consists_of_parts {
                self.change_record(recorded.changes_to_remove()).await?;
                return Ok(None);
            }
            // Only this part leaves the record, and the loop goes on with the others.
            state.remove_part(&physical.identifier, &physical.type_name);
            state.set_incomplete(true);
        }

        state.set_doubtful(false);
        self.change_record(recorded.changes_to_store(state.clone())).await?;
        Ok(Some(state))
    }

    /// Whether a physical resource exists, or cdkd has no way to read it. A resource has to stay on record until it is
    /// deleted, so this is false only if a read does not find the resource.
    async fn may_exist(&self, state: &ResourceState, physical: &PhysicalResource) -> Result<bool> {
        // A resource that has stayed in an adopted CloudFormation stack is read through that stack, and may exist
        // although the stack no longer lists it.
        let is_readable = choose(Subject::Existing(state)).can_read_type(&physical.type_name)
            && Address::from_state(state).is_none();
        if !is_readable {
            return Ok(true);
        }
        Ok(self.read(state, &physical.type_name, &physical.identifier).await?.is_some())
    }

    /// Puts on record what has become of a resource on which AWS still worked when its run ended (requirement
    /// P31). If its create has failed, the resource counts as unfinished, so this run deletes it and creates
    /// it again.
    async fn record_stabilization(&self, address: &ResourceAddress) -> Result<()> {
        let Some(mut state) = self.resource(address) else { return Ok(()) };
        let Some(request_token) = state.stabilizing() else { return Ok(()) };

        match self.stabilization(request_token).await? {
            // AWS still works on the resource, or refuses to tell. The token stays on record for a later run.
            Stabilization::No | Stabilization::Unknown => return Ok(()),
            // The create has succeeded, so only the token is removed below.
            Stabilization::Yes => {}
            Stabilization::Failed => {
                // The resource is about to be deleted, but its exports keep their values until a deploy succeeds. The
                // mark makes a stack that imports one of these values fail (see `wait_for_imports`).
                self.host.record().borrow_mut().mark_failed_origins(&fingerprint(&state));
                state.set_unfinished();
            }
        }

        state.set_stabilizing(None);
        self.change_record(vec![put(address, state)]).await.map(drop)
    }

    /// Deletes a resource whose create has failed after other steps were allowed to use it (requirement P30). Does
    /// nothing for any other resource.
    ///
    /// The resource stays a pending delete for a later clean-up if AWS refuses the delete, as when other resources
    /// still use the resource. It also stays if this invocation gives up calls.
    pub(crate) async fn discard_unfinished(&self, address: &ResourceAddress) -> Result<End> {
        let Some(mut state) = self.resource(address) else { return Ok(End::Done) };
        if !state.is_unfinished() || state.type_name() == NESTED || self.has_open_call(address) {
            return Ok(End::Done);
        }

        // The resource becomes a pending delete (`Later`), as the remains of a create that is proven to be this stack's.
        Taint::Proven.record_in(&mut state);
        let remove = Change::Remove { address: address.to_owned() };
        self.change_record(vec![remove, Change::Later(pending_delete_of(address, &state))]).await?;

        // An invocation that gives up calls, as after a cancellation, must not wait for a new call.
        if self.giving_up.is_giving_up_calls() {
            return Ok(End::Done);
        }
        // `delete_tainted_or_warn` returns `None` if AWS has refused the delete. It has warned then, and the resource stays pending.
        Ok(self
            .delete_tainted_or_warn(&RecordedResource::pending(address, &state))
            .await?
            .unwrap_or(End::Done))
    }
}
