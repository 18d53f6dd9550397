//! What a real account does now and then: it is slow, it lets functions sleep, and it refuses without saying why.

use cdkd_e2e::{Stack, World, setting, world};
use cdkd_test_support::{Json, Options, Package, Query};
use serde_json::json;

use crate::command_line::command::{run, text};
use crate::migration::adopt::adopt;
use crate::migration::adopt_production::{attribute, create, lookup, value};
use crate::migration::release::release;
use crate::migration::unadopted::take_over;
use crate::resources::lifecycle::resources::{resource, trust};

#[test]
fn functions_that_lambda_has_made_inactive_are_waited_for() {
    let world = world();
    let name = "Sleepy";
    let resources = |version: u32| {
        let mut resources = lookup();
        resources["Lookup"]["Properties"]["Version"] = json!(version);
        resources["Host"] = setting(&attribute("Lookup", "Host"));
        resources
    };
    world.deploy(Stack::with(name, &resources(0)));
    for (version, function) in [(1, "Sleepy-Handler"), (2, "cdkd-provision")] {
        let before = value(&world, name, "Host");
        world.change_settings(&json!({ "inactive_functions": function }));
        world.deploy(Stack::with(name, &resources(version)));
        assert_ne!(value(&world, name, "Host"), before);
    }
    world.change_settings(&json!({ "inactive_functions": "cdkd-strong-ref-scan" }));
    run(world.aws.api(), &["graph", "--format", "json"]).shows(name);
}

#[test]
fn p18_a_role_that_was_made_just_before_the_run_is_waited_for() {
    let world = world();
    let api = world.aws.api();
    world.change_settings(&json!({ "iam_delay": 6 }));
    let role = [("RoleName", "just-made"), ("AssumeRolePolicyDocument", &trust("lambda").to_string())];
    let role = api.query(Query::Iam, "CreateRole", &role).unwrap();
    let function = json!({
        "Code": { "ZipFile": "def handler(event, context):\n    return 1\n" }, "Handler": "index.handler",
        "Runtime": "python3.13", "Timeout": 20, "Role": role.get("Role/Arn").unwrap(),
    });
    world.deploy(Stack::with("YoungRole", &json!({ "It": resource("AWS::Lambda::Function", &function) })));
    assert_eq!(api.invoke(&world.physical_id("YoungRole", "It"), &json!({})).unwrap(), 1);
}

#[test]
fn an_installation_says_what_the_validation_has_refused() {
    let world = World::start(Options { bare: true, ..Options::default() });
    let api = world.aws.api();
    // A function that is still running can bring its log group back after an uninstall.
    api.json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": "/aws/lambda/cdkd-resolve" })).unwrap();
    let package = Package::local().unwrap().folder().unwrap();
    run(api, &["install", text(&package), "--yes"]).refuses("'/aws/lambda/cdkd-resolve' already exists");
}

#[test]
fn every_use_of_cloudformation_says_what_the_validation_has_refused() {
    const REASON: &str = "Unsupported property [Colour]";
    let world = world();
    let refuse = |stacks: &str| world.change_settings(&json!({ "invalid_stacks": stacks }));
    let check =
        |target: &str| json!({ "Check": resource("Acme::Monitoring::Check", &json!({ "Target": target })) });
    let queue = json!({ "Jobs": { "Type": "AWS::SQS::Queue" } });
    create(&world, "InvalidRemains", &json!({ "Resources": check("first") }));
    take_over(&world, "InvalidRemains");
    create(&world, "InvalidAdopted", &json!({ "Resources": queue }));
    world.deploy(Stack::with("InvalidReleased", &queue));
    let with_proxy = json!({
        "Metadata": { "cdkd:proxy-stack": { "exports": true } }, "Resources": queue,
        "Outputs": { "Url": { "Value": { "Ref": "Jobs" }, "Export": { "Name": "InvalidProxyUrl" } } },
    });

    refuse("Invalid");
    for run in [
        world.try_deploy(Stack::with("InvalidSingle", &check("first"))),
        world.try_deploy(Stack::with("InvalidRemains", &check("second"))),
        world.try_deploy(Stack::new("InvalidProxy", &with_proxy)),
        adopt(&world, &["InvalidAdopted"]),
    ] {
        assert!(!run.outcome.succeeded() && run.outcome.to_string().contains(REASON), "{}", run.outcome);
    }
    let (succeeded, said) = release(&world, &["InvalidReleased", "--yes"]);
    assert!(!succeeded && said.contains(REASON), "{said}");
}
