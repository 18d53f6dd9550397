//! Where cdkd skips a wait of CloudFormation, it still respects the reason for it.

use std::time::Duration;

use cdkd_e2e::{App, Handler, PATIENCE, QUEUE, Stack, World, import, success, world};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{ACCOUNT, Json, Options};
use serde_json::{Value, json};

use crate::resources::lifecycle::resources::{SEND, allow, allow_service, resource, trust};

#[test]
fn named_resources_work_if_they_are_made_again_right_after_their_deletes() {
    let world = world();
    let name = "Lingering";
    let api = world.aws.api();
    let queue = json!({ "Fn::GetAtt": ["Queue", "Arn"] });
    let mut resources = json!({
        "Queue": resource(QUEUE, &json!({ "QueueName": "lingering" })),
        "Topic": resource("AWS::SNS::Topic", &json!({ "TopicName": "lingering" })),
        "OfQueue": resource("AWS::SQS::QueuePolicy", &json!({
            "Queues": [{ "Ref": "Queue" }], "PolicyDocument": allow_service("sns", SEND),
        })),
        "OfTopic": resource("AWS::SNS::TopicPolicy", &json!({
            "Topics": [{ "Ref": "Topic" }], "PolicyDocument": allow_service("events", "sns:Publish"),
        })),
        "Subscription": resource("AWS::SNS::Subscription", &json!({
            "TopicArn": { "Ref": "Topic" }, "Protocol": "sqs", "Endpoint": "arn:aws:sqs:us-east-1:123456789012:other",
        })),
        "Rule": resource("AWS::Events::Rule", &json!({
            "ScheduleExpression": "rate(1 day)", "Targets": [{ "Id": "Queue", "Arn": queue }, { "Id": "Topic", "Arn": { "Ref": "Topic" } }],
        })),
    });
    // It goes with its topic.
    resources["Subscription"]["DeletionPolicy"] = json!("Retain");
    let mark = world.mark();
    world.deploy(Stack::with(name, &resources));
    world.change_settings(&json!({ "deletion_delay": 2 }));
    world.destroy(name);
    world.deploy(Stack::with(name, &resources));

    let calls = world.mutations(mark);
    assert!(!calls.iter().any(|call| call.contains("Resource AWS::")), "{calls:#?}");
    let count = |action: &str| calls.iter().filter(|call| call.starts_with(action)).count();
    assert!(
        count("DeleteRule") > 1
            && ["CreateQueue", "CreateTopic", "Subscribe"].iter().all(|operation| count(operation) > 2),
        "{calls:#?}"
    );
    let subscriptions = api.subscriptions(&world.physical_id(name, "Topic")).unwrap();
    let listed: Vec<_> = subscriptions.into_iter().map(|subscription| subscription.arn).collect();
    assert_eq!(listed, [world.physical_id(name, "Subscription")]);
    let policy = &api.queue(&world.physical_id(name, "Queue")).unwrap().unwrap()["Policy"];
    assert!(policy.to_string().contains("sns.amazonaws.com"), "{policy}");
}

#[test]
fn a_queue_is_made_again_if_its_name_becomes_free_between_two_requests() {
    let world = world();
    let name = "Freed";
    let resources = json!({ "Queue": resource(QUEUE, &json!({ "QueueName": "freed" })) });
    let api = world.aws.api();
    world.deploy(Stack::with(name, &resources));
    world.change_settings(&json!({ "deletion_delay": 1 }));
    world.destroy(name);

    let gate = world.aws.fault_proxy().hold(FaultRule::on("sqs", "CreateQueue").nth(1), When::Before);
    let execution = world.start_deploy(Stack::with(name, &resources), json!({}));
    gate.wait_until_held(PATIENCE).unwrap();

    // The name stays taken until the delay has passed and a create has met it.
    std::thread::sleep(Duration::from_secs(1));
    assert!(api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "freed" })).is_err());
    gate.resume();

    let outcome = api.wait(&execution).unwrap();
    assert!(outcome.succeeded(), "{outcome}");
    let queue = json!({ "QueueUrl": world.physical_id(name, "Queue") });
    let tags = api.json(Json::Sqs, "ListQueueTags", &queue).unwrap();
    assert!(tags["Tags"]["cdkd:token"].is_string(), "{tags}");
}

