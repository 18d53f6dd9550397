use serde_json::json;

use super::super::testing::{key, record, record_of};
use super::*;
use crate::stack_plan::values::provenance::fingerprint;
use crate::state::{Record, ResourceState};

const OLD: &str = "https://sqs/old";
const NEW: &str = "https://sqs/new";

/// Returns the provenance of a value that comes from the queue with this URL.
fn traced(value: &str, queue: &str, chain: &[&str]) -> Value {
    let resource = fingerprint(&ResourceState::new("AWS::SQS::Queue", queue));
    json!({"value": digest(&json!(value)), "resources": {resource: chain}})
}

fn importing(export: &str, source: &str, mut fields: Value) -> Value {
    fields["imports"] = json!([{"exportName": export, "sourceStack": source, "sourceRegion": "us-east-1"}]);
    fields
}

fn exporting(export: &str, value: &str, mut fields: Value) -> Value {
    fields["outputs"] = json!({export: value});
    fields["exportNames"] = json!([export]);
    fields
}

/// Returns what a version of cdkd without provenance has recorded of an import.
fn built_on(export: &str, value: &str) -> Value {
    json!({"deploy": {"stackId": "id", "builtOn": {export: digest(&json!(value))}}})
}

/// Finds the holders of the old queue of `Net`.
fn dependents(stacks: &[(&str, Record)]) -> Dependents {
    let mut owner = record("Net", json!({}));
    owner.put_resource(&"Old".into(), ResourceState::new("AWS::SQS::Queue", OLD));
    let extracts: Vec<_> =
        stacks.iter().map(|(name, record)| (key(name), RecordReferences::from_record(record))).collect();
    find(
        &key("Net"),
        &DeletedResources::all(&owner),
        extracts.iter().map(|(key, extract)| (key, Ok(extract))),
    )
    .unwrap()
}

fn found(stacks: &[(&str, Value)]) -> Vec<(String, How)> {
    let stacks: Vec<_> = stacks.iter().map(|(name, fields)| (*name, record(name, fields.clone()))).collect();
    dependents(&stacks)
        .dependents
        .into_iter()
        .map(|dependent| (dependent.consumer.key.stack.to_string(), dependent.how))
        .collect()
}

#[test]
fn e48_a_refusal_names_the_chain_through_which_a_value_has_come() {
    let mid = exporting("M", "text", json!({"origins": {"M": [traced("text", OLD, &["Net"])]}}));
    let far = importing("M", "Mid", json!({"holds": {"M": [traced("text", OLD, &["Mid", "Net"])]}}));
    let error = dependents(&[("Mid", record("Mid", mid)), ("Far", record("Far", far))])
        .refuse(&key("Net"))
        .unwrap_err();
    assert_eq!(
        error.message(),
        "Net (us-east-1) cannot delete or replace resources that other stacks still use: \
         Far (us-east-1) imports `M`, which refers to `Old`, which is replaced or \
         deleted (Net → Mid → Far); Mid (us-east-1) exports `M`, which refers to `Old`, which is replaced or deleted (Net → Mid)"
    );
    assert_eq!(error.details()["chains"], json!([["Net", "Mid", "Far"], ["Net", "Mid"]]));
}

#[test]
fn e48_what_a_consumer_holds_counts_and_not_what_the_export_names_now() {
    let net = |queue: &str| exporting("X", queue, json!({"origins": {"X": [traced(queue, queue, &[])]}}));
    let user = |queue: &str| importing("X", "Net", json!({"holds": {"X": [traced(queue, queue, &["Net"])]}}));
    assert_eq!(found(&[("Net", net(OLD)), ("C", user(OLD))]), [("C".into(), How::Imports)]);
    assert_eq!(found(&[("Net", net(NEW)), ("C", user(OLD))]), [("C".into(), How::ImportedEarlier)]);
    assert_eq!(found(&[("Net", net(OLD)), ("C", user(NEW))]), []);
    // The same value may come from another resource by now.
    let same = importing("X", "Net", json!({"holds": {"X": [traced(OLD, NEW, &["Net"])]}}));
    assert_eq!(found(&[("Net", net(OLD)), ("C", same)]), [("C".into(), How::Imports)]);
    // No resource of this consumer has a value any more.
    assert_eq!(found(&[("Net", net(OLD)), ("C", importing("X", "Net", json!({"holds": {"X": []}})))]), []);
}

#[test]
fn e48_records_without_provenance_err_on_the_safe_side() {
    let remembered = |value: &str| {
        let origins = json!({"X": [{"value": digest(&json!(value)), "partial": true}]});
        exporting("X", NEW, json!({"superseded": {"X": [value]}, "origins": origins}))
    };
    let table = [
        (exporting("X", OLD, json!({})), built_on("X", OLD), Some(How::Imports)),
        (exporting("X", OLD, json!({})), json!({}), Some(How::Imports)),
        (exporting("X", NEW, json!({})), built_on("X", NEW), None),
        (exporting("X", NEW, json!({})), json!({}), None),
        (exporting("X", NEW, json!({})), built_on("X", "forgotten"), Some(How::MayHold)),
        (exporting("X", NEW, json!({"superseded": {"X": ["10.0.0.1"]}})), json!({}), Some(How::MayHold)),
        (remembered(OLD), json!({}), Some(How::ImportedEarlier)),
        (remembered(OLD), built_on("X", NEW), None),
        (remembered("plain"), built_on("X", "plain"), None),
    ];
    for (net, user, expected) in table {
        let found = found(&[("Net", net.clone()), ("C", importing("X", "Net", user.clone()))]);
        assert_eq!(found.first().map(|(_, how)| *how), expected, "{net} {user}");
    }
}

#[test]
fn e48_texts_are_searched_only_downstream_of_the_producer() {
    let net = exporting("X", OLD, json!({}));
    let far = importing("M", "Mid", built_on("M", OLD));
    let apart = exporting("M", OLD, json!({}));
    assert_eq!(found(&[("Net", net.clone()), ("Mid", apart.clone()), ("Far", far.clone())]), []);
    let found = found(&[("Net", net), ("Mid", importing("X", "Net", apart)), ("Far", far)]);
    let names: BTreeSet<_> = found.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["Far", "Mid"].into());
}

#[test]
fn e48_what_another_tool_has_kept_of_the_provenance_does_not_count() {
    let net = record("Net", exporting("X", OLD, json!({"origins": {"X": [traced(NEW, NEW, &[])]}})));
    let user =
        record_of(9, "C", importing("X", "Net", json!({"holds": {"X": [traced(NEW, NEW, &["Net"])]}})));
    let mut document = user.content();
    document["version"] = json!(16);
    let user = Record::parse_read_only(document.to_string().as_bytes(), &key("C")).unwrap();
    let found = dependents(&[("Net", net), ("C", user)]);
    assert_eq!(found.dependents.len(), 1);
    assert_eq!(found.untraced, [UntracedValue { export: "X".into(), value: None }].into());
}
