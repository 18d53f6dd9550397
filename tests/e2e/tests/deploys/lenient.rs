//! What CloudFormation deploys is deployed in the same way, however the template spells it.

use cdkd_e2e::{App, Stack, World, says, setting, world};
use cdkd_test_support::{Json, Options, Query};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, run, text};
use crate::setup::pipelines::cdkdctl_as;

#[test]
fn a_boolean_may_be_written_in_any_case() {
    let world = world();
    let api = world.aws.api();
    let app = |rotates: &str| {
        let resources = json!({
            "Key": { "Type": "AWS::KMS::Key", "Properties": { "EnableKeyRotation": rotates } },
            "Jobs": { "Type": "AWS::SQS::Queue", "Properties": { "FifoQueue": "True", "DelaySeconds": "007" } },
        });
        Stack::with("Spelled", &resources)
    };
    let rotates = || {
        let key = json!({ "KeyId": world.physical_id("Spelled", "Key") });
        api.json(Json::Kms, "GetKeyRotationStatus", &key).unwrap()["KeyRotationEnabled"].clone()
    };
    world.deploy(app("True"));
    let queue = api.queue(&world.physical_id("Spelled", "Jobs")).unwrap().unwrap();
    assert_eq!([&queue["FifoQueue"], &queue["DelaySeconds"]], ["true", "7"]);
    assert_eq!(rotates(), true);
    assert_eq!(world.deploy(app("TRUE")).word(), "unchanged");

    world.try_deploy(app("Yes")).refused("ProvisioningFailed");
    assert_eq!(rotates(), true, "a word that is no boolean does not count as false");
    world.deploy(app("False"));
    assert_eq!(rotates(), false);
    world.destroy("Spelled");
}

#[test]
fn a_condition_may_decide_the_deletion_policy() {
    let world = world();
    let queue = |condition: &str| json!({ "Type": "AWS::SQS::Queue", "DeletionPolicy": { "Fn::If": [condition, "Retain", "Delete"] } });
    let template = json!({
        "Conditions": { "Yes": { "Fn::Equals": ["a", "a"] }, "No": { "Fn::Equals": ["a", "b"] } },
        "Resources": { "Kept": queue("Yes"), "Gone": queue("No") },
    });
    world.deploy(Stack::new("Decided", &template));
    let urls = ["Kept", "Gone"].map(|id| world.physical_id("Decided", id));
    world.destroy("Decided");
    assert_eq!(urls.map(|url| world.aws.api().queue(&url).unwrap().is_some()), [true, false]);
}

#[test]
fn a_policy_without_targets_is_refused_before_anything_is_created() {
    let world = world();
    let document = json!({ "Statement": [{ "Effect": "Allow", "Action": "sqs:*", "Resource": "*" }] });
    for (type_name, mut properties, expected) in [
        ("AWS::IAM::Policy", json!({ "PolicyName": "p" }), "applies to nothing"),
        ("AWS::IAM::Policy", json!({ "PolicyName": "p", "Role": ["r"] }), "did you mean `Roles`?"),
        ("AWS::SQS::QueuePolicy", json!({ "Queues": [] }), "applies to nothing"),
        ("AWS::SNS::TopicPolicy", json!({}), "needs the property `Topics`"),
    ] {
        properties["PolicyDocument"] = document.clone();
        let resources = json!({
            "Policy": { "Type": type_name, "Properties": properties },
            "Queue": { "Type": "AWS::SQS::Queue" },
        });
        for is_plan in [true, false] {
            let input = json!({ "options": { "dryRun": is_plan } });
            let run = world.deploy_with(Stack::with("Aimless", &resources), input);
            says(&run.refused("InvalidTemplate"), &[expected]);
        }
    }
    assert_eq!(world.queues("Aimless"), 0);
}

fn indexed_table(indexes: &[&str]) -> Stack {
    let key = |name: &str| json!([{ "AttributeName": name, "KeyType": "HASH" }]);
    let index = |name: &&str| json!({ "IndexName": format!("by-{name}"), "KeySchema": key(name), "Projection": { "ProjectionType": "ALL" } });
    let definition = |name: &&str| json!({ "AttributeName": name, "AttributeType": "S" });
    let attributes: Value = ["id"].iter().chain(indexes).map(definition).collect();
    let table = json!({ "Type": "AWS::DynamoDB::Table", "Properties": {
        "TableName": "indexed", "BillingMode": "PAY_PER_REQUEST", "KeySchema": key("id"),
        "AttributeDefinitions": attributes,
        "GlobalSecondaryIndexes": indexes.iter().map(index).collect::<Value>(),
    } });
    Stack::with("Indexed", &json!({ "Table": table }))
}

