//! Changes the exports on record, and checks what other stacks have on record. These are the steps of the
//! [handshake](crate::protocol::handshake): producer and consumer each write their intent into their own
//! record and then look at that of the other. S3 is strongly consistent, so one of the two always sees the
//! other (`docs/contributing/decisions/references.md#record-the-intent-then-read`).
//!
//! The consumer's second read compares the value and not only the name, because the producer may have been
//! destroyed and deployed again between the two reads (requirement E25).

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::dependents::UntracedValue;
use super::exports::Published;
use super::extract::RecordReferences;
use super::{abridged, quoted};
use crate::address::StackPath;
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey, StackName};
use crate::next_command::NextCommand;
use crate::state::Record;
use crate::state::lock::Lock;
use crate::value::strictly_equal;

/// Moves exports from what is published to `withdrawing`, before a scan for their consumers. Returns their names.
///
/// In a record below version 9, every output can be imported, so every output can be withdrawn.
pub fn withdraw<'n>(record: &mut Record, names: impl IntoIterator<Item = &'n ExportName>) -> Vec<ExportName> {
    let importable = record.importable();
    let mut outputs = record.outputs();
    let mut exports = record.exported_names();
    let mut withdrawing = record.withdrawing();
    let mut moved = Vec::new();

    for name in names {
        if !importable.contains_key(name) {
            continue;
        }
        if let Some(value) = outputs.shift_remove(name) {
            withdrawing.insert(name.to_string(), value);
            exports.retain(|known| known != name);
            moved.push(name.to_owned());
        }
    }

    if !moved.is_empty() {
        record.set_published(outputs);
        record.set_export_names(&exports);
        record.set_withdrawing(withdrawing);
    }
    moved
}

/// Whether other stacks can import something from this one, or may still have a value that they imported.
pub fn has_exports(record: &Record) -> bool {
    !(record.importable().is_empty() && record.withdrawing().is_empty() && record.superseded().is_empty())
}

/// Withdraws everything that can be imported, for a destroy.
pub fn withdraw_all(record: &mut Record) -> Vec<ExportName> {
    let names = record.importable();
    withdraw(record, names.keys().map(ExportName::borrowed))
}

/// Publishes again what was withdrawn. Returns the names.
///
/// If another value has been published under a name in the meantime, that value is newer and stays.
pub fn republish(record: &mut Record) -> Vec<ExportName> {
    republish_except(record, &[])
}

/// Publishes again what this run has withdrawn, after a scan refused it or after a rollback before any
/// delete. Returns the names.
///
/// `earlier` are the exports that the run already found withdrawn. An earlier run may have deleted what their
/// values name, so they stay withdrawn until a deploy publishes them anew (requirement E26).
pub fn republish_except(record: &mut Record, earlier: &[ExportName]) -> Vec<ExportName> {
    let (still_withdrawn, returning): (Map<String, Value>, Map<String, Value>) =
        record.withdrawing().into_iter().partition(|(name, _)| earlier.contains(ExportName::borrowed(name)));
    if returning.is_empty() {
        return Vec::new();
    }

    let mut outputs = record.outputs();
    let mut exports = record.exported_names();
    let names: Vec<ExportName> = returning.keys().map(ExportName::borrowed).cloned().collect();
    for (name, value) in returning {
        outputs.entry(name.clone()).or_insert(value);
        if record.says_exports() && !exports.contains(ExportName::borrowed(&name)) {
            exports.push(name.into());
        }
    }

    record.set_published(outputs);
    record.set_export_names(&exports);
    record.set_withdrawing(still_withdrawn);
    names
}

/// Rolls back what a run has withdrawn and claimed, if it was refused before its first call. Exports and
/// outputs that are the same as in `found` also get the order that they have there, so that the record is as
/// the run found it (requirement E28).
pub fn roll_back_intent(record: &mut Record, found: Option<&Record>, earlier: &[ExportName]) {
    republish_except(record, earlier);
    unclaim(record);
    let Some(found) = found else { return };

    let names_in = |record: &Record| record.exported_names().into_iter().collect::<BTreeSet<_>>();
    if names_in(record) == names_in(found) {
        record.set_export_names(&found.exported_names());
    }
    if record.outputs() == found.outputs() {
        record.set_published(found.outputs());
    }
}

