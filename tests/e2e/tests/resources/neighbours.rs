//! Deletes that would take along what another resource of the stack needs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use cdkd_e2e::{App, Handler, PARAMETER, Stack, setting, success, world_of_cloud_control};
use cdkd_test_support::{Json, Query};
use http::Method;
use serde_json::{Value, json};

use crate::command_line::command::run;
use crate::deploys::nested::nested;
use crate::resources::lifecycle::resources::resource;
use crate::resources::lifecycle::runs::{check_rolled_back, roll_back};
use crate::rollbacks::restored::{queue, retained};

pub fn last_after(id: &str, text: &str) -> Value {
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
            id: {
                "Type": "AWS::ApiGateway::Deployment", "DeletionPolicy": if id == "Retained" { "Retain" } else { "Delete" },
                "Properties": { "RestApiId": { "Ref": "Api" }, "StageName": "prod" },
            },
            "P": last_after(id, &format!("serves {path}")),
        });
        Stack::with("Served", &resources)
    };
    world.deploy(app("First", "/old"));
    let path = format!("/restapis/{}/stages/prod", world.physical_id("Served", "Api"));
    let served = || {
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

    // The clean-up of a revert hands it over too.
    let fail_without_rollback = |id: &str, path: &str| {
        world.fail(PARAMETER, "UPDATE", &format!("serves {path}"));
        world
            .deploy_with(app(id, path), json!({ "options": { "rollback": false } }))
            .refused("ProvisioningFailed");
    };
    for id in ["Second", "Retained"] {
        fail_without_rollback(id, "/new");
        assert_ne!(served(), first);
        world.deploy(app("First", "/old"));
        assert_eq!(served(), first);
    }

    // A deployment that a rollback has retained no longer has the stage.
    world.fail(PARAMETER, "UPDATE", "serves /new");
    assert!(world.try_deploy(app("Retained", "/new")).says("rolledBack"));
    assert_eq!(served(), first);
    world.deploy(app("Retained", "/new"));
    assert_ne!(served(), first);

    // Another stack takes the stage, and fails.
    let before = served();
    let properties = json!({ "RestApiId": world.physical_id("Served", "Api"), "StageName": "prod" });
    let resources = json!({
        "Rival": { "Type": "AWS::ApiGateway::Deployment", "Properties": properties },
        "P": last_after("Rival", "serves a rival"),
    });
    world.fail(PARAMETER, "CREATE", "serves a rival");
    assert!(world.try_deploy(Stack::with("Rival", &resources)).says("rolledBack"));
    assert_eq!(served(), before);

    // A stack that is only forgotten keeps the deployment that it serves.
    fail_without_rollback("Third", "/third");
    let last = served();
    run(world.aws.api(), &["destroy", "Served", "--retain-all", "--yes"]).shows("kept in AWS");
    assert_eq!(served(), last);
}

