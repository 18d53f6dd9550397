//! Faults of AWS and of the network, and what runs make of them.

use cdkd_e2e::{ActiveRule, Stack, World, WorldLease, world_of_cloud_control};
use cdkd_fault_proxy::{FaultRule, RuleBuilder};
use cdkd_test_support::Json;
use serde_json::{Value, json};

/// Returns a world with a short time limit. An invocation that loses the race for the journal cannot record
/// its end there, so the next one waits for this limit.
fn world() -> WorldLease {
    world_of_cloud_control()
}

const QUEUE: &str = "AWS::SQS::Queue";

fn queue(timeout: u32) -> Value {
    json!({ "Type": QUEUE, "Properties": { "VisibilityTimeout": timeout } })
}

fn parameter(value: &str) -> Value {
    json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": value } })
}

/// Returns the queues of a stack. cdkd begins their names with that of the stack.
fn queues(world: &World, stack: &str) -> Vec<String> {
    let request = json!({ "QueueNamePrefix": format!("{stack}-") });
    let answer = world.aws.api().json(Json::Sqs, "ListQueues", &request).unwrap();
    let urls = answer["QueueUrls"].as_array().cloned().unwrap_or_default();
    urls.iter().map(|url| url.as_str().unwrap().to_owned()).collect()
}

fn timeout(world: &World, url: &str) -> String {
    world.aws.api().queue(url).unwrap().unwrap()["VisibilityTimeout"].as_str().unwrap().to_owned()
}

fn failed(code: &str, message: &str) -> Value {
    json!({ "HandlerErrorCode": code, "StatusMessage": message })
}

/// Deploys a stack of one queue and checks that there is exactly one in the end.
#[track_caller]
fn one_queue(world: &World, stack: &str) {
    let run = world.deploy(Stack::with(stack, &json!({ "Q": queue(30) })));
    assert_eq!(run.word(), "deployed");
    assert_eq!(queues(world, stack), [world.physical_id(stack, "Q")], "nothing is created twice");
    world.check_put_down(stack);
}

#[test]
fn p1_the_network_fails_while_polling_and_nothing_is_created_twice() {
    let world = world();
    for (stack, rule) in [
        ("PollDropped", FaultRule::on("cloudcontrol", "GetResourceRequestStatus").times(3).drop_after()),
        ("PollRefused", FaultRule::on("cloudcontrol", "GetResourceRequestStatus").times(3).internal_error()),
        ("PollThrottled", FaultRule::on("cloudcontrol", "GetResourceRequestStatus").times(3).throttle()),
    ] {
        let rule = world.rule(rule);
        let mark = world.mark();
        one_queue(&world, stack);
        assert_eq!(rule.fired(), 3, "{stack}");
        assert_eq!(world.mutations(mark).len(), 1, "{stack}: {:?}", world.mutations(mark));
        world.destroy(stack);
        world.check_not_on_record(stack);
    }
}

#[test]
fn p1_a_call_whose_answer_is_lost_is_repeated_under_its_token() {
    let world = world();
    let create = |stack: &str| FaultRule::on("cloudcontrol", "CreateResource").body(stack).nth(1);
    for (stack, rule) in [
        ("CreateNotSent", create("CreateNotSent").drop_before()),
        ("CreateInOutage", create("CreateInOutage").answer_after(500, "ServiceInternalErrorException", "no")),
        ("CreateLost", create("CreateLost").drop_after()),
    ] {
        let rule = world.rule(rule);
        one_queue(&world, stack);
        assert_eq!(rule.fired(), 1, "{stack}");
    }
    let stack = "CreateLost";
    let url = world.physical_id(stack, "Q");
    let update = world.rule(FaultRule::on("cloudcontrol", "UpdateResource").body(&url).nth(1).drop_after());
    world.deploy(Stack::with(stack, &json!({ "Q": queue(31) })));
    assert_eq!((update.fired(), timeout(&world, &url).as_str()), (1, "31"));
    let delete = world.rule(FaultRule::on("cloudcontrol", "DeleteResource").body(&url).nth(1).drop_after());
    world.destroy(stack);
    assert_eq!(delete.fired(), 1);
    assert_eq!(queues(&world, stack), [""; 0]);
    world.check_not_on_record(stack);
}

