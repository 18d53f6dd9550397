use serde_json::{Value, json};

use super::*;
use crate::digest::Digest;
use crate::revision::history::{Before, EntryKey, RunKind};
use crate::revision::log::completion_marker;

const HOUR: i64 = 3_600_000;

fn key() -> RecordKey {
    RecordKey::parse("Prod", "eu-west-1").unwrap()
}

fn digest(hour: i64) -> Digest {
    Digest::compute(&hour.to_be_bytes())
}

/// Returns the record that cdkd has written at the end of the deploy of that hour.
fn written(hour: i64) -> Value {
    let table = json!({ "physicalId": format!("table-{hour}"), "resourceType": "AWS::DynamoDB::Table" });
    sealed(json!({
        "version": 9, "stackName": "Prod", "region": "eu-west-1", "resources": { "Table": table }, "outputs": {},
        "deploy": { "stackId": "id", "deployed": true, "revision": digest(hour) }, "lastModified": hour * HOUR + 9000,
    }))
}

fn sealed(mut document: Value) -> Value {
    let record = Record::parse(document.to_string().as_bytes(), &key()).unwrap();
    document["checksum"] = json!(record.expected_checksum());
    document
}

fn edited(mut document: Value, field: &str, value: Value) -> Value {
    document[field] = value;
    document
}

/// Returns the traces of the deploys of the first hours, and their log.
fn deployed(hours: i64) -> (Traces, Log) {
    let mut objects = Vec::new();
    let mut markers = Vec::new();
    for hour in 1..=hours {
        let before = if hour == 1 { Before::New } else { Before::Revision(digest(hour - 1)) };
        let entry =
            EntryKey { at: hour * HOUR, occasion: RunKind::Deploy, before, run: format!("run-{hour}") };
        let ended = Timestamp::from_millis(hour * HOUR + 9000);
        objects.push((entry.object_key(&key(), "p"), entry.time()));
        objects.push((key().revision("p", &digest(hour)), ended));
        markers.push(completion_marker("p", &entry.run, ended));
    }

    let object_keys = objects.iter().map(|(object_key, _)| object_key).chain(&markers).map(String::as_str);
    let log = Log::from_object_keys(object_keys, "p");
    (Traces::new(&key(), "p", objects), log)
}

/// The versions are given with the oldest first. `null` stands for a delete marker at the end.
fn versions(all: &[Value]) -> Versions {
    let version = |document: &Value| {
        let body = document.to_string();
        StoredVersion::parse(&key(), Digest::compute(body.as_bytes()).to_string(), body.as_bytes())
    };
    let (last, earlier) = all.split_last().unwrap();
    Versions {
        current: (!last.is_null()).then(|| version(last)),
        earlier: earlier.iter().rev().map(version).collect(),
        is_repeated: earlier.contains(last),
        removed_by_tool_at: None,
    }
}

/// Returns the loss, and the hour of the version that would be restored.
fn verdict(versions: Versions, (traces, log): &(Traces, Log)) -> Option<(Loss, Option<i64>)> {
    let log = traces.need_log(&versions).then_some(log);
    let lost = examine(&key(), versions, Evidence::OfRoot { traces, log })?;
    Some((lost.loss, lost.restorable_version.map(|record| record.written_at().unwrap().as_millis() / HOUR)))
}

#[test]
fn a_record_that_is_not_the_last_one_is_lost_and_the_last_one_is_found() {
    let [first, second, third] = [1, 2, 3].map(written);
    let of_dev = edited(written(9), "stackName", json!("Dev"));
    let of_other_region = edited(written(9), "region", json!("us-east-1"));
    let old_and_edited = edited(written(1), "outputs", json!({ "A": "a" }));

    for (later, expected) in [
        (vec![Value::Null], Loss::Missing),
        (vec![json!("cut off")], Loss::Damaged),
        (vec![edited(written(3), "resources", json!({}))], Loss::Damaged),
        (vec![of_dev.clone()], Loss::OfAnotherStack),
        (vec![of_other_region], Loss::OfAnotherStack),
        (vec![second.clone()], Loss::Older),
        (vec![old_and_edited], Loss::Older),
        (vec![first.clone(), second.clone()], Loss::Older),
        (vec![first.clone(), of_dev, Value::Null], Loss::Missing),
    ] {
        let all = [vec![first.clone(), second.clone(), third.clone()], later].concat();
        assert_eq!(verdict(versions(&all), &deployed(3)), Some((expected, Some(3))), "{all:?}");
    }
}

