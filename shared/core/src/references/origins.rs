//! Maintains the field `origins` of a state record: for each exported value, the resources that it was computed from
//! (its [`Provenance`]). An export of `Fn::GetAtt: [Table, Arn]`, for example, comes from the table.
//!
//! An importing stack copies the provenance into its own record. So cdkd can refuse to delete a resource while another
//! stack still uses one of its values (requirement E48).

use std::collections::BTreeSet;

use serde_json::Value;

use super::extract::{by_export, digest};
use crate::name::ExportName;
use crate::state::{Provenance, Provenances, Record};

/// Returns the provenance of one value of an export.
pub fn find<'p>(origins: &'p Provenances, name: &ExportName, value: &Value) -> Option<&'p Provenance> {
    let provenances = origins.get(name)?;
    let digest = Some(digest(value));
    provenances.iter().find(|provenance| provenance.value == digest)
}

/// Returns all export values that other stacks may have imported from this one: the published values, those that a run
/// is removing, and the earlier values that the record keeps.
pub fn values(record: &Record) -> Vec<(ExportName, Value)> {
    let mut values: Vec<(ExportName, Value)> = Vec::new();
    for (name, value) in record.importable().into_iter().chain(record.withdrawing()) {
        values.push((name.into(), value));
    }
    for (name, earlier_values) in record.superseded() {
        for value in earlier_values.as_array().into_iter().flatten() {
            values.push((name.clone().into(), value.clone()));
        }
    }
    values
}

/// Whether at least one export value of the record has no provenance. Earlier versions of cdkd and other tools write
/// such records.
pub(crate) fn has_value_without_provenance(record: &Record) -> bool {
    values(record).iter().any(|(name, value)| find(record.origins(), name, value).is_none())
}

/// Returns the exports that refer to a resource of this stack which was deleted by hand. `existing` are the
/// fingerprints (the ids that a provenance uses) of the resources that still exist.
pub(crate) fn dangling_exports(record: &Record, existing: &BTreeSet<String>) -> Vec<ExportName> {
    let mut dangling = Vec::new();
    for (name, value) in by_export(record.importable()) {
        let Some(provenance) = find(record.origins(), &name, &value) else { continue };

        // A resource of this stack has an empty `via_stacks`. Any other belongs to a stack from which the value was
        // imported, and `existing` does not list those resources.
        let has_lost_resource = provenance
            .resources
            .iter()
            .any(|(fingerprint, via_stacks)| via_stacks.is_empty() && !existing.contains(fingerprint));
        if has_lost_resource {
            dangling.push(name);
        }
    }
    dangling
}

/// Replaces the field `origins` with the best provenance for each export value that the record has now, so the values
/// have to be stored first. The first choice is `traced`, which the deploy has found while it computed the values that
/// it publishes. The second is the provenance that the record already has. The last is `inferred`: the resources from
/// which the plan presumes a recorded value to come. A value without any of these gets no entry.
pub fn update(record: &mut Record, traced: &Provenances, inferred: &Provenances) {
    let before = record.origins();
    let mut origins = Provenances::new();
    for (name, value) in values(record) {
        let best_provenance = find(traced, &name, &value)
            .or_else(|| find(before, &name, &value))
            .or_else(|| find(inferred, &name, &value));
        let Some(provenance) = best_provenance else { continue };

        // `values` may list a value twice, for example as a published and as an earlier one.
        let is_stored = find(&origins, &name, &value).is_some();
        if !is_stored {
            origins.entry(name.into()).or_default().push(provenance.clone());
        }
    }
    record.set_origins(origins);
}
