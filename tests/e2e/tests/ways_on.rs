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
