//! Checks a plan against the *consumers* of its stacks: the stacks that import their exports.
//!
//! As in CloudFormation, an export in use cannot be removed. cdkd also refuses to delete a resource whose value a
//! consumer still uses. A consumer in the same run causes no refusal. The export is then *held*: it stays until the
//! consumer is deployed and the clean-up runs. `judge` calls these checks.
//!
//! A `part` is the effect of a plan on the exports of a stack or of one nested stack. A stack *claims* the names that
//! it begins to export, and *withdraws* the exports that it removes or whose resources it replaces.

use std::collections::BTreeMap;

use crate::error::{Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::protocol::handshake::StackIntent;
use crate::references::dependents::How;
use crate::references::export_state::root_stack_of;
use crate::references::exports::{Difference, Why, Withdrawal};
use crate::references::scan::{Consumer, Intent, Scan};
use crate::references::{dependents, export_state, proxy, scan};
use crate::run::plan::{Deployment, ExternalState, PreparedStack, RunPlan};

impl Deployment {
    /// Returns the exports that all of their importers lose, such as an export that has left the template. An export
    /// that stays while its table is replaced is left out. `check_deleted_resources` finds the importers that still use
    /// the old table.
    fn lost_exports(&self) -> Vec<ExportName> {
        let lost = self.planned.difference().lost().into_iter();
        lost.filter(Withdrawal::affects_all_importers).map(|export| export.name).collect()
    }

    /// Whether an export moves between the stack and its nested stacks, or to another stack of the run that already has
    /// it.
    pub(super) fn moves_export(&self) -> bool {
        self.planned.difference().withdrawn.iter().any(|export| export.why == Why::Moves)
    }

    /// Whether the plan removes an export, or deletes a resource that other stacks may use.
    pub(super) fn takes_from_others(&self) -> bool {
        !self.lost_exports().is_empty() || !self.planned.deleted.is_empty()
    }
}

impl RunPlan<'_> {
    /// Returns every reason for which other stacks forbid the plan of a stack, the most important first. Also sets
    /// `held` and `taken_over` in `prepared`.
    pub(super) fn check_consumers(
        &self,
        deployment: &Deployment,
        external: &ExternalState<'_>,
        prepared: &mut PreparedStack,
    ) -> Vec<Error> {
        let key = deployment.stack.key();
        let mut errors = Vec::new();
        for (path, part) in &deployment.planned.parts {
            errors.extend(
                self.check_export_names(&path.record_key(key), &part.difference.claims, external).err(),
            );
        }

        // A deploy destroys no CloudFormation stack, so every importer there counts.
        let is_destroyed = |_importer: &Consumer| false;
        errors.extend(check_importers_in_cloudformation(key, external, is_destroyed).err());
        match self.check_removals_and_find_held(deployment, external) {
            Ok(still_imported) => {
                // For example, an export has moved from `Api` to `Data`, and both records still have it. The importers
                // get the value from `Data`, so `Api` does not hold the export. Otherwise the clean-ups of the two
                // stacks could wait for each other.
                (prepared.taken_over, prepared.held) =
                    still_imported.into_iter().partition(|name| self.is_exported_by_other_stack(name, key));
            }
            Err(error) => errors.push(error),
        }
        errors
    }

    /// Whether another stack of the run in the region of `key` already exports this name, and keeps it.
    fn is_exported_by_other_stack(&self, name: &ExportName, key: &RecordKey) -> bool {
        self.deployments().any(|Deployment { stack, planned }| {
            stack.key() != key && stack.key().region == key.region && planned.keeps_export(name)
        })
    }

    /// Refuses names that another stack of the region exports (requirement E4).
    fn check_export_names(
        &self,
        exporter: &RecordKey,
        names: &[ExportName],
        external: &ExternalState<'_>,
    ) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let mut records = Vec::new();
        for (key, record) in external.records.iter().filter(|(key, _)| key.region == exporter.region) {
            // A record that cannot be read may own one of the names, so it is an error.
            records.push((*key, record.map_err(Clone::clone)?));
        }
        export_state::check_name_conflicts(exporter, names, &self.dropped, records)
    }

    /// Returns the exports to hold for consumers in the run.
    ///
    /// Fails if the plan takes an export or a resource from a consumer outside of the run, or from a *retired*
    /// export: one that has left its template, and keeps its old value for its importers.
    fn check_removals_and_find_held(
        &self,
        deployment: &Deployment,
        external: &ExternalState<'_>,
    ) -> Result<Vec<ExportName>> {
        if !deployment.takes_from_others() {
            return Ok(Vec::new());
        }

        let Deployment { stack, planned } = deployment;
        let key = stack.key();
        // Another tool that has locked a stack may be about to record an import, which the records would not show yet.
        scan::check_locks(key, external.locks.iter().copied(), external.now)?;
        let is_in_this_run = |consumer: &Consumer| self.has_stack(&consumer.key);

        // If a lost export has an importer in the run, it may be held. An importer outside of the run is a refusal.
        let lost_names = deployment.lost_exports();
        let mut to_hold = Vec::new();
        if !lost_names.is_empty() {
            let difference = planned.difference();
            let importers = scan::consumers(key, Some(&lost_names), external.records.iter().copied())?;
            to_hold = exports_to_hold(&difference, &importers, is_in_this_run);
            scan::refuse(key, &importers.without(is_in_this_run), Intent::Withdraw(&difference.lost()))?;
        }

        self.check_deleted_resources(deployment, external)?;
        Ok(to_hold)
    }

    /// Refuses to delete resources whose values other stacks would still use after the run.
    fn check_deleted_resources(&self, deployment: &Deployment, external: &ExternalState<'_>) -> Result<()> {
        let key = deployment.stack.key();
        let deleted = &deployment.planned.deleted;
        if deleted.is_empty() {
            return Ok(());
        }
        let mut dependent_stacks = dependents::find(key, deleted, external.records.iter().copied())?;

        // `take` removes the dependents that cause no refusal: the stacks of this run, which get their new values
        // before the clean-up deletes anything. There is one exception. For example, `Api` exports the name of a table
        // of this stack again (`How::Exports`), and retires that export. A retired export keeps its old value, so the
        // table must stay.
        dependent_stacks.take(|dependent| {
            let keeps_old_value =
                dependent.how == How::Exports && self.is_retired_export(&dependent.consumer);
            self.has_stack(&dependent.consumer.key) && !keeps_old_value
        });
        dependent_stacks.refuse(key)
    }

    /// Whether the stack `exporter.key` is deployed by the run, and keeps `exporter.export` as a retired export. That
    /// stack is a `Consumer`, because it has imported the value that it exports.
    fn is_retired_export(&self, exporter: &Consumer) -> bool {
        let root = root_stack_of(&exporter.key);
        let mut stacks = self.deployments().map(|deployment| &deployment.stack);
        stacks.any(|stack| *stack.key() == root && stack.exports_to_retire.contains_key(&exporter.export))
    }
}