fn indexes(world: &World) -> Vec<String> {
    let table = world.aws.api().table("indexed").unwrap().unwrap();
    let indexes = table["GlobalSecondaryIndexes"].as_array().unwrap().iter();
    let mut names: Vec<String> =
        indexes.map(|index| index["IndexName"].as_str().unwrap().to_owned()).collect();
    names.sort();
    names
}

#[test]
fn several_indexes_of_a_table_change_in_one_deploy_and_are_rolled_back() {
    let world = world();
    world.change_settings(&json!({ "backfill": 2 }));
    world.deploy(indexed_table(&["a"]));
    let item = json!({ "TableName": "indexed", "Item": { "id": { "S": "marker" } } });
    world.aws.api().json(Json::DynamoDb, "PutItem", &item).unwrap();

    // The third index fails, although DynamoDB has created it.
    let error = json!({ "HandlerErrorCode": "NotStabilized", "StatusMessage": "the backfill has failed" });
    world.fault(&json!({
        "type": "AWS::DynamoDB::Table", "operation": "UPDATE", "match": "by-d", "mode": "event", "after": true, "error": error,
    }));
    let changed = || indexed_table(&["b", "c", "d"]);
    world.try_deploy(changed()).refused("ProvisioningFailed");
    assert_eq!(indexes(&world), ["by-a"]);

    world.deploy(changed());
    assert_eq!(indexes(&world), ["by-b", "by-c", "by-d"]);
    assert_eq!(world.deploy(changed()).word(), "unchanged");
    let scan = world.aws.api().json(Json::DynamoDb, "Scan", &json!({ "TableName": "indexed" })).unwrap();
    assert_eq!(scan["Count"], 1);
    world.destroy("Indexed");
}

#[test]
fn a_nested_template_in_s3_is_read_once_for_a_plan_and_kept_by_the_revision() {
    let world = world();
    let api = world.aws.api();
    api.create_bucket("solutions-reference").unwrap();
    let publish = |value: &str| {
        let child = format!(
            "Resources:\n  P:\n    Type: AWS::SSM::Parameter\n    Properties: {{Name: /solution, Type: String, Value: {value}}}\n"
        );
        api.put_object("solutions-reference", "v1/child.template", child.as_bytes()).unwrap();
    };
    let url = |file: &str| {
        let bucket = json!({ "Fn::FindInMap": ["Source", "General", "Bucket"] });
        json!({ "TemplateURL": { "Fn::Join": ["", ["https://", bucket, "-reference.s3.amazonaws.com/v1/", file]] } })
    };
    let app = |file: &str| {
        let template = json!({
            "Mappings": { "Source": { "General": { "Bucket": "solutions" } } },
            "Conditions": { "No": { "Fn::Equals": ["a", "b"] } },
            "Resources": {
                "Child": { "Type": "AWS::CloudFormation::Stack", "Properties": url(file) },
                "Unused": { "Type": "AWS::CloudFormation::Stack", "Condition": "No", "Properties": url("none") },
            },
        });
        Stack::new("Solution", &template)
    };
    let value = || api.parameter("/solution").unwrap().unwrap()["Value"].clone();
    says(&world.try_deploy(app("missing")).refused("InvalidTemplate"), &["v1/missing"]);

    publish("planned");
    let plan = world.deploy_with(app("child.template"), json!({ "options": { "dryRun": true } })).output();
    publish("later");
    world.run("cdkd-deploy", &json!({ "planId": plan["planId"] })).output();
    assert_eq!(value(), "planned");
    assert_eq!(
        world.run("cdkd-deploy", &json!({ "redeploy": true, "stacks": ["Solution"] })).word(),
        "unchanged"
    );
    world.deploy(app("child.template"));
    assert_eq!(value(), "later");
    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": ["Solution"] })).output();
    assert_eq!(value(), "planned");
    world.destroy("Solution");
}