/// Remembers the values that a deploy is about to change or remove, if consumers hold them without knowing what they name
/// (requirement E48).
pub(crate) fn remember_old_values(record: &mut Record, published: &Published, untraced: &[UntracedValue]) {
    let mut superseded = record.superseded();
    for (name, value) in record.importable().into_iter().chain(record.withdrawing()) {
        let stays = published.outputs.get(&name).is_some_and(|new| strictly_equal(new, &value));
        if !stays && untraced.iter().any(|held| held.is(ExportName::borrowed(&name), &value)) {
            remember(&mut superseded, ExportName::borrowed(&name), &value);
        }
    }
    record.set_superseded(superseded);
}

fn remember(superseded: &mut Map<String, Value>, name: &ExportName, value: &Value) {
    let list = superseded.entry(name.to_owned()).or_insert_with(|| Value::Array(Vec::new()));
    if let Value::Array(list) = list
        && !list.contains(value)
    {
        list.push(value.clone());
    }
}

/// Forgets the earlier values of exports, except those that consumers hold without knowing what they name.
pub fn forget_superseded(record: &mut Record, untraced: &[UntracedValue]) {
    let mut superseded = Map::new();
    let current = record.importable();

    for (name, values) in record.superseded() {
        let export = ExportName::borrowed(&name);
        for value in values.as_array().into_iter().flatten() {
            let is_earlier = current.get(&name) != Some(value);
            if is_earlier && untraced.iter().any(|held| held.is(export, value)) {
                remember(&mut superseded, export, value);
            }
        }
    }
    record.set_superseded(superseded);
}

/// Makes the outputs and exports of a deploy visible to other stacks, and clears what was claimed or withdrawn.
///
/// `hold` are exports that are taken away only in the clean-up. They stay as they are until then, unless an
/// output now has their key or an earlier run has withdrawn them. Those cannot be imported any more, and only
/// their values are remembered.
pub fn publish<'n>(
    record: &mut Record,
    published: &Published,
    hold: impl IntoIterator<Item = &'n ExportName>,
) {
    let before = record.importable();
    let withdrawn = record.withdrawing();
    let recorded = record.exported_names();
    let mut outputs = published.outputs.clone();
    let mut exports = published.export_names.clone();
    let mut superseded = record.superseded();

    for name in hold {
        if published.export_names.contains(name) {
            continue;
        }
        match (before.get(name), withdrawn.get(name)) {
            (Some(value), _) if !published.outputs.contains_key(name) => {
                outputs.insert(name.to_string(), value.clone());
                exports.push(name.to_owned());
            }
            (Some(value), _) | (None, Some(value)) => remember(&mut superseded, name, value),
            (None, None) => {}
        }
    }

    // Another order of the same names is no change (requirement E6).
    let set = |names: &[ExportName]| names.iter().cloned().collect::<BTreeSet<_>>();
    if set(&recorded) != set(&exports) {
        record.set_export_names(&exports);
    }

    // The notes about secrets in held exports are kept.
    let mut texts = record.output_texts();
    texts.retain(|name, _| outputs.contains_key(name) && !published.outputs.contains_key(name));
    texts.extend(published.texts.clone());

    record.set_published(outputs);
    record.set_output_texts(texts);
    record.set_withdrawing(Map::new());
    record.set_superseded(superseded);
    record.set_claims(&[]);
}

/// Records the names that a run is about to export, before it looks at the records of others.
pub fn claim<'n>(record: &mut Record, names: impl IntoIterator<Item = &'n ExportName>) {
    let mut claims = record.claimed_names();
    for name in names {
        if !claims.iter().any(|claim| claim == name) {
            claims.push(name.to_owned());
        }
    }
    record.set_claims(&claims);
}

/// Removes the claims of a run that ends without publishing.
pub(crate) fn unclaim(record: &mut Record) {
    record.set_claims(&[]);
}

/// Exports that stacks of this run give up, so that other stacks of the run may take the names (requirement E29).
pub type DroppedExports = BTreeSet<(RecordKey, ExportName)>;

