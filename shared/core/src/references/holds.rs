//! Maintains the field `holds` of a state record: the imported values that the stack's resources may still have, each
//! with the resources that it comes from. The exporting stack must not delete those resources (requirement E48).
//!
//! An import can have several values. If a deploy fails halfway, one function may have the ARN of the new table, and
//! another one the ARN of the old table. So [`imports`](super::imports) adds a value before its first use, and removes
//! it only when none of its *users*, the resources that were given the value, is left.
//!
//! Each value is a [`Provenance`]: the digest of the value, its *source resources* in other stacks, such as the table,
//! and its users in this stack, such as the function. A value without a digest stands for any value that the export has
//! ever had. `Provenances` lists the values by export name. While the function `Api` may have either ARN, the
//! record has:
//!
//! ```text
//! "holds": {"TableArn": [
//!   {"value": "{digest of the new ARN}", "resources": {"{fingerprint of the new table}": []}, "users": ["Api"]},
//!   {"value": "{digest of the old ARN}", "resources": {"{fingerprint of the old table}": []}, "users": ["Api"]}
//! ]}
//! ```
//!
//! A save has three steps: `combine` computes the values from the old record, the caller updates the lists of imports, and
//! `set` stores the values.

use std::collections::BTreeSet;

use super::imports::RecordedReads;
use crate::address::ResourceAddress;
use crate::name::ExportName;
use crate::safeguard::Safeguard;
use crate::state::{CURRENT_VERSION, CfnImport, Import, Provenance, Provenances, Record};

/// Returns the values that a stack may hold. An import without an entry may have any value that its export has had.
pub fn on_record(record: &Record) -> Provenances {
    // Another tool has written a newer record, and may have changed the imports without updating `holds` and `builtOn`.
    // So these fields are ignored, and each import may have any value.
    if record.version() > CURRENT_VERSION {
        return Provenances::new();
    }

    // `builtOn` has, by export name, the digest of the value that the last successful deploy imported. Records of
    // earlier versions of cdkd have only that, so a value that `holds` lacks is added with unknown resources.
    let mut holds = record.holds();
    for (name, digest) in record.deploy().map_or_default(|deploy| deploy.built_on) {
        let values = holds.entry(name).or_default();
        let digest = digest.as_str().map(str::to_owned);
        if values.iter().all(|held| held.value != digest) {
            values.push(Provenance::unknown(digest));
        }
    }
    holds
}

/// Returns the values of an import about which nothing is known. The stack may have any value that the export has had.
fn any_value() -> Vec<Provenance> {
    let no_digest = None;
    vec![Provenance::unknown(no_digest)]
}

/// Returns the names of the exports that a record lists as imports.
fn imported_names(record: &Record) -> BTreeSet<ExportName> {
    let mut names = BTreeSet::new();
    for import in record.reads::<Import>().unwrap_or_default() {
        names.insert(import.export_name.into());
    }
    for import in record.reads::<CfnImport>().unwrap_or_default() {
        names.insert(import.export_name.into());
    }
    names
}

/// Combines the values in the record with those that this deploy imports (`now`). Call it before the new imports are
/// added to the record. Otherwise a new import would look like an earlier one, which may have had any value.
///
/// `leftovers` decides which earlier values are kept:
///
/// - `None` means that any resource may still have an earlier value, for example before the resources are updated. All
///   earlier values are kept.
/// - `Some` has the only resources that may still have an earlier value, for example a replaced function that waits for
///   its delete. An earlier value is kept only if one of these resources may use it.
pub(super) fn combine(
    record: &Record,
    now: &RecordedReads,
    leftovers: Option<&BTreeSet<ResourceAddress>>,
) -> Provenances {
    // Only tests switch a safeguard off. Without this one, all earlier values are kept.
    let leftovers = if Safeguard::ForgetEarlierValues.is_on() { leftovers } else { None };
    let mut earlier_holds = on_record(record);
    let mut combined = now.holds.clone();

    // If `now` has an import without its value, the stack may get any value of that export.
    let imports = now.imports.iter().map(Import::export);
    for name in imports.chain(now.cfn_imports.iter().map(CfnImport::export)) {
        combined.entry(name.to_string()).or_insert_with(any_value);
    }

    // Carry the earlier values over, unless no resource can have them any more.
    for name in imported_names(record) {
        let earlier_values = earlier_holds.remove(&name).unwrap_or_else(any_value);
        let combined_values = combined.entry(name.into()).or_default();

        for mut earlier_value in earlier_values {
            if let Some(leftovers) = leftovers {
                if let Some(users) = &mut earlier_value.users {
                    users.retain(|user| leftovers.contains(user.as_str()));
                }
                if !may_have_users(&earlier_value, leftovers) {
                    continue;
                }
            }

            let Some(same_value) =
                combined_values.iter_mut().find(|candidate| candidate.value == earlier_value.value)
            else {
                combined_values.push(earlier_value);
                continue;
            };
            same_value.users = union_of_users(same_value.users.take(), earlier_value.users);

            // The same value can come from other source resources than at the earlier import. For example, a table that
            // is created again under the same name has the same ARN. While any resource may still have the earlier
            // import (`leftovers` is `None`), both the old and the new table stay protected.
            if leftovers.is_none() {
                for (fingerprint, via_stacks) in earlier_value.resources {
                    same_value.resources.entry(fingerprint).or_insert(via_stacks);
                }
            }
        }
    }
    combined
}

