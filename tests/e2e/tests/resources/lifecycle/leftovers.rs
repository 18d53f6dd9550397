//! A delete that was refused blocks nothing, and is repeated only if that can lose nothing.

use cdkd_e2e::{
    App, Handler, PARAMETER, QUEUE, Stack, World, says, setting, success, world, world_of_cloud_control,
};
use cdkd_test_support::failures::{add_failing_end, refuse_failing_ends};
use serde_json::{Value, json};

use super::outside::get;
use super::resources::{resource, trust};
use super::runs::{check_rolled_back, roll_back};
use crate::command_line::command::{folder, run, run_hinted, text};
use crate::rollbacks::restored::{has_marker, mark, queue, retained};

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
    world.give_up_data();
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
    world.give_up_data();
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
    handler.take();
    for _ in 0..2 {
        assert!(!world.deploy(app("right")).says("--allow-data-loss"));
    }
    assert_eq!(handler.take(), ["Create"]);
    run(world.aws.api(), &["status"]).shows("Hook");

    world.deploy_with(app("right"), json!({ "allowDataLoss": ["Hook"] })).output();
    assert_eq!(handler.take(), ["Delete wrong"]);

    // The old delete could otherwise take away what that of the live resource needs.
    world.destroy("Corrected");
    assert_eq!(handler.take(), ["Delete right", "Delete wrong"]);
}

#[test]
fn a_bucket_whose_delete_was_refused_stays_until_a_deploy_names_it() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let without_bucket = |value: &str| Stack::with("StillUsed", &json!({ "P": setting(&json!(value)) }));
    world.deploy(bucket("StillUsed", "still-used", "1"));
    api.put_object("still-used", "order", b"kept").unwrap();
    let cause = world.try_deploy(without_bucket("1")).refused("ProvisioningFailed");
    says(&cause, &["--allow-data-loss StillUsed.Files"]);

    api.delete_object("still-used", "order").unwrap();
    let refusing = json!({ "options": { "onDataLoss": "refuse" } });
    assert_eq!(world.deploy_with(without_bucket("2"), refusing).word(), "deployed");
    assert_eq!(world.deploy(without_bucket("2")).word(), "unchanged");
    assert!(api.bucket_exists("still-used").unwrap());

    world.deploy_with(without_bucket("2"), json!({ "allowDataLoss": ["StillUsed.Files"] })).output();
    assert!(!api.bucket_exists("still-used").unwrap());
}

#[test]
fn the_first_plan_after_a_refused_delete_can_be_deployed() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    replace_full_bucket(&world, "PlannedAfter", ["planned-after-old", "planned-after-new"]);

    let app = folder(&world, "planned-after", &bucket("PlannedAfter", "planned-after-new", "2").into());
    let shown = run(api, &["plan", text(&app)]).shows("--plan");
    let id = shown.rsplit("--plan").next().unwrap().trim().split(['`', ' ', '\n']).next().unwrap();

    run(api, &["deploy", "--plan", id, "--yes"]).shows("deployed");
    assert_eq!(world.held("PlannedAfter"), "2");
}

#[test]
fn a_leftover_returns_with_its_data_and_survives_the_rollback_of_that() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    replace_full_bucket(&world, "Revived", ["revived-old", "revived-new"]);
    api.delete_object("revived-old", "order").unwrap();

    let files = resource("AWS::S3::Bucket", &json!({ "BucketName": "revived-old" }));
    check_rolled_back(
        &roll_back(&world, "Revived", json!({ "Files": files, "P": setting(&json!("1")) })),
        "Revived",
    );
    world.deploy(bucket("Revived", "revived-new", "2"));
    api.put_object("revived-old", "order", b"kept").unwrap();

    world.deploy(bucket("Revived", "revived-old", "3"));
    assert_eq!(api.list_objects("revived-old", "").unwrap(), ["order"]);
    assert!(!api.bucket_exists("revived-new").unwrap());
}

