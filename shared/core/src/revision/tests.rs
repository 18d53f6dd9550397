use serde_json::json;

use super::*;
use crate::assembly::description::assembly_files;
use crate::error::{Code, Result};
use crate::name::RecordKey;
use crate::state::conversion::convert;
use crate::state::stack_records::StackRecords;
use crate::state::{Deploy, Record, ResourceState};

fn key() -> RecordKey {
    RecordKey::parse("Web", "eu-west-1").unwrap()
}

fn revision() -> Revision {
    let child = json!({"Type": NESTED, "Metadata": {TEMPLATE_FILE: "child.json"}});
    let templates = [
        ("", json!({"Resources": {"Child": child}})),
        (
            "Child",
            json!({"Resources": {"Q": {"Type": "AWS::SQS::Queue", "Properties": {"DelaySeconds": 1}}}}),
        ),
    ];
    Revision {
        templates: templates.map(|(path, template)| (path.into(), template)).into(),
        notification_arns: vec!["arn:topic".into()],
        role: "arn:aws:iam::123456789012:role/team".parse().ok(),
        ..Revision::default()
    }
}

/// The objects of one stack in the state bucket.
#[derive(Clone, Default)]
struct Bucket {
    records: BTreeMap<StackPath, Record>,
    objects: BTreeMap<String, Vec<u8>>,
}

impl Bucket {
    /// Returns a stack as an earlier version of cdkd has deployed it.
    fn from_earlier_version() -> Self {
        let mut bucket = Self::default();
        bucket.change(|records| {
            records.record.put_resource(&"Child".into(), ResourceState::new(NESTED, "arn:child"));
            records
                .record
                .put_resource(&"Child~Q".into(), ResourceState::new("AWS::SQS::Queue", "https://q"));
            let role = revision().role;
            records.record.set_deploy(&Deploy { deployed: true, role, ..Deploy::default() });
        });
        bucket.keep_templates();
        bucket
    }

    fn deployed() -> Self {
        let mut bucket = Self::from_earlier_version();
        let EncodedRevision { digest, body } = revision().encode();
        bucket.objects.insert(key().revision("cdkd", &digest), body);
        let records = bucket.change(|records| records.switch_to(digest));
        bucket.objects.retain(|object_key, _| !is_obsolete(&records, "cdkd", object_key));
        bucket
    }

    fn keep_templates(&mut self) {
        for (path, template) in revision().templates {
            self.objects
                .insert(path.record_key(&key()).kept_template("cdkd"), template.to_string().into_bytes());
        }
    }

    /// Changes the records as cdkd does.
    fn change(&mut self, change: impl FnOnce(&mut StackRecords)) -> StackRecords {
        let mut records = StackRecords::new(&key(), self.records.clone());
        change(&mut records);
        for write in records.writes(false) {
            records.note_written(&write.path, write.record);
        }
        let reread = |(path, record): (&StackPath, &Record)| {
            (path.clone(), Record::parse(&record.to_bytes(), &key()).unwrap())
        };
        self.records = records.all_stored().iter().map(reread).collect();
        records
    }

    /// Changes a record as a writer does that keeps the fields which it does not know.
    fn overwrite(mut self, path: &str, change: impl FnOnce(&mut Value)) -> Self {
        let mut document = self.records[path].content();
        change(&mut document);
        let record = Record::parse_read_only(document.to_string().as_bytes(), &key()).unwrap();
        self.records.insert(path.into(), record);
        self
    }

    fn read(&self) -> Result<Revision> {
        let records = self.records.iter();
        let source = RevisionSource::from_records(&key(), "cdkd", records);
        let mut objects = self.objects.clone();
        objects.retain(|object_key, _| source.object_keys().contains(object_key));
        source.read(&objects)
    }

    fn refusal(&self) -> Code {
        self.read().unwrap_err().code()
    }
}

#[test]
fn e50_a_revision_stays_in_force_whatever_cdkd_does_to_the_record() {
    let mut bucket = Bucket::deployed();
    assert_eq!(bucket.objects.len(), 1, "the kept templates are gone");
    bucket.change(|records| {
        records.record.remove_resource(&"Child~Q".into());
        records.record.put_resource(&"Later".into(), ResourceState::new(NESTED, "arn:later"));
    });
    assert_eq!(bucket.records.len(), 3);
    assert_eq!(bucket.read().unwrap().encode(), revision().encode());
    let reordered = bucket.overwrite("", Value::sort_all_objects);
    assert_eq!(reordered.read().unwrap().encode(), revision().encode());
}

#[test]
fn e50_a_revision_does_not_belong_to_a_record_that_another_tool_has_changed() {
    let changes: [(&str, &str, Value); 5] = [
        ("", "/resources/Child/physicalId", json!("arn:other")),
        ("", "/outputs", json!({"New": "value"})),
        ("", "/deploy/role", Value::Null),
        ("Child", "/resources", json!({})),
        (
            "Child",
            "/resources/Q",
            json!({"resourceType": "AWS::SQS::Queue", "physicalId": "https://q", "properties": {"A": 1}}),
        ),
    ];
    for (path, pointer, value) in changes {
        let mut bucket =
            Bucket::deployed().overwrite(path, |document| *document.pointer_mut(pointer).unwrap() = value);
        assert_eq!(bucket.refusal(), Code::RevisionMismatch, "{pointer}");
        // A deploy that fails does not tie them together again.
        let records = bucket.change(|records| {
            records.record.put_resource(&"New".into(), ResourceState::new("Custom::Thing", "c"));
        });
        assert_eq!(bucket.refusal(), Code::RevisionMismatch, "{pointer}");
        assert!(!is_obsolete(&records, "cdkd", &key().kept_template("cdkd")));
    }
}

