//! Finds out what the stacks that import from a run forbid, and which exports have to stay for those in the run.

use std::collections::BTreeMap;

use crate::error::{Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::protocol::handshake::StackIntent;
use crate::references::dependents::How;
use crate::references::export_state::lock_of;
use crate::references::exports::{Difference, Why, Withdrawal};
use crate::references::scan::{Consumer, Intent, Scan};
use crate::references::{dependents, export_state, proxy, scan};
use crate::run::plan::{Deployment, ExternalState, PreparedStack, RunPlan};

impl Deployment {
    /// Returns the exports that all of their importers lose.
    fn lost_exports(&self) -> Vec<ExportName> {
        let lost = self.planned.difference().lost().into_iter();
        lost.filter(Withdrawal::affects_all_importers).map(|export| export.name).collect()
    }

    /// Whether an export goes to a nested stack, or comes from one.
    pub(super) fn moves_export(&self) -> bool {
        self.planned.difference().withdrawn.iter().any(|export| export.why == Why::Moves)
    }

    pub(super) fn takes_from_others(&self) -> bool {
        !self.lost_exports().is_empty() || !self.planned.deleted.is_empty()
    }
}

impl RunPlan<'_> {
    /// Returns every reason for which other stacks forbid the plan of one, the most important first. Notes in `prepared` which of its
    /// exports have to stay until other stacks of the run are deployed.
    pub(super) fn check_consumers(
        &self,
        deployment: &Deployment,
        external: &ExternalState<'_>,
        prepared: &mut PreparedStack,
    ) -> Vec<Error> {
        let key = deployment.stack.key();
        let mut errors = Vec::new();
        for (path, part) in &deployment.planned.parts {
            errors.extend(self.check_names(&path.record_key(key), &part.difference.claims, external).err());
        }
        errors.extend(check_importers(key, external, |_| false).err());
        match self.held_exports(deployment, external) {
            Ok(held) => {
                // An export that another stack has already is not held. Otherwise each clean-up could wait for the other.
                let is_taken_over = |name: &ExportName| {
                    self.deployments().any(|Deployment { stack, planned }| {
                        stack.key() != key && stack.key().region == key.region && planned.keeps_export(name)
                    })
                };
                (prepared.taken_over, prepared.held) = held.into_iter().partition(is_taken_over);
            }
            Err(error) => errors.push(error),
        }
        errors
    }

    /// Refuses names that another stack of the region exports (requirement E4).
    fn check_names(&self, own: &RecordKey, names: &[ExportName], external: &ExternalState<'_>) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let mut records = Vec::new();
        for (key, record) in external.records.iter().filter(|(key, _)| key.region == own.region) {
            // A record that cannot be read may own one of the names, so it is an error.
            records.push((*key, record.map_err(Clone::clone)?));
        }
        export_state::conflicts(own, names, &self.dropped, records)
    }

    /// Refuses a plan that takes a name or a resource away from other stacks. Those of the run get their turn first, unless they keep a
    /// retired export. Returns the exports that have to stay for them until the clean-up.
    fn held_exports(&self, deployment: &Deployment, external: &ExternalState<'_>) -> Result<Vec<ExportName>> {
        if !deployment.takes_from_others() {
            return Ok(Vec::new());
        }
        let Deployment { stack, planned } = deployment;
        let key = stack.key();
        scan::check_locks(key, external.locks.iter().copied(), external.now)?;
        let is_inside = |consumer: &Consumer| self.has(&consumer.key);
        let names = deployment.lost_exports();
        let mut exports = Vec::new();
        if !names.is_empty() {
            let difference = planned.difference();
            let found = scan::consumers(key, Some(&names), external.records.iter().copied())?;
            exports = held(&difference, &found, is_inside);
            scan::refuse(key, &found.without(is_inside), Intent::Withdraw(&difference.lost()))?;
        }
        if !planned.deleted.is_empty() {
            let mut found = dependents::find(key, &planned.deleted, external.records.iter().copied())?;
            // Stacks of this run get their new values before the clean-up deletes anything. Only a retired
            // export keeps its old value.
            found.take(|dependent| {
                let keeps_it = dependent.how == How::Exports && self.retires(&dependent.consumer);
                is_inside(&dependent.consumer) && !keeps_it
            });
            found.refuse(key)?;
        }
        Ok(exports)
    }

    /// Whether a stack of the run keeps this export as a retired one.
    fn retires(&self, exporter: &Consumer) -> bool {
        let root = lock_of(&exporter.key);
        let mut stacks = self.deployments().map(|deployment| &deployment.stack);
        stacks.any(|stack| *stack.key() == root && stack.retire.contains_key(&exporter.export))
    }
}

/// Refuses the destroy of stacks from which others import, or whose resources they hold (requirement E34).
/// `all` are the stacks that go together.
///
/// # Errors
/// Returns `StackHasActiveImportsError`, or `StrongReferenceScanIncomplete` if that cannot be told.
pub fn check_destroy(
    producers: &[&StackIntent],
    all: &[RecordKey],
    external: &ExternalState<'_>,
) -> Result<()> {
    let Some(first) = producers.first() else { return Ok(()) };
    let is_inside = |key: &RecordKey| all.contains(&lock_of(key));
    // If a stack of the run is locked, the run will fail to lock it.
    let locks = external.locks.iter().copied().filter(|(key, _)| !is_inside(key));
    scan::check_locks(&first.key, locks, external.now)?;
    let mut scans = BTreeMap::new();
    let mut held = Vec::new();
    for StackIntent { key, deleted, .. } in producers {
        let found = scan::consumers(key, None, external.records.iter().copied())?;
        scans.insert(key.clone(), found.without(|consumer| is_inside(&consumer.key)));
        if !deleted.is_empty() {
            let mut found = dependents::find(key, deleted, external.records.iter().copied())?;
            found.take(|dependent| is_inside(&dependent.consumer.key));
            held.extend(found.refuse(key).err());
        }
    }
    scan::refuse_destroy(&scans)?;
    scan::together(held)
}

/// Refuses what stacks of CloudFormation forbid, unless the same run destroys them. CloudFormation has the last word, when `provision` changes
/// the proxy stack.
pub(super) fn check_importers(
    key: &RecordKey,
    external: &ExternalState<'_>,
    goes: impl Fn(&Consumer) -> bool,
) -> Result<()> {
    let Some(importers) = external.importers.get(key) else { return Ok(()) };
    proxy::refuse(key, &importers.clone()?.without(goes))
}

/// Returns the exports of a stack that have to stay until the clean-up. The template no longer has them, but
/// other stacks of the run import them until they are deployed themselves. `found` are the consumers of what
/// the stack takes away, and `inside` says whether this run deploys a consumer.
pub fn held(difference: &Difference, found: &Scan, inside: impl Fn(&Consumer) -> bool) -> Vec<ExportName> {
    let within = found.exports_within(inside);
    let gone = difference.withdrawn.iter().filter(|gone| gone.why == Why::NotExported);
    gone.filter(|gone| within.contains(&gone.name)).map(|gone| gone.name.clone()).collect()
}