#[test]
fn files_that_a_template_includes_from_a_bucket_are_read_once_for_a_plan() {
    let world = World::start(Options::default().parameter("IncludeBuckets", "other,included-*"));
    let api = world.aws.api();
    api.create_bucket("included-parts").unwrap();
    let publish = |key: &str, text: &str| {
        api.put_object("included-parts", key, text.as_bytes()).unwrap();
    };
    let value = || api.parameter("/included").unwrap().unwrap()["Value"].clone();

    let include = |key: &str| {
        let location = json!({ "Fn::Sub": format!("s3://${{Parts}}/{key}") });
        json!({ "Name": "AWS::Include", "Parameters": { "Location": location } })
    };
    let properties = json!({ "Name": "/included", "Type": "String", "Fn::Transform": include("value") });
    let template = json!({
        "Transform": include("sections"),
        "Parameters": { "Parts": { "Type": "String", "Default": "included-parts" } },
        "Resources": { "Note": { "Type": "AWS::SSM::Parameter", "Properties": properties } },
    });
    let app = || Stack::new("Including", &template);

    publish("sections", "Mappings: {Words: {For: {Plan: planned}}}");
    says(&world.try_deploy(app()).refused("InvalidTemplate"), &["s3://included-parts/value"]);

    publish("value", r#"{"Value": {"Fn::FindInMap": ["Words", "For", "Plan"]}}"#);
    let plan = world.deploy_with(app(), json!({ "options": { "dryRun": true } })).output();
    publish("value", "Value: later");
    world.run("cdkd-deploy", &json!({ "planId": plan["planId"] })).output();
    assert_eq!(value(), "planned");

    world.deploy(app());
    assert_eq!(value(), "later");

    api.create_bucket("payroll").unwrap();
    api.put_object("payroll", "sections", b"Mappings: {Words: {For: {Plan: confidential}}}").unwrap();
    let parameters = json!({ "Including": { "Parts": "payroll" } });
    let refused =
        world.deploy_with(app(), json!({ "parameters": parameters, "options": { "dryRun": true } }));
    says(&refused.refused("UnsupportedIntrinsic"), &["s3://payroll/sections", "`other,included-*,payroll`"]);
    assert_eq!(world.find("confidential"), [""; 0]);
    world.destroy("Including");
}

#[test]
fn the_address_of_a_nested_template_may_import_its_bucket() {
    let world = world();
    let api = world.aws.api();
    api.create_bucket("shared-templates").unwrap();
    let child = json!({ "Resources": { "Note": {
        "Type": "AWS::SSM::Parameter", "Properties": { "Name": "/from-shared", "Type": "String", "Value": "nested" },
    } } });
    api.put_object("shared-templates", "child.json", child.to_string().as_bytes()).unwrap();
    let bucket = json!({ "Bucket": { "Fn::ImportValue": "TemplateBucket" } });
    let url = json!({ "Fn::Sub": ["https://${Bucket}.s3.amazonaws.com/child.json", bucket] });
    let child =
        json!({ "Child": { "Type": "AWS::CloudFormation::Stack", "Properties": { "TemplateURL": url } } });
    let refused = world.try_deploy(Stack::with("UrlImporter", &child));
    assert!(!refused.outcome.succeeded(), "{}", refused.outcome);

    let exporter = json!({
        "Resources": { "Note": setting(&json!("any")) },
        "Outputs": { "Bucket": { "Value": "shared-templates", "Export": { "Name": "TemplateBucket" } } },
    });
    world.deploy(Stack::new("UrlExporter", &exporter));
    world.deploy(Stack::with("UrlImporter", &child));
    assert_eq!(api.parameter("/from-shared").unwrap().unwrap()["Value"], "nested");
    world.destroy_all(&["UrlImporter", "UrlExporter"]);
}

#[test]
fn a_stack_keeps_its_topics_until_a_deploy_names_others() {
    let world = world();
    let topics =
        json!({ "Fn::Join": ["", ["topics:", { "Fn::Join": [",", { "Ref": "AWS::NotificationARNs" }] }]] });
    let app = || Stack::with("Notified", &json!({ "P": setting(&topics) }));
    let value = || {
        let parameter = world.aws.api().parameter(&world.physical_id("Notified", "P"));
        parameter.unwrap().unwrap()["Value"].clone()
    };
    let topic = "arn:aws:sns:us-east-1:123456789012:lenient-deploys";
    world.aws.api().query(Query::Sns, "CreateTopic", &[("Name", "lenient-deploys")]).unwrap();
    world.deploy_with(app(), json!({ "notificationArns": [topic] })).output();
    assert_eq!(world.deploy(app()).word(), "unchanged");
    assert_eq!(value(), format!("topics:{topic}"));
    world.deploy(app().property("notificationArns", json!([])));
    assert_eq!(value(), "topics:");
    world.destroy("Notified");
}

#[test]
fn a_mapping_file_may_have_construct_paths() {
    let world = world();
    let api = world.aws.api();
    let app = |construct: &str| {
        let metadata = json!({ "aws:cdk:path": format!("ByPath/{construct}/Resource") });
        let queue = json!({ "Type": "AWS::SQS::Queue", "Metadata": metadata });
        App::from(Stack::with("ByPath", &json!({ format!("{construct}1A2B"): queue })))
    };
    world.deploy(app("Old"));
    let url = world.physical_id("ByPath", "Old1A2B");
    let renamed = folder(&world, "by-path", &app("New"));
    let file = renamed.with_extension("json");
    let write_mapping = |from: &str| {
        let resources =
            json!({ from: "ByPath/New/Resource", "Prod/Api/Gone/Resource": "Prod/Data/Gone/Resource" });
        let environment = json!({ "account": api.account(), "region": api.region(), "resources": resources });
        std::fs::write(&file, json!({ "environments": [environment] }).to_string()).unwrap();
    };
    let deploy = |from: &str| {
        write_mapping(from);
        run(api, &["deploy", text(&renamed), "--moves", text(&file)])
    };
    deploy("ByPath/Odl/Resource").refuses("did you mean `ByPath.Old1A2B`?");

    write_mapping("ByPath/Old/Resource");
    let mut planner = cdkdctl_as(&world, "planner");
    Said::by_running(planner.args(["plan", text(&renamed), "--moves", text(&file)])).shows("1 to move");

    deploy("ByPath/Old/Resource").shows("ByPath");
    assert_eq!(world.physical_id("ByPath", "New1A2B"), url);
    assert!(api.queue(&url).unwrap().is_some());
    deploy("ByPath/Old/Resource").shows("unchanged");

    // The file stays in the pipeline, although the queue is renamed again.
    let later = folder(&world, "by-path-later", &app("Third"));
    let arguments = ["deploy", text(&later), "--moves", text(&file), "--moves", "auto"];
    let renamed = run(api, &arguments).shows("1 moved");
    let afterwards = run(api, &arguments).shows("unchanged");
    assert!(
        renamed.contains("the old resource is not deployed") && !afterwards.contains("mapping file"),
        "{renamed}{afterwards}"
    );
    assert_eq!(world.physical_id("ByPath", "Third1A2B"), url);
    world.destroy("ByPath");
}

#[test]
fn the_hint_for_a_plain_template_deploys_it() {
    let world = world();
    let api = world.aws.api();
    let place = folder(&world, "plain-template", &Stack::with("Unused", &json!({})).into());
    let template = place.join("template.yaml");
    std::fs::write(&template, "Resources:\n  Q:\n    Type: AWS::SQS::Queue\n").unwrap();
    let said = run(api, &["deploy", text(&template)]).refuses("is a template");
    let manifest = said.lines().find_map(|line| line.get(line.find("{\"version\"")?..)).unwrap();
    std::fs::write(place.join("manifest.json"), manifest.replace("MyStack", "PlainTemplate")).unwrap();
    run(api, &["deploy", text(&place)]).shows("PlainTemplate");
    assert_eq!(world.queues("PlainTemplate"), 1);

    let listed: Value = serde_json::from_str(&run(api, &["ls", text(&place), "--json"]).shows("id")).unwrap();
    assert_eq!([&listed[0]["id"], &listed[0]["name"]], ["PlainTemplate"; 2]);
    assert_eq!(listed[0]["environment"]["name"], "aws://unknown-account/unknown-region");
    run(api, &["rollback", "--force"]).refuses("deploy again");
    run(api, &["validate"]).refuses("cdkdctl plan");
    run(api, &["diagnose"]).refuses("cdkdctl logs");
    world.destroy("PlainTemplate");
}
