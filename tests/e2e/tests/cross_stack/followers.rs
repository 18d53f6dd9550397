//! Consumers of other apps follow the exports of a run.

use cdkd_e2e::{
    Gate, PARAMETER, QUEUE, Run, Stack, World, consumer, import, producer_of, says, setting, world,
};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::{Value, json};

use crate::migration::tool::as_of_the_tool;

/// Returns a producer that exports the ARN of a queue with this name as `{name}-arn`.
pub(crate) fn queue(name: &str, queue: &str) -> Stack {
    producer_of(name, &[&format!("{name}-arn")], &json!({ "QueueName": queue }), &json!({}))
}

fn following() -> Value {
    json!({ "options": { "onExportChange": "follow" } })
}

pub(crate) fn follow(world: &World, stack: Stack) -> Run {
    world.deploy_with(stack, following())
}

pub(crate) fn lives(world: &World, queue: &str) -> bool {
    world.aws.api().queue(queue).unwrap().is_some()
}

#[test]
fn e44_consumers_of_other_apps_follow_in_order_and_the_old_resource_goes_last() {
    let world = world();
    world.give_up_data();
    let template = json!({
        "Parameters": { "Label": { "Type": "String", "Default": "default" } },
        "Resources": { "P": setting(&json!({ "Fn::Join": ["|", [{ "Ref": "Label" }, import("Lead-arn")]] })) },
        "Outputs": {
            "Passed": { "Value": import("Lead-arn"), "Export": { "Name": "Middle-passed" } },
            "Fixed": { "Value": "fixed", "Export": { "Name": "Middle-fixed" } },
        },
    });
    world.deploy(queue("Lead", "lead-one"));
    world
        .deploy_with(Stack::new("Middle", &template), json!({ "parameters": { "Middle:Label": "own" } }))
        .output();
    world.deploy(consumer("Last", &["Middle-passed", "Lead-arn"]));
    // This stack holds no value that changes, so it does not get the new value of its parameter either.
    let put = |value: &str| {
        let parameter =
            json!({ "Name": "/follow/aside", "Type": "String", "Value": value, "Overwrite": true });
        world.aws.api().json(cdkd_test_support::Json::Ssm, "PutParameter", &parameter).unwrap();
    };
    put("before");
    let value = json!({ "Fn::Join": ["|", ["{{resolve:ssm:/follow/aside}}", import("Middle-fixed")]] });
    world.deploy(Stack::with("Aside", &json!({ "P": setting(&value) })));
    put("after");
    world.try_deploy(queue("Lead", "lead-two")).refused("StackHasActiveImportsError");

    let mut input = following();
    input["options"]["dryRun"] = json!(true);
    input["options"]["previousParameters"] = json!(false);
    let plan = world.deploy_with(queue("Lead", "lead-two"), input);
    let shown = world.result(&plan)["shown"].clone();
    let shown: Vec<Value> =
        shown.as_array().unwrap().iter().map(|entry| json!([entry["stack"], entry["follows"]])).collect();
    assert_eq!(json!(shown), json!([["Lead", null], ["Middle", true], ["Last", true]]));

    let mark = world.mark();
    let run = world.run("cdkd-deploy", &json!({ "planId": plan.output()["planId"] }));
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    let arn = world.exported("Lead", "Lead-arn");
    assert!(arn.ends_with("lead-two") && !lives(&world, "lead-one"));
    assert_eq!((world.held("Middle"), world.held("Last")), (format!("own|{arn}"), format!("{arn}|{arn}")));
    assert_eq!(world.held("Aside"), "before|fixed");
    let calls = world.since(mark).into_iter().map(|request| request.operation);
    let calls: Vec<String> = calls
        .filter(|operation| ["UpdateResource", "DeleteResource", "DeleteQueue"].contains(&operation.as_str()))
        .collect();
    assert!(matches!(&calls[..], [a, b, last] if a == b && last.starts_with("Delete")), "{calls:?}");
    assert_eq!(follow(&world, queue("Lead", "lead-two")).word(), "unchanged");
}

#[test]
fn e44_the_old_resource_stays_for_a_consumer_that_fails_or_cannot_follow() {
    let world = world();
    world.give_up_data();
    world.deploy(queue("Slow", "slow-one"));
    world.deploy(consumer("SlowUser", &["Slow-arn"]));
    world.fail(PARAMETER, "UPDATE", "slow-two");
    follow(&world, queue("Slow", "slow-two")).refused("ProvisioningFailed");
    assert!(lives(&world, "slow-one") && world.held("SlowUser").ends_with("slow-one"));
    follow(&world, queue("Slow", "slow-two")).output();
    assert!(!lives(&world, "slow-one") && world.held("SlowUser").ends_with("slow-two"));

    // A failed deploy has left a queue that the revision lacks.
    let resources = json!({
        "P": setting(&import("Slow-arn")),
        "Left": { "Type": QUEUE, "Properties": { "QueueName": "slow-left" } },
        "Bad": { "Type": PARAMETER, "DependsOn": "Left", "Properties": { "Type": "String", "Value": "slow-bad" } },
    });
    world.fail(PARAMETER, "CREATE", "slow-bad");
    world
        .deploy_with(Stack::with("SlowUser", &resources), json!({ "options": { "rollback": false } }))
        .refused("ProvisioningFailed");
    says(
        &follow(&world, queue("Slow", "slow-three")).refused("StackHasActiveImportsError"),
        &["cannot be redeployed", "`Left`"],
    );
    let again = world.run("cdkd-deploy", &json!({ "redeploy": true, "stacks": ["SlowUser"] }));
    says(&again.refused("RevisionMismatch"), &["`Left`"]);
    as_of_the_tool(&world, "SlowUser", |_| ());
    says(&follow(&world, queue("Slow", "slow-three")).refused("StackHasActiveImportsError"), &["SlowUser"]);
    assert!(lives(&world, "slow-left") && lives(&world, "slow-two") && !lives(&world, "slow-three"));
}

#[test]
fn e45_a_revision_does_not_roll_back_a_newer_deploy() {
    let world = world();
    world.deploy(queue("Late", "late-one"));
    let user = |value: &str| {
        Stack::with("LateUser", &json!({ "P": setting(&json!(value)), "R": setting(&import("Late-arn")) }))
    };
    world.deploy(user("first"));
    let api = world.aws.api();
    let follows = || world.start_deploy(queue("Late", "late-two"), following());
    let repeats =
        || api.start_execution("cdkd-deploy", &json!({ "redeploy": true, "stacks": ["LateUser"] })).unwrap();
    for (start, value) in [(&follows as &dyn Fn() -> String, "second"), (&repeats, "third")] {
        let gate =
            Gate::at(&world, FaultRule::on("s3", "PutObject").resource("*/assembly.json"), 1, When::Before);
        let execution = start();
        gate.wait();
        world.deploy(user(value));
        drop(gate);
        assert_eq!(api.wait(&execution).unwrap().cause_json()["code"], "PlanOutdated");
        assert_eq!(world.held("LateUser"), value);
    }
}
