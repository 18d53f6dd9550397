//! Every stored document opens whole as the commit a69c20f has written it. Its fixtures must never change.

use serde_json::{Value, json};

use super::*;
use crate::assets::marker::Marker;
use crate::assets::published::PublishedAssets;
use crate::drift::observations::DriftBaseline;
use crate::garbage::documents::HashesByDocument;
use crate::garbage::marks::Marks;
use crate::name::RecordKey;
use crate::protocol::journal::{self, Segment};
use crate::protocol::stabilization::StabilizingStack;
use crate::references::extract::References;
use crate::references::index::{Index, ParsedIndex};
use crate::run::queue::line::WaitingRun;
use crate::run::{self, Document};
use crate::scrub::clean::{CleanStacks, EXAMINATION_VERSION};
use crate::state::Record;
use crate::state::lock::Lock;
use crate::timestamp::Timestamp;
use crate::{drift, scrub};

fn key() -> RecordKey {
    RecordKey::parse("AdoptVpc", "us-east-1").unwrap()
}

/// Whether a value has all that an earlier one had.
fn contains(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => {
            before.iter().all(|(name, old)| now.get(name).is_some_and(|new| contains(new, old)))
        }
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(new, old)| contains(new, old))
        }
        _ => now == before,
    }
}

/// Checks that nothing is lost when a document is read and written, and that the result can be read again.
#[track_caller]
fn survives(fixture: &str, rewrite: impl Fn(&[u8]) -> Vec<u8>) -> Value {
    let written = rewrite(fixture.as_bytes());
    assert_eq!(rewrite(&written), written);
    let written = serde_json::from_slice(&written).unwrap();
    assert!(contains(&written, &fixture.parse().unwrap()), "{fixture} has become {written}");
    written
}

#[test]
fn documents_without_a_version_have_version_1() {
    for written in [
        survives(include_str!("fixtures/lock.json"), |body| Lock::parse(body, &key()).unwrap().to_bytes()),
        survives(include_str!("fixtures/line.json"), |body| write(&read::<WaitingRun>(body).unwrap())),
        survives(include_str!("fixtures/settling.json"), |body| {
            write(&read::<StabilizingStack>(body).unwrap())
        }),
        survives(include_str!("fixtures/drift.json"), |body| DriftBaseline::parse(body).unwrap().to_bytes()),
        survives(include_str!("fixtures/garbage-marks.json"), |body| {
            Marks::parse(Some(body), &key().region).unwrap().to_bytes()
        }),
    ] {
        assert_eq!(written["formatVersion"], 1);
    }
}

#[test]
fn documents_with_a_version_field_of_their_own_open_whole() {
    let region = &key().region;
    survives(include_str!("fixtures/state.json"), |body| Record::parse(body, &key()).unwrap().to_bytes());
    survives(include_str!("fixtures/exports.json"), |body| match Index::parse(body, region).unwrap() {
        ParsedIndex::Index(index) => index.to_bytes(),
        ParsedIndex::Corrupt => panic!("the index counts as corrupt"),
    });
    survives(include_str!("fixtures/references.json"), |body| {
        References::parse(body, region).unwrap().to_bytes(region, Timestamp::from_millis(1_798_184_069_934))
    });
    survives(include_str!("fixtures/marker.json"), |body| {
        Marker::parse(body, &"ap-northeast-3".parse().unwrap()).unwrap().to_bytes()
    });
    survives(include_str!("fixtures/published.json"), |body| PublishedAssets::parse(body).to_bytes());
    survives(include_str!("fixtures/garbage-cache.json"), |body| HashesByDocument::parse(body).to_bytes());
}

#[test]
fn what_an_earlier_search_has_called_clean_is_examined_again() {
    let fixture = include_str!("fixtures/scrub-cache.json");
    let region = &key().region;
    assert_eq!(CleanStacks::parse(fixture.as_bytes(), region), None);
    // Only the examination has changed, and not the form of the document.
    let current = fixture.replace(r#""examiner":1"#, &format!(r#""examiner":{EXAMINATION_VERSION}"#));
    survives(&current, |body| CleanStacks::parse(body, region).unwrap().to_bytes(region));
}

#[test]
fn the_documents_of_runs_open_whole() {
    fn check<D: Document>() {
        let lines =
            include_str!("fixtures/run-documents.jsonl").lines().map(|line| line.parse::<Value>().unwrap());
        let fixtures: Vec<Value> = lines.filter(|line| line["name"] == D::NAME).collect();
        assert!(!fixtures.is_empty(), "`{}` has no fixture", D::NAME);
        for fixture in fixtures {
            survives(&fixture["document"].to_string(), |body| D::decode(body).expect(D::NAME).encode());
        }
    }
    check::<run::documents::done::Done>();
    check::<run::documents::assembly::AssemblyDocument>();
    check::<run::documents::assets::StackAssets>();
    check::<run::documents::assets::UnpublishedAssets>();
    check::<run::documents::begun::Begun>();
    check::<run::steps::clean_up::HeldExportsWithdrawn>();
    check::<run::documents::config::RunConfig>();
    check::<run::documents::result::Ended>();
    check::<run::documents::result::RunResult>();
    check::<run::steps::prepare::ForeignExports>();
    check::<run::steps::prepare::Prepared>();
    check::<run::documents::progress::Progress>();
    check::<run::documents::plan::PlanDocument>();
    check::<drift::steps::Batch>();
    check::<drift::steps::BatchResult>();
    check::<drift::steps::CheckPlan>();
    check::<scrub::steps::Batch>();
    check::<scrub::steps::BatchResult>();
    check::<scrub::steps::BeforeRemoval>();
    check::<scrub::steps::SearchPlan>();
}

#[test]
fn every_kind_of_journal_entry_opens_whole_and_keeps_its_first_field() {
    // The fixture has none of these kinds, and no numbers that a float would change.
    let rare = r#"{"entries": [{"renewal": "i", "deadline": 7}, {"change": {"forget": {"logicalId": "A", "row": ROW}}},
        {"change": {"failedUpdate": "A", "row": ROW, "call": "c"}},
        {"checkpoint": 1, "stackId": null, "undo": {"execution": "e", "cause": null}, "open": []}]}"#
        .replace("ROW", r#"{"physicalId": "a", "resourceType": "T", "x": [1.10, -1, 1e+400, 123456789012345678901234]}"#);
    let kinds = |segment: Value| -> Vec<_> {
        segment["entries"]
            .as_array()
            .unwrap()
            .iter()
            .map(|entry| entry.as_object().unwrap().keys().next().cloned())
            .collect()
    };
    for line in include_str!("fixtures/journal.jsonl").lines().chain([rare.as_str()]) {
        let written = survives(line, |body| write(&read::<Segment<'_>>(body).unwrap()));
        assert_eq!(written["formatVersion"], 1);
        assert_eq!(kinds(written), kinds(line.parse().unwrap()));
    }
}

#[test]
fn a_document_of_a_later_version_is_refused() {
    let body = json!({ "formatVersion": 2, "entries": [], "expiresAt": 0, "resources": {}, "marks": {} })
        .to_string()
        .into_bytes();
    for error in [
        Lock::parse(&body, &key()).unwrap_err(),
        DriftBaseline::parse(&body).unwrap_err(),
        Marks::parse(Some(&body), &key().region).unwrap_err(),
        journal::read(&[(0, body)]).unwrap_err(),
    ] {
        assert_eq!(error.code(), Code::UnsupportedStateVersion, "{error}");
    }
}
