//! Records that another tool or an earlier version wrote: cdkd takes them over, moves them, or leaves them
//! alone.

use cdkd_e2e::{PATIENCE, Stack, World, consumer, producer, world, world_of_cloud_control};
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

/// Creates a queue without cdkd, and returns its URL and ARN.
fn make_queue(world: &World, name: &str, timeout: u32) -> (String, String) {
    let request = json!({ "QueueName": name, "Attributes": { "VisibilityTimeout": timeout.to_string() } });
    let answer = world.aws.api().json(Json::Sqs, "CreateQueue", &request).unwrap();
    let url = answer["QueueUrl"].as_str().unwrap().to_owned();
    let arn = world.aws.api().queue(&url).unwrap().unwrap()["QueueArn"].as_str().unwrap().to_owned();
    (url, arn)
}

/// Returns a record as the command line tool writes it, with fields that cdkd does not know. It has no
/// outputs, because any of them may have been an export, which would also concern consumers.
fn record_of_the_tool(stack: &str, url: &str, arn: &str) -> Value {
    json!({
        "version": 8,
        "region": "us-east-1",
        "stackName": stack,
        "resources": { "Q63C6E3AB": {
            "physicalId": url,
            "resourceType": "AWS::SQS::Queue",
            "properties": { "VisibilityTimeout": 30 },
            "attributes": { "Arn": arn, "QueueUrl": url },
            "deletionPolicy": "Delete",
            "updateReplacePolicy": "Delete",
            "provisionedBy": "sdk",
            "observedProperties": { "VisibilityTimeout": 30, "DelaySeconds": 0 },
            "futureField": [1.10],
        } },
        "outputs": {},
        "imports": [null, { "exportName": "Vpc", "sourceStack": "Net", "sourceRegion": "us-east-1" }],
        "unknown": { "kept": null },
        "lastModified": 1_796_061_936_107_u64,
    })
}

fn stack(name: &str, timeout: u32) -> Stack {
    Stack::new(
        name,
        &json!({
            "Resources": { "Q63C6E3AB": {
                "Type": "AWS::SQS::Queue",
                "Properties": { "VisibilityTimeout": timeout },
                "UpdateReplacePolicy": "Delete",
                "DeletionPolicy": "Delete",
            } },
        }),
    )
}

fn plant(world: &World, key: &str, body: &[u8]) {
    world.aws.api().put_object(world.aws.state_bucket(), key, body).unwrap();
}

fn record_writes(world: &World, mark: u64, stack: &str) -> usize {
    world.writes(mark, &format!("{stack}/us-east-1/state.json")).len()
}

#[test]
fn a_record_of_the_command_line_tool_is_taken_over_saved_once_and_goes_on() {
    let world = world_of_cloud_control();
    let (url, arn) = make_queue(&world, "made-by-the-tool", 30);
    let planted = record_of_the_tool("Producer", &url, &arn);
    plant(&world, "cdkd/Producer/us-east-1/state.json", &serde_json::to_vec_pretty(&planted).unwrap());

    let mark = world.mark();
    let run = world.deploy(stack("Producer", 30));
    assert_eq!(run.word(), "unchanged", "{}", run.outcome);
    assert_eq!(run.output()["stacks"][0]["migrated"], "8→9");
    assert_eq!(world.cloud_control(mark), 0);
    assert_eq!(record_writes(&world, mark, "Producer"), 1, "saved once");
    let record = world.record("Producer");
    assert_eq!(record["version"], 9);
    for field in ["resources", "outputs", "unknown"] {
        assert_eq!(record[field], planted[field], "{field} is kept");
    }
    assert!(record.get("imports").is_none(), "nothing imports any more: {record}");
    let keys: Vec<&str> = record.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(keys[..4], ["version", "stackName", "region", "resources"]);
    assert_eq!(keys.last(), Some(&"lastModified"));
    assert_eq!(record["resources"]["Q63C6E3AB"]["futureField"].to_string(), "[1.1]");
    world.check_put_down("Producer");

    let (run, mark) = world.run_without_retry(|| world.deploy(stack("Producer", 30)));
    assert_eq!((run.word().as_str(), run.output()["stacks"][0].get("migrated")), ("unchanged", None));
    assert_eq!((record_writes(&world, mark, "Producer"), world.cloud_control(mark)), (0, 0));

    let mark = world.mark();
    let run = world.deploy(stack("Producer", 45));
    assert_eq!(run.word(), "deployed");
    let calls = world.mutations(mark);
    assert_eq!(calls.len(), 1, "{calls:#?}");
    assert!(calls[0].starts_with("UpdateResource AWS::SQS::Queue"), "{calls:#?}");
    assert_eq!(world.aws.api().queue(&url).unwrap().unwrap()["VisibilityTimeout"], "45");
    let row = world.row("Producer", "Q63C6E3AB");
    assert_eq!((&row["physicalId"], &row["provisionedBy"]), (&json!(url), &json!("sdk")));
    assert_eq!(row["futureField"].to_string(), "[1.1]", "unknown fields of a row are kept");
    assert!(row.get("observedProperties").is_none(), "they belonged to the properties before");
    world.destroy("Producer");
    assert_eq!(world.aws.api().queue(&url).unwrap(), None);
    world.check_not_on_record("Producer");
}

