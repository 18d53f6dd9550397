//! Stacks go back to earlier deploys.

use cdkd_e2e::{App, QUEUE, Stack, World, consumer, producer, setting, world};
use cdkd_test_support::{Json, Options};
use serde_json::{Value, json};

use crate::command_line::command::run;

fn with_value(name: &str, value: &str, more: &Value) -> Stack {
    let mut resources = more.clone();
    resources["P"] = setting(&json!(value));
    Stack::with(name, &resources)
}

fn history(world: &World, stack: &str) -> Vec<Value> {
    serde_json::from_str(&run(world.aws.api(), &["history", stack, "--json"]).shows("[")).unwrap()
}

#[test]
fn a_deploy_comes_back_without_its_app_and_a_renamed_resource_moves_back() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let queue = json!({ "Type": QUEUE });
    let first = App::from(with_value("BackA", "one", &json!({ "Old": queue }))).stack(with_value(
        "BackB",
        "one",
        &json!({}),
    ));
    let first =
        world.deploy_with(first, json!({ "appName": "back", "startedBy": "job-1", "commit": "c0ffee" }));
    first.output();
    let url = world.physical_id("BackA", "Old");
    let second = |b: &str| {
        App::from(with_value("BackA", "two", &json!({ "New": queue })))
            .stack(with_value("BackB", b, &json!({})))
            .stack(producer("BackC", &["back-x"]))
    };
    world.deploy_with(second("one"), json!({ "appName": "back", "moveResources": "auto" })).output();
    world.deploy_with(second("three"), json!({ "appName": "back" })).output();
    let listed = history(&world, "BackA");
    assert_eq!(
        (&listed[0]["state"], &listed[0]["moves"][0]["to"]["logicalId"]),
        (&json!("current"), &json!("New"))
    );
    assert_eq!(
        (&listed[1]["run"], &listed[1]["claims"]),
        (&json!(first.name()), &json!({ "startedBy": "job-1", "commit": "c0ffee" }))
    );

    // A rollback that is repeated changes nothing more.
    for _ in 0..2 {
        run(api, &["rollback", "--app-name", "back", "--yes"]).shows("BackB");
        assert_eq!([world.held("BackA"), world.held("BackB")], ["two", "one"]);
    }
    let back = ["rollback", "--to", first.name()];
    let plan = run(api, &[&back[..], &["--dry-run"]].concat()).shows("! the stack is destroyed");
    assert!(!plan.contains("their data is not restored"), "no deploy since has deleted any: {plan}");
    run(api, &back).refuses("ApprovalRequired");
    world.deploy(consumer("BackOther", &["back-x"]));
    run(api, &[&back[..], &["--yes"]].concat()).refuses("StackHasActiveImportsError");
    assert_eq!(world.held("BackA"), "two");
    world.destroy("BackOther");
    run(api, &[&back[..], &["--yes"]].concat()).shows("BackC us-east-1: destroyed");
    assert_eq!((world.held("BackA"), world.physical_id("BackA", "Old")), ("one".into(), url.clone()));
    assert!(world.queue_lives(&url) && world.queues("BackC") == 0);
    world
        .run("cdkd-deploy", &json!({ "rollbackTo": format!("{}~1", first.name()) }))
        .refused("CannotRollBack");

    world.destroy_all(&["BackA", "BackB"]);
    let left = |stack: &str| {
        api.list_versions(world.aws.state_bucket(), &format!("cdkd-templates/cdkd/{stack}/")).unwrap().len()
    };
    assert_eq!(["BackA", "BackB"].map(left), [0, 0]);
}

#[test]
fn a_deploy_that_has_failed_without_a_rollback_is_rolled_back() {
    let world = world();
    world.deploy(with_value("Undone", "one", &json!({})));
    let broken = json!({ "Type": QUEUE, "DependsOn": "P", "Properties": { "QueueName": "undone-taken" } });
    world.aws.api().json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "undone-taken" })).unwrap();
    world
        .deploy_with(
            with_value("Undone", "two", &json!({ "Q": broken })),
            json!({ "options": { "rollback": false } }),
        )
        .refused("ProvisioningFailed");
    assert_eq!(
        (world.held("Undone"), &history(&world, "Undone")[0]["state"]),
        ("two".into(), &json!("unpublished"))
    );
    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous" })).refused("CannotRollBack");
    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": ["Undone"] })).output();
    assert_eq!(world.held("Undone"), "one");
}