#[test]
fn a_refused_delete_that_can_lose_nothing_is_repeated() {
    let world = world_of_cloud_control();
    let old = resource(PARAMETER, &json!({ "Name": "repeated-delete", "Type": "String", "Value": "old" }));
    let without_old = || Stack::with("Repeated", &json!({ "P": setting(&json!("1")) }));
    world.deploy(Stack::with("Repeated", &json!({ "Old": old, "P": setting(&json!("1")) })));

    world.fail(PARAMETER, "DELETE", "repeated-delete");
    world.try_deploy(without_old()).refused("ProvisioningFailed");
    world.deploy(without_old());
    assert_eq!(world.parameters("repeated-delete"), [""; 0]);
}

#[test]
fn a_deploy_after_a_failed_destroy_goes_on_with_the_retained_resources() {
    let world = world();
    let files = resource("AWS::S3::Bucket", &json!({ "BucketName": "half-destroyed" }));
    let app = || Stack::with("HalfDestroyed", &json!({ "Files": files, "Jobs": retained(queue()) }));
    world.deploy(app());
    let jobs = mark(&world, "HalfDestroyed", "Jobs");
    world.aws.api().put_object("half-destroyed", "order", b"kept").unwrap();

    world.try_destroy(&["HalfDestroyed"]).refused("ProvisioningFailed");
    world.deploy(app());
    assert!(has_marker(&world, "HalfDestroyed", "Jobs", &jobs));

    world.aws.api().delete_object("half-destroyed", "order").unwrap();
    world.destroy("HalfDestroyed");
    assert!(world.queue_lives(&jobs));
}

#[test]
fn a_run_that_only_tries_a_delete_again_is_not_the_last_deploy() {
    let world = world();
    world.give_up_data();
    replace_full_bucket(&world, "TriedAgain", ["tried-again-old", "tried-again-new"]);
    for _ in 0..2 {
        world
            .deploy_with(bucket("TriedAgain", "tried-again-new", "2"), json!({ "allowDataLoss": ["Files"] }))
            .output();
    }

    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": ["TriedAgain"] })).output();
    assert_eq!(world.held("TriedAgain"), "1");

    // The delete is still pending after the rollback.
    let api = world.aws.api();
    api.delete_object("tried-again-old", "order").unwrap();
    world
        .deploy_with(bucket("TriedAgain", "tried-again-new", "3"), json!({ "allowDataLoss": ["Files"] }))
        .output();
    assert!(api.list_objects("tried-again-old", "").is_err());
}