#[test]
fn attributes_that_the_command_line_tool_has_not_recorded_are_read() {
    let world = world();
    let attribute = |name: &str| json!({ "Fn::GetAtt": ["Q63C6E3AB", name] });
    // In the first stack, only an output needs them.
    for (name, has_place) in [("ImportedOut", false), ("Imported", true)] {
        let queue_name = format!("{name}-by-the-tool");
        let (url, arn) = make_queue(&world, &queue_name, 30);
        let mut planted = record_of_the_tool(name, &url, &arn);
        planted["resources"]["Q63C6E3AB"]["attributes"] = json!({});
        planted["imports"] = json!([]);
        plant(&world, &format!("cdkd/{name}/us-east-1/state.json"), &serde_json::to_vec(&planted).unwrap());
        let app = |text: &str| {
            let queue = json!({
                "Type": "AWS::SQS::Queue", "Properties": { "VisibilityTimeout": 30 },
                "UpdateReplacePolicy": "Delete", "DeletionPolicy": "Delete",
            });
            let mut resources = json!({ "Q63C6E3AB": queue });
            if has_place {
                let properties = json!({ "Type": "String", "Value": attribute("Arn"), "Description": text });
                resources["Place"] = json!({ "Type": "AWS::SSM::Parameter", "Properties": properties });
            }
            let outputs = json!({ "Name": { "Value": attribute("QueueName") } });
            Stack::new(name, &json!({ "Resources": resources, "Outputs": outputs }))
        };
        let run = world.deploy(app("one"));
        assert_eq!(run.word(), "deployed", "{}", run.outcome);
        let record = world.record(name);
        assert_eq!(record["outputs"]["Name"], queue_name);
        assert_eq!(record["resources"]["Q63C6E3AB"]["attributes"]["Arn"], arn);
        assert_eq!(world.deploy(app("one")).word(), "unchanged");
        world.deploy(app("two"));
        world.destroy(name);
    }
}

#[test]
fn a_record_below_nine_that_changes_is_saved_as_nine_and_says_so() {
    let world = world();
    let (url, arn) = make_queue(&world, "changes-at-once", 30);
    let planted = record_of_the_tool("ChangesAtOnce", &url, &arn);
    plant(&world, "cdkd/ChangesAtOnce/us-east-1/state.json", planted.to_string().as_bytes());
    let run = world.deploy(stack("ChangesAtOnce", 31));
    assert_eq!((run.word().as_str(), &run.output()["stacks"][0]["migrated"]), ("deployed", &json!("8→9")));
    assert_eq!(world.record("ChangesAtOnce")["version"], 9);
}

