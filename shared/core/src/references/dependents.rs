//! Finds the stacks that still use a resource which another stack, the *producer*, is about to delete or replace
//! (requirement E48). Every delete and replacement is checked, and refused while such a stack exists.
//!
//! A stack *holds* a resource if it has imported or exports a value that comes from the resource. For example, `Data`
//! exports the ARN of a table, `Api` imports and exports it again, and `Web` imports it from `Api`. Both `Api` and
//! `Web` hold the table, even if the export has changed since, or the table has moved to another stack.
//!
//! The *provenance* of a value, which the state records store, lists the resources that the value comes from. Without
//! it, the text of the value is searched. If no record has even the text, the value may refer to any resource.
//!
//! A [`Provenance`] identifies its value by a digest, in the field `value`. It is *partial* if its list of resources
//! may be incomplete, for example because the value was imported from CloudFormation.
//!
//! [`find`] is the entry point: it checks the imports and then the exports of every other stack. The *exporter* is the
//! stack from which a consumer has imported a value. For `Web` above, the exporter is `Api`, and the producer is
//! `Data`.
//!
//! - `search` follows the imports and exports of each stack to the deleted resources.
//! - `refusal` words the error that names the stacks which were found.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::search::Search;
use super::deleted::DeletedResources;
use super::extract::{RecordReferences, digest};
use super::imports::RecordedReads;
use super::scan::{self, Consumer};
use crate::address::ResourceAddress;
use crate::error::{Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::safeguard::Safeguard;
use crate::state::Provenance;

mod refusal;
mod search;
#[cfg(test)]
mod tests;

/// A stack that holds a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DependentStack {
    pub consumer: Consumer,
    pub how: How,
    /// The logical id of the resource in the stack that removes it.
    pub resource: ResourceAddress,
    /// The stacks through which the value has come, the nearest first.
    pub chain: Vec<String>,
}

/// How a stack holds a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum How {
    /// It has imported the value that the export has now.
    Imports,
    /// It has imported a value that the export has had before.
    ImportedEarlier,
    /// It has imported an earlier value, and no record says which resources that value refers to.
    MayHold,
    /// It exports a value that comes from the resource, so others can begin to import it.
    Exports,
}

/// An imported value whose provenance in the consumer's record is missing or partial. For example, an earlier version
/// of cdkd has deployed the consumer with the ARN of a queue, and has not recorded which queue that is. The producer
/// keeps the ARN in its record after the export changes, so that later checks can search the text of the ARN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UntracedValue {
    pub export: ExportName,
    /// The digest of the value. `None` stands for all values of the export.
    pub value: Option<String>,
}

impl UntracedValue {
    /// Whether this entry matches a value of an export.
    pub fn matches(&self, export: &ExportName, value: &Value) -> bool {
        self.export == export
            && self.value.as_ref().is_none_or(|imported_digest| *imported_digest == digest(value))
    }
}

/// The result of a search for dependent stacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependents {
    pub dependents: Vec<DependentStack>,
    /// The values of the producer's exports that it has to keep in its record, even if no stack is in `dependents`.
    pub untraced: BTreeSet<UntracedValue>,
}

/// Finds the stacks that hold one of the `deleted` resources. The producer and its nested stacks are ignored.
///
/// # Errors
/// Returns `StrongReferenceScanIncomplete`, which names a record that cannot be read (requirement E21).
pub fn find<'r>(
    producer: &RecordKey,
    deleted: &DeletedResources,
    records: impl IntoIterator<Item = (&'r RecordKey, Result<&'r RecordReferences, &'r Error>)>,
) -> Result<Dependents> {
    let mut stacks = Vec::new();
    for (key, record) in records {
        let incomplete = |error: &Error| scan::unreadable_error(producer, key, error);
        let record = record.map_err(incomplete)?;
        stacks.push(StackRecord { key, record, reads: record.reads.as_ref().map_err(incomplete)? });
    }

    let search = Search::new(producer, deleted, &stacks);
    let mut found = Dependents::default();
    for stack in stacks.iter().filter(|stack| !search.belongs_to_producer(stack)) {
        search.find_through_imports(stack, &mut found);
        found.dependents.extend(search.find_through_exports(stack));
    }

    // Safeguards are always on, except in tests that check what goes wrong without one.
    if !Safeguard::ProtectEarlierValues.is_on() {
        found.dependents.retain(|dependent| dependent.how != How::ImportedEarlier);
    }

    // `How` sorts the most direct kind of use first, so that is the one reported for each consumer.
    found.dependents.sort();
    found.dependents.dedup_by(|one, other| one.consumer == other.consumer);
    Ok(found)
}