#[test]
fn a_move_is_rolled_back_whose_new_stack_was_never_started() {
    let world = world();
    let queue = json!({ "Q": { "Type": QUEUE } });
    world.deploy(with_value("UnmovedA", "one", &queue));
    let url = world.physical_id("UnmovedA", "Q");
    let broken = json!({ "Broken": { "Type": QUEUE, "Properties": { "QueueName": "unmoved-taken" } } });
    world.aws.api().json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "unmoved-taken" })).unwrap();
    let app = App::from(with_value("UnmovedA", "two", &broken))
        .stack(Stack::with("UnmovedB", &queue).after(&["UnmovedA"]));
    world
        .deploy_with(app, json!({ "moveResources": "auto", "startedBy": "unmoved" }))
        .refused("ProvisioningFailed");
    run(world.aws.api(), &["rollback", "UnmovedA", "--require-approval", "any-change", "--dry-run"])
        .shows("UnmovedB.Q");
    let plan = world.run("cdkd-plan", &json!({ "rollbackTo": "previous", "startedBy": "unmoved" })).output();
    world.run("cdkd-deploy", &json!({ "planId": plan["planId"] })).output();
    assert!(world.physical_id("UnmovedA", "Q") == url && world.queue_lives(&url));
    world.check_not_on_record("UnmovedB");
}

#[test]
fn a_stack_keeps_as_many_revisions_as_the_installation_says_with_their_assets() {
    let world = World::start(Options::default().parameter("KeptRevisions", "2"));
    let api = world.aws.api();
    let hashes = ["a", "b", "c", "d"].map(|digit| digit.repeat(64));
    api.invoke("cdkd-bootstrap", &json!({})).unwrap();
    let bucket = format!("cdkd-assets-{}-us-east-1", world.aws.account());
    let runs = hashes.each_ref().map(|hash| {
        api.put_object(&bucket, &format!("{hash}.zip"), b"content").unwrap();
        world.deploy(with_value("Kept", hash, &json!({})))
    });
    let collected =
        api.invoke("cdkd-collect-garbage", &json!({ "region": "us-east-1", "olderThan": "0d" })).unwrap();
    assert_eq!(collected["counts"]["inUse"]["assets"], 2, "{collected}");
    let revisions = world
        .aws
        .api()
        .list_versions(world.aws.state_bucket(), "cdkd-templates/cdkd/Kept/us-east-1/revisions/");
    assert_eq!(revisions.unwrap().len(), 2);
    world.run("cdkd-deploy", &json!({ "rollbackTo": runs[1].name() })).refused("CannotRollBack");
    world.run("cdkd-deploy", &json!({ "rollbackTo": format!("{}~1", runs[3].name()) })).output();
    assert_eq!(world.held("Kept"), hashes[2]);
}

#[test]
fn an_earlier_revision_with_a_secret_is_deleted() {
    let world = world();
    let plain = "earlier~7Zq%release";
    let reference = "{{resolve:secretsmanager:history/typed}}";
    world
        .aws
        .api()
        .json(
            Json::SecretsManager,
            "CreateSecret",
            &json!({ "Name": "history/typed", "SecretString": plain }),
        )
        .unwrap();
    world.deploy(with_value("Careless", "before the leak", &json!({})));
    world.deploy(with_value("Careless", plain, &json!({})));
    world.deploy(with_value("Careless", reference, &json!({})));
    assert_eq!(world.run("cdkd-scrub", &json!({ "stacks": ["Careless"] })).word(), "cleaned");
    assert_eq!(world.find(plain), [""; 0]);
    let refused = world
        .run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": ["Careless"] }))
        .refused("CannotRollBack");
    assert!(refused.to_string().contains("no longer kept"), "{refused}");

    let hint = refused["hint"].as_str().unwrap();
    crate::command_line::command::run_hinted(world.aws.api(), hint, "cdkdctl rollback").shows("deployed");
    assert_eq!(world.held("Careless"), "before the leak");
}
