use serde_json::json;

use super::super::export_state::withdraw;
use super::super::index::IndexEntry;
use super::super::testing::{key, producer, record, record_of};
use super::super::{export_state, exports};
use super::*;
use crate::state::Import;
use crate::template::OutputValue;
use crate::value::{GeneratedSecret, MASK, Node, Piece, Secret, Text};

fn index(entries: &[(&str, &str, Value)]) -> Index {
    let mut index = Index::new(&key("C").region);
    for (name, stack, value) in entries {
        index.patch(&(*name).into(), &IndexEntry { value: value.clone(), producer: key(stack), etag: None });
    }
    index
}

fn resolver(names: &[&str], index: &Index) -> Resolver {
    let names: Vec<ExportName> = names.iter().copied().map(ExportName::from).collect();
    Resolver::new(&key("C"), &names, Some(index), DroppedExports::new())
}

#[test]
fn e29_an_export_that_has_moved_comes_from_its_new_owner() {
    let mut old = producer("A", &["X"]);
    old.set_deploy(&crate::state::Deploy { held_exports: vec!["X".into()], ..Default::default() });
    let records = [(key("A"), old.clone()), (key("B"), producer("B", &["X"]))];
    for (known, owner) in [(&records[..], "B"), (&records[..1], "A")] {
        let mut resolver = resolver(&["X"], &index(&[("X", "A", json!("v"))]));
        resolver.verify(&key("A"), Some(&old));
        scan(&mut resolver, known).unwrap();
        assert_eq!(resolver.found(&"X".into()).unwrap().producer, key(owner));

        let extracts: Vec<_> =
            known.iter().map(|(key, record)| (key, RecordReferences::from_record(record))).collect();
        let mut index =
            Index::rebuild(&key("A").region, extracts.iter().map(|(key, extract)| (*key, extract, None)));
        index.update(&[(&key("A"), Some(&extracts[0].1))]);
        assert_eq!(index.lookup(&"X".into()).unwrap().producer, key(owner));
    }
}

fn scan(resolver: &mut Resolver, records: &[(RecordKey, Record)]) -> Result<()> {
    let records: Vec<_> =
        records.iter().map(|(key, record)| (key, RecordReferences::from_record(record))).collect();
    resolver.scan(records.iter().map(|(key, record)| (*key, Ok(record))))
}

#[test]
fn one_read_per_distinct_producer_answers_all_hits() {
    let index = index(&[
        ("X", "P", json!("value-of-X")),
        ("Y", "P", json!("value-of-Y")),
        ("Z", "Q", json!("value-of-Z")),
    ]);
    let mut resolver = resolver(&["X", "Y", "Z"], &index);
    assert_eq!(resolver.producers(), [key("P"), key("Q")].into());
    resolver.verify(&key("P"), Some(&producer("P", &["X", "Y"])));
    resolver.verify(&key("Q"), Some(&producer("Q", &["Z"])));
    assert!(resolver.misses().is_empty() && resolver.producers().is_empty());
    assert_eq!(resolver.all_found().filter(|(_, found)| found.needs_index_patch).count(), 0);
    assert_eq!(
        resolver.found(&"Z".into()).unwrap().import(&"Z".into()),
        Import { export_name: "Z".into(), source_stack: "Q".into(), source_region: "us-east-1".into() }
    );
}

#[test]
fn e19_a_stale_entry_is_never_served() {
    let old = index(&[("X", "P", json!("old"))]);
    // If the index has an old value, that of the record counts, and the index is corrected.
    let mut stale = resolver(&["X"], &old);
    stale.verify(&key("P"), Some(&producer("P", &["X"])));
    let found = stale.found(&"X".into()).unwrap();
    assert_eq!((&found.value, found.needs_index_patch), (&json!("value-of-X"), true));

    // If the producer is gone, lacks the export or is withdrawing it, another stack may export the name.
    let mut withdrawing = producer("P", &["X"]);
    withdraw(&mut withdrawing, [&"X".into()]);
    for now in [None, Some(producer("P", &["Y"])), Some(withdrawing)] {
        let mut resolver = resolver(&["X"], &old);
        resolver.verify(&key("P"), now.as_ref());
        assert_eq!(resolver.misses(), ["X"]);
        let mut records = vec![(key("Q"), producer("Q", &["X"]))];
        records.extend(now.map(|now| (key("P"), now)));
        let mut elsewhere = resolver.clone();
        scan(&mut elsewhere, &records).unwrap();
        let found = elsewhere.found(&"X".into()).unwrap();
        assert_eq!((&found.producer, found.needs_index_patch), (&key("Q"), true));
        scan(&mut resolver, &records[1..]).unwrap();
        assert_eq!((resolver.found(&"X".into()), resolver.absent()), (None, vec![&"X".into()]));
    }
}

