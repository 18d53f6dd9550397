//! A command changes only the stacks that it names, and only those of its app.

#![cfg(unix)]

use cdkd_e2e::{App, QUEUE, Stack, World, consumer, producer, producer_of, setting, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use super::named_data::{app_folder, run_in};
use crate::command_line::command::{folder, run, run_as_printed, text};
use crate::guards::approval::on_terminal;

fn holding(name: &str, value: &str) -> Stack {
    Stack::with(name, &json!({ "P": setting(&json!(value)) }))
}

/// Returns an app that has only stages, each with one stack `Api` of these resources.
fn staged(stages: [(&str, Value); 2]) -> App {
    stages.into_iter().fold(App::default(), |app, (stage, resources)| {
        let properties = json!({ "templateFile": "api.json", "stackName": format!("{stage}-Api") });
        let artifact = json!({ "type": "aws:cloudformation:stack", "environment": "aws://unknown-account/unknown-region",
            "displayName": format!("{stage}/Api"), "properties": properties });
        let manifest = json!({ "version": "36.0.0", "artifacts": { format!("{stage}Api"): artifact } });
        app.file(&format!("{stage}/manifest.json"), manifest.to_string().as_bytes())
            .file(&format!("{stage}/api.json"), json!({ "Resources": resources }).to_string().as_bytes())
            .manifest(|root| {
                root["artifacts"][stage] = json!({ "type": "cdk:cloud-assembly", "properties": { "directoryName": stage } });
            })
    })
}

fn timeout_of(world: &World, stack: &str) -> Value {
    let request =
        json!({ "QueueUrl": world.physical_id(stack, "Q"), "AttributeNames": ["VisibilityTimeout"] });
    world.aws.api().json(Json::Sqs, "GetQueueAttributes", &request).unwrap()["Attributes"]["VisibilityTimeout"].take()
}

#[test]
fn stages_have_to_be_named_and_go_one_after_the_other() {
    let world = world();
    let api = world.aws.api();
    let good = || json!({ "P": setting(&json!("good")) });
    let refused = json!({ "Q": { "Type": QUEUE, "Properties": { "VisibilityTimeout": 99_999 } } });
    let failing = || staged([("Turn1", refused.clone()), ("Turn2", good())]);

    world.try_deploy(failing()).refused("StackNotFound");
    world.deploy_with(failing(), json!({ "stacks": ["**"] })).refused("ProvisioningFailed");
    assert_eq!(world.parameters("Turn2"), [""; 0]);
    let app = folder(&world, "stages", &failing());
    run(api, &["deploy", text(&app), "**", "--concurrency", "2"]).refuses("ProvisioningFailed");
    assert_eq!(world.held("Turn2-Api"), "good");

    let app = folder(&world, "stages", &staged([("Turn1", good()), ("Turn2", good())]));
    let refusal = run(api, &["deploy", text(&app), "*"]).refuses("have to be named");
    assert!(
        !run_as_printed(api, &refusal, "cdkdctl deploy")
            .shows("Turn1-Api us-east-1: deployed")
            .contains("Turn2")
    );
}

#[test]
fn the_producer_of_a_new_export_is_deployed_only_if_it_is_named() {
    let world = world();
    let api = world.aws.api();
    world.deploy(producer("JoinedData", &[]));
    let data = producer_of("JoinedData", &["joined-x"], &json!({ "VisibilityTimeout": 60 }), &json!({}));
    let app = folder(&world, "joined", &App::from([data, consumer("JoinedApi", &["joined-x"])]));

    let refusal = run(api, &["deploy", text(&app), "JoinedApi"]).refuses("ExportNotFound");
    assert_eq!(timeout_of(&world, "JoinedData"), "30");
    run_as_printed(api, &refusal, "cdkdctl deploy").shows("JoinedApi us-east-1: deployed");
    assert_eq!(timeout_of(&world, "JoinedData"), "60");
}

#[test]
fn an_import_leaves_the_other_changes_to_the_next_deploy() {
    let world = world();
    let api = world.aws.api();
    world.deploy(holding("OnlyImport", "old"));
    let made = api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "only-import" })).unwrap();
    let queue = json!({ "Type": QUEUE, "Properties": { "QueueName": "only-import" } });
    let resources = json!({ "P": setting(&json!("new")), "Q": queue, "Other": { "Type": QUEUE } });
    let app = folder(&world, "only-import", &Stack::with("OnlyImport", &resources).into());

    let adoption = format!("OnlyImport:Q={}", made["QueueUrl"].as_str().unwrap());
    run(api, &["import", text(&app), "--adopt", &adoption]).shows("(1 adopted, 1 unchanged)");
    assert_eq!((world.held("OnlyImport").as_str(), world.queues("OnlyImport")), ("old", 0));
    run(api, &["deploy", text(&app)]).shows("1 created, 1 updated");
}

