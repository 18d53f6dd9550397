//! Stacks that a newer version of the cdkd command line tool has deployed are taken over.

use cdkd_e2e::{World, consumer, producer, says, world};
use serde_json::{Value, json};

use crate::command_line::command::{hint_of, run_hinted};
use crate::migration::adopt::adopt;

/// Gives a deployed stack the record that the tool would have written in version 16.
pub(crate) fn as_of_the_tool(world: &World, stack: &str, change: impl FnOnce(&mut Value)) {
    let mut record = world.record(stack);
    record.as_object_mut().unwrap().remove("deploy");
    record["version"] = json!(16);
    record["stackInstanceId"] = json!("0123456789abcdef");
    record["stackIdFromInstance"] = json!(true);
    change(&mut record);
    let key = format!("cdkd/{stack}/us-east-1/state.json");
    world.aws.api().put_object(world.aws.state_bucket(), &key, record.to_string().as_bytes()).unwrap();
}

#[test]
fn a_stack_of_version_16_is_taken_over_unless_a_field_or_a_lock_prevents_it() {
    let world = world();
    let name = "ToolP";
    world.deploy([producer(name, &["tool-x"]), consumer("ToolC", &["tool-x"])]);
    let queue = world.physical_id(name, "Q");
    as_of_the_tool(&world, name, |record| record["resources"]["Q"]["unsettledProperties"] = json!(["Tags"]));
    let refusal = world.try_deploy(producer(name, &["tool-x"])).refused("UnsupportedStateVersion");
    let cause = adopt(&world, &[name]).refused("CannotAdopt");
    says(&cause, &["`Q`", "has not finished its last change"]);
    assert_eq!(cause["details"]["field"], "unsettledProperties");

    as_of_the_tool(&world, name, |record| record["resources"]["Q"]["unsettledProperties"] = json!([]));
    let planned =
        world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": [name], "options": { "dryRun": true } }));
    assert!(
        planned.output()["notices"].to_string().contains("changes none of its resources"),
        "{}",
        planned.outcome
    );
    adopt(&world, &[name, "ToolNothing"]).refused("CannotAdopt");
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    let object_key = "cdkd/ToolP/us-east-1/lock.json";
    let lock = json!({ "owner": "a laptop", "timestamp": 1, "expiresAt": 4_102_444_800_000_u64, "operation": "deploy" });
    api.put_object(bucket, object_key, lock.to_string().as_bytes()).unwrap();
    adopt(&world, &[name]).refused("StackLocked");
    api.delete_object(bucket, object_key).unwrap();
    assert_eq!(world.record(name)["version"], 16);

    run_hinted(api, hint_of(&refusal), "cdkdctl adopt").shows("deployed");
    assert_eq!((world.record(name)["version"].clone(), world.aws.lock(name).unwrap()), (json!(9), None));
    let changed = cdkd_e2e::producer_of(name, &["tool-x"], &json!({ "VisibilityTimeout": 77 }), &json!({}));
    world.deploy(changed);
    assert_eq!(api.queue(&queue).unwrap().unwrap()["VisibilityTimeout"], "77");
    world.try_destroy(&[name]).refused("StackHasActiveImportsError");
    world.destroy_all(&[name, "ToolC"]);
    assert!(!world.queue_lives(&queue));
}