#[test]
fn e50_a_stack_that_is_taken_over_has_no_revision() {
    for bucket in [Bucket::deployed(), Bucket::from_earlier_version()] {
        let mut adopted = bucket.clone().overwrite("", |record| record["version"] = json!(16));
        let converted = convert(&"123456789012".parse().unwrap(), &key(), &adopted.records[""]).unwrap();
        adopted.records.insert(StackPath::ROOT, converted);
        assert_eq!(adopted.refusal(), Code::StackNotFound);

        let mut attempted = bucket.overwrite("", |record| record["deploy"] = Value::Null);
        assert_eq!(attempted.refusal(), Code::StackNotFound);
        attempted.change(|records| crate::run::stack::note_deploy(&mut records.record, true, "id"));
        assert_eq!(attempted.refusal(), Code::StackNotFound);
    }
}

#[test]
fn a_revision_that_is_missing_or_changed_is_refused() {
    let mut bucket = Bucket::deployed();
    bucket.objects.values_mut().for_each(|body| body.push(b' '));
    assert_eq!(bucket.refusal(), Code::RevisionMismatch);
    bucket.objects.clear();
    assert_eq!(bucket.refusal(), Code::RevisionMismatch);
}

#[test]
fn a_revision_is_built_from_what_an_earlier_version_has_kept() {
    let expected = Revision { notification_arns: Vec::new(), ..revision() };
    assert_eq!(Bucket::from_earlier_version().read().unwrap().encode(), expected.clone().encode());

    // That version of cdkd has deployed the stack again, and has kept the digest of our revision.
    let mut bucket = Bucket::deployed().overwrite("", |record| record["deploy"]["tags"] = json!({"a": "b"}));
    bucket.keep_templates();
    assert_eq!(bucket.read().unwrap().tags["a"], "b");

    // The nested stack only waits for its delete.
    bucket.objects = [(key().kept_template("cdkd"), br#"{"Resources": {}}"#.to_vec())].into();
    assert_eq!(bucket.read().unwrap().templates.len(), 1);
}

#[test]
fn a_revision_without_the_template_of_a_nested_stack_cannot_be_deployed() {
    let mut revision = revision();
    revision.check_nested_templates(&key()).unwrap();

    revision.templates.remove("Child");
    let error = revision.check_nested_templates(&key()).unwrap_err();
    assert_eq!(error.code(), Code::RevisionMismatch);
    assert!(error.message().contains("`Child`"), "{error}");

    // A nested stack whose condition is false has never had a template.
    revision.templates.get_mut("").unwrap()["Resources"]["Child"]["Condition"] = json!("Off");
    revision.check_nested_templates(&key()).unwrap();
}

#[test]
fn e44_a_stack_does_not_follow_while_a_resource_of_its_revision_is_deleted() {
    let mut record = Record::new(&key());
    let deleted = |record: &Record| {
        crate::run::stack::references::followers::resource_deleted_by_failed_run(record, &revision())
    };
    assert_eq!(deleted(&record).unwrap(), "Child");
    record.put_resource(&"Child".into(), ResourceState::new(NESTED, "child"));
    assert_eq!(deleted(&record).unwrap(), "Child~Q");
    record.put_resource(&"Child~Q".into(), ResourceState::new("AWS::SQS::Queue", "q"));
    assert_eq!(deleted(&record), None);
}

#[test]
fn a_repeated_deploy_has_the_same_revision() {
    let stacks = [(key(), revision().description())].into();
    let files = assembly_files(&"123456789012".parse().unwrap(), &stacks);
    let template = |name: &str| serde_json::from_slice::<Value>(&files[name]).unwrap();
    let templates = [("", "Web.template.json"), ("Child", "Web.Child.template.json")];
    let templates = templates.map(|(path, file)| (path.into(), template(file))).into();
    assert_eq!(Revision { templates, ..revision() }.encode(), revision().encode());
    let settings = &template("manifest.json")["artifacts"]["Web"]["properties"];
    assert_eq!(settings["notificationArns"], json!(["arn:topic"]));
    assert_eq!(settings["cloudFormationExecutionRoleArn"], json!(revision().role));
}

#[test]
fn only_the_named_revision_and_the_attempts_of_existing_stacks_stay() {
    let records = Bucket::deployed().change(|_| ());
    for (object_key, is_deleted) in [
        (key().revision("cdkd", &revision().encode().digest), false),
        (key().revision("cdkd", &Digest::compute(b"earlier")), true),
        (StackPath::from("Child").record_key(&key()).attempted_template("cdkd"), false),
        (StackPath::from("Retained").record_key(&key()).attempted_template("cdkd"), true),
    ] {
        assert_eq!(is_obsolete(&records, "cdkd", &object_key), is_deleted, "{object_key}");
    }
}
