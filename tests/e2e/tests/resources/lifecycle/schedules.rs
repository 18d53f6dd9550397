//! A schedule in a group of its own is updated in place, although Cloud Control does not find it (requirement P23).

use cdkd_e2e::{Stack, World, world, world_of_cloud_control};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use super::outside::get;
use super::resources::{queue_arn, resource};
use super::runs::{check_rolled_back, roll_back, steps};

/// Returns two groups, and a schedule in the first one. `more` adds properties, or replaces some.
fn resources(name: &str, more: &Value) -> Value {
    let group = |suffix: &str| {
        resource("AWS::Scheduler::ScheduleGroup", &json!({ "Name": format!("{name}{suffix}") }))
    };
    let mut properties = json!({
        "Name": name, "GroupName": { "Ref": "Group" }, "ScheduleExpression": "rate(9 days)",
        "FlexibleTimeWindow": { "Mode": "OFF" },
        "Target": { "Arn": queue_arn("q"), "RoleArn": "arn:aws:iam::123456789012:role/r" },
    });
    properties.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());

    json!({ "Group": group(""), "Other": group("Other"), "Schedule": resource("AWS::Scheduler::Schedule", &properties) })
}

fn schedule(world: &World, name: &str, group: &str) -> Option<Value> {
    get(world, "scheduler", &format!("/schedules/{name}?groupName={group}"))
}

#[test]
fn p23_a_schedule_survives_a_refused_update_and_the_rollback_of_another() {
    let world = world();
    let name = "InPlace";
    let live = || schedule(&world, name, name).unwrap();
    let app = |more: Value| Stack::with(name, &resources(name, &more));
    world.deploy(app(json!({ "Description": "first", "State": "DISABLED" })));
    let created = live()["CreationDate"].clone();

    let updated =
        world.deploy(app(json!({ "Description": "second", "EndDate": "2030-01-01T00:00:00.000Z" })));
    assert_eq!(steps(&world, &updated, "update"), [name]);
    let second = live();
    assert_eq!([&second["Description"], &second["State"]], ["second", "ENABLED"]);
    assert_eq!([&second["EndDate"], &second["CreationDate"]], [&json!(1_893_456_000), &created]);

    check_rolled_back(&world.try_deploy(app(json!({ "ScheduleExpression": "" }))), name);
    roll_back(&world, name, resources(name, &json!({ "Description": "third" })));
    for property in ["Description", "EndDate", "ScheduleExpression", "CreationDate"] {
        assert_eq!(live()[property], second[property], "{property}");
    }
}

#[test]
fn p23_a_schedule_gets_its_secret_without_direct_calls() {
    let world = world_of_cloud_control();
    let name = "WithSecret";
    let plain = "scheduled-Zq7-4Xv";
    let secret = json!({ "Name": name, "SecretString": plain });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();

    let mut resources = resources(name, &json!({}));
    world.deploy(Stack::with(name, &resources));
    resources["Schedule"]["Properties"]["Target"]["Input"] = json!("{{resolve:secretsmanager:WithSecret}}");
    world.deploy(Stack::with(name, &resources));
    resources["Schedule"]["Properties"]["Description"] = json!("later");
    world.deploy(Stack::with(name, &resources));

    let live = schedule(&world, name, name).unwrap();
    assert_eq!([&live["Target"]["Input"], &live["Description"]], [plain, "later"]);
    assert_eq!(world.find(plain), [""; 0]);
}

#[test]
fn p23_a_schedule_leaves_its_group_only_after_the_deploy_has_succeeded() {
    let world = world();
    let name = "Leaving";
    let created = |group: &str| schedule(&world, name, group).map(|found| found["CreationDate"].clone());
    world.deploy(Stack::with(name, &resources(name, &json!({}))));
    let first = created(name);

    let moved = resources(name, &json!({ "GroupName": { "Ref": "Other" } }));
    roll_back(&world, name, moved.clone());
    assert_eq!([created(name), created("LeavingOther")], [first, None]);

    world.deploy(Stack::with(name, &moved));
    assert!(created(name).is_none() && created("LeavingOther").is_some());
}
