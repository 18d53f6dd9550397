//! Resources that get another logical id or stack stay what they are in AWS.

use cdkd_e2e::{App, Gate, PARAMETER, QUEUE, Stack, World, consumer, import, setting, world};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::Json;
use serde_json::{Value, json};

/// Returns a stack that has a queue under a logical id, and exports its ARN.
fn with_queue(stack: &str, id: &str, export: &str) -> Stack {
    let outputs = json!({ "Arn": { "Value": { "Fn::GetAtt": [id, "Arn"] }, "Export": { "Name": export } } });
    let resources = json!({ id: { "Type": QUEUE, "Properties": { "VisibilityTimeout": 41 } }, "P": setting(&json!({ "Ref": id })) });
    Stack::new(stack, &json!({ "Resources": resources, "Outputs": outputs }))
}

/// Puts a message into a queue, and returns a check that it is still there.
pub(crate) fn fill<'w>(world: &'w World, url: &'w str) -> impl Fn() + 'w {
    world
        .aws
        .api()
        .json(Json::Sqs, "SendMessage", &json!({ "QueueUrl": url, "MessageBody": "order" }))
        .unwrap();
    move || assert_eq!(world.aws.api().queue(url).unwrap().unwrap()["ApproximateNumberOfMessages"], "1")
}

pub(crate) fn auto() -> Value {
    json!({ "moveResources": "auto" })
}

#[test]
fn p33_a_renamed_resource_stays_with_its_data_and_its_consumers() {
    let world = world();
    let app =
        |id: &str| App::from([with_queue("RenameP", id, "rename-x"), consumer("RenameC", &["rename-x"])]);
    world.deploy(app("Old"));
    let url = world.physical_id("RenameP", "Old");
    let check = fill(&world, &url);

    let planned = world.deploy_with(app("New"), json!({ "options": { "dryRun": true } }));
    assert_eq!(world.result(&planned)["shown"][0]["offeredMoves"][0]["to"]["logicalId"], "New");
    world
        .deploy_with(app("New"), json!({ "options": { "onDataLoss": "refuse" } }))
        .refused("DataLossRefused");

    let mark = world.mark();
    let moved = world.deploy_with(app("New"), auto());
    assert_eq!(moved.output()["stacks"][0]["counts"]["move"], 1, "{}", moved.outcome);
    let file = json!({ "environments": [{ "region": "us-east-1", "resources": { "RenameP.New": "RenameP.Third" } }] });
    for outcome in ["deployed", "unchanged"] {
        assert_eq!(world.deploy_with(app("Third"), json!({ "moveResources": file })).word(), outcome);
    }
    assert_eq!(world.mutations(mark), [""; 0]);
    check();
    assert_eq!((world.queues("RenameP"), world.held("RenameP")), (1, url.clone()));
    world.check_as_deployed(&["RenameP", "RenameC"]);
    world.destroy_all(&["RenameP", "RenameC"]);
    assert!(!world.queue_lives(&url));
}

#[test]
fn p33_a_stopped_move_to_a_new_stack_is_finished_by_the_next_run() {
    let world = world();
    // The run is stopped when the resource has left, when it has arrived, and when its new stack is being published.
    for (number, (nth, when)) in
        [(1, When::Before), (1, When::After), (2, When::After)].into_iter().enumerate()
    {
        let [from, to, user, export] = ["From", "To", "User", "x"].map(|name| format!("Cross{number}{name}"));
        world.deploy([with_queue(&from, "Jobs", &export), consumer(&user, &[&export])]);
        let url = world.physical_id(&from, "Jobs");
        let arn = world.held(&user);
        let check = fill(&world, &url);
        let left = Stack::with(&from, &json!({ "P": setting(&import(&export)) }));
        let app = App::from([left, with_queue(&to, "Moved", &export), consumer(&user, &[&export])]);
        {
            let writes =
                FaultRule::on("s3", "PutObject").resource(&format!("cdkd/{to}/us-east-1/state.json"));
            let gate = Gate::at(&world, writes, nth, when);
            let execution = world.start_deploy(app.clone(), auto());
            gate.wait();
            world.aws.api().stop_execution(&execution).unwrap();
        }
        // No option is needed to finish a move.
        let next = world.deploy_with(app, json!({ "options": { "lockWaitSeconds": 120 } }));
        assert_eq!(next.word(), "deployed");
        check();
        assert_eq!((world.queues(&to), world.held(&to), world.held(&from)), (0, url.clone(), arn));
        assert_eq!(world.imports(&user), [format!("{export}<{to}")]);
        world.destroy(&from);
        check();
        world.try_destroy(&[&to]).refused("StackHasActiveImportsError");
        world.destroy_all(&[&to, &user]);
        assert!(!world.queue_lives(&url));
    }
}

