//! After each of these mishaps, the next ordinary command works.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use cdkd_e2e::{App, Handler, QUEUE, Stack, consumer, producer, setting, success, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command::run;
use crate::lifecycle::resources::resource;
use crate::lifecycle::runs::{document, plan};
use crate::restored::{has_marker, mark, retained};

fn stack(name: &str, mut resources: Value) -> Stack {
    resources["P"] = setting(&json!("deployed"));
    Stack::with(name, &resources)
}

#[test]
fn a_feature_that_is_merged_again_gets_its_retained_resources_back() {
    let world = world();
    let feature = || {
        stack(
            "Merged",
            json!({
                "Name": resource("AWS::SSM::Parameter", &json!({ "Name": "merged", "Type": "String", "Value": "on" })),
                "Fixed": retained(resource(QUEUE, &json!({ "QueueName": "merged-fixed" }))),
                "Derived": retained(resource(QUEUE, &json!({ "QueueName": { "Fn::Sub": "${Name}-derived" } }))),
            }),
        )
    };
    world.deploy(feature());
    let queues = ["Fixed", "Derived"].map(|id| (id, mark(&world, "Merged", id)));
    world.deploy(stack("Merged", json!({})));

    let shown = document(&world, &plan(&world, feature()), "result.json");
    world.deploy(feature());
    for (id, url) in queues {
        assert!(shown.contains(&url) && has_marker(&world, "Merged", id, &url), "{id}: {shown}");
    }
}

#[test]
fn the_hint_names_a_resource_that_was_deleted_by_hand_and_reverts_only_its_stack() {
    let world = world();
    let api = world.aws.api();
    let mut resources = json!({ "Letters": { "Type": QUEUE } });
    world.deploy(stack("ByHand", resources.clone()));
    api.json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": world.physical_id("ByHand", "Letters") }))
        .unwrap();

    let redrive =
        json!({ "deadLetterTargetArn": { "Fn::GetAtt": ["Letters", "Arn"] }, "maxReceiveCount": 3 });
    resources["Jobs"] = resource(QUEUE, &json!({ "RedrivePolicy": redrive }));
    let hint = world.try_deploy(stack("ByHand", resources)).refused("ProvisioningFailed")["hint"].to_string();
    assert!(hint.contains("`Letters`") && hint.contains("cdkdctl drift ByHand --revert"), "{hint}");
}