#[test]
fn what_people_and_the_command_line_tool_write_is_not_lost() {
    let by_person = edited(written(2), "outputs", json!({ "A": "a" }));
    let with_slow_clock = edited(by_person.clone(), "lastModified", json!(HOUR + 5));
    let by_newer_tool = edited(written(3), "version", json!(12));
    let orphaned_by_tool = edited(written(3), "resources", json!({}));

    for later in [
        vec![],
        vec![by_person],
        vec![with_slow_clock],
        vec![orphaned_by_tool],
        vec![by_newer_tool.clone()],
        vec![by_newer_tool, Value::Null],
        vec![written(1), written(2)],
    ] {
        let all = [vec![written(1), written(2)], later].concat();
        assert_eq!(verdict(versions(&all), &deployed(2)), None, "{all:?}");
    }

    let locked_at = |hour: i64| Versions {
        removed_by_tool_at: Some(Timestamp::from_millis(hour * HOUR)),
        ..versions(&[written(1), Value::Null])
    };
    assert_eq!(verdict(locked_at(2), &deployed(1)), None);
    assert!(verdict(locked_at(0), &deployed(1)).is_some(), "cdkd has deployed the stack since");

    assert!(is_lock_for_removal(br#"{"operation": "destroy"}"#));
    assert!(!is_lock_for_removal(br#"{"operation": "deploy"}"#));
    assert!(!is_lock_for_removal(br#"{"operation": "destroy", "execution": "of cdkd"}"#));
}

#[test]
fn only_a_successful_destroy_at_the_end_of_the_tools_log_explains_a_missing_record() {
    let run = |command: &str, result: &str| json!({ "command": command, "result": result, "finishedAt": "1970-01-01T02:00:00.000Z" });
    let time = |runs: Value| destroyed_at(json!({ "runs": runs }).to_string().as_bytes());
    let destroy = run("destroy", "SUCCEEDED");
    let deploy = run("deploy", "SUCCEEDED");

    assert_eq!(time(json!([destroy, deploy])), Some(Timestamp::from_millis(2 * HOUR)));
    assert_eq!(time(json!([deploy, destroy])), None);
    assert_eq!(time(json!([run("destroy", "FAILED")])), None);
    assert_eq!(time(json!([])), None);
}

#[test]
fn what_cdkd_has_removed_is_not_lost() {
    let destroyed = (Traces::new(&key(), "p", Vec::new()), Log::default());
    assert_eq!(verdict(versions(&[written(1), Value::Null]), &destroyed), None);

    let pruned = edited(written(2), "resources", json!({}));
    let dissolved =
        edited(written(2), "deploy", json!({ "stackId": "id", "deployed": true, "dissolving": true }));
    let never_deployed = edited(written(2), "deploy", json!({ "stackId": "id" }));
    for last in [pruned, dissolved, never_deployed] {
        assert_eq!(verdict(versions(&[written(1), last, Value::Null]), &deployed(2)), None);
    }
}

#[test]
fn without_the_later_versions_the_history_tells() {
    assert_eq!(verdict(versions(&[Value::Null]), &deployed(1)), Some((Loss::Missing, None)));
    assert_eq!(verdict(versions(&[written(1)]), &deployed(2)), Some((Loss::Older, None)));
    assert_eq!(verdict(versions(&[written(1), written(2)]), &deployed(4)), Some((Loss::Older, None)));

    // The run has died between the writes of its revision and of the record.
    for (all, hours) in [(vec![Value::Null], 1), (vec![written(1)], 2)] {
        assert_eq!(verdict(versions(&all), &(deployed(hours).0, Log::default())), None);
    }
}

#[test]
fn only_a_record_that_was_stored_late_or_by_others_is_suspicious() {
    let record = Record::parse(written(1).to_string().as_bytes(), &key()).unwrap();
    let at = record.written_at().unwrap();

    assert!(!may_be_foreign_upload(&key(), &record, at, true));
    assert!(may_be_foreign_upload(&key(), &record, at, false));
    assert!(may_be_foreign_upload(&key(), &record, at + Duration::from_secs(2), true));
    assert!(may_be_foreign_upload(&RecordKey::parse("Dev", "eu-west-1").unwrap(), &record, at, true));

    assert!(!deployed(1).0.contradict(Some(&record)));
    assert!(deployed(2).0.contradict(Some(&record)) && deployed(1).0.contradict(None));
}
