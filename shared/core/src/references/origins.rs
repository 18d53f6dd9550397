//! Keeps on a producer's record where the values of its exports come from (requirement E48).

use std::collections::BTreeSet;

use serde_json::Value;

use super::extract::{by_export, digest};
use crate::name::ExportName;
use crate::state::{Provenance, Provenances, Record};

/// Returns what is known of one value of an export.
pub fn find<'p>(origins: &'p Provenances, name: &ExportName, value: &Value) -> Option<&'p Provenance> {
    let known = origins.get(name)?;
    let digest = Some(digest(value));
    known.iter().find(|provenance| provenance.value == digest)
}

/// Returns the values that others may have from a record, each with its export: the published, withdrawn and earlier ones.
pub fn values(record: &Record) -> Vec<(ExportName, Value)> {
    let earlier = record.superseded().into_iter().flat_map(|(name, values)| {
        let values = values.as_array().cloned().unwrap_or_default();
        values.into_iter().map(move |value| (name.clone(), value))
    });
    record
        .importable()
        .into_iter()
        .chain(record.withdrawing())
        .chain(earlier)
        .map(|(name, value)| (name.into(), value))
        .collect()
}

/// Whether a record has a value without saying where it comes from, as those of earlier versions of cdkd and other tools do.
pub(crate) fn lacks_any(record: &Record) -> bool {
    values(record).iter().any(|(name, value)| find(record.origins(), name, value).is_none())
}

/// Returns the exports whose values name a resource of the stack's own that is no longer among the `existing` ones, by their
/// fingerprints. Such a resource was deleted by hand.
pub(crate) fn dangling(record: &Record, existing: &BTreeSet<String>) -> Vec<ExportName> {
    let is_gone = |(fingerprint, through): (&String, &Vec<String>)| {
        // A value that has come through other stacks names a resource of theirs, which this record cannot
        // have.
        through.is_empty() && !existing.contains(fingerprint)
    };
    let is_dangling = |(name, value): &(ExportName, Value)| {
        find(record.origins(), name, value).is_some_and(|origin| origin.resources.iter().any(is_gone))
    };
    by_export(record.importable()).into_iter().filter(is_dangling).map(|(name, _)| name).collect()
}

/// Writes the origins of the values that a record has now. Those that a deploy has `traced` come first, then those on record, and
/// then those that a plan has `inferred`.
pub fn update(record: &mut Record, traced: &Provenances, inferred: &Provenances) {
    let before = record.origins();
    let mut origins = Provenances::new();
    for (name, value) in values(record) {
        let found = [traced, before, inferred].into_iter().find_map(|known| find(known, &name, &value));
        if let Some(found) = found
            && find(&origins, &name, &value).is_none()
        {
            origins.entry(name.into()).or_default().push(found.clone());
        }
    }
    record.set_origins(origins);
}