/// Checks that no other stack of the region owns one of the names. A stack owns what it exports or claims,
/// and also what it withdraws, because that run may still be refused.
///
/// # Errors
/// Returns [`Code::ExportNameTakenError`], which lists every such name with its owner (requirement E4).
pub fn conflicts<'r>(
    own: &RecordKey,
    names: &[ExportName],
    dropped: &DroppedExports,
    records: impl IntoIterator<Item = (&'r RecordKey, &'r RecordReferences)>,
) -> Result<()> {
    // Each entry has a name, its owner, and whether that owner has only claimed it.
    let mut taken: Vec<(ExportName, &RecordKey, bool)> = Vec::new();
    // A rollback needs each of these stacks, also one that would give up its export in this run.
    let mut exporters = BTreeSet::new();
    for (key, record) in records {
        if key == own || key.region != own.region {
            continue;
        }
        for name in names.iter().filter(|name| record.owns(name)) {
            let claimed = !record.exports.contains_key(name) && record.claims.contains(name);
            if !claimed {
                exporters.insert(key);
            }
            if !dropped.contains(&(key.clone(), name.clone())) {
                taken.push((name.clone(), key, claimed));
            }
        }
    }

    taken.sort();
    let Some((_, owner, claimed)) = taken.first() else { return Ok(()) };
    let hint = if *claimed {
        format!(
            "a deploy of `{}` has started, and is about to export that name; rename one of the two exports",
            owner.stack
        )
    } else {
        format!(
            "rename one of the two exports, or remove the export from `{}` first or in the same deploy. If an \
             interrupted deploy was moving the export, {} undoes that",
            owner.stack,
            NextCommand::rollback(exporters.into_iter().chain([own]))
        )
    };

    let describe = |(name, key, claimed): &(ExportName, &RecordKey, bool)| {
        format!("`{name}` is {} by {key}", if *claimed { "claimed" } else { "exported" })
    };
    let list = abridged(&taken.iter().map(describe).collect::<Vec<_>>(), 20, "; ");
    let message = format!("{own} cannot export a name that another stack in the region uses: {list}");
    Err(Error::new(Code::ExportNameTakenError, message)
        .hint(hint)
        .detail("names", taken.iter().map(|(name, ..)| name.as_str()).collect::<Vec<_>>())
        .detail("owner", owner.stack.as_str())
        .detail("region", owner.region.as_str()))
}

/// The response when a consumer reads the record of its producer for the second time, with the `ETag` of the
/// first time as `If-None-Match`.
#[derive(Clone, Copy, Debug)]
pub enum Producer<'r> {
    /// S3 has returned 304: the record is still the same.
    NotModified,
    /// S3 has returned 200 with the current record.
    Now(&'r Record),
    /// S3 has returned 404: there is no record any more.
    Gone,
}

/// Checks an export at the consumer's second read, after the import is on record and before the value is
/// first used.
///
/// # Errors
/// Returns [`Code::ProducerBeingDestroyedError`] unless the export is still there with the same stored value
/// (requirements E22, E25).
pub(crate) fn recheck_export(
    key: &RecordKey,
    name: &ExportName,
    value: &Value,
    producer: Producer<'_>,
) -> Result<()> {
    let why = match producer {
        Producer::NotModified => return Ok(()),
        Producer::Gone => "cdkd no longer manages that stack",
        Producer::Now(record) => match record.export(name) {
            Some(now) if strictly_equal(&now, value) => return Ok(()),
            Some(_) => "another deploy changed the value while this one was starting",
            None if record.withdrawing().contains_key(name) => {
                "a deploy or destroy of that stack has started to remove it"
            }
            None => "that stack does not export it any more",
        },
    };
    Err(being_destroyed(key, &[name], why))
}

/// Returns the stack whose lock covers a record. Nested stacks are covered by the lock of their root.
pub fn lock_of(key: &RecordKey) -> RecordKey {
    RecordKey::new(key.stack.root(), key.region.clone())
}

/// Checks whether another tool is destroying the producer. `lock` is the one that covers its record ([`lock_of`]).
///
/// Another tool writes no intent into the record, so the lock has to be read *before* the record. In the
/// other order, a destroy could end between the two reads and go unnoticed. An expired lock still counts,
/// because its owner may be running.
///
/// # Errors
/// Returns [`Code::ProducerBeingDestroyedError`] while another tool destroys the producer.
pub(crate) fn check_producer_lock(key: &RecordKey, names: &[&ExportName], lock: Option<&Lock>) -> Result<()> {
    let Some(lock) = lock else { return Ok(()) };
    if lock.execution().is_some() || lock.operation() != Some("destroy") {
        return Ok(());
    }
    Err(being_destroyed(key, names, &format!("`{}` is destroying the stack", lock.owner())))
}

fn being_destroyed(key: &RecordKey, names: &[&ExportName], why: &str) -> Error {
    Error::new(
        Code::ProducerBeingDestroyedError,
        format!("{} of {key} cannot be imported: {why}", quoted(names.iter().copied())),
    )
    .hint(
        "nothing was deployed with the value; wait until no deploy or destroy of the exporting stack is in progress, \
         and deploy again")
    .detail("producer", key.stack.as_str())
    .detail("producerRegion", key.region.as_str())
    .detail("exports", names)
}

