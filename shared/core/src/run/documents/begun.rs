//! The document `begun.json`: facts about the state records of a stack at the start of a run.
//!
//! The step `begin` writes it after locking the stack. The run then changes the records, so later steps, above all
//! the rollback, look here for the earlier state.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::address::{ResourceAddress, StackPath};
use crate::digest::Digest;
use crate::input::options::is_default;
use crate::name::ExportName;
use crate::references::extract::by_export;
use crate::references::imports::RecordedReads;
use crate::run::document;
use crate::schema;
use crate::stack_plan::{Plan, Step};
use crate::state::stack_records::StackRecords;
use crate::state::{CURRENT_VERSION, DeletionPolicy, Record};
use crate::timestamp::Timestamp;

/// The document `begun.json` of a stack, which describes its records as the run found them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the stored document")]
pub struct Begun {
    pub execution: String,
    /// The `AWS::StackId` of the stack.
    pub stack_id: String,
    /// The format version of the record, or null if the stack had no record.
    pub version: Option<u64>,
    /// The exports that an earlier run had begun to remove, by the path of each stack that had a record. Their
    /// resources may already be deleted, so a failure of this run does not restore these exports (requirement E26).
    pub withdrawing: BTreeMap<StackPath, Vec<ExportName>>,
    /// Whether an earlier run has left work that this one finishes first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovers: bool,
    /// Whether an earlier run has left moves that are not finished. The moves of this run are then not rolled back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_moving: bool,
    /// Whether the history says that the deploy before this one has failed. `prepare` clears that mark if the stack is
    /// unchanged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed_deploy: bool,
    /// Whether an earlier deploy has applied its changes, but ended while it watched alarms, and so did not publish them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_staged: bool,
    /// The revision (the deployed templates and settings) that the record named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Digest>,
    /// The imports and output reads of each stack before the run, by its path. A rollback restores them.
    #[serde(default)]
    pub reads: BTreeMap<StackPath, RecordedReads>,
    /// The resources that had the deletion policy `Retain`. If the record has more of them after a rollback, they are from this
    /// run, and may still use its new imports.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retained: BTreeSet<ResourceAddress>,
    /// When the run had locked all of its stacks. The history entries of the run get this time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at: Timestamp,
    /// The expiry of the stack before `begin` extended it, if it did. The run is planned with this earlier expiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_expiry: Option<Timestamp>,
}

document!(Begun, "begun.json", execution);

impl Begun {
    /// Describes the records that a run found. `new_stack_id` is for a stack that has no id on record.
    ///
    /// The step `begin` then sets `recovers`, `has_failed_deploy`, `at` and `earlier_expiry`.
    pub fn new(execution: &str, records: &StackRecords, new_stack_id: &str) -> Self {
        let mut withdrawing = BTreeMap::new();
        let mut reads = BTreeMap::new();
        for (path, record) in records.all_records() {
            let export_names: Vec<ExportName> = by_export(record.withdrawing()).into_keys().collect();
            withdrawing.insert(path.to_owned(), export_names);
            if let Ok(reads_of_stack) = RecordedReads::from_record(record) {
                reads.insert(path.to_owned(), reads_of_stack);
            }
        }

        Self {
            execution: execution.to_owned(),
            stack_id: stack_id_of(&records.record, new_stack_id),
            version: records.stored(&StackPath::ROOT).map(Record::version),
            withdrawing,
            recovers: false,
            has_failed_deploy: false,
            is_moving: records.record.has_unfinished_moves(),
            is_staged: records.record.is_staged(),
            at: Timestamp::EPOCH,
            earlier_expiry: None,
            retained: addresses_with_retain_policy(&records.record),
            revision: records.revision(),
            reads,
        }
    }

    /// Returns the exports of the stack at `path` that an earlier run had withdrawn.
    pub fn withdrawn(&self, path: &StackPath) -> &[ExportName] {
        self.withdrawing.get(path).map_or_default(Vec::as_slice)
    }

    /// Returns the paths of the nested stacks that were on record. `withdrawing` has a key for each of them.
    pub fn nested(&self) -> impl Iterator<Item = &StackPath> {
        self.withdrawing.keys().filter(|path| !path.is_root())
    }

    /// Whether the run may call the handler of a custom resource in this stack, which can leave a response or a secret
    /// behind. This is derived from the plan, because the reports of the steps can be lost. The work that the run
    /// finishes for an earlier run (`recovers`) may involve any resource.
    pub fn may_call_handlers(&self, plan: &Plan) -> bool {
        self.recovers || plan.steps().any(concerns_custom_resource)
    }

    /// Returns a text such as `8→9` if this run raises the record to the current version.
    pub fn version_change_text(&self) -> Option<String> {
        let old_version = self.version.filter(|version| *version < CURRENT_VERSION)?;
        Some(format!("{old_version}→{CURRENT_VERSION}"))
    }
}

/// Whether the resource of a step is a custom resource, before or after the step.
fn concerns_custom_resource(step: &Step) -> bool {
    let was_custom = step.before.as_ref().is_some_and(|state| schema::is_custom(state.type_name()));
    was_custom || schema::is_custom(&step.type_name)
}

/// Returns the ids of the resources with the deletion policy `Retain`.
pub(crate) fn addresses_with_retain_policy(record: &Record) -> BTreeSet<ResourceAddress> {
    let states =
        record.resource_states().filter(|(_, state)| state.deletion_policy() == Some(DeletionPolicy::Retain));
    states.map(|(address, _)| address.to_owned()).collect()
}

/// Returns the recorded `AWS::StackId`, or `new_id` if there is none.
pub fn stack_id_of(record: &Record, new_id: &str) -> String {
    match record.deploy() {
        Some(deploy) => deploy.stack_id,
        None => new_id.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::{key, producer, record_of};
    use crate::state::ResourceState;
    use crate::state::tree::NESTED;
    use serde_json::json;

    #[test]
    fn what_a_run_finds_is_noted() {
        let mut root = record_of(8, "P", json!({"withdrawing": {"X": 1}}));
        root.put_resource(&"N".into(), ResourceState::new(NESTED, "arn:n"));
        let mut nested = producer("P~N", &["Y"]);
        crate::references::export_state::withdraw_all(&mut nested);
        let stored = [(StackPath::ROOT, root), ("N".into(), nested)].into();
        let begun = Begun::new("e", &StackRecords::new(&key("P"), stored), "new");
        assert_eq!((begun.stack_id.as_str(), begun.version), ("new", Some(8)));
        assert_eq!(
            (begun.withdrawn(&StackPath::ROOT), begun.withdrawn(&"N".into())),
            (&["X".into()][..], &["Y".into()][..])
        );
        assert_eq!(
            (begun.withdrawn(&"M".into()).len(), begun.nested().collect::<Vec<_>>()),
            (0, vec![&"N".into()])
        );
        assert_eq!(begun.version_change_text().as_deref(), Some("8→9"));
        let new = Begun::new("e", &StackRecords::new(&key("P"), BTreeMap::new()), "new");
        assert_eq!((new.version, new.version_change_text(), new.nested().count()), (None, None, 0));
    }
}