#[test]
fn a_second_prune_names_a_leftover_and_ends() {
    let world = world();
    world.give_up_data();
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

/// Returns a bucket that has the URL of another stack's queue in a tag.
fn importing_bucket(name: &str, export: &str) -> Value {
    let tags = json!([{ "Key": "queue", "Value": { "Fn::ImportValue": export } }]);
    resource("AWS::S3::Bucket", &json!({ "BucketName": name, "Tags": tags }))
}

/// Returns a producer and a consumer. With a `user`, the consumer has that resource, and the producer exports a queue under its name.
fn with_user_of_queue(name: &str, user: Option<Value>, mut consumer: Value) -> App {
    let mut producer = json!({ "Resources": { "P": setting(&json!("1")) } });
    if let Some(user) = user {
        producer["Resources"]["Jobs"] = json!({ "Type": QUEUE });
        producer["Outputs"] = json!({ "Url": { "Value": { "Ref": "Jobs" }, "Export": { "Name": name } } });
        consumer["User"] = user;
    }
    App::from(Stack::new(name, &producer))
        .stack(Stack::with(&format!("{name}User"), &consumer).after(&[name]))
}

#[test]
fn a_producer_keeps_what_a_leftover_imports_and_deploys() {
    let world = world();
    world.give_up_data();
    let app =
        |user: Option<Value>| with_user_of_queue("HeldFrom", user, json!({ "P": setting(&json!("1")) }));
    world.deploy(app(Some(importing_bucket("holding-files", "HeldFrom"))));
    world.aws.api().put_object("holding-files", "order", b"kept").unwrap();
    let queue = world.physical_id("HeldFrom", "Jobs");

    world.try_deploy(app(None)).refused("ProvisioningFailed");
    world.deploy(app(None));
    assert!(world.queue_lives(&queue));

    let forget = json!({ "redeploy": true, "stacks": ["HeldFromUser"], "forget": ["holding-files"] });
    world.run("cdkd-deploy", &forget).output();
    world.deploy(app(None));
    assert!(!world.queue_lives(&queue));
}

#[test]
fn a_producer_deletes_what_only_a_custom_leftover_imports() {
    let world = world();
    world.give_up_data();
    let handler = Handler::new(&world, "holds-no-import", |event| {
        let status = if event["RequestType"] == "Delete" { "FAILED" } else { "SUCCESS" };
        Some(success(
            event,
            event["LogicalResourceId"].as_str()?,
            &json!({ "Status": status, "Reason": "never" }),
        ))
    });
    let other = resource("Custom::Hook", &json!({ "ServiceToken": handler.token }));
    let app = |user: Option<Value>| with_user_of_queue("NotHeld", user, json!({ "Other": other }));
    let properties = json!({ "ServiceToken": handler.token, "Queue": { "Fn::ImportValue": "NotHeld" } });
    world.deploy(app(Some(resource("Custom::Hook", &properties))));
    let queue = world.physical_id("NotHeld", "Jobs");

    world.try_deploy(app(None)).refused("ProvisioningFailed");
    assert!(world.deploy(app(None)).says("its delete stays pending"));
    assert!(!world.queue_lives(&queue));
    assert_eq!(world.deploy(app(None)).word(), "unchanged");
}

#[test]
fn a_custom_resource_that_returns_to_a_pending_id_is_no_leftover() {
    let world = world();
    world.give_up_data();
    let handler = Handler::new(&world, "returns-to-id", |event| {
        let status = if event["RequestType"] == "Delete" { "FAILED" } else { "SUCCESS" };
        Some(success(
            event,
            event["ResourceProperties"]["Name"].as_str()?,
            &json!({ "Status": status, "Reason": "never" }),
        ))
    });
    let app = |name: &str| {
        let hook = resource("Custom::Hook", &json!({ "ServiceToken": handler.token, "Name": name }));
        Stack::with("Returning", &json!({ "Hook": hook }))
    };
    world.deploy(app("first"));
    world.try_deploy(app("second")).refused("ProvisioningFailed");

    let back = folder(&world, "returning", &app("first").into());
    let said = run(world.aws.api(), &["deploy", text(&back), "--yes"]).refuses("--resource second");
    let result = run(world.aws.api(), &["logs", "--json"]).shows("Returning");
    let warnings = serde_json::from_str::<Value>(&result).unwrap()["warnings"].clone();
    assert!(warnings.is_array() && !warnings.to_string().contains("`first`"), "{result}");
    let said = said.rsplit_once("hint:").unwrap().1.to_owned();

    run_hinted(world.aws.api(), &said, "cdkdctl release").shows("");
    let next = world.deploy(app("first"));
    assert!(!next.says("stays pending"), "{}", next.outcome);
    assert_eq!(world.physical_id("Returning", "Hook"), "first");
}

/// A handler that fails every request with the property `Name: wrong`, as one does that lacks a permission.
const PICKY_HANDLER: &str = "import cfnresponse
def handler(event, context):
    name = event['ResourceProperties']['Name']
    cfnresponse.send(event, context, 'FAILED' if name == 'wrong' else 'SUCCESS', {}, name)
";

#[test]
fn a_handler_leaves_with_its_role_although_it_has_refused_to_delete_a_failed_create() {
    let world = world();
    world.give_up_data();
    let name = "HandlerLeaves";
    let app = |hook: Option<&str>| {
        let mut resources = json!({});
        if let Some(hook) = hook {
            let role = json!({ "RoleName": name, "AssumeRolePolicyDocument": trust("lambda") });
            let function = json!({
                "FunctionName": name, "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Runtime": "python3.13",
                "Handler": "index.handler", "Timeout": 30, "Code": { "ZipFile": PICKY_HANDLER },
            });
            let properties = json!({ "ServiceToken": { "Fn::GetAtt": ["Handler", "Arn"] }, "Name": hook });
            resources = json!({
                "Role": resource("AWS::IAM::Role", &role), "Handler": resource("AWS::Lambda::Function", &function),
                "Hook": resource("Custom::Hook", &properties),
            });
        }
        resources["P"] = setting(&json!("1"));
        Stack::with(name, &resources)
    };
    let function = || get(&world, "lambda", &format!("/2015-03-31/functions/{name}"));
    world.deploy(app(None));

    world.try_deploy(app(Some("wrong"))).refused("ProvisioningFailed");
    assert!(world.deploy(app(Some("right"))).says("`wrong` of `Hook`"));
    assert!(function().is_some());

    let last = world.deploy(app(None));
    assert!(last.says("`wrong` of `Hook`") && last.says("no longer has its handler"), "{}", last.outcome);
    assert!(function().is_none() && world.aws.api().role(name).unwrap().is_none());

    let next = world.deploy(app(None));
    assert!(next.word() == "unchanged" && !next.says("wrong"), "{}", next.outcome);
}

#[test]
fn a_bucket_that_has_only_the_name_of_a_leftover_is_not_deleted() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();

    for (stack, old, new) in
        [("Namesake", "namesake-old", "namesake-new"), ("Namesake2", "namesake2-old", "namesake2-new")]
    {
        replace_full_bucket(&world, stack, [old, new]);
        world.deploy(bucket(stack, new, "2"));
        api.delete_object(old, "order").unwrap();
        api.delete_bucket(old).unwrap();
        api.create_bucket(old).unwrap();
    }

    let deploy =
        world.deploy_with(bucket("Namesake", "namesake-new", "2"), json!({ "allowDataLoss": ["Files"] }));
    for (run, old) in [(deploy, "namesake-old"), (world.destroy("Namesake2"), "namesake2-old")] {
        assert!(run.says(&format!("`{old}` of `Files` stays in AWS")), "{}", run.outcome);
        assert!(api.bucket_exists(old).unwrap());
    }
}

