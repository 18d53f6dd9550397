//! Brings the state record in line with AWS before a run is planned, after an earlier run has died or failed.
//!
//! [`Engine::recover`] finds out the outcome of each *open call* (the journal has its intent, but no outcome). It also
//! reads each *doubtful* resource, which may be gone, for example after a failed delete. A resource whose create has
//! failed half way is deleted.
//!
//! Two of its checks are parts of their own:
//!
//! - `taken` fails an open create whose resource somebody else has created.
//! - `doubtful` takes a doubtful resource off the record if it is gone or foreign.

mod doubtful;
mod taken;

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::phases::Worked;
use crate::lifecycle::steps::StepEnd;
use crate::protocol::call::End;
use crate::protocol::recorded::{RecordedResource, all_recorded, put};
use crate::protocol::stabilization::Stabilization;
use crate::provider::Intent;
use crate::repair::exposed_credentials;
use crate::run::documents::done::{PlannedStep, Work};
use crate::run::steps::apply::{OtherSteps, ends_invocation};
use crate::stack_plan::ownership::Taint;
use crate::stack_plan::rollback::retained::left_by_failed_deploys;
use crate::stack_plan::rollback::steps::pending_delete_of;
use crate::stack_plan::values::provenance::fingerprint;
use crate::state::tree::NESTED;
use crate::state::{Change, Record};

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
