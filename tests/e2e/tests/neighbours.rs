//! Deletes that would take along what another resource of the stack needs.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use cdkd_e2e::{Handler, PARAMETER, Stack, setting, success, world_of_cloud_control};
use http::Method;
use serde_json::{Value, json};

fn last_after(id: &str, text: &str) -> Value {
    let mut last = setting(&json!(text));
    last["DependsOn"] = json!(id);
    last
}

#[test]
fn a_rollback_gives_the_stage_back_to_the_earlier_deployment() {
    let world = world_of_cloud_control();
    let app = |id: &str, path: &str| {
        let method = json!({ "get": { "x-amazon-apigateway-integration": { "type": "mock" } } });
        let body = json!({ "swagger": "2.0", "info": { "title": "served" }, "paths": { path: method } });
        let resources = json!({
            "Api": { "Type": "AWS::ApiGateway::RestApi", "Properties": { "Name": "served", "Body": body } },
            id: { "Type": "AWS::ApiGateway::Deployment", "Properties": { "RestApiId": { "Ref": "Api" }, "StageName": "prod" } },
            "P": last_after(id, &format!("serves {path}")),
        });
        Stack::with("Served", &resources)
    };
    world.deploy(app("First", "/old"));
    let served = || {
        let path = format!("/restapis/{}/stages/prod", world.physical_id("Served", "Api"));
        let stage = world.aws.api().rest_ok("apigateway", Method::GET, &path, &[], &[]).unwrap();
        serde_json::from_slice::<Value>(&stage.body).unwrap()["deploymentId"].as_str().unwrap().to_owned()
    };
    let first = served();
    for id in ["First", "Second"] {
        world.fail(PARAMETER, "UPDATE", "serves /new");
        let failed = world.try_deploy(app(id, "/new"));
        assert!(failed.says("rolledBack"), "{}", failed.outcome);
        assert_eq!(served(), first);
    }
}

#[test]
fn notifications_survive_the_delete_of_their_earlier_resource() {
    let world = world_of_cloud_control();
    let live = Arc::new(Mutex::new(BTreeSet::new()));
    let of_handler = Arc::clone(&live);
    // Like that of CDK, the handler deletes all notifications of its stack.
    let handler = Handler::new(&world, "notifications", move |event| {
        let mut live = of_handler.lock().unwrap();
        live.insert(
            event["ResourceProperties"]["NotificationConfiguration"]["Prefix"].as_str().unwrap().to_owned(),
        );
        if event["RequestType"] == "Delete" {
            live.clear();
        }
        Some(success(event, event["LogicalResourceId"].as_str().unwrap(), &json!({})))
    });
    let app = |id: &str| {
        let properties = json!({ "ServiceToken": handler.token, "BucketName": "theirs", "NotificationConfiguration": { "Prefix": id } });
        let notifications = json!({ "Type": "Custom::S3BucketNotifications", "Properties": properties });
        Stack::with("Notified", &json!({ id: notifications, "P": last_after(id, &format!("notifies {id}")) }))
    };
    let prefixes = || Vec::from_iter(live.lock().unwrap().clone());
    world.deploy(app("Old"));
    world.fail(PARAMETER, "UPDATE", "notifies New");
    assert!(world.try_deploy(app("New")).says("rolledBack"));
    assert_eq!(prefixes(), ["Old"]);
    world.deploy(app("New"));
    assert_eq!(prefixes(), ["New"]);
    assert_eq!(world.deploy(app("New")).word(), "unchanged");
    world.destroy("Notified");
    assert_eq!(prefixes(), [""; 0]);
}