/// Whether a resource may still have an earlier value. The caller has already removed the `users` that are not among
/// the `leftovers`. If the users are unknown, any of the `leftovers` may have the value.
fn may_have_users(earlier_value: &Provenance, leftovers: &BTreeSet<ResourceAddress>) -> bool {
    match &earlier_value.users {
        Some(users) => !users.is_empty(),
        None => !leftovers.is_empty(),
    }
}

/// `None` stands for unknown users, so the union is known only if both sets are.
fn union_of_users(
    current_users: Option<BTreeSet<String>>,
    earlier_users: Option<BTreeSet<String>>,
) -> Option<BTreeSet<String>> {
    let mut users = current_users?;
    users.extend(earlier_users?);
    Some(users)
}

/// Stores the held values. Call it after the imports are added to the record, because it drops the values of all
/// exports that the record does not list as imports.
pub(super) fn set(record: &mut Record, mut holds: Provenances) {
    let imported_names = imported_names(record);
    // A missing entry already means "any value", so an entry that says only that is not stored.
    holds.retain(|name, values| imported_names.contains(name.as_str()) && *values != any_value());

    // `on_record` adds the values of the older field `builtOn`. So a value that has left `holds` has to leave `builtOn`
    // too, or the next read would bring it back.
    if let Some(mut deploy) = record.deploy() {
        let count_before = deploy.built_on.len();
        deploy.built_on.retain(|name, digest| {
            let Some(values) = holds.get(name) else { return false };
            values.iter().any(|held| held.value.as_deref() == digest.as_str())
        });
        if deploy.built_on.len() < count_before {
            record.set_deploy(&deploy);
        }
    }

    record.set_holds(holds);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::testing::record;
    use super::*;

    #[test]
    fn e48_an_earlier_value_stays_as_long_as_a_resource_that_was_given_it() {
        let value = |digest: &str, users: &[&str]| json!({"value": digest, "users": users});
        let old = value("old", &["A", "B"]);
        let new = value("new", &["A"]);
        let unknown = json!({"partial": true});
        // Columns: the values on record, the leftovers, and the values afterwards.
        let table: [(_, Option<&[&str]>, _); 7] = [
            (json!({"X": [old]}), None, json!([new, old])),
            (json!({"X": [old]}), Some(&["B"]), json!([new, value("old", &["B"])])),
            (json!({"X": [old]}), Some(&["Other"]), json!([new])),
            (json!({"X": [value("new", &["B"])]}), Some(&["B"]), json!([value("new", &["A", "B"])])),
            (json!({}), None, json!([new, unknown])),
            (json!({}), Some(&["Other"]), json!([new, unknown])),
            (json!({}), Some(&[]), json!([new])),
        ];
        let now = serde_json::from_value(json!({"holds": {"X": [new]}})).unwrap();
        let imports = json!([{"exportName": "X", "sourceStack": "P", "sourceRegion": "us-east-1"}]);
        for (holds, leftovers, expected) in table {
            let before = record("C", json!({"imports": imports, "holds": holds}));
            let left = leftovers.map(|ids| ids.iter().map(|id| ResourceAddress::from(*id)).collect());
            assert_eq!(json!(combine(&before, &now, left.as_ref())["X"]), expected, "{holds} {leftovers:?}");
        }
    }
}
