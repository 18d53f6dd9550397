//! The environment of a pull request goes, however its deploys have ended.

use std::time::{Duration, Instant};

use cdkd_e2e::{App, PATIENCE, QUEUE, Stack, World, consumer, import, producer, setting, world};
use cdkd_test_support::failures::{add_failing_end, refuse_failing_ends};
use serde_json::{Value, json};

use crate::command_line::command::{run, run_hinted};

fn failing(name: &str, resources: &Value) -> Stack {
    let mut template = json!({ "Resources": resources });
    add_failing_end(&mut template);
    Stack::new(name, &template)
}

fn sweep_until_gone(world: &World, stack: &str) {
    let began = Instant::now();
    while world.aws.record(stack).unwrap().is_some() || world.aws.lock(stack).unwrap().is_some() {
        assert!(began.elapsed() < 2 * PATIENCE, "{}", run(world.aws.api(), &["status"]).result);
        world.aws.api().invoke("cdkd-save-state", &json!({ "action": "sweep" })).unwrap();
        std::thread::sleep(Duration::from_secs(1));
    }
}

#[test]
fn a_stack_whose_first_deploy_has_failed_expires_with_its_producer() {
    let world = world();
    refuse_failing_ends(&world.aws).unwrap();
    let last = failing("PreviewApi", &json!({ "P": setting(&import("preview-x")) }));
    let app = App::from([producer("PreviewData", &["preview-x"]), last]);
    let input = json!({ "appName": "preview", "expireIn": "1s", "options": { "rollback": false } });
    world.deploy_with(app, input).refused("ProvisioningFailed");

    // The deploy may have ended within the second that the stacks live.
    std::thread::sleep(Duration::from_secs(1));
    let reason = "PreviewData (us-east-1) has expired, but these stacks need it: PreviewApi";
    run(world.aws.api(), &["status"]).shows(reason);
    assert!(run(world.aws.api(), &["doctor"]).result.contains(reason));

    sweep_until_gone(&world, "PreviewData");
    assert_eq!((world.queues("PreviewData"), world.parameters("PreviewApi")), (0, vec![]));
}

#[test]
fn a_renamed_stack_expires() {
    let world = world();
    let stack = |name: &str| Stack::with(name, &json!({ "Q": { "Type": QUEUE } }));
    world.deploy_with(stack("BriefOld"), json!({ "appName": "brief", "expireIn": "1s" })).output();
    let queue = world.physical_id("BriefOld", "Q");

    world.deploy_with(stack("BriefNew"), json!({ "appName": "brief", "moveResources": "auto" })).output();
    assert_eq!(world.physical_id("BriefNew", "Q"), queue);

    sweep_until_gone(&world, "BriefNew");
    assert!(!world.queue_lives(&queue));
}

#[test]
fn a_deploy_that_fails_extends_the_expiry_of_all_its_stacks() {
    let world = world();
    refuse_failing_ends(&world.aws).unwrap();
    let resources = json!({ "Q": { "Type": QUEUE } });
    let with = |first: Stack| App::from([first, Stack::with("LongerApi", &resources).after(&["LongerData"])]);
    let good = || with(Stack::with("LongerData", &resources));
    world.deploy_with(good(), json!({ "expireIn": "1s" })).output();

    world
        .deploy_with(with(failing("LongerData", &resources)), json!({ "expireIn": "3d" }))
        .refused("ProvisioningFailed");
    for stack in ["LongerApi", "LongerData"] {
        assert!(
            world
                .run("cdkd-destroy", &json!({ "stacks": [stack], "onlyIfExpired": true }))
                .says("has not expired")
        );
        assert_eq!(world.queues(stack), 1);
    }

    let planned =
        world.run("cdkd-plan", &json!({ "assembly": world.upload(&good()), "expireIn": "5d" })).output();
    assert_eq!(world.run("cdkd-deploy", &json!({ "planId": planned["planId"] })).word(), "deployed");
}

#[test]
fn a_stack_that_is_created_only_as_a_dependency_gets_no_date() {
    let world = world();
    let app = || {
        App::from([
            producer("SharedData", &["shared-x"]),
            consumer("SharedPreview", &["shared-x"]).after(&["SharedData"]),
        ])
    };

    let first = world.deploy_with(app(), json!({ "stacks": ["SharedPreview"], "expireIn": "3d" }));
    assert!(first.says("SharedData (us-east-1) does not expire"), "{}", first.outcome);
    let status = run(world.aws.api(), &["status"]).result;
    let expiring: Vec<&str> = status.lines().filter(|line| line.contains("expires")).collect();
    assert!(matches!(expiring[..], [line] if line.contains("SharedPreview")), "{status}");

    // The flag is not repeated, and nothing changes.
    let warnings = world.deploy(app()).output()["warnings"].to_string();
    assert!(
        warnings.contains("SharedPreview (us-east-1) expires at 20") && !warnings.contains("SharedData"),
        "{warnings}"
    );

    world.destroy("SharedPreview");
    run_hinted(world.aws.api(), &first.output()["notices"].to_string(), "cdkdctl destroy").shows("destroyed");
    assert_eq!(world.queues("SharedData"), 0);
}