/// Creates, changes and deletes a queue. Each of these operations has this fault twice.
#[track_caller]
fn with_two_faults_each(world: &World, stack: &str, fault: &Value) {
    for operation in ["CREATE", "UPDATE", "DELETE"] {
        let mut fault = fault.clone();
        fault.as_object_mut().unwrap().extend([
            ("type".to_owned(), json!(QUEUE)),
            ("operation".to_owned(), json!(operation)),
            ("match".to_owned(), json!(stack)),
            ("times".to_owned(), json!(2)),
        ]);
        world.fault(&fault);
    }
    one_queue(world, stack);
    assert_eq!(world.hits(stack), 2);
    let url = world.physical_id(stack, "Q");
    world.deploy(Stack::with(stack, &json!({ "Q": queue(31) })));
    assert_eq!((timeout(world, &url).as_str(), world.hits(stack)), ("31", 4));
    world.destroy(stack);
    assert_eq!(world.hits(stack), 6);
    world.check_not_on_record(stack);
}

#[test]
fn p7_throttling_of_the_call_is_waited_out() {
    let error = json!({ "name": "ThrottlingException", "StatusMessage": "Rate exceeded" });
    with_two_faults_each(&world(), "Throttled", &json!({ "mode": "call", "error": error }));
}

#[test]
fn p3_p7_throttling_inside_a_failed_event_is_tried_anew_under_another_token() {
    // With its old token, the emulator would return the old event for ever.
    let error = failed("Throttling", "Rate exceeded");
    with_two_faults_each(&world(), "ThrottledEvents", &json!({ "mode": "event", "error": error }));
}

#[test]
fn p4_a_delete_that_failed_with_not_found_is_done() {
    let world = world();
    one_queue(&world, "DeleteNotFound");
    world.fault(&json!({
        "type": QUEUE, "operation": "DELETE", "match": "DeleteNotFound", "mode": "event", "after": true,
        "error": failed("NotFound", "was not found"),
    }));
    world.destroy("DeleteNotFound");
    assert_eq!(world.hits("DeleteNotFound"), 1);
    world.check_not_on_record("DeleteNotFound");

    // Here someone else has deleted the queue.
    one_queue(&world, "DeletedByHand");
    let url = world.physical_id("DeletedByHand", "Q");
    world.aws.api().json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": url })).unwrap();
    world.destroy("DeletedByHand");
    world.check_not_on_record("DeletedByHand");
}

#[test]
fn p5_a_write_only_property_survives_an_update_of_another() {
    let world = world();
    world.give_up_data();
    let stack = |description: &str, secret: &str| {
        Stack::with(
            "WriteOnly",
            &json!({ "S": { "Type": "AWS::SecretsManager::Secret", "Properties": {
            "Description": description, "SecretString": secret,
        } } }),
        )
    };
    let secret = || {
        let target = [
            ("content-type", "application/x-amz-json-1.1".to_owned()),
            ("x-amz-target", "secretsmanager.GetSecretValue".to_owned()),
        ];
        let body = json!({ "SecretId": world.physical_id("WriteOnly", "S") }).to_string();
        let answer = world
            .aws
            .api()
            .rest("secretsmanager", http::Method::POST, "/", &target, body.as_bytes())
            .unwrap();
        let answer: Value = serde_json::from_slice(&answer.body).unwrap();
        answer["SecretString"].as_str().unwrap_or_default().to_owned()
    };
    world.deploy(stack("one", "first"));
    assert_eq!(secret(), "first");
    let mark = world.mark();
    world.deploy(stack("two", "first"));
    assert!(
        world
            .mutations(mark)
            .iter()
            .any(|call| call.starts_with("UpdateResource AWS::SecretsManager::Secret"))
    );
    assert_eq!(secret(), "first", "the update of the description keeps it");
    world.deploy(stack("two", "second"));
    assert_eq!(secret(), "second");
}

#[test]
fn p2_what_a_failed_create_left_is_deleted_and_the_first_error_is_reported() {
    let world = world();
    world.fault(&json!({
        "type": QUEUE, "operation": "CREATE", "match": "Remnant", "mode": "event", "after": true,
        "error": failed("GeneralServiceException", "the queue did not become healthy"),
    }));
    let run = world.try_deploy(Stack::with("Remnant", &json!({ "Q": queue(30), "P": parameter("v") })));
    let cause = run.refused("ProvisioningFailed");
    let message = cause["message"].as_str().unwrap();
    assert!(message.contains("`Q`") && message.contains("the queue did not become healthy"), "{cause}");
    assert_eq!((&cause["details"]["logicalId"], &cause["details"]["type"]), (&json!("Q"), &json!(QUEUE)));
    assert_eq!(cause["details"]["stacks"][0]["outcome"], "rolledBack", "{cause}");
    assert_eq!(queues(&world, "Remnant"), [""; 0]);
    world.check_not_on_record("Remnant");
}

