//! The function `cdkd-strong-ref-scan`, and a state bucket in another region.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cdkd_e2e::{App, PATIENCE, Stack};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Error, Json, LocalAws, Options, Package, Query, workspace};
use http::Method;
use serde_json::{Map, Value, json};

/// Writes a record in us-east-1 with these exports, and with imports as `(export, stack)`.
fn put(aws: &LocalAws, stack: &str, exports: &[&str], imports: &[(&str, &str)]) {
    let outputs: Map<String, Value> =
        exports.iter().map(|name| ((*name).to_owned(), json!(format!("value-{name}")))).collect();
    let imports: Vec<Value> = imports
        .iter()
        .map(|(name, source)| json!({"exportName": name, "sourceStack": source, "sourceRegion": "us-east-1"}))
        .collect();
    let record = json!({
        "version": 9, "stackName": stack, "region": "us-east-1", "resources": {}, "outputs": outputs,
        "exportNames": exports, "imports": imports, "lastModified": 1,
    });
    put_text(aws, stack, &record.to_string());
}

fn put_text(aws: &LocalAws, stack: &str, text: &str) {
    let key = format!("cdkd/{stack}/us-east-1/state.json");
    aws.api().put_object(aws.state_bucket(), &key, text.as_bytes()).unwrap();
}

/// Returns the answer, or the code and the cause of the failure.
fn ask(aws: &LocalAws, payload: &Value) -> Result<Value, (String, Value)> {
    match aws.api().invoke("cdkd-strong-ref-scan", payload) {
        Ok(answer) => Ok(answer),
        Err(Error::Function { kind, message, .. }) => Err((kind, serde_json::from_str(&message).unwrap())),
        Err(error) => panic!("{error}"),
    }
}