/// Returns a stack that exports, under its own name, a handler whose role may do this action. The handler runs `work` first.
fn tools(name: &str, action: &str, work: &str) -> Stack {
    let code = format!(
        "import boto3, cfnresponse\ndef handler(event, context):\n    try:\n        {work}\n        \
         cfnresponse.send(event, context, 'SUCCESS', {{}}, 'done')\n    except Exception as error:\n        \
         cfnresponse.send(event, context, 'FAILED', {{}}, 'done', reason=str(error))\n"
    );
    let policies = json!([{ "PolicyName": "own", "PolicyDocument": allow(action) }]);
    let resources = json!({
        "Role": resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("lambda"), "Policies": policies })),
        "It": resource("AWS::Lambda::Function", &json!({
            "Code": { "ZipFile": code }, "Handler": "index.handler", "Runtime": "python3.13", "Timeout": 60,
            "Role": { "Fn::GetAtt": ["Role", "Arn"] },
        })),
    });
    let outputs = json!({ "It": { "Value": { "Fn::GetAtt": ["It", "Arn"] }, "Export": { "Name": name } } });
    Stack::new(name, &json!({ "Resources": resources, "Outputs": outputs }))
}

fn custom(name: &str, token: &Value, step: u32) -> Stack {
    let properties = json!({ "ServiceToken": token, "ServiceTimeout": 60, "Step": step });
    Stack::with(name, &json!({ "It": resource("Custom::Thing", &properties) }))
}

#[test]
fn p25_a_handler_waits_for_the_permissions_that_another_stack_has_given_it() {
    let world = World::start(Options::default().parameter("PermissionDelay", "7"));
    let work = "event['RequestType'] == 'Update' and boto3.client('sqs').create_queue(QueueName='seeded')";
    let app =
        |action: &str, step: u32| [tools("Tools", action, work), custom("Seeded", &import("Tools"), step)];
    world.deploy(app("sqs:ListQueues", 1));
    world.change_settings(&json!({ "iam_delay": 6 }));
    world.deploy(app("sqs:CreateQueue", 2));
    assert!(world.queue_lives("seeded"));
}

#[test]
fn handlers_get_to_run_in_an_account_with_ten_concurrent_executions() {
    let world = world();
    world.deploy(tools("Scarce", "sqs:ListQueues", "pass"));
    world.change_settings(&json!({ "concurrent_executions": 10 }));
    let stack = |app: App, number: u32| app.stack(custom(&format!("Scarce{number}"), &import("Scarce"), 1));
    let run = world.deploy((0..12).fold(App::default(), stack));
    let mut now = 0;
    let mut most = 0;
    for event in world.aws.api().history(&run.execution).unwrap() {
        now += i32::from(event["type"] == "MapIterationStarted")
            - i32::from(event["type"] == "MapIterationSucceeded");
        most = most.max(now);
    }
    assert_eq!(most, 3);
}

#[test]
fn a_handler_in_another_region_responds_to_a_bucket_there() {
    let world = world();
    let region = "ca-west-1";
    let bucket = format!("cdkd-responses-{ACCOUNT}-{region}");
    let late =
        world.rule(FaultRule::on("s3", "PutBucketPolicy").nth(1).answer(404, "NoSuchBucket", "not yet"));
    world.aws.api().invoke("cdkd-bootstrap", &json!({ "region": region })).unwrap();
    assert_eq!(late.fired(), 1);
    let far = world.aws.api().in_region(region);
    let handler = Handler::at(&far, "Faraway", |event| Some(success(event, "far", &json!({}))));
    world.deploy(
        custom("Faraway", &json!(handler.token), 1).environment(&format!("aws://{ACCOUNT}/{region}")),
    );
    let url = handler.seen()[0]["ResponseURL"].to_string();
    assert!(url.contains(&bucket) && url.contains(&format!("%2F{region}%2Fs3")), "{url}");
    assert_eq!(far.list_objects(&bucket, "").unwrap(), [""; 0]);
    world.aws.api().invoke("cdkd-bootstrap", &json!({ "action": "destroy", "region": region })).unwrap();
    assert!(!far.bucket_exists(&bucket).unwrap());
}
