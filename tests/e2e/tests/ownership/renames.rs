//! A stack leaves in one way: moves take what they can, and the rest is deleted.

use cdkd_e2e::{App, PARAMETER, QUEUE, Stack, setting, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::ownership::moves::{auto, fill};
use crate::resources::lifecycle::resources::resource;

fn queue() -> Value {
    resource(QUEUE, &json!({ "VisibilityTimeout": 43 }))
}

#[test]
fn t16_a_stack_that_has_become_empty_goes_if_its_resources_move() {
    let world = world();
    world.deploy(Stack::with("EmptiedOld", &json!({ "Jobs": queue() })));
    let jobs = world.physical_id("EmptiedOld", "Jobs");
    let check = fill(&world, &jobs);
    let app =
        |resources: Value| [Stack::with("EmptiedOld", &json!({})), Stack::with("EmptiedNew", &resources)];

    world.try_deploy(app(json!({ "Jobs": queue() }))).refused("InvalidTemplate");
    world.deploy_with(app(json!({ "P": setting(&json!("x")) })), auto()).refused("CannotMove");
    world.deploy_with(app(json!({ "Jobs": queue() })), auto()).output();
    check();
    assert_eq!(world.queues("EmptiedNew"), 0);
    world.check_removed("EmptiedOld");
}

#[test]
fn p33_a_renamed_stack_gets_a_new_rule_on_the_bus_that_is_named_after_it() {
    let world = world();
    let app = |name: &str| {
        let rule = json!({ "EventBusName": { "Ref": "Bus" }, "EventPattern": { "source": ["shop"] } });
        let resources = json!({
            "Bus": resource("AWS::Events::EventBus", &json!({ "Name": name })),
            "Rule": resource("AWS::Events::Rule", &rule),
            "Jobs": queue(),
        });
        Stack::with(name, &resources)
    };
    world.deploy(app("BusOld"));
    let jobs = world.physical_id("BusOld", "Jobs");
    let check = fill(&world, &jobs);

    let run =
        world.deploy_with(app("BusNew"), json!({ "moveResources": { "resources": { "BusOld": "BusNew" } } }));
    assert_eq!(run.outcomes(), ["BusNew deployed", "BusOld destroyed"], "{}", run.outcome);
    let api = world.aws.api();
    let buses = api.json(Json::Events, "ListEventBuses", &json!({})).unwrap().to_string();
    assert!(buses.contains("BusNew") && !buses.contains("BusOld"), "{buses}");
    let rules = api.json(Json::Events, "ListRules", &json!({ "EventBusName": "BusNew" })).unwrap();
    assert_eq!(rules["Rules"].as_array().unwrap().len(), 1);
    check();
}

#[test]
fn p33_both_stacks_of_an_unfinished_move_are_destroyed_together() {
    let world = cdkd_e2e::world_of_cloud_control();
    let other = || setting(&json!("stays"));
    world.deploy(Stack::with("HalfFrom", &json!({ "Jobs": queue(), "Other": other() })));
    let jobs = world.physical_id("HalfFrom", "Jobs");
    world.fail(PARAMETER, "CREATE", "half-fails");
    let failing = json!({ "Jobs": queue(), "Bad": setting(&json!("half-fails")) });
    let app =
        App::from([Stack::with("HalfFrom", &json!({ "Other": other() })), Stack::with("HalfTo", &failing)]);
    world.deploy_with(app, auto()).refused("ProvisioningFailed");

    for stack in ["HalfFrom", "HalfTo"] {
        world.try_destroy(&[stack]).refused("CannotMove");
    }
    assert!(world.queue_lives(&jobs));
    world.destroy_all(&["HalfFrom", "HalfTo"]);
    assert!(!world.queue_lives(&jobs));
    assert_eq!(world.parameters("HalfFrom"), [""; 0]);
}

#[test]
fn p33_a_second_rename_after_a_failed_one_makes_no_empty_twin() {
    let world = cdkd_e2e::world_of_cloud_control();
    let rename = |name: &str, resources: Value| {
        world.deploy_with(
            Stack::with(name, &resources),
            json!({ "appName": "twice", "prune": true, "moveResources": "auto" }),
        )
    };
    rename("TwiceFirst", json!({ "Jobs": queue() })).output();
    let jobs = world.physical_id("TwiceFirst", "Jobs");
    let check = fill(&world, &jobs);
    world.fail(PARAMETER, "CREATE", "twice-fails");
    rename("TwiceSecond", json!({ "Jobs": queue(), "Bad": setting(&json!("twice-fails")) }))
        .refused("ProvisioningFailed");

    rename("TwiceThird", json!({ "Jobs": queue() })).refused("CannotMove");
    assert_eq!(world.queues("TwiceThird"), 0);
    for name in ["TwiceSecond", "TwiceThird"] {
        rename(name, json!({ "Jobs": queue() })).output();
        assert_eq!(world.queues(name), 0);
    }
    check();
}

#[test]
fn a_stack_whose_first_deploy_has_failed_is_pruned() {
    let world = cdkd_e2e::world_of_cloud_control();
    world.give_up_data();
    world.fail(PARAMETER, "CREATE", "first-fails");
    let mut bad = setting(&json!("first-fails"));
    bad["DependsOn"] = json!("Jobs");
    let failing = Stack::with("NeverDeployed", &json!({ "Jobs": queue(), "Bad": bad }));
    let input = json!({ "appName": "never", "options": { "rollback": false } });
    world.deploy_with(failing, input).refused("ProvisioningFailed");
    assert_eq!(world.queues("NeverDeployed"), 1);

    let other = Stack::with("NeverOther", &json!({ "It": setting(&json!("stays")) }));
    let run = world.deploy_with(other, json!({ "appName": "never", "prune": true }));
    assert_eq!(run.outcomes(), ["NeverOther deployed", "NeverDeployed destroyed"]);
    assert_eq!(world.queues("NeverDeployed"), 0);
}

#[test]
fn p33_a_renamed_stack_moves_without_a_prune_unless_something_would_be_left() {
    let world = world();
    let auto = || json!({ "appName": "unpruned", "moveResources": "auto" });
    world.deploy_with(Stack::with("UnprunedOld", &json!({ "Jobs": queue() })), auto()).output();
    let jobs = world.physical_id("UnprunedOld", "Jobs");
    let check = fill(&world, &jobs);

    let changed = resource(QUEUE, &json!({ "VisibilityTimeout": 44 }));
    world.deploy_with(Stack::with("UnprunedNew", &json!({ "Jobs": changed })), auto()).refused("CannotMove");
    let run = world.deploy_with(Stack::with("UnprunedNew", &json!({ "Jobs": queue() })), auto());
    assert_eq!(run.outcomes(), ["UnprunedNew deployed", "UnprunedOld destroyed"]);
    assert_eq!(world.queues("UnprunedNew"), 0);
    check();
}

#[test]
fn p33_a_prune_finishes_a_failed_rename_that_drops_a_resource() {
    let world = cdkd_e2e::world_of_cloud_control();
    let rename = |name: &str, resources: Value| {
        world.deploy_with(
            Stack::with(name, &resources),
            json!({ "appName": "dropping", "prune": true, "moveResources": "auto" }),
        )
    };
    rename("DroppingOld", json!({ "Jobs": queue(), "Seed": setting(&json!("dropping-old")) })).output();
    let jobs = world.physical_id("DroppingOld", "Jobs");
    let check = fill(&world, &jobs);
    world.fail(PARAMETER, "CREATE", "dropping-new");
    rename("DroppingNew", json!({ "Jobs": queue(), "Seed": setting(&json!("dropping-new")) }))
        .refused("ProvisioningFailed");

    let run = rename("DroppingNew", json!({ "Jobs": queue() }));
    assert_eq!(run.outcomes(), ["DroppingNew deployed", "DroppingOld destroyed"]);
    assert_eq!(world.parameters("DroppingOld"), [""; 0]);
    check();
}

#[test]
fn a_mapping_file_may_name_stacks_by_their_paths() {
    use crate::command_line::command::{folder, run, text};
    use crate::rollbacks::restored::{has_marker, mark, queue};

    let world = cdkd_e2e::world();
    world.deploy(Stack::with("Post-Flow", &json!({ "Q": queue() })));
    let url = mark(&world, "Post-Flow", "Q");
    let renamed = App::from(Stack::with("Post-Work", &json!({ "Q": queue() })))
        .manifest(|manifest| manifest["artifacts"]["Post-Work"]["displayName"] = json!("Post/Work"));
    let assembly = folder(&world, "post-work", &renamed);
    let file = world.aws.folder().join("post-moves.json");
    std::fs::write(
        &file,
        json!({ "environments": [{ "resources": { "Post/Flow": "Post/Work" } }] }).to_string(),
    )
    .unwrap();
    run(world.aws.api(), &["deploy", text(&assembly), "--moves", text(&file), "--yes"]).shows("deployed");
    assert!(has_marker(&world, "Post-Work", "Q", &url));
}