/// The function tells who imports from a stack, fails if it cannot know, and draws all references (requirements E21,
/// E35).
#[test]
fn e21_who_imports_is_told_or_refused_and_never_guessed() {
    let aws = LocalAws::start(&Options::default()).unwrap();
    put(&aws, "Net", &["Vpc", "Zone"], &[]);
    put(&aws, "Web", &[], &[("Vpc", "Net")]);
    put_text(
        &aws,
        "Reader",
        &json!({
            "version": 9, "stackName": "Reader", "region": "us-east-1", "resources": {},
            "outputReads": [{"sourceStack": "Net", "sourceRegion": "us-east-1", "outputName": "Plain"}],
        })
        .to_string(),
    );

    let none = json!({"consumers": [], "warnings": []});
    assert_eq!(ask(&aws, &json!({"stack": "Web", "region": "us-east-1"})).unwrap(), none);
    let zone = json!({"stack": "Net", "region": "us-east-1", "exports": ["Zone"]});
    assert_eq!(ask(&aws, &zone).unwrap(), none);
    for payload in [
        json!({"stack": "Net", "region": "US-EAST-1"}),
        json!({"stack": "Net", "region": "us-east-1", "exports": ["Zone", "Vpc"]}),
    ] {
        let (code, cause) = ask(&aws, &payload).unwrap_err();
        assert_eq!(code, "StackHasActiveImportsError");
        assert!(cause["message"].as_str().unwrap().contains("Web (us-east-1) imports `Vpc`"), "{cause}");
        let consumers = json!([{"stack": "Web", "region": "us-east-1", "export": "Vpc"}]);
        assert_eq!(cause["details"]["consumers"], consumers);
    }
    let misspelt = ask(&aws, &json!({"stack": "Nett", "region": "us-east-1"})).unwrap();
    assert_eq!(
        misspelt["warnings"],
        json!(["cdkd manages no stack Nett (us-east-1); check the name and the region"])
    );
    assert_eq!(ask(&aws, &json!({"stack": "Net"})).unwrap_err().0, "InvalidInput");

    let picture = ask(&aws, &json!({"action": "graph"})).unwrap();
    let stack = |name: &str, imports: Value, reads: Value, exports: Value| {
        json!({"stack": name, "region": "us-east-1", "imports": imports, "outputReads": reads, "cfnImports": [],
               "exports": exports, "withdrawing": []})
    };
    let import = json!({"export": "Vpc", "stack": "Net", "region": "us-east-1"});
    let read = json!({"output": "Plain", "stack": "Net", "region": "us-east-1", "missing": true});
    let expected = json!({"stacks": [
        stack("Net", json!([]), json!([]), json!(["Vpc", "Zone"])),
        stack("Reader", json!([]), json!([read]), json!([])),
        stack("Web", json!([import]), json!([]), json!([])),
    ], "warnings": []});
    assert_eq!(picture, expected);
    for (format, begin) in [("dot", "digraph"), ("mermaid", "flowchart"), ("html", "<!doctype html>")] {
        let answer = ask(&aws, &json!({"action": "graph", "format": format})).unwrap();
        assert!(answer["graph"].as_str().unwrap().starts_with(begin), "{answer}");
        assert_eq!(answer["format"], format);
    }
    let (code, cause) = ask(&aws, &json!({"action": "graph", "format": "svg"})).unwrap_err();
    assert!(code == "InvalidInput" && cause["hint"].as_str().unwrap().contains("`html`"), "{cause}");

    put_text(&aws, "Old", r#"{"version":3,"stackName":"Old","region":"us-east-1","resources":{}}"#);
    let old = ask(&aws, &json!({"stack": "Web", "region": "us-east-1"})).unwrap();
    assert!(old["warnings"][0].as_str().unwrap().contains("Old (us-east-1)"), "{old}");

    // An answer that is too long for Lambda is stored in the runs bucket.
    let names: Vec<String> = (0..80_000).map(|number| format!("an-export-with-a-name-{number}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "Elsewhere")).collect();
    put(&aws, "Many", &[], &many);
    let answer = ask(&aws, &json!({"action": "graph"})).unwrap();
    let key = answer["answer"].as_str().unwrap();
    assert!(key.starts_with("answers/strong-ref-scan/"), "{answer}");
    assert_eq!(answer["bucket"], aws.runs_bucket());
    let body = aws.api().get_object(aws.runs_bucket(), key).unwrap().unwrap();
    let whole: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(whole["stacks"][0]["imports"].as_array().unwrap().len(), 80_000);

    // Another tool that is at work may be about to add an import, and a broken record may hide one.
    let lock = json!({"owner": "ann@host:1", "timestamp": 1, "expiresAt": 99_999_999_999_999_u64, "operation": "deploy"});
    let object_key = "cdkd/Reader/us-east-1/lock.json";
    aws.api().put_object(aws.state_bucket(), object_key, lock.to_string().as_bytes()).unwrap();
    let (code, cause) = ask(&aws, &json!({"stack": "Web", "region": "us-east-1"})).unwrap_err();
    assert_eq!(code, "StrongReferenceScanIncomplete", "{cause}");
    aws.api().delete_object(aws.state_bucket(), object_key).unwrap();
    put_text(&aws, "Reader", "{");
    for payload in [json!({"stack": "Web", "region": "us-east-1"}), json!({"action": "graph"})] {
        let (code, cause) = ask(&aws, &payload).unwrap_err();
        assert_eq!(
            (code.as_str(), &cause["details"]["stack"]),
            ("StrongReferenceScanIncomplete", &json!("Reader"))
        );
    }
}

/// A scan reads only records whose current `ETag` is not in `references.json`, and updates this document if
/// there were many. It waits if S3 is too busy. Its result is always what the records say.
#[test]
fn e21_a_scan_reads_what_changed_and_nothing_else() {
    let aws = LocalAws::start(&Options::default().fault_proxy()).unwrap();
    let api = aws.api();
    let bucket = aws.state_bucket();
    // This test counts requests, and objects that S3 does not find at first cost more of them.
    aws.change_settings(&json!({"s3_settling": 0})).unwrap();
    // Without this target of the event rule, only the scan writes the document.
    api.json(Json::Events, "RemoveTargets", &json!({"Rule": "cdkd-index", "Ids": ["queue"]})).unwrap();
    put(&aws, "Net", &["Vpc"], &[]);
    for number in 0..30 {
        put(&aws, &format!("Stack{number:02}"), &[], &[]);
    }
    let scan = |expected: Option<&str>| {
        let mark = aws.fault_proxy().log(0).last().map_or(0, |entry| entry.seq);
        let found = ask(&aws, &json!({"stack": "Net", "region": "us-east-1"}));
        match expected {
            None => assert_eq!(found.unwrap()["consumers"], json!([])),
            Some(consumer) => assert_eq!(found.unwrap_err().1["details"]["consumers"][0]["stack"], consumer),
        }
        let log = aws.fault_proxy().log(mark);
        let count = |operation: &str, part: &str| {
            log.iter()
                .filter(|request| {
                    request.operation == operation
                        && request.resource.contains(part)
                        && request.status != Some(503)
                })
                .count()
        };
        (count("GetObject", "/state.json"), count("PutObject", "/references.json"))
    };
    // S3 is too busy for each of the records, more often than the client tries again by itself.
    let rule = FaultRule::on("s3", "GetObject").resource("*/Stack*/state.json").times(150).slow_down();
    let rule = aws.fault_proxy().rule(rule);
    let (read, written) = scan(None);
    assert!(read >= 31 && written == 1, "{read} read, {written} written");
    assert_eq!(aws.fault_proxy().fired(rule), 150);
    assert_eq!(scan(None), (1, 0), "the stack's own record, for its names");
    // A changed record is read, whoever wrote it. A few of them are not worth a write of the document.
    put(&aws, "Stack07", &[], &[("Vpc", "Net")]);
    assert_eq!(scan(Some("Stack07")), (2, 0));
    // The same content has the same `ETag`, which the document knows.
    put(&aws, "Stack07", &[], &[]);
    assert_eq!(scan(None), (1, 0));
    // A document of another version of cdkd, a broken one and a deleted one count as missing.
    let references = "cdkd/_index/us-east-1/references.json";
    let body = api.get_object(bucket, references).unwrap().unwrap();
    let other = String::from_utf8(body).unwrap().replace("\"extractor\":1", "\"extractor\":2");
    for body in [other.as_bytes(), b"{"] {
        api.put_object(bucket, references, body).unwrap();
        assert_eq!(scan(None), (32, 1));
    }
    api.delete_object(bucket, references).unwrap();
    assert_eq!(scan(None), (32, 1));
    // A deleted record is not read. A record that cannot be parsed makes the scan fail, although the document
    // has the others.
    api.delete_object(bucket, "cdkd/Stack07/us-east-1/state.json").unwrap();
    assert_eq!(scan(None), (1, 0));
    put_text(&aws, "Stack08", "{");
    let (code, cause) = ask(&aws, &json!({"stack": "Net", "region": "us-east-1"})).unwrap_err();
    assert_eq!(
        (code.as_str(), &cause["details"]["stack"]),
        ("StrongReferenceScanIncomplete", &json!("Stack08"))
    );
}

/// The state bucket is in eu-west-1 and cdkd works in us-east-1. Records, locks, journals, templates and the
/// index work, and each process asks only once in which region the bucket is. If a request is signed for
/// another region than that of the bucket, the emulator answers with 301, as S3 does.
#[test]
fn e9_a_state_bucket_of_another_region() {
    const BUCKET: &str = "records-of-europe";
    let options = Options { bare: true, ..Options::default() }.fault_proxy().parameter("StateBucket", BUCKET);
    let aws = LocalAws::start(&options).unwrap();
    let home = aws.api();
    let there = aws.api().in_region("eu-west-1");
    there.create_bucket(BUCKET).unwrap();
    let installed = home.install(&Package::local().unwrap(), &options.parameters()).unwrap();
    assert_eq!(installed.bootstrap["region"], "eu-west-1", "{}", installed.bootstrap);
    assert_eq!(installed.bootstrap["created"], false);
    let wrong = home.rest("s3", Method::GET, &format!("/{BUCKET}/any"), &[], &[]).unwrap();
    assert_eq!(wrong.status, 301, "the emulator takes signatures of any region");

    let uploads = installed.uploads_bucket();
    let run =
        |machine: &str, input: &Value| home.wait(&home.start_execution(machine, input).unwrap()).unwrap();
    let deploy = |name: &str, template: &Value| {
        let key = format!("{name}.zip");
        home.put_object(uploads, &key, &App::from(Stack::new(name, template)).zip()).unwrap();
        let outcome = run("cdkd-deploy", &json!({ "assembly": format!("s3://{uploads}/{key}") }));
        assert_eq!(outcome.status, "SUCCEEDED", "{outcome}");
    };
    let queue = json!({ "Q": { "Type": "AWS::SQS::Queue" } });
    let arn = json!({ "Fn::GetAtt": ["Q", "Arn"] });
    deploy(
        "Far",
        &json!({ "Resources": queue, "Outputs": { "O": { "Value": arn, "Export": { "Name": "far" } } } }),
    );
    let value = json!({ "Type": "String", "Value": { "Fn::ImportValue": "far" } });
    deploy("Near", &json!({ "Resources": { "P": { "Type": "AWS::SSM::Parameter", "Properties": value } } }));

    let document = |key: &str| -> Value {
        let body = there.get_object(BUCKET, key).unwrap();
        body.map_or(Value::Null, |body| serde_json::from_slice(&body).unwrap())
    };
    let record = document("cdkd/Near/us-east-1/state.json");
    assert_eq!(record["imports"][0]["sourceStack"], "Far", "{record}");
    let index = "cdkd/_index/us-east-1/exports.json";
    assert_eq!(document(index)["exports"]["far"]["producerStack"], "Far");
    there.delete_object(BUCKET, index).unwrap();
    let rebuilt = home.invoke("cdkd-rebuild-index", &json!({ "all": true })).unwrap();
    assert_eq!(
        rebuilt["rebuilt"],
        json!([{"region": "us-east-1", "exports": 1, "changed": true, "references": 2}])
    );

    let refused = ask(&aws, &json!({"stack": "Far", "region": "us-east-1"})).unwrap_err();
    assert_eq!(refused.0, "StackHasActiveImportsError");
    let refused = run("cdkd-destroy", &json!({ "stacks": ["Far"] }));
    assert_eq!(refused.error.as_deref(), Some("StackHasActiveImportsError"), "{refused}");
    for stack in ["Near", "Far"] {
        let outcome = run("cdkd-destroy", &json!({ "stacks": [stack] }));
        assert_eq!(outcome.status, "SUCCEEDED", "{outcome}");
    }
    assert_eq!(document(index)["exports"], json!({}));
    let mut left = there.list_objects(BUCKET, "").unwrap();
    let completions = left.extract_if(.., |key| key.contains("/_log/complete/")).count();
    let removals = left.extract_if(.., |key| key.contains("/_log/removed/")).count();
    let summaries = left.extract_if(.., |key| key.starts_with("cdkd-templates/cdkd/_log/")).count();
    assert_eq!((summaries, completions, removals), (2, 2, 2), "the log outlives the stacks");
    let references = "cdkd/_index/us-east-1/references.json";
    assert_eq!(
        left,
        ["cdkd-bootstrap/us-east-1.no-assets", index, references],
        "locks, journals, templates and records are gone"
    );

    // Records that others write there reach the index when the region of the bucket passes on its events.
    let template = std::fs::read_to_string(workspace::root().join("infra/events.yaml")).unwrap();
    let stack = [
        ("StackName", "cdkd-events"),
        ("TemplateBody", template.as_str()),
        ("Capabilities.member.1", "CAPABILITY_IAM"),
        ("Parameters.member.1.ParameterKey", "StateBucket"),
        ("Parameters.member.1.ParameterValue", BUCKET),
        ("Parameters.member.2.ParameterKey", "HomeRegion"),
        ("Parameters.member.2.ParameterValue", "us-east-1"),
    ];
    there.query(Query::CloudFormation, "CreateStack", &stack).unwrap();
    let began = Instant::now();
    let record = json!({
        "version": 9, "stackName": "Tool", "region": "us-east-1", "resources": {}, "outputs": {"tool": "v"},
        "exportNames": ["tool"],
    });
    // The rule exists only a moment after the stack does. Until then, events are lost.
    while document(index)["exports"]["tool"]["producerStack"] != "Tool" {
        assert!(began.elapsed() < PATIENCE, "{}", document(index));
        there.put_object(BUCKET, "cdkd/Tool/us-east-1/state.json", record.to_string().as_bytes()).unwrap();
        sleep(Duration::from_millis(500));
    }

    let mut asked: BTreeMap<u32, usize> = BTreeMap::new();
    let mut used = 0;
    for entry in aws.fault_proxy().log(0) {
        let bucket = entry.resource.split('/').next().unwrap_or_default();
        if entry.service != "s3" || bucket != BUCKET {
            continue;
        }
        assert!(!matches!(entry.status, Some(301 | 307 | 400)), "{entry:?}");
        if entry.operation == "GetBucketLocation" && entry.function.as_deref() != Some("cdkd-bootstrap") {
            *asked.entry(entry.process.unwrap()).or_default() += 1;
        }
        used += 1;
    }
    assert!(used > 50, "{used} requests of the state bucket passed the fault proxy");
    assert!(asked.values().all(|times| *times == 1), "look-ups by process: {asked:?}");
}
