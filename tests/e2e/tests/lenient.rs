//! What CloudFormation deploys is deployed in the same way, however the template spells it.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use cdkd_e2e::{Stack, World, says, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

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
    world.deploy(indexed_table(&["a"]));
    let item = json!({ "TableName": "indexed", "Item": { "id": { "S": "marker" } } });
    world.aws.api().json(Json::DynamoDb, "PutItem", &item).unwrap();

    // The third index fails, although DynamoDB has created it.
    let error =
        json!({ "HandlerErrorCode": "GeneralServiceException", "StatusMessage": "the backfill has failed" });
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