#[test]
fn a_record_of_version_one_is_moved_by_the_next_write() {
    let world = world();
    let (url, arn) = make_queue(&world, "of-version-one", 30);
    let planted = json!({
        "version": 1, "stackName": "Old", "region": "us-east-1",
        "resources": { "Q63C6E3AB": {
            "physicalId": url, "resourceType": "AWS::SQS::Queue",
            "properties": { "VisibilityTimeout": 30 }, "attributes": { "Arn": arn },
        } },
        "outputs": {}, "lastModified": 1_700_000_000_000_u64,
    });
    plant(&world, "cdkd/Old/state.json", planted.to_string().as_bytes());
    let mark = world.mark();
    let run = world.deploy(stack("Old", 30));
    assert_eq!(run.output()["stacks"][0]["migrated"], "1→9");
    assert_eq!(world.cloud_control(mark), 0, "the queue is known");
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    assert_eq!(api.get_object(bucket, "cdkd/Old/state.json").unwrap(), None, "moved");
    assert_eq!(world.record("Old")["resources"]["Q63C6E3AB"]["physicalId"], url.as_str());
    assert_eq!(world.deploy(stack("Old", 30)).word(), "unchanged");

    // A stack can be destroyed even if no deploy has moved its record.
    let (url, _) = make_queue(&world, "of-version-one-too", 30);
    let mut planted = planted;
    planted["stackName"] = json!("Older");
    planted["resources"]["Q63C6E3AB"]["physicalId"] = json!(url);
    plant(&world, "cdkd/Older/state.json", planted.to_string().as_bytes());
    world.destroy("Older");
    assert_eq!(api.get_object(bucket, "cdkd/Older/state.json").unwrap(), None);
    assert_eq!(api.queue(&url).unwrap(), None);
    world.check_not_on_record("Older");
}

#[test]
fn a_record_of_version_one_of_another_region_is_left_alone() {
    let world = world();
    let planted = json!({
        "version": 1, "stackName": "Elsewhere", "region": "eu-west-1", "outputs": {}, "lastModified": 1,
        "resources": { "Q63C6E3AB": { "physicalId": "q", "resourceType": "AWS::SQS::Queue", "properties": {} } },
    });
    plant(&world, "cdkd/Elsewhere/state.json", planted.to_string().as_bytes());
    let run = world.deploy(stack("Elsewhere", 30));
    assert_eq!(run.output()["stacks"][0]["counts"]["create"], 1);
    let kept =
        world.aws.api().get_object(world.aws.state_bucket(), "cdkd/Elsewhere/state.json").unwrap().unwrap();
    assert_eq!(kept, planted.to_string().into_bytes());
}

#[test]
fn a_record_that_cannot_be_used_refuses_and_stays_as_it_is() {
    let world = world();
    let api = world.aws.api();
    let newer = json!({ "version": 10, "stackName": "Unusable", "region": "us-east-1", "resources": {}, "outputs": {} });
    for (body, code, says) in [
        (newer.to_string(), "UnsupportedStateVersion", "version 10"),
        ("{ \"version\": 8, \"resou".to_owned(), "InvalidState", "not JSON"),
        (json!({ "version": 8, "resources": { "A": {} } }).to_string(), "InvalidState", "`A`"),
    ] {
        plant(&world, "cdkd/Unusable/us-east-1/state.json", body.as_bytes());
        let etag =
            || api.object_etag(world.aws.state_bucket(), "cdkd/Unusable/us-east-1/state.json").unwrap();
        let before = etag();
        let mark = world.mark();
        for (machine, run) in [
            ("deploy", world.try_deploy(stack("Unusable", 30))),
            ("destroy", world.run("cdkd-destroy", &json!({ "stacks": ["Unusable"] }))),
            ("plan", world.deploy_with(stack("Unusable", 30), json!({ "options": { "dryRun": true } }))),
        ] {
            let cause = run.refused(code);
            let message = cause["message"].as_str().unwrap();
            assert!(message.contains("Unusable") && message.contains(says), "{machine}: {cause}");
            assert!(cause["hint"].is_string(), "{cause}");
        }
        assert_eq!(etag(), before, "untouched");
        let kept =
            api.get_object(world.aws.state_bucket(), "cdkd/Unusable/us-east-1/state.json").unwrap().unwrap();
        assert_eq!(kept, body.as_bytes());
        assert_eq!(record_writes(&world, mark, "Unusable"), 0);
        assert_eq!(world.cloud_control(mark), 0);
        world.check_put_down("Unusable");
    }
    // This record would make every later scan for consumers fail (requirement E21).
    api.delete_object(world.aws.state_bucket(), "cdkd/Unusable/us-east-1/state.json").unwrap();
}

