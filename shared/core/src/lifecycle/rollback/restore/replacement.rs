//! Undoes a replacement: the old resource becomes the current one again, and the new one is retained or discarded.
//! Start with `roll_back_replacement`. If the old resource is gone, `recreate` creates it again.

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::create::Name;
use crate::lifecycle::engine::return_if_unfinished;
use crate::lifecycle::rollback::clean_up::state_of_retained;
use crate::lifecycle::rollback::{Rollback, is_reused, pending_delete_before_run};
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::recorded::{RecordedResource, put};
use crate::run::documents::done::Work;
use crate::safeguard::Safeguard;
use crate::stack_plan;
use crate::stack_plan::rollback::steps::{self, pending_delete_of};
use crate::state::{self, Change, ResourceState, Taint};
use crate::template::DeletionPolicy;

impl Rollback<'_> {
    /// Makes the old resource the current one of its logical id again, and retains the replacement or leaves it to the
    /// clean-up.
    pub(super) async fn roll_back_replacement(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
        replacement: &ResourceState,
    ) -> Result<StepEnd> {
        return_if_unfinished!(self.restore_retained(address).await?);
        let replacement = &self.engine.resource(address).unwrap_or_else(|| replacement.clone());

        // The old resource normally waits as a pending delete. It is gone if it had to be deleted to make room.
        let old_pending = self.engine.latest_entry(&RecordedResource::pending(address, before));
        let is_old_gone = old_pending.is_none() && was_deleted_to_make_room(before, replacement);
        let is_old_overwritten = old_pending.is_none() && !is_old_gone && state::is_same(before, replacement);
        if is_old_overwritten {
            // Both states stand for the same resource in AWS, as when a create has only overwritten a setting. So an
            // update undoes the replacement (requirement P8).
            return self.restore(address, before).await;
        }

        let changes = match &old_pending {
            Some(old) => {
                // The state comes from the pending delete, because an update may have failed half way before the
                // replacement.
                let state = Target::from_state(address, before)?.state_with_new_policies(&old.state);
                [old.changes_to_remove(), vec![put(address, state)]].concat()
            }
            // `recreate` creates the old resource again if it was deleted to make room.
            None if is_old_gone => RecordedResource::live(address, replacement).changes_to_remove(),
            // The old resource neither waits for a delete nor has had to make room, so it goes back on record as it
            // was.
            None => vec![put(address, before.clone())],
        };

        return_if_unfinished!(
            Box::pin(self.engine.hand_stage_over(address, replacement, Some(before))).await?
        );

        let end = self.set_replacement_aside(address, replacement, is_old_gone, changes).await?;
        return_if_unfinished!(end.end());

        // The old resource is the current one again, but a failed update may have changed it.
        if self
            .engine
            .resource(address)
            .is_some_and(|current| steps::may_have_changed_in_aws(before, &current))
        {
            return_if_unfinished!(self.restore(address, before).await?.end());
        }
        Ok(end)
    }

    /// Decides what becomes of a replacement that is rolled back, and stores that together with `changes`. It becomes a
    /// pending delete again if it was one before the run. Otherwise it is retained, or left to the clean-up.
    async fn set_replacement_aside(
        &self,
        address: &ResourceAddress,
        replacement: &ResourceState,
        is_old_gone: bool,
        mut changes: Vec<Change>,
    ) -> Result<StepEnd> {
        if let Some(state_as_pending_delete) = pending_delete_before_run(self.plan, address, replacement) {
            return self.roll_back_reuse(address, state_as_pending_delete, changes).await;
        }

        let new_resource = RecordedResource::live(address, replacement);
        let stays_in_aws =
            is_reused(self.plan, address, replacement) || self.is_replacement_retained(&new_resource);
        if !stays_in_aws {
            return self.discard_replacement(new_resource, is_old_gone, changes).await;
        }

        // The next deploy reuses the replacement, or reports it and removes it from the record.
        let mut state = state_of_retained(address, replacement);
        state.set_deletion_policy(Some(DeletionPolicy::Retain));
        changes.push(Change::Later(pending_delete_of(address, &state)));
        if is_old_gone {
            for physical in self.engine.physical_resources(address, &state) {
                self.engine.warn_that_it_stays(&new_resource, &physical, "its removal policy retains it");
            }
        }
        Ok(self.engine.change_record(changes).await?.did(Work::Retain))
    }

    /// Whether the `UpdateReplacePolicy` or the `DeletionPolicy` of a replacement keeps it in AWS. The policies do not
    /// apply to a shared resource, such as a bucket policy that another logical id sets too.
    fn is_replacement_retained(&self, replacement: &RecordedResource) -> bool {
        let policies = [replacement.state.update_replace_policy(), replacement.state.deletion_policy()];
        policies.contains(&Some(DeletionPolicy::Retain))
            && !self.is_shared(replacement)
            && Safeguard::RetainOnRollback.is_on()
    }

    /// Makes a replacement a pending delete, and stores that together with `changes`. A shared replacement is disposed
    /// of at once, so that a bucket policy, for example, gets its earlier content back.
    ///
    /// `is_in_the_way` says that the old resource is gone, and cannot be created again while the replacement exists.
    async fn discard_replacement(
        &self,
        replacement: RecordedResource,
        is_in_the_way: bool,
        mut changes: Vec<Change>,
    ) -> Result<StepEnd> {
        let is_shared = self.is_shared(&replacement);
        let RecordedResource { address: logical_id, mut state, .. } = replacement;
        // The replacement is marked as tainted, like the remains of a failed create. `Proven` says that this stack has
        // certainly created it. A shared replacement then no longer counts as a user of its physical resource. And a
        // replacement that is in the way is deleted by `recreate`.
        if is_shared || is_in_the_way {
            Taint::Proven.record_in(&mut state);
        }

        let needs_final_snapshot = state.update_replace_policy() == Some(DeletionPolicy::Snapshot);
        let policy = if needs_final_snapshot { DeletionPolicy::Snapshot } else { DeletionPolicy::Delete };
        state.set_deletion_policy(Some(policy));
        state.change_cdkd_metadata(|metadata| metadata.undone_by.set(Some(self.nonce().to_owned())));
        changes.push(Change::Later(pending_delete_of(&logical_id, &state)));
        self.engine.change_record(changes).await?;

        if is_shared {
            let pending_replacement = RecordedResource::pending(&logical_id, &state);
            return_if_unfinished!(
                self.engine.dispose(&pending_replacement, stack_plan::policy_of(&state)).await?.end()
            );
        }
        Ok(StepEnd::Did(Work::Restore))
    }

    /// Creates a resource again that was deleted to make room for its replacement. The replacement is deleted first.
    pub(super) async fn recreate(
        &self,
        address: &ResourceAddress,
        before: &ResourceState,
    ) -> Result<StepEnd> {
        let engine = self.engine;
        for added in self.added_deletes(address) {
            // `discard_replacement` has tainted the replacement. If its delete has failed already, it is not retried.
            if added.taint().is_some() && added.state.failed_delete().is_none() {
                return_if_unfinished!(engine.delete_tainted_or_warn(&added).await?.unwrap_or(End::Done));
            }
        }

        let target = Target::from_state(address, before)?;
        let no_id_yet = "";
        let mut state = target.state_after(&ResourceState::new(before.type_name(), no_id_yet));
        state.set_generation(before.generation());
        state.set_origin(before.origin().cloned());

        let warning = format!(
            "`{address}` was deleted to make room for its replacement. The rollback creates it again \
             with its earlier properties, but cannot restore any data"
        );
        engine.log.warn(address, warning);
        let name = before.generated_name().map(Name::Former);
        // The replacement has left the logical id already, so the create changes nothing else in the record.
        let no_further_changes = Vec::new();
        Ok(engine.create(&target, state, name, no_further_changes).await?.did(Work::Restore))
    }
}

/// Whether the old resource was, or may have been, deleted before the create of its replacement. The caller has checked
/// that the old resource is not a pending delete.
fn was_deleted_to_make_room(before: &ResourceState, replacement: &ResourceState) -> bool {
    before.is_doubtful()
        || stack_plan::is_deleted_first(replacement.update_replace_policy(), before, replacement.type_name())
}