#[test]
fn p21_empty_values_that_aws_has_added_do_not_stop_an_update() {
    let world = world();
    let app = |metric: &str| {
        let visibility = json!({ "CloudWatchMetricsEnabled": true, "MetricName": metric, "SampledRequestsEnabled": false });
        let properties =
            json!({ "Scope": "REGIONAL", "DefaultAction": { "Allow": {} }, "VisibilityConfig": visibility });
        Stack::with("Filled", &json!({ "Acl": { "Type": "AWS::WAFv2::WebACL", "Properties": properties } }))
    };
    world.deploy(app("one"));
    assert_eq!(world.deploy(app("two")).word(), "deployed");
}

#[test]
fn what_an_update_has_changed_before_it_failed_is_changed_back() {
    let world = world();
    let app = |value: &str| {
        let properties = json!({ "Type": "String", "Name": "/half/made", "Value": value });
        Stack::with("HalfMade", &json!({ "P": { "Type": "AWS::SSM::Parameter", "Properties": properties } }))
    };
    let value = || world.aws.api().parameter("/half/made").unwrap().unwrap()["Value"].clone();
    let fail = |times: u32| {
        world.fault(&json!({
            "type": "AWS::SSM::Parameter", "operation": "UPDATE", "match": "/half/made", "mode": "event", "after": true,
            "times": times, "error": failed("GeneralServiceException", "it did not become stable"),
        }));
    };
    world.deploy(app("old"));
    fail(1);
    let run = world.try_deploy(app("new"));
    assert_eq!(run.refused("ProvisioningFailed")["details"]["stacks"][0]["outcome"], "rolledBack");
    assert_eq!(value(), "old");
    assert_eq!(world.deploy(app("old")).word(), "unchanged");

    // If it cannot be changed back, the next deploy does it. The second failure also comes after the change.
    fail(1);
    world.fault(&json!({
        "type": "AWS::SSM::Parameter", "operation": "UPDATE", "match": "/half/made", "mode": "event", "times": 1,
        "error": failed("GeneralServiceException", "it cannot be changed now"),
    }));
    world.try_deploy(app("new")).refused("ProvisioningFailed");
    assert_eq!(value(), "new");
    assert_eq!(world.deploy(app("old")).word(), "deployed");
    assert_eq!(value(), "old");
}

#[test]
fn e28_a_first_deploy_that_fails_in_the_middle_leaves_nothing() {
    let world = world();
    let mut resources = json!({ "Bad": queue(30) });
    for number in 0..4 {
        resources[format!("Before{number}")] = parameter("v");
    }
    resources["Topic"] = json!({ "Type": "AWS::SNS::Topic" });
    resources["Bad"]["DependsOn"] = json!(["Before0", "Before1", "Before2", "Before3", "Topic"]);
    resources["After"] = parameter("v");
    resources["After"]["DependsOn"] = json!("Bad");
    world.fault(&json!({
        "type": QUEUE, "operation": "CREATE", "match": "MiddleFails", "mode": "event",
        "error": failed("InvalidRequest", "no such thing"),
    }));
    let run = world.try_deploy(Stack::with("MiddleFails", &resources));
    let cause = run.refused("ProvisioningFailed");
    assert_eq!(cause["details"]["stacks"][0]["outcome"], "rolledBack", "{cause}");
    let result = world.result(&run);
    assert_eq!(
        (&result["outcome"], &result["error"]["code"]),
        (&json!("rolledBack"), &json!("ProvisioningFailed"))
    );
    let failed = &result["stacks"][0]["failed"];
    assert_eq!(
        (failed.as_array().map(Vec::len), &failed[0]["logicalId"]),
        (Some(1), &json!("Bad")),
        "{result:#}"
    );
    assert!(result["timeline"].is_string(), "{result:#}");
    world.check_not_on_record("MiddleFails");
    // Generated names contain the name of the stack.
    let found = world.aws.api().json(Json::Ssm, "DescribeParameters", &json!({})).unwrap();
    let names = found["Parameters"].to_string();
    assert!(!names.contains("MiddleFails"), "{names}");
    let topics = world.aws.api().query(cdkd_test_support::Query::Sns, "ListTopics", &[]).unwrap();
    assert!(!format!("{topics:?}").contains("MiddleFails"), "{topics:?}");

    // The next deploy creates everything.
    let run = world.deploy(Stack::with("MiddleFails", &resources));
    assert_eq!(run.output()["stacks"][0]["counts"]["create"], 7);
}