#[test]
fn a_deployment_gives_the_stage_of_another_stack_back() {
    let world = world_of_cloud_control();
    let method = json!({ "get": { "x-amazon-apigateway-integration": { "type": "mock" } } });
    let body = json!({ "swagger": "2.0", "info": { "title": "shared" }, "paths": { "/orders": method } });
    let stage =
        json!({ "RestApiId": { "Ref": "Api" }, "StageName": "prod", "DeploymentId": { "Ref": "First" } });
    let resources = json!({
        "Api": resource("AWS::ApiGateway::RestApi", &json!({ "Name": "shared", "Body": body })),
        "First": resource("AWS::ApiGateway::Deployment", &json!({ "RestApiId": { "Ref": "Api" } })),
        "Stage": resource("AWS::ApiGateway::Stage", &stage),
    });
    world.deploy(Stack::with("StageOwner", &resources));

    let api = world.physical_id("StageOwner", "Api");
    let served = || {
        let path = format!("/restapis/{api}/stages/prod");
        let stage = world.aws.api().rest_ok("apigateway", Method::GET, &path, &[], &[]).unwrap();
        serde_json::from_slice::<Value>(&stage.body).unwrap()["deploymentId"].clone()
    };
    let first = served();
    let guest = |id: &str| json!({ id: resource("AWS::ApiGateway::Deployment", &json!({ "RestApiId": api, "StageName": "prod" })) });

    check_rolled_back(&roll_back(&world, "StageGuest", guest("Second")), "StageGuest");
    assert_eq!(served(), first);

    // The last deployment has got the stage from one of its own stack.
    for id in ["Second", "Third"] {
        world.deploy(Stack::with("StageGuest", &guest(id)));
        assert_ne!(served(), first);
    }
    world.destroy("StageGuest");
    assert_eq!(served(), first);

    // No record tells of a stage that CloudFormation or another tool has made.
    let retain_all = json!({ "stacks": ["StageOwner"], "retain": ["Api", "First", "Stage"] });
    world.run("cdkd-destroy", &retain_all).output();
    for id in ["Fourth", "Fifth"] {
        world.deploy(Stack::with("StageGuest", &guest(id)));
    }
    world.destroy("StageGuest");
    assert_eq!(served(), first);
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
    let notifications = |id: &str| {
        let properties = json!({ "ServiceToken": handler.token, "BucketName": "theirs", "NotificationConfiguration": { "Prefix": id } });
        json!({ "Type": "Custom::S3BucketNotifications", "Properties": properties })
    };
    let app = |id: &str| {
        Stack::with(
            "Notified",
            &json!({ id: notifications(id), "P": last_after(id, &format!("notifies {id}")) }),
        )
    };
    let prefixes = || Vec::from_iter(live.lock().unwrap().clone());
    world.deploy(app("Old"));
    world.fail(PARAMETER, "UPDATE", "notifies New");
    assert!(world.try_deploy(app("New")).says("rolledBack"));
    assert_eq!(prefixes(), ["Old"]);
    world.deploy(app("New"));
    assert_eq!(prefixes(), ["New"]);
    assert_eq!(world.deploy(app("New")).word(), "unchanged");

    // Another delete of the same clean-up fails.
    world.deploy(Stack::with(
        "Notified",
        &json!({ "New": notifications("New"), "P": setting(&json!("apart")) }),
    ));
    let last = Stack::with("Notified", &json!({ "Last": notifications("Last") }));
    world.fail(PARAMETER, "DELETE", &world.physical_id("Notified", "P"));
    assert!(world.try_deploy(last).says("deletesPending"));
    assert_eq!(prefixes(), ["Last"]);
    world.destroy("Notified");
    assert_eq!(prefixes(), [""; 0]);
}

#[test]
fn a_rollback_keeps_what_a_handler_needs_for_a_pending_delete() {
    let world = world_of_cloud_control();
    let api = world.aws.api().clone();
    // The handler works only while its setting exists, and has the right value.
    let handler = Handler::new(&world, "stubborn", move |event| {
        let works = api.parameter("/stubborn/key").unwrap().is_some_and(|found| found["Value"] == "right");
        Some(success(
            event,
            "half-made",
            &if works { json!({}) } else { json!({ "Status": "FAILED", "Reason": "no key" }) },
        ))
    });
    let resources = json!({
        "Key": { "Type": PARAMETER, "Properties": { "Name": "/stubborn/key", "Type": "String", "Value": "wrong" } },
        "Thing": { "Type": "Custom::Thing", "DependsOn": "Key", "Properties": { "ServiceToken": handler.token } },
    });
    world.try_deploy(Stack::with("Stubborn", &resources)).refused("ProvisioningFailed");
    let api = world.aws.api();
    assert!(api.parameter("/stubborn/key").unwrap().is_some());
    api.json(
        Json::Ssm,
        "PutParameter",
        &json!({ "Name": "/stubborn/key", "Type": "String", "Value": "right", "Overwrite": true }),
    )
    .unwrap();
    world.destroy("Stubborn");
    assert!(api.parameter("/stubborn/key").unwrap().is_none());
}