#[test]
fn a_recreated_resource_is_a_new_one_and_the_stacks_downstream_are_named() {
    let world = world();
    world.give_up_data();
    let app =
        || App::from([with_queue("RecreateP", "Jobs", "recreate-x"), consumer("RecreateC", &["recreate-x"])]);
    world.deploy(app());
    let url = world.physical_id("RecreateP", "Jobs");
    let arn = world.held("RecreateC");
    let cause = world.deploy_with(app(), json!({ "recreate": ["Jbos"] })).refused("InvalidInput");
    assert_eq!(cause["hint"], "did you mean `Jobs`?");
    world
        .deploy_with(app(), json!({ "recreate": ["Jobs"], "stacks": ["RecreateP"] }))
        .refused("StackHasActiveImportsError");
    world.deploy(Stack::with(
        "RecreateR",
        &json!({ "P": setting(&cdkd_e2e::read("RecreateP", "Arn", None)) }),
    ));
    let warnings = world.deploy_with(app(), json!({ "recreate": ["Jobs"] })).output()["warnings"].to_string();
    assert!(warnings.contains("RecreateR (us-east-1)") && !warnings.contains("RecreateC"), "{warnings}");
    assert!(world.queue_lives(&url) && world.held("RecreateC") != arn);

    world.destroy("RecreateR");
    world.deploy(app());
    assert!(!world.queue_lives(&url) && world.queues("RecreateP") == 1);
}

#[test]
fn p33_a_move_whose_consumer_has_failed_is_rolled_back_by_the_old_app() {
    let world = cdkd_e2e::world_of_cloud_control();
    // The old app has the new stack too, or does not know it.
    for (number, knows_new_stack) in [true, false].into_iter().enumerate() {
        let [from, to, user, old, new] =
            ["From", "To", "User", "old", "new"].map(|name| format!("Back{number}{name}"));
        let plain = |name: &str| Stack::with(name, &json!({ "Other": setting(&json!(name)) }));
        let before = [with_queue(&from, "Jobs", &old), consumer(&user, &[&old])];
        let before: App = before.into_iter().chain(knows_new_stack.then(|| plain(&to))).collect();
        world.deploy(before.clone());
        let url = world.physical_id(&from, "Jobs");
        let check = fill(&world, &url);
        let failing = json!({ "P": setting(&import(&new)), "Bad": setting(&json!("back-fails")) });
        world.fail(PARAMETER, "CREATE", "back-fails");
        let after = App::from([plain(&from), with_queue(&to, "Jobs", &new), Stack::with(&user, &failing)]);
        world.deploy_with(after, auto()).refused("ProvisioningFailed");
        assert_eq!(world.physical_id(&to, "Jobs"), url);
        world.deploy(before);
        assert_eq!(world.physical_id(&from, "Jobs"), url);
        check();
    }
}

#[test]
fn p33_a_renamed_stack_keeps_the_values_of_its_parameters() {
    let world = world();
    let queue = json!({ "Type": QUEUE, "Properties": { "MessageRetentionPeriod": { "Ref": "Seconds" } } });
    let template = json!({ "Parameters": { "Seconds": { "Type": "Number", "Default": 60 } }, "Resources": { "Jobs": queue } });
    world
        .deploy_with(
            Stack::new("KeptOld", &template),
            json!({ "parameters": { "KeptOld:Seconds": "86400" } }),
        )
        .output();
    let url = world.physical_id("KeptOld", "Jobs");
    let renamed = world.deploy_with(
        Stack::new("KeptNew", &template),
        json!({ "moveResources": { "resources": { "KeptOld": "KeptNew" } } }),
    );
    assert_eq!(renamed.outcomes(), ["KeptNew deployed", "KeptOld destroyed"]);
    assert_eq!(world.aws.api().queue(&url).unwrap().unwrap()["MessageRetentionPeriod"], "86400");
}