#[test]
fn a_producer_replaces_what_a_leftover_imports_and_keeps_the_old_resource() {
    let world = world();
    world.give_up_data();
    let app = |queue_name: &str, has_bucket: bool| {
        let producer = json!({
            "Resources": { "Jobs": resource(QUEUE, &json!({ "QueueName": queue_name })) },
            "Outputs": { "Url": { "Value": { "Ref": "Jobs" }, "Export": { "Name": "replaced-jobs" } } },
        });
        let mut consumer = json!({ "P": setting(&json!({ "Fn::ImportValue": "replaced-jobs" })) });
        if has_bucket {
            consumer["Files"] = importing_bucket("holding-old-files", "replaced-jobs");
        }
        App::from(Stack::new("ReplacedFrom", &producer))
            .stack(Stack::with("HoldingOld", &consumer).after(&["ReplacedFrom"]))
    };
    world.deploy(app("held-first", true));
    world.aws.api().put_object("holding-old-files", "order", b"kept").unwrap();
    let first = world.physical_id("ReplacedFrom", "Jobs");
    world.try_deploy(app("held-first", false)).refused("ProvisioningFailed");

    assert_eq!(world.deploy(app("held-second", false)).word(), "deployed");
    let second = world.physical_id("ReplacedFrom", "Jobs");
    assert_eq!(world.held("HoldingOld"), second);

    // The leftover has never had the second queue.
    world.deploy(app("held-third", false));
    assert!(world.queue_lives(&first) && !world.queue_lives(&second));

    let forget = json!({ "redeploy": true, "stacks": ["HoldingOld"], "forget": ["holding-old-files"] });
    world.run("cdkd-deploy", &forget).output();
    world.deploy(app("held-third", false));
    assert!(!world.queue_lives(&first));
}

#[test]
fn the_release_of_a_leftover_changes_no_other_resource() {
    let world = world();
    world.give_up_data();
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