#[test]
fn references_hold_in_both_directions_beside_a_record_of_version_16() {
    let world = world();
    let api = world.aws.api();
    let object_key = "cdkd/Tool/us-east-1/state.json";
    let of_version = |version: u64, imported: &str| {
        let record = json!({
            "version": version, "stackName": "Tool", "region": "us-east-1", "stackIdFromInstance": true, "resources": {},
            "outputs": { "OfTool": "value of the tool", "Masked": "***" }, "exportNames": ["OfTool", "Masked"],
            "imports": [{ "exportName": imported, "sourceStack": "Beside", "sourceRegion": "us-east-1" }],
        });
        plant(&world, object_key, record.to_string().as_bytes());
    };
    of_version(16, "Used");
    let mark = world.mark();
    world.deploy(producer("Beside", &["Used", "Spare"]));
    world.deploy(consumer("Reader", &["OfTool"]));
    let name = world.record("Reader")["resources"]["P"]["physicalId"].clone();
    let parameter = api.json(Json::Ssm, "GetParameter", &json!({ "Name": name })).unwrap();
    assert_eq!(parameter["Parameter"]["Value"], "value of the tool");
    world.try_deploy(consumer("Reader", &["Masked"])).refused("IntrinsicResolutionRefusalError");
    world.try_deploy(producer("Twin", &["OfTool"])).refused("ExportNameTakenError");

    let destroy = |stack: &str| world.run("cdkd-destroy", &json!({ "stacks": [stack] }));
    assert_eq!(
        destroy("Beside").refused("StackHasActiveImportsError")["details"]["consumers"][0]["stack"],
        "Tool"
    );
    destroy("Tool").refused("UnsupportedStateVersion");
    api.invoke("cdkd-rebuild-index", &json!({ "region": "us-east-1" })).unwrap();
    assert_eq!(record_writes(&world, mark, "Tool"), 0);

    // A redacted name may be that of any export, and a version that is not known may import anything.
    of_version(16, "***");
    world.try_deploy(producer("Beside", &["Used"])).refused("StackHasActiveImportsError");
    of_version(20, "Used");
    destroy("Beside").refused("StrongReferenceScanIncomplete");
    of_version(19, "Used");
    world.deploy(producer("Beside", &["Used"]));
    api.delete_object(world.aws.state_bucket(), object_key).unwrap();
}

#[test]
fn l8_one_put_replaces_a_record_and_readers_see_the_last_good_outputs() {
    let world = world();
    let stack = |value: &str| {
        Stack::new(
            "Readers",
            &json!({
                "Resources": { "P": { "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": value } } },
                "Outputs": { "Value": { "Value": { "Fn::GetAtt": ["P", "Value"] } } },
            }),
        )
    };
    world.deploy(stack("one"));
    let mark = world.mark();
    let gate = world.aws.fault_proxy().hold(
        cdkd_fault_proxy::FaultRule::on("s3", "PutObject").resource("*/Readers/us-east-1/state.json"),
        cdkd_fault_proxy::When::Before,
    );
    let assembly = world.upload(&stack("two").into());
    let execution = world.aws.api().start_execution("cdkd-deploy", &json!({ "assembly": assembly })).unwrap();
    gate.wait_until_held(PATIENCE).unwrap();
    assert_eq!(world.record("Readers")["outputs"]["Value"], "one", "readers see the last good outputs");
    gate.resume();
    let rule = gate.rule();
    assert!(world.aws.api().wait(&execution).unwrap().succeeded());
    world.aws.fault_proxy().remove_rule(rule);
    assert_eq!(world.record("Readers")["outputs"]["Value"], "two");
    let deleted = world.writes(mark, "Readers/us-east-1/state.json");
    assert!(deleted.iter().all(|write| write.starts_with("PutObject")), "{deleted:?}");
}

