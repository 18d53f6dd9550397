//! Tells which resources the steps of a plan remove, so that the exports which name them are withdrawn.

use std::collections::BTreeSet;

use super::{Operation, Step};
use crate::references::exports::{References, RemovedResources};
use crate::state::Record;

impl RemovedResources {
    /// Collects the resources from the steps of a plan for this record. Retained ones are left out, because
    /// values that name them stay valid.
    pub fn of<'s>(steps: impl IntoIterator<Item = &'s Step>, record: &Record) -> Self {
        let (mut ids, mut removed) = (BTreeSet::new(), Vec::new());
        let gone = steps.into_iter().filter(|step| {
            step.operation == Operation::Delete || step.operation == Operation::Replace && !step.retains()
        });
        for step in gone {
            let Some(row) = &step.before else { continue };
            // If an earlier resource still has to be deleted, its row may belong to a newer one by now.
            if record.row(&step.logical_id).is_some_and(|current| current.is_same_resource(row)) {
                ids.insert(step.logical_id.clone());
            }
            removed.push((step.logical_id.clone(), row.clone()));
        }
        Self::new(record, ids, removed)
    }

    /// Returns the exports on record that would be lost if the step of a resource replaced it.
    pub fn exports_at_risk(step: &Step, before: &Record, references: &References) -> Vec<String> {
        let Some(row) = step.before.as_ref().filter(|_| step.may_replace && !step.retains()) else {
            return Vec::new();
        };
        let id = step.logical_id.clone();
        let doomed = Self::new(before, [id.clone()].into(), vec![(id, row.clone())]);
        let named = before
            .importable()
            .into_iter()
            .filter(|(name, value)| doomed.named(value, references.of(name)).is_some());
        // The expression of an earlier value is not known any more, so any of them may name the resource.
        named.chain(before.superseded()).map(|(name, _)| name).collect()
    }
}