/// Whether `stack` is `root` or nested in it, at any depth.
pub(super) fn is_within(stack: &str, root: &StackName) -> bool {
    StackPath::from(stack).is_within(&root.as_str().into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::imports::{self, Reads, Save};
    use super::super::testing::{consumer, key, producer, record, record_of};
    use super::super::{resolve, scan};
    use super::*;
    use crate::state::lock::HOLDS_FOR;

    fn published(outputs: Value, exports: &[&str]) -> Published {
        let Value::Object(outputs) = outputs else { panic!("an object") };
        let export_names = exports.iter().map(|name| (*name).into()).collect();
        Published { outputs, export_names, ..Published::default() }
    }

    #[test]
    fn what_is_withdrawn_is_kept_aside_and_republished() {
        let before = producer("P", &["X", "Y"]);
        let mut record = before.clone();
        assert_eq!(withdraw(&mut record, &["X", "Nope"].map(ExportName::from)), ["X"]);
        assert_eq!(record.outputs(), *json!({"Y": "value-of-Y"}).as_object().unwrap());
        assert_eq!(record.export_names(), ["Y"]);
        assert_eq!(record.withdrawing(), *json!({"X": "value-of-X"}).as_object().unwrap());
        // A run that takes over from a dead one withdraws again, and nothing is lost.
        assert!(withdraw(&mut record, [&"X".into()]).is_empty());
        assert_eq!(withdraw_all(&mut record), ["Y"]);
        assert_eq!(record.withdrawing().len(), 2);
        assert_eq!(republish(&mut record), ["X", "Y"]);
        assert!(record.says_the_same(&before));
        assert!(republish(&mut record).is_empty());
    }

    #[test]
    fn every_output_of_a_record_below_version_9_is_withdrawn() {
        let before = record_of(8, "P", json!({"outputs": {"A": 0, "B": "b"}}));
        let mut record = before.clone();
        assert_eq!(withdraw_all(&mut record), ["A", "B"]);
        assert!(record.importable().is_empty());
        republish(&mut record);
        assert!(record.says_the_same(&before));
    }

    #[test]
    fn e26_what_an_earlier_run_withdrew_is_not_republished_by_one_that_is_refused() {
        let mut found = producer("P", &["X", "Y", "Z"]);
        withdraw(&mut found, [&"Z".into()]);
        let mut record = found.clone();
        claim(&mut record, [&"New".into()]);
        withdraw_all(&mut record);
        roll_back_intent(&mut record, Some(&found), &["Z".into()]);
        assert_eq!(record, found);
        // The exports are back in their old order, so the record is as it was.
        let before = producer("P", &["X", "Y"]);
        let mut record = before.clone();
        withdraw(&mut record, [&"X".into()]);
        roll_back_intent(&mut record, Some(&before), &[]);
        assert_eq!(record, before);
        assert_eq!(record.export_names(), ["X", "Y"]);
    }

    #[test]
    fn what_was_published_meanwhile_is_not_republished() {
        let mut record = producer("P", &["X"]);
        withdraw_all(&mut record);
        record.set_published(json!({"X": "new"}).as_object().cloned().unwrap());
        republish(&mut record);
        assert_eq!(record.export("X"), Some(json!("new")));
    }

    #[test]
    fn e26_a_later_deploy_restores_what_a_failed_destroy_withdrew() {
        let mut record = producer("P", &["X", "Gone"]);
        claim(&mut record, &["Z", "Z"].map(ExportName::from));
        assert_eq!(record.claims(), ["Z"]);
        withdraw_all(&mut record);
        assert_eq!(record.export("X"), None);
        publish(&mut record, &published(json!({"O": "v", "X": "v"}), &["X"]), []);
        assert_eq!(record.export("X"), Some(json!("v")));
        assert!(record.withdrawing().is_empty() && record.claims().is_empty());
        assert_eq!(record.owned_names(), ["X"]);
    }

    #[test]
    fn old_and_new_exports_are_both_there_until_the_clean_up() {
        let mut record = producer("P", &["Old", "Taken", "Kept"]);
        let now = published(json!({"New": 1, "Kept": "new", "Taken": "plain"}), &["New", "Kept"]);
        publish(&mut record, &now, &["Old", "Taken", "Kept", "Nope"].map(ExportName::from));
        assert_eq!(
            record.importable(),
            *json!({"New": 1, "Kept": "new", "Old": "value-of-Old"}).as_object().unwrap()
        );
        // E23: an output has the key of `Taken` now. Nobody can import it, but consumers may have its value.
        assert_eq!(record.superseded(), *json!({"Taken": ["value-of-Taken"]}).as_object().unwrap());
        // A second try changes nothing, and neither does the commit if the clean-up is postponed.
        let same = record.clone();
        publish(&mut record, &now, &["Old", "Taken", "Kept", "Nope"].map(ExportName::from));
        assert!(record.says_the_same(&same));
        // The clean-up withdraws the exports before its scan, and republishes them if the scan refuses.
        assert_eq!(withdraw(&mut record, &["Old", "Taken"].map(ExportName::from)), ["Old"]);
        assert_eq!(republish(&mut record), ["Old"]);
        assert!(record.says_the_same(&same));
        withdraw(&mut record, [&"Old".into()]);
        publish(&mut record, &now, []);
        forget_superseded(&mut record, &[]);
        assert_eq!(record.export_names(), ["New", "Kept"]);
        assert!(record.withdrawing().is_empty() && record.superseded().is_empty());
    }

    #[test]
    fn e48_a_value_that_consumers_cannot_trace_is_remembered() {
        let untraced = [UntracedValue { export: "X".into(), value: None }];
        let mut record = producer("P", &["X", "Y"]);
        let now = published(json!({"X": "new", "Y": "new"}), &["X", "Y"]);
        withdraw(&mut record, &["X", "Y"].map(ExportName::from));
        remember_old_values(&mut record, &now, &untraced);
        publish(&mut record, &now, []);
        // A second try does not take the new value for an old one.
        remember_old_values(&mut record, &now, &untraced);
        publish(&mut record, &now, []);
        assert_eq!(record.export("X"), Some(json!("new")));
        assert_eq!(record.superseded(), *json!({"X": ["value-of-X"]}).as_object().unwrap());
        // If the next run replaces the value again, both values are remembered, even if that run is refused.
        withdraw(&mut record, [&"X".into()]);
        assert_eq!(record.export("X"), None);
        remember_old_values(&mut record, &Published::default(), &untraced);
        assert_eq!(record.superseded()["X"], json!(["value-of-X", "new"]));
    }

    #[test]
    fn e26_what_is_held_is_not_served_again_if_an_earlier_run_withdrew_it() {
        let mut record = producer("P", &["X"]);
        withdraw(&mut record, [&"X".into()]);
        publish(&mut record, &published(json!({}), &[]), [&"X".into()]);
        assert_eq!(record.export("X"), None);
        assert_eq!(record.superseded(), *json!({"X": ["value-of-X"]}).as_object().unwrap());
    }

    #[test]
    fn e6_the_same_exports_in_another_order_are_the_same() {
        let mut record = producer("P", &["X", "Y"]);
        let before = record.clone();
        publish(&mut record, &published(json!({"Y": "value-of-Y", "X": "value-of-X"}), &["Y", "X"]), []);
        assert!(record.says_the_same(&before));
    }

    #[test]
    fn e4_a_name_has_one_owner_in_a_region() {
        let names = ["X".into(), "Free".into()];
        let claimed = {
            let mut record = producer("P1", &[]);
            claim(&mut record, [&"X".into()]);
            record
        };
        let withdrawn = {
            let mut record = producer("P1", &["X"]);
            withdraw_all(&mut record);
            record
        };
        let far = RecordKey::parse("P1", "eu-west-1").unwrap();
        let gives_up: DroppedExports = [(key("P1"), "X".into())].into();
        let none = DroppedExports::new();
        let table = vec![
            (key("P1"), producer("P1", &["X"]), &none, Some("`X` is exported by P1 (us-east-1)")),
            (key("P1"), claimed, &none, Some("`X` is claimed by P1 (us-east-1)")),
            (key("P1"), withdrawn, &none, Some("`X` is exported by P1 (us-east-1)")),
            (key("P1"), producer("P1", &["Y"]), &none, None),
            (key("P1"), record("P1", json!({"outputs": {"X": "plain"}})), &none, None),
            (key("P1"), record_of(8, "P1", json!({"outputs": {"X": "v8"}})), &none, None),
            (far, producer("P1", &["X"]), &none, None),
            (key("P2"), producer("P2", &["X"]), &none, None),
            // E29: `P1` gives the name up in the same run.
            (key("P1"), producer("P1", &["X"]), &gives_up, None),
        ];
        for (owner, record, dropped, expected) in table {
            let result =
                conflicts(&key("P2"), &names, dropped, [(&owner, &RecordReferences::from_record(&record))]);
            match expected {
                None => assert_eq!(result, Ok(())),
                Some(part) => {
                    let error = result.unwrap_err();
                    assert_eq!(error.code(), Code::ExportNameTakenError);
                    assert!(error.message().contains(part) && !error.message().contains("Free"), "{error}");
                    assert_eq!(error.details()["owner"], "P1");
                }
            }
        }
    }

    #[test]
    fn the_rollback_in_the_hint_has_each_owner_once() {
        let names = ["X", "Y", "Z"].map(ExportName::from);
        let owners = [("P1", &["X", "Z"][..]), ("P3", &["Y"])]
            .map(|(stack, exports)| (key(stack), RecordReferences::from_record(&producer(stack, exports))));

        let records = owners.iter().map(|(key, record)| (key, record));
        let dropped: DroppedExports = [(key("P3"), "Y".into())].into();
        let error = conflicts(&key("P2"), &names, &dropped, records).unwrap_err();
        assert!(error.hint_text().unwrap().contains("`cdkdctl rollback P1 P2 P3 --region "), "{error}");
    }

    #[test]
    fn e22_e25_what_the_second_look_accepts() {
        let value = json!("value-of-X");
        let there = producer("P", &["X", "Y"]);
        let mut withdrawing = there.clone();
        withdraw(&mut withdrawing, [&"X".into()]);
        let changed = record("P", json!({"outputs": {"X": "other"}, "exportNames": ["X"]}));
        let plain = record("P", json!({"outputs": {"X": "value-of-X"}}));
        let old = record_of(8, "P", json!({"outputs": {"X": "value-of-X"}}));
        let table = [
            (Producer::NotModified, None),
            (Producer::Now(&there), None),
            (Producer::Now(&old), None),
            (Producer::Gone, Some("no longer manages")),
            (Producer::Now(&withdrawing), Some("has started to remove it")),
            (Producer::Now(&changed), Some("changed the value")),
            (Producer::Now(&plain), Some("does not export it any more")),
        ];
        for (producer, expected) in table {
            match (recheck_export(&key("P"), &"X".into(), &value, producer), expected) {
                (result, None) => assert_eq!(result, Ok(())),
                (Ok(()), Some(part)) => panic!("{part}"),
                (Err(error), Some(part)) => {
                    assert_eq!(error.code(), Code::ProducerBeingDestroyedError);
                    assert!(error.message().contains(part), "{error}");
                }
            }
        }
    }

    #[test]
    fn a_destroy_of_another_tool_is_seen_by_its_lock() {
        let lock = |operation: &str, execution: &str| {
            let body = format!(
                r#"{{"owner":"ann@host:12","timestamp":1,"expiresAt":{},"operation":"{operation}"{execution}}}"#,
                HOLDS_FOR.as_millis()
            );
            Lock::parse(body.as_bytes(), &key("P")).unwrap()
        };
        assert!(check_producer_lock(&key("P"), &[&"X".into()], None).is_ok());
        assert!(check_producer_lock(&key("P"), &[&"X".into()], Some(&lock("deploy", ""))).is_ok());
        assert!(
            check_producer_lock(&key("P"), &[&"X".into()], Some(&lock("destroy", r#","execution":"arn""#)))
                .is_ok()
        );
        let error = check_producer_lock(&key("P"), &[&"X".into(), &"Y".into()], Some(&lock("destroy", "")))
            .unwrap_err();
        assert_eq!(error.code(), Code::ProducerBeingDestroyedError);
        assert!(
            error.message().contains("`X`, `Y` of P (us-east-1)") && error.message().contains("ann@host:12")
        );
        assert_eq!(lock_of(&key("P~C~G")), key("P"));
        assert_eq!(lock_of(&key("P")), key("P"));
    }

    #[test]
    fn a_tree_is_told_by_its_separator() {
        let root = "P".parse().unwrap();
        for (stack, expected) in [("P", true), ("P~C", true), ("P~C~G", true), ("P2", false), ("Q~P", false)]
        {
            assert_eq!(is_within(stack, &root), expected, "{stack}");
        }
    }

    /// A producer and a consumer, each at a step of its run.
    #[derive(Clone)]
    struct World {
        producer: Option<Record>,
        consumer: Record,
        /// The values whose resource exists.
        alive: BTreeSet<String>,
        /// The value with which the consumer was deployed.
        uses: Option<String>,
        producer_at: usize,
        consumer_at: usize,
        /// The value that the consumer has read, and the record from which it came.
        read: Option<(Value, Record)>,
    }

    const END: usize = usize::MAX;

    impl World {
        /// Does the next step of a destroy: withdraw the export, scan, delete the resource, delete the
        /// record. If `again` is true, a deploy follows that exports the same name with another value.
        fn producer_steps(&mut self, again: bool) {
            let p = key("P");
            self.producer_at = match (self.producer_at, self.producer.as_mut()) {
                (0, Some(record)) => {
                    withdraw_all(record);
                    1
                }
                (1, Some(record)) => {
                    let c = key("C");
                    let own = RecordReferences::from_record(record);
                    let other = RecordReferences::from_record(&self.consumer);
                    let scan = scan::consumers(&p, None, [(&c, Ok(&other)), (&p, Ok(&own))]).unwrap();
                    if scan::refuse(&p, &scan, scan::Intent::Destroy).is_err() {
                        republish(record);
                        END
                    } else {
                        2
                    }
                }
                (2, _) => {
                    self.alive.remove("v1");
                    3
                }
                (3, _) => {
                    self.producer = None;
                    if again { 4 } else { END }
                }
                (4, _) => {
                    let mut record = Record::new(&p);
                    self.alive.insert("v2".into());
                    publish(&mut record, &published(json!({"X": "v2"}), &["X"]), []);
                    self.producer = Some(record);
                    END
                }
                _ => END,
            };
        }

        /// Does the next step of a deploy: read the value, record the import, look again, use the value.
        fn consumer_steps(&mut self) {
            let p = key("P");
            let c = key("C");
            self.consumer_at = match (self.consumer_at, self.read.clone()) {
                (0, _) => {
                    let mut resolver = resolve::Resolver::new(&c, [&"X".into()], None, DroppedExports::new());
                    let extract = self.producer.as_ref().map(RecordReferences::from_record);
                    resolver.scan(extract.iter().map(|record| (&p, Ok(record)))).unwrap();
                    self.read = resolver
                        .found(&"X".into())
                        .and_then(|found| Some((found.value.clone(), self.producer.clone()?)));
                    if self.read.is_some() { 1 } else { END }
                }
                (1, Some(_)) => {
                    let import = crate::state::Import {
                        export_name: "X".into(),
                        source_stack: "P".into(),
                        source_region: "us-east-1".into(),
                    };
                    let now = Reads { imports: [import].into(), ..Reads::default() };
                    imports::record_imports(&mut self.consumer, &now, Save::Midway);
                    2
                }
                (2, Some((value, from))) => {
                    let producer = match &self.producer {
                        Some(now) if *now == from => Producer::NotModified,
                        Some(now) => Producer::Now(now),
                        None => Producer::Gone,
                    };
                    if recheck_export(&p, &"X".into(), &value, producer).is_ok() { 3 } else { END }
                }
                (3, Some((value, _))) => {
                    self.uses = value.as_str().map(str::to_owned);
                    END
                }
                _ => END,
            };
        }
    }

    /// Tries all orders of the steps. Each of the `ends` says whether the producer was destroyed, and the
    /// consumer deployed.
    fn explore(world: &World, again: bool, ends: &mut BTreeSet<(bool, bool)>) {
        if let Some(value) = &world.uses {
            assert!(world.alive.contains(value), "a live consumer lost {value}");
        }
        if world.producer_at == END && world.consumer_at == END {
            ends.insert((!world.alive.contains("v1"), world.uses.is_some()));
            return;
        }
        if world.producer_at != END {
            let mut next = world.clone();
            next.producer_steps(again);
            explore(&next, again, ends);
        }
        if world.consumer_at != END {
            let mut next = world.clone();
            next.consumer_steps();
            explore(&next, again, ends);
        }
    }

    #[test]
    fn e22_in_no_order_of_steps_does_a_consumer_lose_its_producer() {
        for again in [false, true] {
            let world = World {
                producer: Some(record("P", json!({"outputs": {"X": "v1"}, "exportNames": ["X"]}))),
                consumer: consumer("C", &[]),
                alive: ["v1".to_owned()].into(),
                uses: None,
                producer_at: 0,
                consumer_at: 0,
                read: None,
            };
            let mut ends = BTreeSet::new();
            explore(&world, again, &mut ends);
            // At most one of the two gets through. Only if the producer is deployed again can both succeed.
            assert_eq!(ends.contains(&(true, true)), again, "{ends:?}");
            for end in [(true, false), (false, true), (false, false)] {
                assert!(ends.contains(&end), "{end:?} {ends:?}");
            }
        }
    }

    /// One run deploys a producer that gives up an export, and the consumer that stops importing it.
    /// Meanwhile another run deploys a second consumer.
    #[derive(Clone)]
    struct Embrace {
        producer: Record,
        within: Record,
        outside: Record,
        alive: bool,
        /// Whether the consumer of the run and the one outside use the value.
        uses: [bool; 2],
        run_at: usize,
        outside_at: usize,
        read: Option<Record>,
    }

    impl Embrace {
        /// Does the next step of the run: publish but hold the export, deploy the consumer unless that
        /// `fails`, withdraw the export, scan, delete the resource.
        fn run_steps(&mut self, fails: bool) {
            let p = key("P");
            let i = key("I");
            let o = key("O");
            self.run_at = match self.run_at {
                0 => {
                    publish(&mut self.producer, &published(json!({}), &[]), [&"X".into()]);
                    1
                }
                1 => {
                    if !fails {
                        self.uses[0] = false;
                        let wanted = BTreeSet::new();
                        imports::record_imports(
                            &mut self.within,
                            &Reads::default(),
                            Save::Success { wanted: &wanted },
                        );
                    }
                    2
                }
                2 => {
                    withdraw(&mut self.producer, [&"X".into()]);
                    3
                }
                3 => {
                    let all = [(&i, &self.within), (&o, &self.outside), (&p, &self.producer)];
                    let all = all.map(|(key, record)| (key, RecordReferences::from_record(record)));
                    let records = all.iter().map(|(key, record)| (*key, Ok(record)));
                    let found = scan::consumers(&p, Some(&["X".into()]), records).unwrap();
                    if scan::refuse(&p, &found, scan::Intent::Withdraw(&[])).is_err() {
                        republish(&mut self.producer);
                        END
                    } else {
                        4
                    }
                }
                4 => {
                    self.alive = false;
                    publish(&mut self.producer, &published(json!({}), &[]), []);
                    END
                }
                _ => END,
            };
        }

        /// Does the next step of the other run: read the value, record the import, look again, use the value.
        fn outside_steps(&mut self) {
            let p = key("P");
            self.outside_at = match (self.outside_at, self.read.clone()) {
                (0, _) if self.producer.export("X").is_some() => {
                    self.read = Some(self.producer.clone());
                    1
                }
                (1, _) => {
                    let import = crate::state::Import {
                        export_name: "X".into(),
                        source_stack: "P".into(),
                        source_region: "us-east-1".into(),
                    };
                    let now = Reads { imports: [import].into(), ..Reads::default() };
                    imports::record_imports(&mut self.outside, &now, Save::Midway);
                    2
                }
                (2, Some(from)) => {
                    let producer = if self.producer == from {
                        Producer::NotModified
                    } else {
                        Producer::Now(&self.producer)
                    };
                    if recheck_export(&p, &"X".into(), &json!("value-of-X"), producer).is_ok() {
                        3
                    } else {
                        END
                    }
                }
                (3, _) => {
                    self.uses[1] = true;
                    END
                }
                _ => END,
            };
        }

        /// Tries all orders of the steps. Each of the `ends` says whether the value is gone, and the other
        /// consumer deployed.
        fn explore(&self, fails: bool, ends: &mut BTreeSet<(bool, bool)>) {
            assert!(self.alive || self.uses == [false, false], "a live consumer lost its value");
            if self.run_at == END && self.outside_at == END {
                // If the scan refuses, the export is there as before.
                assert_eq!(self.producer.export("X").is_some(), self.alive);
                ends.insert((!self.alive, self.uses[1]));
                return;
            }
            if self.run_at != END {
                let mut next = self.clone();
                next.run_steps(fails);
                next.explore(fails, ends);
            }
            if self.outside_at != END {
                let mut next = self.clone();
                next.outside_steps();
                next.explore(fails, ends);
            }
        }
    }

    #[test]
    fn e15_e22_in_no_order_of_steps_does_what_is_held_go_under_a_consumer() {
        for fails in [false, true] {
            let world = Embrace {
                producer: producer("P", &["X"]),
                within: consumer("I", &[("X", "P")]),
                outside: consumer("O", &[]),
                alive: true,
                uses: [true, false],
                run_at: 0,
                outside_at: 0,
                read: None,
            };
            let mut ends = BTreeSet::new();
            world.explore(fails, &mut ends);
            // The value never goes while the other consumer uses it, or if the deploy of the run's consumer fails.
            let expected: BTreeSet<_> = [(true, false), (false, true), (false, false)]
                .into_iter()
                .filter(|(gone, _)| !(*gone && fails))
                .collect();
            assert_eq!(ends, expected, "{fails}");
        }
    }
}
