//! Keeps handlers from emptying a resource that stays (rule P35). The plan knows most such cases, but not those of a rollback or
//! a failed create, and not that a resource has become somebody else's.

use super::engine::{Engine, Holder};
use crate::error::Result;
use crate::plan::companions::{on_delete, works_on};
use crate::plan::ownership::Ownership;
use crate::plan::{Operation, Plan, Step};
use crate::resource_types::OnDelete;
use crate::state::Row;
use crate::template::DeletionPolicy;

impl Engine<'_> {
    /// Notes the resources that a clean-up or a destroy deletes.
    pub(super) fn expect_deletes(&self, deletes: &[Step]) {
        let steps = deletes.iter().filter(|step| step.operation == Operation::Delete);
        let holder = |step: &Step| {
            Some(Holder {
                is_pending: step.id != step.logical_id,
                ..Holder::live(&step.logical_id, step.before.as_ref()?)
            })
        };
        self.to_delete.replace(steps.filter_map(holder).collect());
    }

    /// Notes the resources that a rollback deletes: those that the run has created, and that no policy retains.
    pub(super) fn expect_rollback(&self, plan: &Plan) {
        let existed =
            |row: &Row| plan.steps().filter_map(|step| step.before.as_ref()).any(|old| old.has_same_id(row));
        let mut created = Vec::new();
        for step in plan.applies.iter().filter(|step| step.operation != Operation::Adopt) {
            let is_retained = |row: &Row| {
                row.deletion_policy() == Some(DeletionPolicy::Retain)
                    || step.before.is_some() && row.update_replace_policy() == Some(DeletionPolicy::Retain)
            };
            let row = self.row(&step.id).filter(|row| !existed(row) && !is_retained(row));
            created.extend(row.map(|row| Holder::live(&step.id, &row)));
        }
        self.to_delete.replace(created);
    }

    /// Whether the handler of a row would empty a resource that is not about to be deleted.
    pub(super) async fn would_empty_what_stays(&self, row: &Row) -> Result<bool> {
        if on_delete(row) != OnDelete::EmptiesForDelete {
            return Ok(false);
        }
        let target = self.to_delete.borrow().iter().find(|it| works_on(row, &it.row)).cloned();
        let Some(target) = target else { return Ok(true) };
        for holding in self.holdings(&target.logical_id, &target.row) {
            let is_shared = !self.other_holders(&holding.thing, &target).is_empty();
            if is_shared || matches!(self.ownership(&target, &holding).await?, Ownership::Foreign(_)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