impl Dependents {
    /// Removes the dependent stacks that match a predicate from the result, and returns them.
    pub fn take(&mut self, is_taken: impl Fn(&DependentStack) -> bool) -> Vec<DependentStack> {
        self.dependents.extract_if(.., |dependent| is_taken(dependent)).collect()
    }
}

/// The parts of a stack's state record that the search needs.
struct StackRecord<'r> {
    key: &'r RecordKey,
    record: &'r RecordReferences,
    reads: &'r RecordedReads,
}

impl StackRecord<'_> {
    /// Returns the export names that the stack imports from `region`, each with the name of the exporting stack. That
    /// name is `None` for an import from CloudFormation.
    fn imports<'s>(&'s self, region: &'s str) -> impl Iterator<Item = (&'s ExportName, Option<&'s str>)> {
        let from_cdkd =
            self.reads.imports.iter().filter(|import| import.source_region.eq_ignore_ascii_case(region));
        let from_cloudformation =
            self.reads.cfn_imports.iter().filter(|import| import.source_region.eq_ignore_ascii_case(region));
        let from_cdkd = from_cdkd.map(|import| (import.export(), Some(import.source_stack.as_str())));
        from_cdkd.chain(from_cloudformation.map(|import| (import.export(), None)))
    }

    /// Returns the current value of an export, even if a run has withdrawn the export in order to remove it.
    fn current_value(&self, export: &ExportName) -> Option<&Value> {
        self.record.exports.get(export).or_else(|| self.record.withdrawn.get(export))
    }

    /// Returns the earlier values of an export that the record remembers.
    fn earlier_values(&self, export: &ExportName) -> &[Value] {
        self.record.earlier.get(export).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// Returns the names of all exports that the stack has, is withdrawing, or remembers.
    fn export_names(&self) -> impl Iterator<Item = &ExportName> {
        self.record.exports.keys().chain(&self.record.withdrawing).chain(&self.record.superseded)
    }

    /// Whether a consumer may have imported a value of `export` that this record no longer has. The text of that value
    /// can then not be searched.
    fn lacks_imported_value(&self, export: &ExportName, imported_value: &Provenance) -> bool {
        let current = self.current_value(export);
        let earlier = self.earlier_values(export);
        let has_digest = imported_value.value.is_some();
        if has_digest {
            return !current.into_iter().chain(earlier).any(|value| may_be_value(imported_value, value));
        }

        // The consumer has recorded no digest, so it may have any value that the export has had. A value is missing if
        // the export is listed in `superseded` or `withdrawing`, but the value is not stored. That happens in the
        // extracts of records that earlier versions of cdkd have cached.
        let lacks_earlier_values = self.record.superseded.contains(export) && earlier.is_empty();
        let lacks_withdrawn_value = self.record.withdrawing.contains(export) && current.is_none();
        lacks_earlier_values || lacks_withdrawn_value
    }
}

/// Whether an imported value may be `value`. It may be any value if the consumer has recorded no digest.
fn may_be_value(imported_value: &Provenance, value: &Value) -> bool {
    imported_value.value.as_ref().is_none_or(|imported_digest| *imported_digest == digest(value))
}
