//! The real handlers of CDK in adoptions, releases and plans.

use std::fs;
use std::process::Command;

use cdkd_e2e::World;
use cdkd_test_support::{Json, Options, node, workspace};
use serde_json::json;

use crate::command_line::command::{run, text};
use crate::migration::adopt::status;
use crate::migration::adopt_production::create;
use crate::migration::release::release;
use crate::migration::unadopted::{give_back, take_over};

fn account() -> World {
    let world = World::start(Options::default());
    world.change_settings(&json!({ "s3_settling": 0 }));
    world
        .aws
        .api()
        .create_bucket(&format!("cdk-hnb659fds-assets-{}-us-east-1", world.aws.account()))
        .unwrap();
    put(&world, "/cdk-bootstrap/hnb659fds/version", "30");
    world
}

/// Returns the folder of the assembly.
fn synthesize(world: &World, stack: &str, round: &str) -> String {
    let folder = world.aws.folder().join(round);
    let mut node = Command::new(node::program().unwrap());
    node.args(["--eval", include_str!("../../cdk/handlers.js")])
        .env("NODE_PATH", workspace::npm_packages().unwrap());
    node.envs([
        ("STACK", stack),
        ("ROUND", round),
        ("CDK_OUTDIR", text(&folder)),
        ("CDK_VALIDATION", "false"),
    ]);

    let output = node.env("CDK_CONTEXT_JSON", r#"{"aws:cdk:enable-path-metadata": true}"#).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    text(&folder).to_owned()
}

fn put(world: &World, name: &str, value: &str) {
    let parameter = json!({ "Name": name, "Type": "String", "Value": value, "Overwrite": true });
    world.aws.api().json(Json::Ssm, "PutParameter", &parameter).unwrap();
}

fn get(world: &World, name: &str) -> String {
    world.aws.api().parameter(name).unwrap().unwrap()["Value"].as_str().unwrap().to_owned()
}

#[test]
fn an_adopted_stack_goes_back_without_a_second_create_also_after_an_update() {
    let world = account();
    let api = world.aws.api();
    let first = synthesize(&world, "Seeded", "1");
    run(api, &["publish-assets", &first, "--use-cdk-bootstrap-assets"]).shows("");
    create(
        &world,
        "Seeded",
        &fs::read_to_string(format!("{first}/Seeded.template.json")).unwrap().parse().unwrap(),
    );
    put(&world, "/counter", "4711");

    take_over(&world, "Seeded");
    run(api, &["deploy", &synthesize(&world, "Seeded", "2"), "--yes"]).shows("deployed");
    give_back(&world, "Seeded");
    assert_eq!(get(&world, "/counter"), "4711");

    // The check for drift asks Route 53 for the record.
    take_over(&world, "Seeded");
    run(api, &["drift", "Seeded", "--fail"]).shows("");
}

#[test]
fn a_release_names_all_harmful_handlers_and_repeats_only_those_that_are_accepted() {
    let world = account();
    run(world.aws.api(), &["deploy", &synthesize(&world, "Seeded", "1"), "--yes"]).shows("deployed");
    put(&world, "/counter", "4711");

    let (succeeded, said) = release(&world, &["Seeded", "--yes"]);
    assert!(!succeeded && status(world.aws.api(), "Seeded").is_none(), "{said}");
    let paths: Vec<_> =
        said.split("`--recreate ").skip(1).map(|rest| rest.split('`').next().unwrap()).collect();
    let [seed, record] = paths[..] else { panic!("{said}") };
    assert!(!release(&world, &["Seeded", "--yes", "--recreate", seed]).0);
    assert_eq!(get(&world, "/counter"), "4711");

    let (succeeded, said) = release(&world, &["Seeded", "--yes", "--recreate", seed, "--recreate", record]);
    assert!(succeeded && said.contains("may lose data"), "{said}");
    assert_eq!(get(&world, "/counter"), "1");
}

#[test]
fn the_secret_of_a_user_pool_client_works_and_is_neither_stored_nor_shown() {
    let world = account();
    let api = world.aws.api();
    run(api, &["deploy", &synthesize(&world, "Login", "1"), "--yes"]).shows("deployed");
    let secret = get(&world, "/login").split_off(2);

    let second = synthesize(&world, "Login", "2");
    let plan = run(api, &["plan", &second]).shows("2:${Login/Users/Web");
    let comment = run(api, &["plan", &second, "--markdown"]).shows("Value: (not shown) (another value)");
    for shown in [plan, comment] {
        assert!(!shown.contains(secret.get(..8).unwrap()), "{shown}");
    }

    run(api, &["deploy", &second, "--yes"]).shows("deployed");
    assert_eq!(get(&world, "/login"), format!("2:{secret}"));
    assert_eq!(world.find(&secret), [""; 0]);
}