#[test]
fn a_policy_in_a_retained_nested_stack_is_written_again_after_its_role_was_rolled_back() {
    let world = world_of_cloud_control();
    let document = |statement: Value| json!({ "Version": "2012-10-17", "Statement": [statement] });
    let trust = document(
        json!({ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }),
    );
    let reads = document(json!({ "Effect": "Allow", "Action": "s3:GetObject", "Resource": "*" }));
    let inner = json!({ "Resources": { "Policy": {
        "Type": "AWS::IAM::Policy", "Properties": { "PolicyName": "reads", "Roles": ["undone"], "PolicyDocument": reads },
    } } });
    let app = || {
        let mut child = retained(nested("inner.json", &json!({})));
        child["DependsOn"] = json!("Role");
        let role = json!({ "Type": "AWS::IAM::Role", "Properties": { "RoleName": "undone", "AssumeRolePolicyDocument": trust } });
        let resources = json!({ "Role": role, "Inner": child, "P": last_after("Inner", "after the policy") });
        App::from(Stack::with("KeptPolicy", &resources)).file("inner.json", inner.to_string().as_bytes())
    };
    world.fail(PARAMETER, "CREATE", "after the policy");
    world.try_deploy(app()).refused("ProvisioningFailed");
    world.deploy(app());
    world
        .aws
        .api()
        .query(Query::Iam, "GetRolePolicy", &[("RoleName", "undone"), ("PolicyName", "reads")])
        .unwrap();
}

#[test]
fn what_a_rollback_has_retained_may_be_deleted_before_the_retry() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let app = || {
        Stack::with(
            "Tidied",
            &json!({ "Q": retained(queue()), "P": last_after("Q", "after the tidied queue") }),
        )
    };
    world.fail(PARAMETER, "CREATE", "after the tidied queue");
    world.try_deploy(app()).refused("ProvisioningFailed");
    api.json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": world.physical_id("Tidied", "Q") })).unwrap();
    world.deploy(app());
    assert!(api.queue(&world.physical_id("Tidied", "Q")).unwrap().is_some());
}

#[test]
fn p35_neither_a_rollback_nor_a_rename_of_a_log_retention_deletes_the_logs() {
    let world = world_of_cloud_control();
    let handler =
        Handler::new(&world, "renamed-retention", |event| Some(success(event, "/kept", &json!({}))));
    let app = |id: &str| {
        let properties =
            json!({ "ServiceToken": handler.token, "LogGroupName": "/kept", "RemovalPolicy": "destroy" });
        let retention = json!({ "Type": "Custom::LogRetention", "Properties": properties });
        Stack::with("KeptLogs", &json!({ id: retention, "P": last_after(id, "after the retention") }))
    };
    world.fail(PARAMETER, "CREATE", "after the retention");
    world.try_deploy(app("Old")).refused("ProvisioningFailed");
    world.deploy(app("Old"));
    world.deploy(app("New"));
    assert_eq!(handler.take(), ["Create"; 3]);
    world.destroy("KeptLogs");
    assert_eq!(handler.take(), ["Delete /kept"]);
}

#[test]
fn a_revert_fails_until_another_stack_has_configured_the_new_bucket() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let handler = Handler::new(&world, "configures", |event| Some(success(event, "set", &json!({}))));
    let bucket = resource("AWS::S3::Bucket", &json!({ "BucketName": "configured-from-afar" }));
    let properties = json!({ "ServiceToken": handler.token, "BucketName": "configured-from-afar" });
    world.deploy(Stack::with("Afar", &json!({ "Bucket": bucket })));
    world
        .deploy(Stack::with("Near", &json!({ "N": resource("Custom::S3BucketNotifications", &properties) })));
    handler.take();

    api.delete_bucket("configured-from-afar").unwrap();
    let reverted = run(api, &["drift", "Afar", "--revert", "--yes"]);
    reverted.refuses("cdkdctl drift Near --region us-east-1 --revert");
    run(api, &["drift", "Near", "--region", "us-east-1", "--revert", "--yes"]).shows("1 updated");
    assert_eq!(handler.take(), ["Update set"]);
}
