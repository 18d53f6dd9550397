//! A stack waits only for the stacks before it, and one that has not changed skips its steps.

use std::time::{Duration, Instant};

use cdkd_e2e::{
    App, Gate, PATIENCE, Run, Stack, World, consumer, import, producer, producer_of, setting, world,
    world_of_cloud_control,
};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::json;

#[track_caller]
pub fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "not so: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns the names of the stacks for which `resolve` has made a plan of their own.
fn resolved(world: &World, run: &Run) -> Vec<String> {
    let keys =
        world.aws.api().list_objects(world.aws.runs_bucket(), &format!("runs/{}/", run.name())).unwrap();
    keys.iter()
        .filter(|key| key.ends_with("/plan.json"))
        .map(|key| key.split('/').nth(2).unwrap().to_owned())
        .collect()
}

#[test]
fn a_slow_stack_holds_up_only_those_that_wait_for_it() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let app = App::from([
        producer("TurnSlow", &["turn-slow"]),
        producer("TurnQuick", &["turn-quick"]),
        consumer("TurnOne", &["turn-quick"]),
        consumer("TurnBoth", &["turn-quick", "turn-slow"]),
    ]);
    let gate =
        Gate::new(&world, FaultRule::on("cloudcontrol", "CreateResource").body("TurnSlow"), When::Before);
    let execution = world.start_deploy(app, json!({}));
    gate.wait();
    wait_until("the consumer of the quick stack is deployed", || !world.parameters("TurnOne").is_empty());
    assert_eq!(world.parameters("TurnBoth"), [""; 0]);
    drop(gate);
    assert!(api.wait(&execution).unwrap().succeeded());
    assert!(world.held("TurnBoth").contains(&world.exported("TurnSlow", "turn-slow")));

    let gate =
        Gate::new(&world, FaultRule::on("cloudcontrol", "DeleteResource").body("TurnOne"), When::Before);
    let stacks = ["TurnSlow", "TurnQuick", "TurnOne", "TurnBoth"];
    let execution = api.start_execution("cdkd-destroy", &json!({ "stacks": stacks })).unwrap();
    gate.wait();
    wait_until("the producer whose consumer is gone is destroyed", || world.queues("TurnSlow") == 0);
    assert_eq!(world.queues("TurnQuick"), 1);
    drop(gate);
    assert!(api.wait(&execution).unwrap().succeeded());
    assert_eq!(world.queues("TurnQuick"), 0);
}

#[test]
fn a_stack_gets_its_turn_although_a_response_is_lost_and_only_one_stack_may_work() {
    let world = world();
    let lost = world.rule(FaultRule::on("states", "SendTaskSuccess").nth(1).drop_after());
    let app =
        [consumer("AloneA", &["alone"]), consumer("AloneB", &["alone"]), producer("AloneZ", &["alone"])];
    let run = world.deploy_with(app, json!({ "options": { "stackConcurrency": 1 } }));
    assert_eq!((run.word().as_str(), lost.fired()), ("deployed", 1));
    assert_eq!(world.held("AloneB"), world.exported("AloneZ", "alone"));
}

#[test]
fn unchanged_stacks_skip_their_steps_unless_what_they_read_may_change() {
    let world = world();
    world.give_up_data();
    let app = |queue: serde_json::Value, value: &str| {
        let mut shared = setting(&json!(value));
        shared["Properties"]["Name"] = json!("/skip/shared");
        let reads = json!({ "P": setting(&json!("{{resolve:ssm:/skip/shared}}")) });
        App::from([
            producer_of("SkipA", &["skip"], &queue, &json!({ "Shared": shared })),
            Stack::with("SkipB", &json!({ "P": setting(&import("skip")) })),
            Stack::with("SkipC", &reads).after(&["SkipB"]),
        ])
    };
    let first = world.deploy(app(json!({}), "one"));
    let run = world.deploy(app(json!({}), "one"));
    assert_eq!((run.word().as_str(), resolved(&world, &run)), ("unchanged", Vec::new()));
    assert_eq!(world.result(&run)["stacks"][0]["outputs"], world.result(&first)["stacks"][0]["outputs"]);
    for stack in ["SkipA", "SkipB", "SkipC"] {
        world.check_put_down(stack);
    }

    // The last stack waits for the first, although it needs it only through one that is unchanged.
    let run = world.deploy(app(json!({ "DelaySeconds": 1 }), "two"));
    assert_eq!(run.outcomes(), ["SkipA deployed", "SkipB unchanged", "SkipC deployed"]);
    assert_eq!(
        (world.held("SkipC").as_str(), resolved(&world, &run)),
        ("two", vec!["SkipA".into(), "SkipC".into()])
    );

    let replaced = || app(json!({ "QueueName": "skip-replaced" }), "two");
    assert_eq!(world.deploy(replaced()).outcomes(), ["SkipA deployed", "SkipB deployed", "SkipC unchanged"]);
    assert!(world.held("SkipB").ends_with("skip-replaced"));

    let by_hand = json!({ "Name": "/skip/shared", "Value": "by hand", "Overwrite": true, "Type": "String" });
    world.aws.api().json(cdkd_test_support::Json::Ssm, "PutParameter", &by_hand).unwrap();
    assert_eq!(resolved(&world, &world.deploy(replaced())), ["SkipC"]);
    assert_eq!(world.held("SkipC"), "by hand");
}

#[test]
fn a_run_without_changes_locks_nothing_unless_another_is_at_work_on_its_stacks() {
    let world = world_of_cloud_control();
    let stack = |name: &str, value: &str| Stack::with(name, &json!({ "P": setting(&json!(value)) }));
    let app = || App::from([stack("IdleA", "old"), stack("IdleB", "old")]);
    world.deploy(app());
    let mark = world.mark();
    assert_eq!(world.deploy(app()).outcomes(), ["IdleA unchanged", "IdleB unchanged"]);
    assert_eq!(world.writes(mark, "lock.json"), [""; 0]);

    // The record still says `old` while another run makes a change, and after that run has died.
    let gate = Gate::new(&world, FaultRule::on("cloudcontrol", "UpdateResource").body("IdleB"), When::After);
    let other = world.start_deploy(stack("IdleB", "new"), json!({}));
    gate.wait();
    world.try_deploy(app()).refused("StackLocked");
    world.aws.api().stop_execution(&other).unwrap();
    drop(gate);
    world.deploy(app());
    assert_eq!(world.held("IdleB"), "old");
}