#[test]
fn without_rollback_a_failed_run_leaves_what_it_did_on_record() {
    let world = world();
    let mut resources = json!({ "P": parameter("v"), "Q": queue(30) });
    resources["Q"]["DependsOn"] = json!("P");
    world.fault(&json!({
        "type": QUEUE, "operation": "CREATE", "match": "NoRollback", "mode": "event",
        "error": failed("InvalidRequest", "not today"),
    }));
    let input = json!({ "options": { "rollback": false } });
    let run = world.deploy_with(Stack::with("NoRollback", &resources), input);
    let cause = run.refused("ProvisioningFailed");
    assert_eq!(cause["details"]["stacks"][0]["outcome"], "failed", "{cause}");
    let parameter = world.physical_id("NoRollback", "P");
    assert!(world.aws.api().parameter(&parameter).unwrap().is_some());
    world.check_put_down("NoRollback");
    let run = world.deploy(Stack::with("NoRollback", &resources));
    let counts = run.output()["stacks"][0]["counts"].clone();
    assert_eq!((&counts["create"], &counts["unchanged"]), (&json!(1), &json!(1)), "it goes on where it was");
    assert_eq!(world.physical_id("NoRollback", "P"), parameter);
}

#[test]
fn p12_retain_keeps_and_names_what_leaves_the_template() {
    let world = world();
    let mut kept = queue(30);
    kept["DeletionPolicy"] = json!("Retain");
    kept["UpdateReplacePolicy"] = json!("Retain");
    world.deploy(Stack::with("Retained", &json!({ "Q": kept, "P": parameter("v") })));
    let url = world.physical_id("Retained", "Q");
    let run = world.deploy(Stack::with("Retained", &json!({ "P": parameter("v") })));
    assert_eq!(run.output()["stacks"][0]["counts"]["retain"], 1);
    assert!(world.aws.api().queue(&url).unwrap().is_some());
    let result = world.result(&run);
    assert!(result["stacks"][0]["steps"].to_string().contains("retain"), "{result:#}");
    world.destroy("Retained");
    assert!(world.aws.api().queue(&url).unwrap().is_some());
}

/// The documents that a deploy writes, and where. `{}` is the name of the stack.
const WRITES: [(&str, &str); 3] = [
    ("lock", "*/{}/us-east-1/lock.json"),
    ("journal", "cdkd-state-*/cdkd-journal/cdkd/{}/*"),
    ("record", "*/{}/us-east-1/state.json"),
];

fn put(stack: &str, object_key: &str) -> RuleBuilder {
    FaultRule::on("s3", "PutObject").resource(&object_key.replace("{}", stack))
}

#[test]
fn l1_a_write_whose_answer_is_lost_is_known_for_ones_own() {
    let world = world();
    let stack = "LostAnswers";
    let lost = |rule: fn(RuleBuilder) -> RuleBuilder| {
        WRITES.map(|(_, object_key)| world.rule(rule(put(stack, object_key)).drop_after()))
    };
    let rules = lost(|writes| writes.nth(1));
    one_queue(&world, stack);
    assert_eq!(rules.each_ref().map(ActiveRule::fired), [1; 3]);
    drop(rules);
    let rules = lost(|writes| writes.nth(1).times(2));
    world.deploy(Stack::with(stack, &json!({ "Q": queue(31) })));
    assert!(rules.iter().all(|rule| rule.fired() >= 1));
    drop(rules);
    let _not_all_are_written_twice = lost(|writes| writes.nth(2));
    world.destroy(stack);
    world.check_not_on_record(stack);
}

#[test]
fn l1_a_delete_whose_answer_is_lost_has_taken_place() {
    let world = world();
    let stack = "LostDeletes";
    one_queue(&world, stack);
    let rules = [WRITES[0], WRITES[2]].map(|(_, object_key)| {
        let delete = FaultRule::on("s3", "DeleteObject").resource(&object_key.replace("{}", stack));
        world.rule(delete.nth(1).drop_after())
    });
    world.destroy(stack);
    assert_eq!(rules.each_ref().map(ActiveRule::fired), [1; 2]);
    world.check_not_on_record(stack);
}

#[test]
fn l1_every_journal_write_may_lose_its_answer() {
    let world = world();
    let stack = "LostJournal";
    // A write whose answer is lost is repeated, so the rules are for every second request.
    let lost = |nth: u64| world.rule(put(stack, WRITES[1].1).nth(2 * nth - 1).drop_after());
    let rules = [1, 2, 3, 4, 5, 6].map(lost);
    one_queue(&world, stack);
    assert_eq!(rules.each_ref().map(ActiveRule::fired), [1; 6]);
    drop(rules);
    world.destroy(stack);
    world.check_not_on_record(stack);
}

