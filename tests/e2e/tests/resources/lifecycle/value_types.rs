//! The type of a scalar is a change wherever CloudFormation does not convert it.

use cdkd_e2e::{App, QUEUE, Stack, World, world, world_of_cloud_control};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use super::resources::resource;
use super::runs::roll_back;
use crate::command_line::command::{folder, run, text};
use crate::migration::adopt::{adopt, deploy_with_cloudformation};

/// Returns a rule that matches a level, and a queue with a delay.
fn resources(rule: &str, level: &Value, delay: &Value) -> Value {
    let pattern = json!({ "detail": { "level": [level] } });
    json!({
        "Rule": resource("AWS::Events::Rule", &json!({ "Name": rule, "EventPattern": pattern })),
        "Jobs": resource(QUEUE, &json!({ "DelaySeconds": delay })),
    })
}

fn level_of(world: &World, rule: &str) -> Value {
    let found = world.aws.api().json(Json::Events, "DescribeRule", &json!({ "Name": rule })).unwrap();
    let pattern: Value = found["EventPattern"].as_str().unwrap().parse().unwrap();
    pattern["detail"]["level"][0].clone()
}

fn check_pattern_follows(world: &World, name: &str) {
    let app = |level: Value, delay: Value| Stack::with(name, &resources(name, &level, &delay));
    world.deploy(app(json!(7), json!(7)));
    assert_eq!(world.deploy(app(json!(7), json!("7"))).word(), "unchanged");

    let quoted = folder(world, name, &app(json!("7"), json!(7)).into());
    run(world.aws.api(), &["plan", text(&quoted)]).shows("7 → \"7\"");
    roll_back(world, name, resources(name, &json!("7"), &json!(7)));
    assert_eq!(level_of(world, name), json!(7));

    for level in [json!("7"), json!(7), json!(true), json!("true")] {
        assert_eq!(world.deploy(app(level.clone(), json!(7))).word(), "deployed");
        assert_eq!(level_of(world, name), level);
    }
}

#[test]
fn an_event_pattern_follows_the_type_of_its_values() {
    check_pattern_follows(&world(), "TypedPattern");
}

#[test]
fn an_event_pattern_follows_the_type_of_its_values_through_cloud_control() {
    check_pattern_follows(&world_of_cloud_control(), "TypedPatch");
}

#[test]
fn an_adopted_app_with_values_of_all_types_is_unchanged() {
    let world = world();
    let name = "TypedAdoption";
    let app = |level: Value| {
        let mut resources = resources(name, &level, &json!("7"));
        resources["Rule"]["Properties"]["EventPattern"]["detail"]["other"] =
            json!([true, 1.5, { "Ref": "Level" }]);
        let parameters = json!({ "Level": { "Type": "Number", "Default": 3 } });
        App::from(Stack::new(name, &json!({ "Parameters": parameters, "Resources": resources })))
    };
    deploy_with_cloudformation(world.aws.api(), &app(json!(7)), &[(name, "TypedAdoption.template.json")]);
    adopt(&world, &[name]).output();

    let mark = world.mark();
    world.deploy(app(json!(7)));
    assert_eq!(world.mutations(mark), [""; 0]);

    world.deploy(app(json!("7")));
    assert_eq!(level_of(&world, name), json!("7"));
}
