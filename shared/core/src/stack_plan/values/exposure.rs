//! Tells which resources the steps of a plan remove, and which of them other stacks may hold.

use std::collections::BTreeSet;

use super::provenance::fingerprint;
use crate::name::{ExportName, ResourceType};
use crate::references::deleted::DeletedResources;
use crate::references::exports::References;
use crate::references::origins;
use crate::safeguard::Safeguard;
use crate::stack_plan::{Operation, Step};
use crate::state::{Record, ResourceState};

/// The resources of a stack tree that others may hold. No other stack has to be looked at before the rest goes (requirement E38).
#[derive(Clone, Debug, Default)]
pub struct Exposure {
    /// Whether a record has exports without saying what they come from.
    is_unknown: bool,
    fingerprints: BTreeSet<String>,
}

impl Exposure {
    /// `records` are those of a stack and of its nested stacks.
    pub fn from_records<'r>(records: impl IntoIterator<Item = &'r Record>) -> Self {
        let mut exposure = Self::default();
        for record in records {
            exposure.is_unknown |= origins::lacks_any(record);
            exposure.fingerprints.extend(record.exposed());
            let named = record.origins().values().flatten().flat_map(|provenance| &provenance.resources);
            exposure
                .fingerprints
                .extend(named.filter(|(_, chain)| chain.is_empty()).map(|(own, _)| own.clone()));
        }
        exposure
    }

    pub fn covers(&self, state: &ResourceState) -> bool {
        self.is_unknown
            || state.former_stack().is_some() && Safeguard::ProtectMovedResources.is_on()
            || !self.fingerprints.is_empty() && self.fingerprints.contains(&fingerprint(state))
    }

    /// Sets [`Step::is_exposed`].
    pub fn mark<'s>(&self, steps: impl IntoIterator<Item = &'s mut Step>) {
        for step in steps {
            let may_delete = deletes(step) || step.may_replace && !step.retains();
            step.is_exposed = may_delete && step.before.as_ref().is_some_and(|state| self.covers(state));
        }
    }

    /// Returns the fingerprints to keep on the record of the root. If they were not known, all of its resources count.
    pub(crate) fn into_fingerprints(mut self, record: &Record) -> BTreeSet<String> {
        if self.is_unknown {
            self.fingerprints.extend(fingerprints(record));
        }
        self.fingerprints
    }
}

/// Returns the fingerprints of all resources on record, also of those that are to be deleted.
pub(crate) fn fingerprints(record: &Record) -> impl Iterator<Item = String> {
    record.resource_states().chain(record.pending_resources()).map(|(_, state)| fingerprint(state))
}

/// Whether a step is certain to delete the resource that it has found. Values that name a retained one stay valid.
fn deletes(step: &Step) -> bool {
    step.operation == Operation::Delete || step.operation == Operation::Replace && !step.retains()
}

impl DeletedResources {
    /// Collects the resources that the steps of a plan for this record are certain to delete.
    pub fn from_deletes<'s>(steps: impl IntoIterator<Item = &'s Step>, record: &Record) -> Self {
        Self::from_steps(steps.into_iter().filter(|step| deletes(step)), record)
    }

    /// Collects those of them that other stacks may hold.
    pub fn exposed<'s>(steps: impl IntoIterator<Item = &'s Step>, record: &Record) -> Self {
        Self::from_deletes(steps.into_iter().filter(|step| step.is_exposed), record)
    }

    /// Collects the resources that steps have found, as if these deleted them.
    pub fn from_steps<'s>(steps: impl IntoIterator<Item = &'s Step>, record: &Record) -> Self {
        let mut ids = BTreeSet::new();
        let mut deleted = Vec::new();
        for step in steps {
            let Some(state) = &step.before else { continue };
            // If an earlier resource still has to be deleted, its state may belong to a newer one by now.
            if record.view(&step.address).is_some_and(|current| !state.is_replaced_by(current)) {
                ids.insert(step.address.clone());
            }
            deleted.push((&step.address, fingerprint(state), state));
        }
        // What another resource state stands for too is handed over to it, and stays.
        let types: BTreeSet<&ResourceType> = deleted.iter().map(|(.., state)| state.type_name()).collect();
        let staying = record
            .resource_states()
            .filter(|(id, state)| !ids.contains(*id) && types.contains(state.type_name()));
        let staying: BTreeSet<String> = staying.map(|(_, state)| fingerprint(state)).collect();
        deleted.retain(|(_, fingerprint, _)| !staying.contains(fingerprint));
        Self::new(record, ids, &deleted)
    }

    /// Collects all resources of a record.
    pub fn all(record: &Record) -> Self {
        let all: Vec<_> = record
            .resource_states()
            .chain(record.pending_resources())
            .map(|(id, state)| (id, fingerprint(state), state))
            .collect();
        Self::new(record, record.addresses().cloned().collect(), &all)
    }

    /// Returns the exports on record that would be lost if the step of a resource replaced it.
    pub fn exports_at_risk(step: &Step, before: &Record, references: &References) -> Vec<ExportName> {
        let Some(state) = step.before.as_ref() else {
            return Vec::new();
        };
        if !step.may_replace || step.retains() {
            return Vec::new();
        }
        let address = &step.address;
        let doomed = Self::new(before, [address.to_owned()].into(), &[(address, fingerprint(state), state)]);
        let known = before.origins();
        let named = before.importable().into_iter().filter(|(name, value)| {
            doomed
                .named(
                    value,
                    origins::find(known, ExportName::borrowed(name), value),
                    references.named_by(name),
                )
                .is_some()
        });
        named.map(|(name, _)| name.into()).collect()
    }
}