#[test]
fn l2_a_409_is_a_retry_for_every_document() {
    let world = world();
    let stack = "Conflicts";
    let rules = WRITES
        .map(|(_, object_key)| world.rule(put(stack, object_key).nth(1).times(2).conditional_conflict()));
    one_queue(&world, stack);
    assert_eq!(rules.each_ref().map(ActiveRule::fired), [2; 3]);
    let rules = [WRITES[0], WRITES[2]].map(|(_, object_key)| {
        let delete = FaultRule::on("s3", "DeleteObject").resource(&object_key.replace("{}", stack));
        world.rule(delete.nth(1).conditional_conflict())
    });
    world.destroy(stack);
    assert_eq!(rules.each_ref().map(ActiveRule::fired), [1; 2]);
    world.check_not_on_record(stack);
}

#[test]
fn l2_a_412_of_the_lock_is_another_look() {
    let world = world();
    let rule = world.rule(put("LockRace", WRITES[0].1).nth(1).precondition_failed());
    one_queue(&world, "LockRace");
    assert_eq!(rule.fired(), 1);
}

#[test]
fn l2_a_412_of_the_journal_is_waited_out_behind_a_new_fence_and_nothing_happens_twice() {
    let world = world();
    // The journal gets the intent, the answer of Cloud Control and the outcome. An invocation that loses one
    // of these writes may make no further call. The run keeps its lock, so that the next invocation
    // continues.
    let race = |entry: &str| {
        let stack = format!("JournalRace{entry}");
        let rule =
            world.rule(put(&stack, WRITES[1].1).body(&format!("\"{entry}\":")).nth(1).precondition_failed());
        one_queue(&world, &stack);
        assert_eq!(rule.fired(), 1, "{entry}");
        drop(rule);
        world.destroy(&stack);
        assert_eq!(queues(&world, &stack), [""; 0]);
        world.check_not_on_record(&stack);
    };
    // These run at the same time, because each waits for the time limit of a function.
    std::thread::scope(|scope| {
        for entry in ["clientToken", "requestToken", "outcome"] {
            scope.spawn(move || race(entry));
        }
    });
}

#[test]
fn l2_a_412_of_the_record_is_a_conflict_and_nothing_is_lost() {
    let world = world();
    for nth in [1, 2] {
        let stack = format!("RecordRace{nth}");
        let rule = world.rule(put(&stack, WRITES[2].1).nth(nth).precondition_failed());
        let run = world.try_deploy(Stack::with(&stack, &json!({ "Q": queue(30) })));
        assert_eq!(rule.fired(), 1, "{nth}");
        let cause = run.refused("StateConflict");
        assert!(cause["message"].as_str().unwrap().contains(&stack), "{cause}");
        drop(rule);
        // The record or the journal knows what was created, and the next run continues with it.
        one_queue(&world, &stack);
        world.destroy(&stack);
        assert_eq!(queues(&world, &stack), [""; 0]);
        world.check_not_on_record(&stack);
    }
}

#[test]
fn f6_a_short_outage_of_s3_is_waited_out() {
    let world = world();
    let slow = world.rule(FaultRule::on("s3", "*").resource("*InOutage*").nth(3).times(2).slow_down());
    let broken = world.rule(FaultRule::on("s3", "*").resource("*InOutage*").nth(8).times(2).internal_error());
    one_queue(&world, "InOutage");
    assert_eq!((slow.fired(), broken.fired()), (2, 2));
    drop((slow, broken));
}

#[test]
fn a_part_whose_create_has_failed_does_not_count_as_an_earlier_resource() {
    let world = cdkd_e2e::world();
    let unknown = world.rule(FaultRule::on("sqs", "SetQueueAttributes").answer(
        400,
        "QueueDoesNotExist",
        "The specified queue does not exist.",
    ));
    let statement =
        json!({ "Effect": "Allow", "Principal": "*", "Action": "sqs:SendMessage", "Resource": "*" });
    let policy = json!({ "Type": "AWS::SQS::QueuePolicy", "Properties": {
        "Queues": [{ "Ref": "Queue" }], "PolicyDocument": { "Statement": [statement] },
    } });
    let killed = world.rule(FaultRule::on("s3", "PutObject").body("does not exist").nth(1).kill_after());
    let app = Stack::with("FailedPart", &json!({ "Queue": queue(30), "Policy": policy })).into();
    let api = world.aws.api();
    let execution = api.start_execution("cdkd-deploy", &json!({ "assembly": world.upload(&app) })).unwrap();
    assert!(killed.fires_during(&execution));
    drop(unknown);
    assert!(api.wait(&execution).unwrap().succeeded());
    assert_eq!(world.row("FailedPart", "Policy")["metadata"]["cdkd"]["generation"], 0);
}
