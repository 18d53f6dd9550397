//! Decides whether a resource may move to an alike one although no mapping file lists it. Start with `may_move`, or
//! with `may_move_snapshot` for a snapshot.

use super::likeness::Likeness;
use super::{AddedResource, RemovedResource};
use crate::address::ResourceAddress;
use crate::resource_types::{companion, holds_data, snapshot};
use crate::run::moves::{Mover, MovingStack};
use crate::stack_plan::Plan;
use crate::stack_plan::changes::snapshots;
use crate::stack_plan::changes::snapshots::{Capture, Freshness, has_hashed_id};

impl Mover {
    /// Whether a removed resource is a snapshot that can stand for the added one, once `plans` are carried out.
    pub(super) fn may_move_snapshot(
        &self,
        removed: RemovedResource<'_>,
        added: AddedResource<'_>,
        plans: &[Plan],
    ) -> bool {
        let RemovedResource { id, state, .. } = removed;
        let AddedResource { target, newcomer } = added;

        // The record does not say what an adopted Lambda version has captured, for example. Its new logical id may then
        // stand for new code, so the version does not move. But if other resources have moved in this run, a renamed
        // construct may explain the new id, and the checks below decide.
        if !snapshots::has_original_digests(state) && self.moves.is_empty() {
            return false;
        }

        // A deployment of an API moves only if it keeps its logical id.
        let is_api_deployment = snapshot(state.type_name()).is_some_and(|facts| facts.parent.is_some());
        if is_api_deployment && id.logical_id() != newcomer.id.logical_id() {
            return false;
        }

        let Some(plan) = plans.iter().find(|plan| plan.key == target.key) else { return false };
        let Some(capture) = Capture::for_snapshot(state, &newcomer.needs) else { return false };
        match capture.freshness(state, &target.record, &plan.applies) {
            Some(Freshness::Current) => true,
            // Only the deploy will tell whether the source, such as the function of a version, changes. If it does, the
            // deploy replaces the snapshot, which the stack that the snapshot has left would not expect. So the
            // snapshot moves only if its new logical id ends with a hash, and its old id is on record in the target
            // stack, as it is for a rename within one stack.
            Some(Freshness::Doubtful(_)) => {
                let is_old_id_in_target = target.record.view(id).is_some();
                has_hashed_id(&newcomer.id, state.type_name()) && is_old_id_in_target
            }
            Some(Freshness::Outdated(_)) | None => false,
        }
    }

    /// Whether a resource may move to an alike one although no mapping file lists it.
    pub(super) fn may_move(
        &self,
        removed: RemovedResource<'_>,
        added: AddedResource<'_>,
        likeness: Likeness,
    ) -> bool {
        let RemovedResource { source, id, state } = removed;
        let AddedResource { target, newcomer } = added;
        // All resources of a renamed stack move, except the snapshots whose logical ids end with a hash of CDK or SAM.
        // Those are left to `move_snapshots`.
        if likeness == Likeness::InRenamedStack {
            return !has_hashed_id(id, state.type_name());
        }

        // Snapshots are left to `move_snapshots`. Pinned resources move only if a mapping file lists them.
        if snapshot(state.type_name()).is_some()
            || source.pinned.contains(id)
            || target.pinned.contains(&newcomer.id)
        {
            return false;
        }

        let is_in_same_stage = source.stage.is_some() && source.stage == target.stage;
        let is_source_renamed_to_target = source.renamed_to.as_ref() == Some(&target.key.stack);
        if is_source_renamed_to_target || (self.is_auto && is_in_same_stage) {
            return true;
        }

        let has_same_name_in_other_stack = likeness == Likeness::SameName && source.key != target.key;
        if has_same_name_in_other_stack && self.moves_back_in_rollback(state.type_name()) {
            return true;
        }

        // Without `--moves auto`, a resource that has no data still follows a dependency that has moved, in three
        // cases:
        // - It has the same name in AWS, and so cannot exist twice, as the policy of a moved bucket.
        // - It is a companion. For example, the delete of `Custom::S3AutoDeleteObjects` would empty the moved bucket.
        // - Its old stack is gone after the run.
        let has_to_follow = likeness == Likeness::SameName
            || companion(state.type_name()).is_some()
            || source.reason.leaves();
        if !has_to_follow || holds_data(state.type_name()) {
            return false;
        }
        state.depends_on().any(|dependency| self.has_moved_between(source, target, dependency))
    }

    /// Whether a dependency that the record of `source` names has moved to `target`.
    fn has_moved_between(
        &self,
        source: &MovingStack,
        target: &MovingStack,
        dependency: &ResourceAddress,
    ) -> bool {
        let mut moves =
            self.moves.iter().filter(|moved| moved.leaves(&source.key) && moved.enters(&target.key));
        moves.any(|moved| {
            // After a rename within a stack, the dependencies on record have the new id.
            let has_new_id = !moved.crosses_stacks() && moved.to.address() == dependency;
            has_new_id || moved.from.address() == dependency
        })
    }
}
