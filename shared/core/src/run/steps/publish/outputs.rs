//! Writes the outputs and exports of a stack to its records, and remembers which resources they expose. Start at
//! [`record_outputs`].

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::Evaluation;
use crate::address::StackPath;
use crate::name::{ExportName, RecordKey};
use crate::references::exports::Published;
use crate::references::extract::by_export;
use crate::references::{export_state, origins};
use crate::stack_plan::{Exposure, Plan, Step, fingerprints};
use crate::state::Record;
use crate::state::stack_records::StackRecords;

/// Returns the exports of the stack and its nested stacks by path, as the records in S3 have them, and so without
/// unsaved changes. Stacks without exports are left out. When a save changes the result, the index of exports has to be
/// updated.
pub fn stored_exports(records: &StackRecords) -> BTreeMap<StackPath, Map<String, Value>> {
    let by_path = records.all_stored().iter().map(|(path, record)| (path.clone(), record.importable()));
    by_path.filter(|(_, exports)| !exports.is_empty()).collect()
}

/// Writes the outputs to the records, each under its name and, if it is exported, also under its export name.
/// `held` are exports that stay until the clean-up. Returns whether the records still have exports that the
/// template no longer has.
pub(crate) fn record_outputs(
    records: &mut StackRecords,
    plan: &Plan,
    evaluation: &Evaluation,
    held: &[ExportName],
) -> bool {
    // Mark the resources that have moved into this stack as published, and bring the records of nested stacks up to date.
    records.record.mark_arrivals_published();
    records.sync();

    // A nested stack that the template no longer has may still be there, but publishes nothing any more.
    let nothing_published = Published::default();
    let keys: BTreeMap<StackPath, RecordKey> =
        records.all_records().map(|(path, _)| (path.to_owned(), records.key_of(path))).collect();

    // Other stacks may use the values of both the earlier and the new outputs. So the exposed resources are collected
    // before the outputs are replaced, and again afterwards.
    let mut exposed = exposed_fingerprints(records);

    let mut has_stale_exports = false;
    for (path, record) in records.all_records_mut() {
        let published = evaluation.stacks.get(path).map_or(&nothing_published, |stack| &stack.published);

        replace_outputs(record, path, published, plan, held);
        // A record in an earlier format is raised to the current version.
        if let Some(key) = keys.get(path) {
            record.migrate(key);
        }

        has_stale_exports |= record
            .importable()
            .keys()
            .any(|name| !published.export_names.contains(ExportName::borrowed(name)));
    }

    exposed.extend(exposed_fingerprints(records));
    exposed.extend(evaluation.imported_fingerprints.iter().cloned());

    // Resources that have left the record need not be remembered.
    if !exposed.is_empty() && plan.steps().any(Step::may_remove_resource) {
        let on_record: BTreeSet<String> = fingerprints(&records.record).collect();
        exposed.retain(|exposed_fingerprint| on_record.contains(exposed_fingerprint));
    }

    records.record.set_exposed(exposed);
    has_stale_exports
}

/// Replaces the outputs and exports in the record of the stack at `path`. The `held` exports stay, and so do the
/// *retired* ones, which other stacks still import.
fn replace_outputs(
    record: &mut Record,
    path: &StackPath,
    published: &Published,
    plan: &Plan,
    held: &[ExportName],
) {
    // A failed run may have withdrawn an export that this run retires. That export is restored, provided that the plan
    // keeps resources for it. All other withdrawn exports stay withdrawn.
    let mut staying_withdrawn: Vec<ExportName> = by_export(record.withdrawing()).into_keys().collect();
    let is_retired_with_resources =
        |name: &ExportName| plan.retired.get(name).is_some_and(|resources| !resources.is_empty());
    staying_withdrawn.retain(|name| !is_retired_with_resources(name));
    export_state::republish_except(record, &staying_withdrawn);

    // Consumers may still use the earlier value of an export, such as the ARN of a replaced queue. So the earlier
    // values are remembered before `export_state::publish` overwrites them. `origins` are the resources behind each
    // value.
    export_state::remember_old_values(record, published, &plan.untraced);
    export_state::publish(record, published, held.iter().chain(plan.retired.keys()));
    origins::update(record, &published.origins, &plan.inferred);

    // The root lists the retired exports of the whole tree, and a nested stack only its own.
    let retired = plan.retired.iter().filter(|(name, _)| path.is_root() || record.export(name).is_some());
    let retired = retired.map(|(name, ids)| (name.clone(), ids.clone())).collect();
    record.set_retired(&retired);
}

/// Returns the fingerprints of the *exposed* resources: an output has referred to them, so other stacks may use their
/// values.
fn exposed_fingerprints(records: &StackRecords) -> BTreeSet<String> {
    let exposure = Exposure::from_records(records.all_records().map(|(_, record)| record));
    exposure.into_fingerprints(&records.record)
}
