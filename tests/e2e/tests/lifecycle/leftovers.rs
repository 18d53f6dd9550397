//! A delete that keeps failing blocks nothing.

use cdkd_e2e::{App, Handler, QUEUE, Stack, World, setting, success, world};
use cdkd_test_support::failures::{add_failing_end, refuse_failing_ends};
use serde_json::{Value, json};

use super::resources::resource;
use crate::command::run;

fn bucket(stack: &str, name: &str, value: &str) -> Stack {
    let bucket = resource("AWS::S3::Bucket", &json!({ "BucketName": name }));
    Stack::with(stack, &json!({ "Files": bucket, "P": setting(&json!(value)) }))
}

/// Replaces a bucket that has an object, and returns the error of that deploy.
fn replace_full_bucket(world: &World, stack: &str, [old, new]: [&str; 2]) -> Value {
    world.deploy(bucket(stack, old, "1"));
    world.aws.api().put_object(old, "order", b"kept").unwrap();
    world.try_deploy(bucket(stack, new, "1")).refused("ProvisioningFailed")
}

#[test]
fn later_deploys_only_warn_until_the_leftover_is_released() {
    let world = world();
    let api = world.aws.api();
    let command = "release Leftover --region us-east-1 --resource leftover-old";

    let cause = replace_full_bucket(&world, "Leftover", ["leftover-old", "leftover-new"]);
    assert!(cause["hint"].to_string().contains(command), "{cause}");

    let output = world.deploy(bucket("Leftover", "leftover-new", "2")).output();
    assert!(output["warnings"].to_string().contains(command), "{output}");
    assert_eq!(world.held("Leftover"), "2");
    run(api, &["status", "--json"]).shows("Files");

    run(api, &command.split(' ').chain(["--yes"]).collect::<Vec<_>>()).shows("Leftover");
    assert_eq!(world.deploy(bucket("Leftover", "leftover-new", "2")).word(), "unchanged");

    world.destroy("Leftover");
    assert!(api.list_objects("leftover-new", "").is_err());
    assert_eq!(api.list_objects("leftover-old", "").unwrap(), ["order"]);
}

#[test]
fn a_destroy_names_a_leftover_and_ends() {
    let world = world();
    replace_full_bucket(&world, "LeftBehind", ["left-behind-old", "left-behind-new"]);

    let output = world.destroy("LeftBehind").output();
    assert!(output["warnings"].to_string().contains("`left-behind-old` of `Files` stays in AWS"), "{output}");
    assert_eq!(world.aws.api().list_objects("left-behind-old", "").unwrap(), ["order"]);
}

#[test]
fn the_corrected_app_deploys_although_a_handler_refuses_to_delete_its_failed_create() {
    let world = world();
    let handler = Handler::new(&world, "refuses-remnants", |event| {
        let name = event["ResourceProperties"]["Name"].as_str()?;
        let status = if name == "wrong" { "FAILED" } else { "SUCCESS" };
        Some(success(event, name, &json!({ "Status": status, "Reason": "not this one" })))
    });
    let app = |name: &str| {
        let hook = resource("Custom::Hook", &json!({ "ServiceToken": handler.token, "Name": name }));
        Stack::with("Corrected", &json!({ "Hook": hook }))
    };

    world.try_deploy(app("wrong")).refused("ProvisioningFailed");
    world.deploy(app("right"));
    assert_eq!(handler.take().iter().filter(|request| request.starts_with("Create")).count(), 2);

    world.deploy(app("right"));
    assert_eq!(handler.take(), ["Delete wrong"]);
}

#[test]
fn a_run_that_only_tries_a_delete_again_is_not_the_last_deploy() {
    let world = world();
    replace_full_bucket(&world, "TriedAgain", ["tried-again-old", "tried-again-new"]);
    for _ in 0..2 {
        world.deploy(bucket("TriedAgain", "tried-again-new", "2"));
    }

    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": ["TriedAgain"] })).output();
    assert_eq!(world.held("TriedAgain"), "1");

    // The delete is still pending after the rollback.
    let api = world.aws.api();
    api.delete_object("tried-again-old", "order").unwrap();
    world.deploy(bucket("TriedAgain", "tried-again-new", "3"));
    assert!(api.list_objects("tried-again-old", "").is_err());
}

