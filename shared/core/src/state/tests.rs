//! Tests that records and resource states give back all that was read, whatever other tools and later versions of cdkd have put
//! into them.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::{Change, Deploy, Record};
use crate::error::Code;
use crate::name::RecordKey;
use crate::protocol::journal::{self, Entry, Journal};

fn key() -> RecordKey {
    RecordKey::parse("Web", "us-east-1").unwrap()
}

fn parse(document: &Value) -> crate::error::Result<Record> {
    Record::parse(document.to_string().as_bytes(), &key())
}

fn written(record: &Record) -> Value {
    serde_json::from_slice(&record.to_bytes()).unwrap()
}

/// Returns a record with every field that cdkd knows.
fn complete() -> Value {
    let place = json!({"stack": "Other", "logicalId": "Q"});
    let own = json!({
        "generation": 0, "token": "t", "stack": "s", "idInStack": "I", "texts": {}, "answered": "a", "unfinished": true,
        "parts": [{"key": "k", "type": "T", "identifier": "i", "stale": true}], "settling": "r", "incomplete": true,
        "doubtful": true, "rank": 2, "changedByHand": ["A"], "attempted": {"call": "c", "properties": {"A": 1}, "undo": "n", "unanswered": true},
        "givenUpAt": 1, "givenUpRequest": "r", "residue": ["A"], "foundValues": {"A": 2}, "keptValues": {"B": 3}, "remnant": "proven", "sourceDigest": "d", "codeDigest": "c",
        "departure": {"to": place, "deletionPolicy": null},
        "arrival": {"from": place, "published": false}, "formerStack": "Other",
    });
    let state = json!({
        "physicalId": "q", "resourceType": "T", "properties": {"A": 1}, "attributes": {}, "dependencies": ["B"],
        "deletionPolicy": "Retain", "updateReplacePolicy": "Snapshot", "provisionedBy": "cc-api", "metadata": {"cdkd": own},
    });
    let mut pending = state.clone();
    pending["logicalId"] = json!("Old");
    json!({
        "version": 9, "stackName": "Web", "region": "us-east-1", "resources": {"Q": state}, "outputs": {"O": "o"},
        "outputTexts": {}, "parentStack": "P", "parentLogicalId": "Web", "parentRegion": "us-east-1",
        "imports": [{"exportName": "E", "sourceStack": "Net", "sourceRegion": "us-east-1"}],
        "outputReads": [{"outputName": "O", "sourceStack": "Net", "sourceRegion": "us-east-1"}],
        "cfnImports": [{"exportName": "E", "sourceRegion": "us-east-1"}],
        "exportNames": ["O"], "withdrawing": {}, "superseded": {"O": ["p"]}, "claims": [], "retired": {"R": ["Q"]},
        "origins": {"O": [{"value": "00", "resources": {"11": []}}]}, "exposed": ["11"], "holds": {"E": [{"partial": true}]},
        "proxyStack": {"exports": true}, "proxyOutputs": ["O"], "pendingDeletes": [pending], "lastModified": 1,
        "deploy": {
            "stackId": "id", "deployed": true, "parameters": {"P": "p"}, "tags": {"T": "t"}, "terminationProtection": true,
            "role": "arn:aws:iam::123456789012:role/r", "builtOn": {"E": "00"}, "acceptedChanges": true,
            "formerNames": {"Q": {}}, "heldExports": ["O"], "dissolving": true,
        },
    })
}

/// Returns the JSON pointers of all parts of a value.
fn pointers(value: &Value, at: String) -> Vec<String> {
    let below: Vec<(String, &Value)> = match value {
        Value::Object(map) => map.iter().map(|(name, item)| (name.clone(), item)).collect(),
        Value::Array(items) => {
            items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect()
        }
        _ => Vec::new(),
    };
    let mut all: Vec<_> =
        below.iter().flat_map(|(name, item)| pointers(item, format!("{at}/{name}"))).collect();
    all.push(at);
    all
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaves =
        r#"[null, true, false, "", "Later", 0, -7, 1.10, 0.0000001, 1e400, 123456789012345678901234567890]"#;
    let leaf = proptest::sample::select(serde_json::from_str::<Vec<Value>>(leaves).unwrap());
    leaf.prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            proptest::collection::vec(("[x-z]", inner), 0..3).prop_map(Value::from_iter),
        ]
    })
}

/// Checks that a record is written back, and that its states pass through a journal, with the content that was read.
fn check(record: &Record, document: &Value) {
    assert_eq!(&written(record), document);
    assert!(record.has_same_content(&parse(&written(record)).unwrap()));
    // The digest of a saved plan is made from this.
    let mut content = document.clone();
    content.as_object_mut().unwrap().shift_remove("lastModified");
    assert_eq!(record.content(), content);
    let puts = record
        .resource_states()
        .map(|(id, state)| Change::Put { address: id.to_owned(), state: state.clone() });
    let changes: Vec<_> = puts.chain(record.pending_deletes().into_iter().map(Change::Later)).collect();
    let mut entries = vec![Journal::default().checkpoint()];
    entries.extend(changes.iter().cloned().map(Entry::Change));
    assert_eq!(journal::read(&[(0, journal::to_bytes(&entries))]).unwrap().changes, changes);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(9), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn unknown_fields_stay_on_every_level(additions in proptest::collection::vec((any::<Index>(), any_json()), 0..12)) {
        let mut document = complete();
        let mut objects = pointers(&document, String::new());
        // The keys of these two are logical ids and export names.
        objects.retain(|at| document.pointer(at).unwrap().is_object() && at != "/resources" && at != "/retired");
        for (number, (at, value)) in additions.into_iter().enumerate() {
            document.pointer_mut(at.get::<String>(&objects)).unwrap()[format!("later{number}")] = value;
        }
        let mut record = parse(&document).unwrap();
        check(&record, &document);
        prop_assert_eq!(record.reads::<super::Import>().unwrap().len(), 1);
        prop_assert_eq!(record.departures().len(), 1);

        let mut state = record.resource("Q").unwrap();
        state.set_rank(3);
        state.note_failed_rollback("later");
        state.set_stale(&"i".into());
        record.put_resource(&"Q".into(), state);
        record.set_deploy(&Deploy { deployed: false, unknown: super::Object::default(), ..record.deploy().unwrap() });
        let own = &mut document["resources"]["Q"]["metadata"]["cdkd"];
        own["rank"] = json!(3);
        own["attempted"]["undo"] = json!("later");
        document["deploy"]["deployed"] = json!(false);
        prop_assert_eq!(written(&record), document);
    }

    #[test]
    fn a_value_of_another_form_stays_or_is_refused(at in any::<Index>(), value in any_json()) {
        let mut document = complete();
        let all = pointers(&document, String::new());
        let at = at.get(&all);
        *document.pointer_mut(at).unwrap() = value;
        match parse(&document) {
            Ok(record) => check(&record, &document),
            Err(error) => {
                let is_required = at.matches('/').count() <= 1
                    || ["/resources/Q", "/resources/Q/physicalId", "/resources/Q/resourceType"].contains(&at.as_str());
                prop_assert!(is_required && error.code() == Code::InvalidState, "{at}: {error}");
            }
        }
    }
}

#[test]
fn null_may_stand_for_every_optional_field() {
    for field in complete()
        .as_object()
        .unwrap()
        .keys()
        .filter(|field| !["version", "resources"].contains(&field.as_str()))
    {
        let mut document = complete();
        document[field] = Value::Null;
        check(&parse(&document).unwrap(), &document);
    }
}