#[test]
fn in_the_folder_of_an_app_the_stacks_of_others_stay_as_they_are() {
    let world = world();
    let api = world.aws.api();
    let shop = |stacks: &[&str]| {
        app_folder(
            &world,
            "own-shop",
            &json!({ "appName": "shop" }),
            App::from_iter(stacks.iter().map(|name| producer(name, &[]))),
        )
    };
    world.deploy_with(producer("OwnBilling", &[]), json!({ "appName": "billing" }));
    world.deploy(producer("OwnNobody", &[]));
    let home = shop(&["OwnShop", "OwnFormer"]);
    run_in(&world, &home, "deploy").shows("deployed");
    for stack in ["OwnShop", "OwnBilling", "OwnNobody"] {
        let hotfix = json!({ "QueueUrl": world.physical_id(stack, "Q"), "Attributes": { "VisibilityTimeout": "300" } });
        api.json(Json::Sqs, "SetQueueAttributes", &hotfix).unwrap();
    }

    // The app has lost one stack, and has a namesake of another app's.
    shop(&["OwnShop", "OwnBilling"]);
    for command in ["destroy -f", "rollback --yes", "release --yes", "drift --revert --yes"] {
        run_in(&world, &home, &format!("{command} OwnBilling")).refuses("belongs to the app `billing`");
        run_in(&world, &home, &format!("{command} OwnNobody")).refuses("not known to be a stack of the app");
    }
    run_in(&world, &home, "drift --revert --yes").shows("OwnShop us-east-1: deployed");
    assert_eq!(
        ["OwnShop", "OwnBilling", "OwnNobody"].map(|stack| timeout_of(&world, stack)),
        ["30", "300", "300"]
    );

    run_in(&world, &home, "destroy -f OwnFormer").shows("destroyed");
    run(api, &["destroy", "-f", "OwnBilling"]).shows("destroyed");
}

#[test]
fn a_stack_changes_its_owner_only_if_a_consent_names_it() {
    let world = world();
    let api = world.aws.api();
    let owner = || world.record("Taken")["deploy"]["app"]["name"].take();
    world.deploy_with(holding("Taken", "first"), json!({ "appName": "first", "expireIn": "7d" }));

    world.deploy(holding("Taken", "unnamed"));
    assert!(owner() == "first" && world.record("Taken")["deploy"]["expiresAt"].is_number());
    world.deploy_with(holding("Taken", "second"), json!({ "appName": "second" })).refused("ApprovalRequired");

    let app = folder(&world, "taken", &holding("Taken", "second").into());
    let refusal =
        run(api, &["deploy", text(&app), "--app-name", "second", "--require-approval", "never", "--yes"])
            .refuses("ApprovalRequired");
    assert_eq!(world.held("Taken"), "unnamed");
    let (_, last_command) = refusal.rsplit_once("take the stack over").unwrap();
    run_as_printed(api, last_command, "cdkdctl deploy").shows("deployed");
    assert_eq!(owner(), "second");

    let (is_deployed, screen) = on_terminal(&world, &["deploy", text(&app), "--app-name", "third"], "y\n");
    assert!(
        is_deployed && screen.contains("it changes which app owns Taken") && owner() == "third",
        "{screen}"
    );
}

#[test]
fn an_input_with_an_unknown_field_changes_nothing() {
    let world = world();
    for input in [
        json!({ "planOnly": true }),
        json!({ "stackNames": ["Other"] }),
        json!({ "options": { "preview": true } }),
    ] {
        world.deploy_with(holding("UnknownField", "x"), input).refused("InvalidInput");
    }
    assert_eq!(world.parameters("UnknownField"), [""; 0]);
}

#[test]
fn a_rollback_after_a_refused_deploy_leaves_the_good_release() {
    let world = world();
    for settings in [json!({}), json!({ "appName": "good" })] {
        let deploy = |resources: Value| {
            let home = app_folder(&world, "good-release", &settings, Stack::with("GoodRelease", &resources));
            (run_in(&world, &home, "deploy"), home)
        };
        for value in ["one", "two"] {
            deploy(json!({ "P": setting(&json!(value)), "Q": { "Type": QUEUE } })).0.shows("GoodRelease");
        }

        let (refused, home) = deploy(json!({ "P": setting(&json!("three")) }));
        refused.refuses("DataLossRefused");
        for line in ["rollback", "rollback GoodRelease", "rollback --require-approval never"] {
            run_in(&world, &home, line).refuses("the last deploy has succeeded");
        }
        assert_eq!(world.held("GoodRelease"), "two");
        run_in(&world, &home, "rollback --yes").shows("1 updated");
        assert_eq!(world.held("GoodRelease"), "one");
    }
}
