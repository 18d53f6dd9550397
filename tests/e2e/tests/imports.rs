//! Resources that a deploy imports, and that differ from the app or have companions.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use cdkd_e2e::{Handler, Stack, success, world};
use cdkd_test_support::Json;
use serde_json::json;

use crate::lifecycle::resources::table;

#[test]
fn an_imported_table_gets_the_stream_that_it_lacks() {
    let world = world();
    let api = world.aws.api();
    let mut orders = table("id");
    orders["Properties"]["TableName"] = json!("without-a-stream");
    api.json(Json::DynamoDb, "CreateTable", &orders["Properties"]).unwrap();
    orders["Properties"]["StreamSpecification"] = json!({ "StreamViewType": "KEYS_ONLY" });
    let app = || Stack::with("Streamless", &json!({ "Orders": orders }));
    let imported =
        world.deploy_with(app(), json!({ "adopt": { "Streamless": { "Orders": "without-a-stream" } } }));
    assert!(imported.says("StreamSpecification"), "{}", imported.outcome);
    world.deploy(app());
    assert_eq!(api.table("without-a-stream").unwrap().unwrap()["StreamSpecification"]["StreamEnabled"], true);
}

#[test]
fn p35_an_imported_log_group_outlives_its_log_retention() {
    let world = world();
    world.aws.api().json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": "/migrated" })).unwrap();
    let handler =
        Handler::new(&world, "log-retention", |event| Some(success(event, "/migrated", &json!({}))));
    let properties =
        json!({ "ServiceToken": handler.token, "LogGroupName": "/migrated", "RemovalPolicy": "destroy" });
    world.deploy(Stack::with(
        "Migrated",
        &json!({ "Retention": { "Type": "Custom::LogRetention", "Properties": properties } }),
    ));
    let group = json!({ "Type": "AWS::Logs::LogGroup", "Properties": { "LogGroupName": "/migrated" } });
    let input =
        json!({ "adopt": { "Migrated": { "Group": "/migrated" } }, "options": { "onDataLoss": "refuse" } });
    assert_eq!(
        world.deploy_with(Stack::with("Migrated", &json!({ "Group": group })), input).word(),
        "deployed"
    );
    assert_eq!(handler.take(), ["Create"]);
}
