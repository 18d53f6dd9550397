//! A new stack creates passive resources before its producers have ended. The simulation has the combinations.

use std::thread;

use cdkd_e2e::{
    App, Gate, PARAMETER, QUEUE, Stack, World, import, producer_of, setting, world_of_cloud_control,
};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, text};
use crate::deploys::turns::wait_until;

/// Returns a producer whose parameter comes after its queue, and a consumer whose queue and parameter name that queue.
fn app(name: &str, mut more: Value) -> App {
    let mut last = setting(&json!(format!("last of {name}")));
    last["DependsOn"] = json!("Q");
    let redrive = json!({ "deadLetterTargetArn": import(name), "maxReceiveCount": 3 });
    more["Q"] = json!({ "Type": QUEUE, "Properties": { "RedrivePolicy": redrive } });
    more["P"] = setting(&import(name));
    App::from([
        producer_of(&format!("{name}Base"), &[name], &json!({}), &json!({ "Last": last })),
        Stack::with(&format!("{name}Top"), &more),
    ])
}

fn hold_producer<'w>(world: &'w World, name: &str) -> Gate<'w> {
    Gate::for_all(
        world,
        FaultRule::on("cloudcontrol", "CreateResource").body(&format!("last of {name}")),
        When::Before,
    )
}

#[test]
fn p37_only_passive_resources_start_early_and_one_that_fails_is_tried_again() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let secret = json!({ "Name": "soon", "SecretString": "alias/before-the-producer" });
    api.json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let more = json!({
        "Kept": { "Type": QUEUE, "DeletionPolicy": "Retain" },
        "KeptLater": { "Type": QUEUE, "DeletionPolicy": "RetainExceptOnCreate" },
        "Keyed": { "Type": QUEUE, "Properties": { "KmsMasterKeyId": "{{resolve:secretsmanager:soon}}" } },
        "Unlucky": { "Type": QUEUE, "DependsOn": "Q" },
    });
    world.fail(QUEUE, "CREATE", "SoonTop-Unlucky");
    let gate = hold_producer(&world, "Soon");
    let execution = world.start_deploy(app("Soon", more), json!({}));
    wait_until("the second early create has failed", || world.hits("SoonTop-Unlucky") == 1);
    assert_eq!(world.queues("SoonTop"), 1);
    assert_eq!(world.parameters("SoonTop"), [""; 0]);
    world.try_deploy(cdkd_e2e::consumer("SoonOutsider", &["Soon"])).refused("ExportNotFound");

    drop(gate);
    let outcome = api.wait(&execution).unwrap();
    assert!(outcome.succeeded(), "{outcome}");
    assert_eq!(outcome.output.unwrap()["stacks"][1]["counts"]["create"], 6);
    assert_eq!(world.queues("SoonTop"), 5);
    let queue = Value::from(api.queue(&world.physical_id("SoonTop", "Q")).unwrap().unwrap());
    assert!(queue.to_string().contains(&world.held("SoonTop")), "{queue}");
}

#[test]
fn p37_a_producer_is_rolled_back_after_its_consumer_or_stays_for_it() {
    let world = world_of_cloud_control();
    for (name, can_be_rolled_back, rollback) in
        [("Undone", true, true), ("Stuck", false, true), ("Left", true, false)]
    {
        let base = format!("{name}Base");
        let top = format!("{name}Top");
        world.fail(PARAMETER, "CREATE", &format!("last of {name}"));
        if !can_be_rolled_back {
            world.fail(QUEUE, "DELETE", &top);
        }
        let gate = hold_producer(&world, name);
        let execution =
            world.start_deploy(app(name, json!({})), json!({ "options": { "rollback": rollback } }));
        let progress =
            format!("runs/{}/{top}/us-east-1/progress.json", execution.rsplit(':').next().unwrap());
        wait_until("people can see the early create", || {
            let document = world.aws.api().get_object(world.aws.runs_bucket(), &progress).unwrap();
            document.is_some_and(|text| {
                serde_json::from_slice::<Value>(&text).unwrap()["ended"][0]["logicalId"] == "Q"
            })
        });
        assert_eq!(world.queues(&top), 1);
        drop(gate);
        let outcome = world.aws.api().wait(&execution).unwrap();
        assert_eq!(outcome.error.as_deref(), Some("ProvisioningFailed"), "{outcome}");
        if can_be_rolled_back && rollback {
            assert!(
                ["rolledBack", "notStarted"].iter().all(|word| outcome.to_string().contains(word)),
                "{outcome}"
            );
        } else {
            assert_eq!([world.queues(&base), world.queues(&top)], [1, 1]);
            world.try_destroy(&[&base]).refused("StackHasActiveImportsError");
            world.destroy_all(&[&base, &top]);
        }
        assert_eq!([world.queues(&base), world.queues(&top)], [0, 0]);
        world.check_not_on_record(&top);
    }
}