#[test]
fn a_second_prune_names_a_leftover_and_ends() {
    let world = world();
    let rest = || Stack::with("PruneStays", &json!({ "P": setting(&json!("1")) }));
    let input = json!({ "appName": "full-bucket", "prune": true });
    world.deploy_with([rest(), bucket("PruneGoes", "prune-full", "1")], input.clone()).output();
    world.aws.api().put_object("prune-full", "order", b"kept").unwrap();

    let cause = world.deploy_with(rest(), input.clone()).refused("ProvisioningFailed");
    assert!(cause["hint"].to_string().contains("cdkdctl destroy PruneGoes"), "{cause}");

    let output = world.deploy_with(rest(), input).output();
    assert!(output["warnings"].to_string().contains("`prune-full` of `Files` stays in AWS"), "{output}");
    assert!(world.aws.record("PruneGoes").unwrap().is_none());
    assert_eq!(world.aws.api().list_objects("prune-full", "").unwrap(), ["order"]);

    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "appName": "full-bucket" })).output();
    assert_eq!(world.held("PruneGoes"), "1");
    assert_eq!(world.aws.api().list_objects("prune-full", "").unwrap(), ["order"]);
}

#[test]
fn a_producer_keeps_what_a_leftover_imports_and_deploys() {
    let world = world();
    let handler = Handler::new(&world, "holds-an-import", |event| {
        let status = if event["RequestType"] == "Delete" { "FAILED" } else { "SUCCESS" };
        Some(success(event, "holding-hook", &json!({ "Status": status, "Reason": "never" })))
    });
    let app = |has_feature: bool| {
        let mut producer = json!({ "Resources": { "P": setting(&json!("1")) } });
        let mut consumer = json!({ "P": setting(&json!("1")) });
        if has_feature {
            producer["Resources"]["Jobs"] = json!({ "Type": QUEUE });
            producer["Outputs"] =
                json!({ "Url": { "Value": { "Ref": "Jobs" }, "Export": { "Name": "held-jobs" } } });
            let properties =
                json!({ "ServiceToken": handler.token, "Queue": { "Fn::ImportValue": "held-jobs" } });
            consumer["Hook"] = resource("Custom::Hook", &properties);
        }
        App::from(Stack::new("HeldFrom", &producer))
            .stack(Stack::with("Holding", &consumer).after(&["HeldFrom"]))
    };
    world.deploy(app(true));
    let queue = world.physical_id("HeldFrom", "Jobs");

    world.try_deploy(app(false)).refused("ProvisioningFailed");
    world.deploy(app(false));
    assert!(world.queue_lives(&queue));

    world
        .run("cdkd-deploy", &json!({ "redeploy": true, "stacks": ["Holding"], "forget": ["holding-hook"] }))
        .output();
    world.deploy(app(false));
    assert!(!world.queue_lives(&queue));
}

#[test]
fn the_release_of_a_leftover_changes_no_other_resource() {
    let world = world();
    refuse_failing_ends(&world.aws).unwrap();
    let release = ["release", "OnlyThat", "--resource", "only-that-old", "--yes"];
    replace_full_bucket(&world, "OnlyThat", ["only-that-old", "only-that-new"]);

    let files = resource("AWS::S3::Bucket", &json!({ "BucketName": "only-that-new" }));
    let mut failing = json!({ "Resources": { "Files": files, "P": setting(&json!("2")) } });
    add_failing_end(&mut failing);
    world
        .deploy_with(Stack::new("OnlyThat", &failing), json!({ "options": { "rollback": false } }))
        .refused("ProvisioningFailed");

    run(world.aws.api(), &release).refuses("deploy the app first");
    assert_eq!(world.held("OnlyThat"), "2");

    world.deploy(bucket("OnlyThat", "only-that-new", "2"));
    run(world.aws.api(), &release).shows("OnlyThat");
}