/// Refuses to destroy stacks whose exports or resources other stacks still use (requirement E34). `destroyed_stacks`
/// lists all stacks of the destroy. `producers` has an entry for each of these stacks that has exports or resources
/// which others may use.
///
/// # Errors
/// Returns `StackHasActiveImportsError`, or `StrongReferenceScanIncomplete` if the consumers cannot be determined.
pub fn check_destroy(
    producers: &[&StackIntent],
    destroyed_stacks: &[RecordKey],
    external: &ExternalState<'_>,
) -> Result<()> {
    let Some(first_producer) = producers.first() else { return Ok(()) };
    let is_in_this_run = |key: &RecordKey| destroyed_stacks.contains(&root_stack_of(key));
    // The locks of the run's own stacks need no check here: if one is locked, the run fails to lock it.
    let locks = external.locks.iter().copied().filter(|(key, _)| !is_in_this_run(key));
    // One check serves all producers. Their locks are filtered out above, so the key matters only for the error.
    scan::check_locks(&first_producer.key, locks, external.now)?;
    let mut scans = BTreeMap::new();
    let mut errors = Vec::new();
    for StackIntent { key, deleted, .. } in producers {
        // A destroy removes all exports, so the scan is not limited to certain names. Consumers that are destroyed too
        // do not count.
        let only_exports = None;
        let importers = scan::consumers(key, only_exports, external.records.iter().copied())?;
        scans.insert(key.clone(), importers.without(|consumer| is_in_this_run(&consumer.key)));
        if !deleted.is_empty() {
            let mut dependent_stacks = dependents::find(key, deleted, external.records.iter().copied())?;
            // This removes the dependents that are destroyed too, so that only the others cause a refusal.
            dependent_stacks.take(|dependent| is_in_this_run(&dependent.consumer.key));
            errors.extend(dependent_stacks.refuse(key).err());
        }
    }
    scan::refuse_destroy(&scans)?;
    scan::combine_errors(errors)
}

/// Refuses to remove exports of the proxy stack that are still imported in CloudFormation. Importers for which
/// `is_destroyed` is true do not count. CloudFormation checks this again when `provision` changes the proxy stack.
pub(super) fn check_importers_in_cloudformation(
    key: &RecordKey,
    external: &ExternalState<'_>,
    is_destroyed: impl Fn(&Consumer) -> bool,
) -> Result<()> {
    let Some(importers) = external.importers.get(key) else { return Ok(()) };
    proxy::refuse(key, &importers.clone()?.without(is_destroyed))
}

/// Returns the exports of a stack that have to stay until the clean-up. The template no longer has them, but other
/// stacks of the run import them until they are deployed. `consumers` has the importers of the removed exports.
pub fn exports_to_hold(
    difference: &Difference,
    consumers: &Scan,
    is_in_run: impl Fn(&Consumer) -> bool,
) -> Vec<ExportName> {
    let imported_in_run = consumers.exports_imported_in_run(is_in_run);
    let no_longer_exported =
        difference.withdrawn.iter().filter(|withdrawal| withdrawal.why == Why::NotExported);
    no_longer_exported
        .filter(|withdrawal| imported_in_run.contains(&withdrawal.name))
        .map(|withdrawal| withdrawal.name.clone())
        .collect()
}