#[test]
fn p37_what_has_used_a_failed_early_create_gets_the_second_try() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let table = json!({
        "KeySchema": [{ "AttributeName": "second-try", "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": "second-try", "AttributeType": "S" }],
        "BillingMode": "PAY_PER_REQUEST",
    });
    let more = json!({
        "Table": { "Type": "AWS::DynamoDB::Table", "Properties": table },
        "TableName": setting(&json!({ "Ref": "Table" })),
    });
    world.fault(&json!({
        "type": "AWS::DynamoDB::Table", "operation": "CREATE", "match": "second-try", "mode": "event", "after": true, "delay": 20,
        "error": { "HandlerErrorCode": "GeneralServiceException", "StatusMessage": "not yet" },
    }));
    let gate = hold_producer(&world, "Used");
    let execution = world.start_deploy(app("Used", more), json!({}));
    wait_until("the table has begun", || world.hits("second-try") == 1);
    drop(gate);
    let outcome = api.wait(&execution).unwrap();
    assert!(outcome.succeeded(), "{outcome}");

    let parameter = json!({ "Name": world.physical_id("UsedTop", "TableName") });
    let parameter = api.json(Json::Ssm, "GetParameter", &parameter).unwrap();
    let listed = api.json(Json::DynamoDb, "ListTables", &json!({})).unwrap();
    let mut tables = listed["TableNames"].as_array().unwrap().clone();
    tables.retain(|name| name.as_str().unwrap().starts_with("UsedTop"));
    assert_eq!(tables, [parameter["Parameter"]["Value"].clone()]);
}

#[test]
fn a_stopped_first_deploy_is_destroyed_with_the_stack_that_has_not_begun() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let _without_events = world.quiet();
    for (name, stays_locked) in [("Halted", true), ("Unlocked", false)] {
        let top = format!("{name}Top");
        let gate = hold_producer(&world, name);
        let execution = world.start_deploy(app(name, json!({})), json!({ "noEarlyCreates": true }));
        gate.wait();
        api.stop_execution(&execution).unwrap();
        drop(gate);

        // The command has selected both stacks when its run begins to look for them.
        let listing = Gate::new(&world, FaultRule::on("s3", "ListObjectsV2"), When::Before);
        let assembly = folder(&world, name, &app(name, json!({})));
        thread::scope(|scope| {
            let destroy = scope.spawn(|| run(api, &["destroy", "--app", text(&assembly), "--all", "--yes"]));
            listing.wait();
            if !stays_locked {
                api.delete_object(world.aws.state_bucket(), &format!("cdkd/{top}/us-east-1/lock.json"))
                    .unwrap();
            }
            drop(listing);
            destroy.join().unwrap().shows("destroyed");
        });
        assert_eq!(world.queues(&format!("{name}Base")), 0);
        assert_eq!(world.record_in(&top, "us-east-1"), None);
    }
}

#[test]
fn p37_a_listener_is_made_again_for_the_second_try_of_its_load_balancer() {
    const BALANCER: &str = "AWS::ElasticLoadBalancingV2::LoadBalancer";
    const LISTENER: &str = "AWS::ElasticLoadBalancingV2::Listener";
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let listener = json!({
        "LoadBalancerArn": { "Ref": "Balancer" }, "Port": 80, "Protocol": "HTTP",
        "DefaultActions": [{ "Type": "fixed-response", "FixedResponseConfig": { "StatusCode": "200" } }],
    });
    let more = json!({
        "Balancer": { "Type": BALANCER, "Properties": { "Name": "late-balancer" } },
        "Listener": { "Type": LISTENER, "Properties": listener },
    });
    world.fault(&json!({
        "type": BALANCER, "operation": "CREATE", "match": "late-balancer", "mode": "event", "after": true, "delay": 15,
        "error": { "HandlerErrorCode": "GeneralServiceException", "StatusMessage": "not yet" },
    }));
    let gate = hold_producer(&world, "Heard");
    let execution = world.start_deploy(app("Heard", more), json!({}));
    wait_until("the load balancer has begun", || world.hits("late-balancer") == 1);
    drop(gate);
    let outcome = api.wait(&execution).unwrap();
    assert!(outcome.succeeded(), "{outcome}");

    let request = json!({ "TypeName": LISTENER, "Identifier": world.physical_id("HeardTop", "Listener") });
    let live = api.json(Json::CloudControl, "GetResource", &request).unwrap();
    assert!(live.to_string().contains(&world.physical_id("HeardTop", "Balancer")), "{live}");
}