#[test]
fn e1_an_export_comes_before_a_plain_output_of_an_older_record() {
    let plain = json!({"outputs": {"VpcId": "plain"}});
    let exported = record("Zod", json!({"outputs": {"VpcId": "exported"}, "exportNames": ["VpcId"]}));
    let v8 = record_of(8, "Stg", plain.clone());
    for entries in [&[][..], &[("VpcId", "Stg", json!("plain"))]] {
        let mut resolver = resolver(&["VpcId"], &index(entries));
        resolver.verify(&key("Stg"), Some(&v8));
        let mut alone = resolver.clone();
        scan(&mut resolver, &[(key("Stg"), v8.clone()), (key("Zod"), exported.clone())]).unwrap();
        assert_eq!(resolver.found(&"VpcId".into()).unwrap().value, "exported");
        scan(&mut alone, &[(key("Stg"), v8.clone())]).unwrap();
        assert_eq!(alone.found(&"VpcId".into()).unwrap().value, "plain");
    }
    // From version 9 on, an output that is not exported cannot be imported.
    let mut resolver = resolver(&["VpcId"], &index(&[]));
    scan(&mut resolver, &[(key("Stg"), record("Stg", plain))]).unwrap();
    assert_eq!(resolver.absent(), ["VpcId"]);
}

#[test]
fn e29_an_export_that_moves_within_the_run_is_its_new_owners() {
    let index = index(&[("X", "P1", json!("value-of-X"))]);
    let dropped: DroppedExports = [(key("P1"), "X".into())].into();
    let mut resolver = Resolver::new(&key("C"), [&"X".into()], Some(&index), dropped);
    assert!(resolver.producers().is_empty());
    scan(&mut resolver, &[(key("P1"), producer("P1", &["X"])), (key("P2"), producer("P2", &["X"]))]).unwrap();
    assert_eq!(resolver.found(&"X".into()).unwrap().producer, key("P2"));
}

#[test]
fn e29_an_export_that_the_run_takes_away_and_nobody_provides_is_told() {
    let dropped: DroppedExports = [(key("P1"), "X".into())].into();
    let mut resolver = Resolver::new(&key("C"), [&"X".into()], None, dropped);
    scan(&mut resolver, &[(key("P1"), producer("P1", &["X"]))]).unwrap();
    let error = resolver.not_found(resolver.absent()[0]);
    assert_eq!(error.code(), Code::ExportNotFound);
    assert_eq!(error.message(), "C imports `X`, which P1 (us-east-1) no longer exports after this deploy");
}

#[test]
fn e31_presence_counts_not_truth() {
    for value in [json!(0), json!(false), json!("")] {
        let falsy = record("P", json!({"outputs": {"X": value}, "exportNames": ["X"]}));
        let mut by_index = resolver(&["X"], &index(&[("X", "P", value.clone())]));
        by_index.verify(&key("P"), Some(&falsy));
        let mut by_scan = resolver(&["X"], &index(&[]));
        scan(&mut by_scan, &[(key("P"), falsy.clone())]).unwrap();
        let read = output(&key("C"), &key("P"), "X", Some(&falsy)).unwrap().unwrap();
        for found in [by_index.found(&"X".into()).unwrap(), by_scan.found(&"X".into()).unwrap(), &read] {
            assert_eq!(found.value, value);
        }
    }
}