#[test]
fn l13_two_writes_of_one_run_have_two_nonces() {
    let world = world();
    let stack = |value: &str| {
        Stack::with(
            "Nonces",
            &json!({
                "P": { "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": value } },
            }),
        )
    };
    world.deploy(stack("one"));
    world.deploy(stack("two"));
    let bucket = world.aws.state_bucket();
    let versions = world.aws.api().list_versions(bucket, "cdkd/Nonces/us-east-1/state.json").unwrap();
    assert!(versions.len() >= 3, "{versions:?}");
    let mut nonces = std::collections::BTreeSet::new();
    for version in &versions {
        let path = format!("/{bucket}/{}?versionId={}", version.key, version.version);
        let answer = world.aws.api().rest("s3", http::Method::HEAD, &path, &[], &[]).unwrap();
        nonces.insert(answer.header("x-amz-meta-cdkd-write").unwrap().to_owned());
    }
    assert_eq!(nonces.len(), versions.len());
}

/// Another stack imports from a record of version 1. A scan names that record, because it does not say what its
/// own stack imports.
#[test]
fn e41_a_record_of_version_one_serves_imports_of_its_region() {
    let world = world();
    let _quiet = world.quiet();
    let old = json!({
        "version": 1, "stackName": "Eldest", "region": "us-east-1", "resources": {}, "outputs": { "eldest": "value" },
    });
    plant(&world, "cdkd/Eldest/state.json", old.to_string().as_bytes());
    world.deploy(consumer("EldestUser", &["eldest"]));
    assert_eq!(world.held("EldestUser"), "value");
    let info = world.aws.api().invoke("cdkd-bootstrap", &json!({ "action": "info" })).unwrap();
    assert!(info["versions"]["1"].as_u64().is_some_and(|count| count >= 1), "{info}");
    let scan = |stack: &str| {
        let payload = json!({ "stack": stack, "region": "us-east-1" });
        world.aws.api().invoke("cdkd-strong-ref-scan", &payload)
    };
    assert!(scan("Eldest").unwrap_err().to_string().contains("EldestUser"));
    let warnings = scan("EldestUser").unwrap()["warnings"].to_string();
    assert!(warnings.contains("Eldest (us-east-1)"), "{warnings}");
    world.destroy("EldestUser");
}

#[test]
fn a_stack_with_types_that_only_the_command_line_tool_creates_can_be_destroyed() {
    let world = world();
    let api = world.aws.api();
    let cluster = [
        ("DBClusterIdentifier", "of-the-tool"),
        ("Engine", "docdb"),
        ("MasterUsername", "owner"),
        ("MasterUserPassword", "Correct-Horse-9"),
    ];
    api.query(Query::Rds, "CreateDBCluster", &cluster).unwrap();
    let member = [("GroupName", "tool-group"), ("UserName", "tool-user")];
    api.query(Query::Iam, "CreateGroup", &member[..1]).unwrap();
    api.query(Query::Iam, "CreateUser", &member[1..]).unwrap();
    api.query(Query::Iam, "AddUserToGroup", &member).unwrap();
    let row = |type_name: &str, physical_id: &str, properties: Value| json!({ "physicalId": physical_id, "resourceType": type_name, "properties": properties, "provisionedBy": "sdk" });
    let planted = json!({
        "version": 8, "region": "us-east-1", "stackName": "OnlyTool", "outputs": {}, "lastModified": 1,
        "resources": {
            "Db": row("AWS::DocDB::DBCluster", "of-the-tool", json!({ "MasterUsername": "owner" })),
            "Schema": row("AWS::AppSync::GraphQLSchema", "api-1/schema", json!({ "ApiId": "api-1" })),
            "Member": row("AWS::IAM::UserToGroupAddition", "m", json!({ "GroupName": "tool-group", "Users": ["tool-user"] })),
        },
    });
    plant(&world, "cdkd/OnlyTool/us-east-1/state.json", planted.to_string().as_bytes());
    let run = world.destroy("OnlyTool");
    assert_eq!(run.output()["stacks"][0]["counts"]["delete"], 3, "{}", run.output());
    assert!(api.query(Query::Rds, "DescribeDBClusters", &cluster[..1]).is_err());
    assert_eq!(api.query(Query::Iam, "GetGroup", &member[..1]).unwrap().all("Users/member").len(), 0);
    world.check_not_on_record("OnlyTool");
}
