//! Predicts how long AWS itself needs for a deploy, so that the report of `verify` can show this next to the measured time.
//!
//! The prediction uses the emulator's table of durations per resource type, on which the modelled figures in the manual are based too.

use std::collections::BTreeMap;

use cdkd_core::address::ResourceAddress;
use cdkd_core::state::{DeletionPolicy, Record, ResourceState};

/// A row has a resource type, an operation and its seconds.
const DURATIONS: &str = include_str!("../../../../../../infra/local/localaws/durations.tsv");

/// The seconds of an operation that the table lacks, as in the emulator.
const USUAL_SECONDS: f32 = 3.0;

/// Returns the seconds needed to take a stack from the state `before` to the state `after`: the longest dependency chain of creates and
/// updates, plus that of the deletes. `None` is a stack that does not exist.
pub fn critical_path(before: Option<&Record>, after: Option<&Record>) -> f32 {
    let mut total = 0.0;
    if let Some(record) = after {
        total += longest_chain(record, |address, state| seconds_to_apply(before, address, state));
    }
    if let Some(record) = before {
        total += longest_chain(record, |address, state| seconds_to_delete(after, address, state));
    }
    total
}

/// Returns the seconds needed to create or update a resource. Another physical id means that the resource was replaced.
fn seconds_to_apply(before: Option<&Record>, address: &ResourceAddress, new: &ResourceState) -> f32 {
    match before.and_then(|record| record.resource(address.as_str())) {
        Some(old) if old.id() == new.id() && old.properties() == new.properties() => 0.0,
        Some(old) if old.id() == new.id() => seconds_in_table(new, "update"),
        _ => seconds_in_table(new, "create"),
    }
}

/// Returns the seconds needed to delete a resource, or zero if it stays in the stack or is retained.
fn seconds_to_delete(after: Option<&Record>, address: &ResourceAddress, old: &ResourceState) -> f32 {
    match after.and_then(|record| record.resource(address.as_str())) {
        Some(new) if new.id() == old.id() => 0.0,
        _ if old.deletion_policy() == Some(DeletionPolicy::Retain) => 0.0,
        _ => seconds_in_table(old, "delete"),
    }
}

/// Looks up the duration of an operation in [`DURATIONS`].
fn seconds_in_table(state: &ResourceState, operation: &str) -> f32 {
    let start = format!("{}\t{operation}\t", state.type_name());
    let row = DURATIONS.lines().find_map(|line| line.strip_prefix(&start));
    row.and_then(|rest| rest.split('\t').next()?.parse().ok()).unwrap_or(USUAL_SECONDS)
}

/// Returns the duration of the longest dependency chain. Each round extends the known chains by one resource, so one round per resource is
/// enough.
fn longest_chain(record: &Record, seconds_of: impl Fn(&ResourceAddress, &ResourceState) -> f32) -> f32 {
    let resources: Vec<_> = record
        .resource_states()
        .map(|(address, state)| (address, state, seconds_of(address, state)))
        .collect();

    // This map says after how many seconds each resource is done.
    let mut ends = BTreeMap::new();
    for _ in &resources {
        for (address, state, seconds) in &resources {
            let start =
                state.depends_on().filter_map(|dependency| ends.get(dependency).copied()).fold(0.0, f32::max);
            ends.insert(*address, start + seconds);
        }
    }
    ends.into_values().fold(0.0, f32::max)
}

#[cfg(test)]
mod tests {
    use cdkd_core::name::RecordKey;
    use serde_json::{Value, json};

    use super::*;

    /// Returns the record of an API with a stage, beside a resource of a type that the table lacks.
    fn record(id_of_stage: &str, properties_of_stage: &Value) -> Record {
        let resources = json!({
            "Stage": {
                "physicalId": id_of_stage, "resourceType": "AWS::ApiGateway::Stage",
                "properties": properties_of_stage, "dependencies": ["Api"],
            },
            "Api": { "physicalId": "api", "resourceType": "AWS::ApiGateway::RestApi", "properties": {} },
            "Other": { "physicalId": "other", "resourceType": "Custom::Other", "properties": {}, "deletionPolicy": "Retain" },
        });
        let record = json!({ "version": 9, "stackName": "Shop", "region": "us-east-1", "resources": resources, "outputs": {}, "lastModified": 0 });
        Record::parse(record.to_string().as_bytes(), &RecordKey::parse("Shop", "us-east-1").unwrap()).unwrap()
    }

    #[test]
    fn only_what_changes_counts_and_dependencies_add_up() {
        let first = record("one", &json!({}));
        let updated = record("one", &json!({ "Description": "new" }));
        let replaced = record("two", &json!({}));

        for (before, after, expected) in [
            (None, Some(&first), "5.3"),
            (Some(&first), Some(&first), "0.0"),
            (Some(&first), Some(&updated), "1.7"),
            (Some(&first), Some(&replaced), "4.2"),
            (Some(&first), None, "2.3"),
        ] {
            assert_eq!(format!("{:.1}", critical_path(before, after)), expected);
        }
    }
}