#[test]
fn e32_only_records_of_the_consumers_region_serve() {
    let far = RecordKey::parse("P", "eu-west-1").unwrap();
    let mut resolver = resolver(&["X"], &index(&[]));
    let broken = Record::parse(b"{", &far).unwrap_err();
    let good = RecordReferences::from_record(&producer("P", &["X"]));
    resolver.scan([(&far, Ok(&good)), (&far, Err(&broken))]).unwrap();
    assert_eq!(resolver.absent(), ["X"]);
}

#[test]
fn a_stack_does_not_import_from_itself() {
    let own = index(&[("X", "C", json!("value-of-X"))]);
    let mut resolver = resolver(&["X"], &own);
    assert_eq!(resolver.misses(), ["X"]);
    scan(&mut resolver, &[(key("C"), producer("C", &["X"]))]).unwrap();
    assert!(resolver.not_found(&"X".into()).hint_text().unwrap().contains("exports it itself"));
}

#[test]
fn an_unreadable_record_stops_the_search() {
    let mut resolver = resolver(&["X"], &index(&[]));
    let p = key("P");
    let q = key("Q");
    let broken = Record::parse(b"{", &q).unwrap_err();
    let good = RecordReferences::from_record(&producer("P", &["X"]));
    // The search also fails if another record has the name, because the broken one may own it.
    let error = resolver.scan([(&p, Ok(&good)), (&q, Err(&broken))]).unwrap_err();
    assert_eq!(error.code(), Code::ExportScanIncomplete);
    assert!(
        error.message().contains(
            "imports `X`, and cdkd found no stack that exports that. It could not check the exports of Q"
        ),
        "{error}"
    );
    // If no name is missing, no record is needed.
    let mut none = Resolver::new(&key("C"), [], None, DroppedExports::new());
    assert_eq!(none.scan([(&q, Err(&broken))]), Ok(()));
}

#[test]
fn what_is_not_found_is_told_with_the_nearest_name() {
    let mut resolver = resolver(&["Net-VpcID", "Queue"], &index(&[]));
    scan(&mut resolver, &[(key("P"), producer("P", &["Net-VpcId"]))]).unwrap();
    let error = resolver.not_found(&"Net-VpcID".into());
    assert_eq!(error.code(), Code::ExportNotFound);
    assert_eq!(error.message(), "no stack of us-east-1 exports `Net-VpcID`, which C imports");
    assert_eq!(error.hint_text(), Some("did you mean `Net-VpcId`?"));
    assert!(
        resolver.not_found(&"Queue".into()).hint_text().unwrap().contains("deploy the stack that exports it")
    );
}

#[test]
fn s6_a_token_is_a_secret_again_of_the_producers_region() {
    let far = RecordKey::parse("P", "eu-west-1").unwrap();
    let value = json!("pw={{resolve:secretsmanager:s}}");
    let found = FoundValue {
        producer: far,
        value: value.clone(),
        secrets_note: None,
        provenance: None,
        needs_index_patch: false,
        may_be_stabilizing: false,
    };
    let node = found.to_node("X").unwrap();
    let [secret] = node.secrets()[..] else { panic!("one secret") };
    assert_eq!(secret.region.as_deref(), Some("eu-west-1"));
    assert_eq!(node.stored().unwrap(), value);
    let number = FoundValue {
        producer: key("P"),
        value: json!(0),
        secrets_note: None,
        provenance: None,
        needs_index_patch: false,
        may_be_stabilizing: false,
    };
    assert_eq!(number.to_node("X").unwrap(), Node::literal(&json!(0)));
}

/// Lets a stack publish a value, and returns it as another stack finds it.
fn published(producer: &str, region: &str, value: Node) -> FoundValue {
    let key = RecordKey::parse(producer, region).unwrap();
    let output = OutputValue { value, export_name: Some("X".into()), masked_export_name: None };
    let published = exports::to_published(&[("X".to_owned(), output)].into_iter().collect()).unwrap();
    let mut record = record(producer, json!({}));
    export_state::publish(&mut record, &published, []);
    let read = output_of(&key, &record);
    // When the stack then publishes a plain value, the note about the secret disappears.
    let plain =
        OutputValue { value: Node::text("v"), export_name: Some("X".into()), masked_export_name: None };
    let published = exports::to_published(&[("X".to_owned(), plain)].into_iter().collect()).unwrap();
    export_state::publish(&mut record, &published, []);
    assert!(record.output_texts().is_empty());
    read
}

