//! An app has one log of deploys and owns its stacks, and protection stays with the data.

use cdkd_e2e::{App, QUEUE, World, world};
use cdkd_test_support::{Json, Options};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, run, text};
use crate::rollbacks::restored::{has_marker, mark, queue, stack};

fn plain(name: &str, value: &str) -> cdkd_e2e::Stack {
    stack(name, &json!(value), &json!({}))
}

fn owner(world: &World, stack: &str) -> Value {
    world.record(stack)["deploy"]["app"]["name"].clone()
}

#[test]
fn a_repeated_rollback_never_reaches_the_deploy_before() {
    let world = world();
    let api = world.aws.api();
    let named = || json!({ "appName": "logged" });
    let shop = || App::from(stack("LoggedShop", &json!("two"), &json!({ "Orders": queue() })));
    world.deploy_with(plain("LoggedShop", "one"), named()).output();
    world.deploy_with(shop(), named()).output();
    let orders = mark(&world, "LoggedShop", "Orders");
    let roll_back_twice = || {
        for _ in 0..2 {
            run(api, &["rollback", "--app-name", "logged", "--yes"]).shows("");
            world.check_removed("LoggedExtra");
        }
    };
    world.deploy_with(shop().stack(plain("LoggedExtra", "x")), named()).output();
    roll_back_twice();
    world.deploy_with(shop().stack(plain("LoggedExtra", "x")), named()).output();
    world.destroy("LoggedExtra");
    roll_back_twice();
    api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "logged-taken" })).unwrap();
    let broken = json!({ "Q": { "Type": QUEUE, "Properties": { "QueueName": "logged-taken" } } });
    world
        .deploy_with(shop().stack(stack("LoggedExtra", &json!("x"), &broken)), named())
        .refused("ProvisioningFailed");
    roll_back_twice();
    assert!(has_marker(&world, "LoggedShop", "Orders", &orders));
}

#[test]
fn another_app_neither_takes_a_dependency_nor_goes_with_its_rollback() {
    let world = world();
    let api = world.aws.api();
    let production = || json!({ "appName": "owned-prod" });
    let first = world.deploy_with(plain("OwnedData", "one"), production());
    world.deploy_with(plain("OwnedData", "two"), production()).output();
    let preview =
        || App::from(plain("OwnedData", "two")).stack(plain("OwnedPreview", "x").after(&["OwnedData"]));
    world.deploy_with(preview(), json!({ "appName": "owned-pr", "stacks": ["OwnedPreview"] })).output();
    assert_eq!([owner(&world, "OwnedData"), owner(&world, "OwnedPreview")], ["owned-prod", "owned-pr"]);
    world.deploy_with(plain("OwnedPreview", "x"), json!({ "appName": "owned-pr", "prune": true })).output();

    run(api, &["rollback", "--to", first.name(), "--app-name", "owned-pr", "--yes"])
        .refuses("not a deploy of the app");
    run(api, &["rollback", "--to", first.name(), "--yes"]).shows("OwnedData");
    assert_eq!([world.held("OwnedData"), world.held("OwnedPreview")], ["one", "x"]);
}

#[test]
fn a_change_of_the_owner_needs_an_approval_and_ends_the_expiry() {
    let world = world();
    let api = world.aws.api();
    world
        .deploy_with(plain("OwnedShared", "x"), json!({ "appName": "shared-pr", "expireIn": "3d" }))
        .output();
    let app = folder(&world, "owned-shared", &plain("OwnedShared", "x").into());
    let deploy = ["deploy", text(&app), "--app-name", "shared-prod"];
    run(api, &["plan", text(&app), "--app-name", "shared-prod", "--take-over", "OwnedShared"])
        .shows("goes from the app `shared-pr`");
    run(api, &deploy).refuses("belongs to the app `shared-pr`");
    let guarded = json!({ "appName": "shared-prod", "options": { "requireApproval": "broadening" } });
    world.deploy_with(plain("OwnedShared", "x"), guarded).refused("ApprovalRequired");
    let keeping = json!({ "keepOwners": true });
    world.deploy_with(plain("OwnedShared", "x"), keeping).refused("ApprovalRequired");
    assert_eq!(owner(&world, "OwnedShared"), "shared-pr");

    run(api, &[&deploy[..], &["--take-over", "OwnedShared"]].concat()).shows("OwnedShared");
    assert_eq!(owner(&world, "OwnedShared"), "shared-prod");
    assert!(world.record("OwnedShared")["deploy"]["expiresAt"].is_null());
    run(api, &deploy).shows("unchanged");
}

#[test]
fn a_rollback_keeps_to_the_app_in_its_folder() {
    let world = world();
    let pipeline = || json!({ "startedBy": "shared-pipeline" });
    let mut runs = Vec::new();
    for (name, value) in
        [("FolderShop", "one"), ("FolderShop", "two"), ("FolderBlog", "one"), ("FolderBlog", "two")]
    {
        runs.push(world.deploy_with(plain(name, value), pipeline()));
    }
    let anywhere = json!({ "rollbackTo": "previous", "startedBy": "shared-pipeline" });
    let refusal = world.run("cdkd-deploy", &anywhere).refused("CannotRollBack").to_string();
    assert!(refusal.contains(runs[1].name()) && refusal.contains(runs[3].name()), "{refusal}");

    let shop = folder(&world, "folder-shop", &plain("FolderShop", "two").into());
    std::fs::write(shop.join("cdk.json"), r#"{ "app": "." }"#).unwrap();
    let in_folder = |arguments: &[&str]| {
        Said::by_running(world.aws.api().cdkdctl().unwrap().current_dir(&shop).args(arguments))
    };
    in_folder(&["rollback", "--to", runs[2].name(), "--yes"])
        .refuses("not a deploy of the app in this folder");
    in_folder(&["rollback", "--yes"]).shows("FolderShop");
    assert_eq!([world.held("FolderShop"), world.held("FolderBlog")], ["one", "two"]);
}

#[test]
fn a_rollback_in_a_preview_leaves_production_of_the_same_name_alone() {
    let world = world();
    for value in ["one", "two"] {
        world.deploy_with(plain("TwinMain", value), json!({ "appName": "twin" })).output();
    }

    let preview = folder(&world, "twin-preview", &plain("TwinPreview", "x").into());
    std::fs::write(preview.join("cdk.json"), r#"{ "app": ".", "appName": "twin" }"#).unwrap();
    Said::by_running(world.aws.api().cdkdctl().unwrap().current_dir(&preview).arg("rollback"))
        .refuses("includes no stack of the app in this folder");
    assert_eq!(world.held("TwinMain"), "two");
}

#[test]
fn data_does_not_move_out_of_its_protection_unasked() {
    let world = World::start(Options::default().parameter("NamedDataLossStacks", "Guarded"));
    let app = |guarded: Value, open: Value| {
        App::from(stack("Guarded", &json!("x"), &guarded)).stack(stack("Open", &json!("x"), &open))
    };
    world.deploy(app(json!({ "Q": queue() }), json!({})));
    let url = mark(&world, "Guarded", "Q");
    let moved = || app(json!({}), json!({ "Q": queue() }));
    let refusal = world.deploy_with(moved(), json!({ "moveResources": "auto" })).refused("DataLossRefused");
    assert!(refusal.to_string().contains("would lose its protection"), "{refusal}");
    world.deploy_with(moved(), json!({ "allowDataLoss": ["**"] })).refused("DataLossRefused");
    world.deploy_with(moved(), json!({ "moveResources": "auto", "allowDataLoss": ["Guarded.Q"] })).output();
    assert!(has_marker(&world, "Open", "Q", &url));
}
