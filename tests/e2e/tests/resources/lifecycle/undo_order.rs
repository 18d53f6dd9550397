//! After a failure, the earlier version is live before anything is deleted.

use cdkd_e2e::{Handler, PARAMETER, QUEUE, Stack, setting, success, world};
use cdkd_test_support::Json;
use cdkd_test_support::picture::{Id, Ignored, Picture};
use serde_json::{Value, json};

use super::resources::{RECEIVE, SEND, policy, resource, trust};
use super::runs::roll_back;

#[test]
fn a_new_resource_that_cannot_be_deleted_does_not_keep_the_failed_version_live() {
    let world = world();
    let handler = Handler::new(&world, "never-deletes", |event| {
        let status = if event["RequestType"] == "Delete" { "FAILED" } else { "SUCCESS" };
        Some(success(event, "hook", &json!({ "Status": status, "Reason": "never" })))
    });
    let good = || Stack::with("Stuck", &json!({ "P": setting(&json!("good")) }));
    world.deploy(good());

    let bad = json!({
        "P": setting(&json!("bad")),
        "Hook": resource("Custom::Hook", &json!({ "ServiceToken": handler.token, "For": { "Ref": "P" } })),
        "Last": setting(&json!({ "Fn::Sub": "after the ${Hook}" })),
    });
    world.fail(PARAMETER, "CREATE", "after the hook");
    let cause = world.try_deploy(Stack::with("Stuck", &bad)).refused("ProvisioningFailed");
    assert_eq!(world.held("Stuck"), "good");
    assert!(cause["details"]["rollback"]["hint"].to_string().contains("--resource hook"), "{cause}");

    assert!(world.deploy(good()).says("`hook` of `Hook` was not deleted earlier"));
    assert_eq!(world.deploy(good()).word(), "unchanged");
}

#[test]
fn a_function_gets_its_dead_letter_queue_back_after_the_permission_for_it() {
    let world = world();
    let name = "DeadLetters";
    let app = |action: &str| {
        let mut resources = json!({
            "Letters": { "Type": QUEUE },
            "Role": resource("AWS::IAM::Role", &json!({ "RoleName": name, "AssumeRolePolicyDocument": trust("lambda") })),
            "Grants": policy(name, action),
            "Function": { "Type": "AWS::Lambda::Function", "DependsOn": "Grants", "Properties": {
                "FunctionName": name, "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Runtime": "python3.13",
                "Handler": "index.handler", "Code": { "ZipFile": "def handler(event, context): pass" },
            } },
        });
        resources["Grants"]["DependsOn"] = json!("Role");
        if action == SEND {
            resources["Function"]["Properties"]["DeadLetterConfig"] =
                json!({ "TargetArn": { "Fn::GetAtt": ["Letters", "Arn"] } });
        }
        resources
    };
    let function = || {
        let mut picture = Picture::take(world.aws.api(), &Ignored::new()).unwrap();
        picture.resources.remove(&Id::new("AWS::Lambda::Function", name)).unwrap()
    };
    world.deploy(Stack::with(name, &app(SEND)));
    let before = function();

    roll_back(&world, name, app(RECEIVE));
    assert_eq!(function(), before);
}

#[test]
fn a_rollback_fails_and_names_the_users_of_attributes_that_its_handler_changes() {
    let world = world();
    let handler = Handler::new(&world, "draws-anew", |event| {
        Some(success(event, "one", &json!({ "Data": { "Drawn": event["RequestId"] } })))
    });
    let app = |version: u8| -> Value {
        json!({
            "Dice": resource("Custom::Dice", &json!({ "ServiceToken": handler.token, "Version": version })),
            "P": setting(&json!({ "Fn::GetAtt": ["Dice", "Drawn"] })),
        })
    };
    world.deploy(Stack::with("Drawn", &app(1)));
    let before = world.held("Drawn");

    let mut failing = app(2);
    failing["Last"] = crate::resources::neighbours::last_after("P", "drawn-fails");
    world.fail(cdkd_e2e::PARAMETER, "CREATE", "drawn-fails");
    let failed = world.try_deploy(Stack::with("Drawn", &failing));
    assert_eq!(failed.outcomes(), ["Drawn failed"]);
    assert!(failed.says("another Drawn, while `P` still has the earlier one"));
    assert_eq!(world.held("Drawn"), before);
}

#[test]
fn a_database_keeps_its_new_version_and_storage_and_gets_the_rest_back() {
    let world = world();
    let app = |version: &str, storage: &str, days: u8| {
        json!({ "Db": resource("AWS::RDS::DBInstance", &json!({
            "DBInstanceIdentifier": "upgraded", "DBInstanceClass": "db.t4g.micro", "Engine": "postgres", "MasterUsername": "shop",
            "ManageMasterUserPassword": true, "EngineVersion": version, "AllocatedStorage": storage, "BackupRetentionPeriod": days,
        })) })
    };
    let settings = || {
        let request = json!({ "TypeName": "AWS::RDS::DBInstance", "Identifier": "upgraded" });
        let found = world.aws.api().json(Json::CloudControl, "GetResource", &request).unwrap();
        let model: Value = found["ResourceDescription"]["Properties"].as_str().unwrap().parse().unwrap();
        json!([model["EngineVersion"], model["AllocatedStorage"], model["BackupRetentionPeriod"]])
    };
    world.deploy(Stack::with("Upgraded", &app("16.3", "20", 1)));

    let result = world.result(&roll_back(&world, "Upgraded", app("16.4", "40", 7)));
    assert!(result["warnings"].to_string().contains("AWS cannot lower it"), "{result}");
    assert_eq!(settings(), json!(["16.4", "40", 1]));

    world.deploy(Stack::with("Upgraded", &app("16.3", "20", 2)));
    assert_eq!(settings(), json!(["16.4", "40", 2]));
    world.try_deploy(Stack::with("Upgraded", &app("16.2", "20", 2))).refused("ProvisioningFailed");
}