fn output_of(key: &RecordKey, record: &Record) -> FoundValue {
    output(&super::tests::key("C"), key, "X", Some(record)).unwrap().unwrap()
}

#[test]
fn s19_a_secret_that_is_passed_on_stays_one_of_its_first_region() {
    let secret = Node::Text(crate::secrets::dynamic_reference::stored_pieces("{{resolve:secretsmanager:s}}"));
    let first = published("P", "eu-west-1", secret).to_node("X").unwrap();
    let second = published("Q", "us-east-1", first).to_node("X").unwrap();
    let [secret] = second.secrets()[..] else { panic!("one secret") };
    assert_eq!(secret.region.as_deref(), Some("eu-west-1"));
    assert_eq!(second.stored().unwrap(), json!("{{resolve:secretsmanager:s}}"));
}

#[test]
fn g6_a_masked_output_is_refused_unless_its_resource_knows_it() {
    let masked = FoundValue {
        producer: key("P"),
        value: json!("x ***"),
        secrets_note: None,
        provenance: None,
        needs_index_patch: false,
        may_be_stabilizing: false,
    };
    let error = masked.to_node("X").unwrap_err();
    assert_eq!(error.code(), Code::IntrinsicResolutionRefusalError);
    assert!(error.message().contains("output `X` of P (us-east-1)"), "{error}");

    let minted = GeneratedSecret { type_name: "T".into(), identifier: "i".into(), attribute: "A".into() };
    let mut text = Text::default();
    text.push(Piece::Secret(Secret { token: MASK.into(), minted: Some(minted), ..Secret::default() }));
    let node = published("P", "eu-west-1", Node::Text(text)).to_node("X").unwrap();
    let [secret] = node.secrets()[..] else { panic!("one secret") };
    assert_eq!((secret.region.as_deref(), secret.minted.is_some()), (Some("eu-west-1"), true));
}

#[test]
fn e33_a_record_that_lacks_the_output_names_those_it_has() {
    let own = key("C");
    let source = key("P");
    let has = record("P", json!({"outputs": {"VpcId": "v", "Zone": "z"}, "withdrawing": {"Gone": 1}}));
    assert_eq!(output(&own, &source, "VpcId", Some(&has)).unwrap().unwrap().value, "v");
    let table = [
        ("VpcID", &has, "P (us-east-1) has no output `VpcID`: it has `VpcId`, `Zone`"),
        (
            "Gone",
            &has,
            "P (us-east-1) has no output `Gone`: a deploy or destroy of that stack has started to \
                 remove the output. If you still need the output, deploy that stack again with it; \
                 otherwise remove the `Fn::GetStackOutput` that reads it",
        ),
        ("X", &producer("P", &[]), "P (us-east-1) has no output `X`: it has none"),
    ];
    for (name, record, message) in table {
        let error = output(&own, &source, name, Some(record)).unwrap_err();
        assert_eq!((error.code(), error.message()), (Code::OutputNotFound, message));
    }
    // If there is no record, CloudFormation may have the output.
    assert_eq!(output(&own, &source, "X", None), Ok(None));
    assert_eq!(no_such_stack(&source, "X").code(), Code::OutputNotFound);
}

#[test]
fn g2_a_read_of_the_own_stack_is_refused() {
    let error = output(&key("C"), &key("C"), "X", Some(&producer("C", &["X"]))).unwrap_err();
    assert_eq!(error.code(), Code::InvalidIntrinsic);
    let far = RecordKey::parse("C", "eu-west-1").unwrap();
    assert!(output(&key("C"), &far, "X", Some(&producer("C", &["X"]))).unwrap().is_some());
}
