//! A version of a function follows the values that the function imports, or holds them if it is pinned.

use cdkd_e2e::{Gate, Stack, World, import, says, world};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::{Value, json};

use crate::cross_stack::followers::{follow, lives, queue};

/// Returns a function that answers with a number from its code, and with the ARN of the queue that `producer` exports.
fn function(number: u32, producer: &str) -> (String, Value) {
    let code =
        format!("import os\ndef handler(event, context):\n    return [{number}, os.environ['QUEUE']]\n");
    let environment = json!({ "Variables": { "QUEUE": import(&format!("{producer}-arn")) } });
    (code, environment)
}

/// Returns a stack with a [`function`], a version with a handwritten id, and the alias `live`.
fn handwritten(number: u32) -> Stack {
    let (code, environment) = function(number, "Pinned");
    let statement = json!({ "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" });
    let resources = json!({
        "Role": { "Type": "AWS::IAM::Role", "Properties": {
            "AssumeRolePolicyDocument": { "Version": "2012-10-17", "Statement": [statement] },
        } },
        "Fn": { "Type": "AWS::Lambda::Function", "Properties": {
            "FunctionName": "pinned", "Runtime": "python3.13", "Handler": "index.handler", "Timeout": 20,
            "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Code": { "ZipFile": code }, "Environment": environment,
        } },
        "Release": { "Type": "AWS::Lambda::Version", "Properties": { "FunctionName": { "Ref": "Fn" } } },
        "Live": { "Type": "AWS::Lambda::Alias", "Properties": {
            "FunctionName": { "Ref": "Fn" }, "Name": "live", "FunctionVersion": { "Fn::GetAtt": ["Release", "Version"] },
        } },
    });
    Stack::with("PinnedUser", &resources)
}

/// Returns the number and the name of the queue with which the alias of a function answers.
fn live(world: &World, function: &str) -> String {
    let answer = world.aws.api().invoke(&format!("{function}:live"), &json!({})).unwrap();
    format!("{} {}", answer[0], answer[1].as_str().unwrap().rsplit(':').next().unwrap())
}

/// Returns a template of SAM with a [`function`] and the alias `live`.
fn sam_template(name: &str, number: u32, producer: &str) -> Value {
    let (code, environment) = function(number, producer);
    json!({
        "Transform": "AWS::Serverless-2016-10-31",
        "Resources": { "Fn": { "Type": "AWS::Serverless::Function", "Properties": {
            "FunctionName": name, "Runtime": "python3.13", "Handler": "index.handler", "Timeout": 20,
            "InlineCode": code, "Environment": environment, "AutoPublishAlias": "live",
        } } },
    })
}

#[test]
fn code_that_has_failed_once_gets_its_retained_version_back() {
    let world = world();
    let stack = |number| Stack::new("RetriedUser", &sam_template("retried", number, "Retried"));
    world.deploy(queue("Retried", "retried"));
    world.deploy(stack(1));

    // The second failure rolls back a deploy that has reused the version.
    for _ in 0..2 {
        let refusal = FaultRule::on("lambda", "UpdateAlias").nth(1);
        let _refusal = world.rule(refusal.answer(400, "InvalidParameterValueException", "not now"));
        says(&world.try_deploy(stack(2)).refused("ProvisioningFailed"), &["not now"]);
        world.deploy(stack(1));
        assert_eq!(live(&world, "retried"), "1 retried");
    }

    world.deploy(stack(2));
    assert_eq!(live(&world, "retried"), "2 retried");
    assert_eq!(world.deploy(stack(2)).word(), "unchanged");
}

#[test]
fn p36_the_alias_of_a_sam_function_follows_a_replaced_queue() {
    let world = world();
    world.give_up_data();
    let template = sam_template("of-sam", 1, "Sam");
    world.deploy(queue("Sam", "sam-one"));
    world.deploy(Stack::new("SamUser", &template));
    follow(&world, queue("Sam", "sam-two")).output();
    assert_eq!(live(&world, "of-sam"), "1 sam-two");
    assert!(!lives(&world, "sam-one"));

    // The rollback retains the new version, and no later deploy may take it into use for another queue.
    let refusal = world.rule(FaultRule::on("lambda", "UpdateAlias").nth(1).answer(
        400,
        "InvalidParameterValueException",
        "not now",
    ));
    follow(&world, queue("Sam", "sam-three")).refused("ProvisioningFailed");
    drop(refusal);
    assert_eq!(live(&world, "of-sam"), "1 sam-two");
    assert!(lives(&world, "sam-two"));
    follow(&world, queue("Sam", "sam-four")).output();
    assert_eq!(live(&world, "of-sam"), "1 sam-four");
    assert_eq!(world.deploy(Stack::new("SamUser", &template)).word(), "unchanged");
}

#[test]
fn p36_a_handwritten_version_follows_until_it_is_pinned_and_then_holds_its_queue() {
    let world = world();
    world.give_up_data();
    world.deploy(queue("Pinned", "pinned-one"));
    world.deploy(handwritten(1));

    // The run ends between the update of the function and the new version.
    let refusal = world.rule(FaultRule::on("lambda", "PublishVersion").answer(
        400,
        "InvalidParameterValueException",
        "not now",
    ));
    let without_rollback = json!({ "options": { "onExportChange": "follow", "rollback": false } });
    world.deploy_with(queue("Pinned", "pinned-two"), without_rollback).refused("ProvisioningFailed");
    drop(refusal);
    assert!(lives(&world, "pinned-one"));
    follow(&world, queue("Pinned", "pinned-two")).output();
    assert_eq!(live(&world, "pinned"), "1 pinned-two");
    assert!(!lives(&world, "pinned-one"));

    let warnings = world.deploy(handwritten(2)).output()["warnings"].to_string();
    assert!(warnings.contains("`Fn` changes, but `Release` keeps an earlier configuration"), "{warnings}");
    let dry_run = json!({ "options": { "onExportChange": "follow", "dryRun": true } });
    let planned = world.deploy_with(queue("Pinned", "pinned-three"), dry_run);
    assert_eq!(planned.output()["refusals"][0]["code"], "StackHasActiveImportsError");
    let held = follow(&world, queue("Pinned", "pinned-three")).refused("StackHasActiveImportsError");
    says(&held, &["`Release` of PinnedUser"]);
    assert!(!lives(&world, "pinned-three"));
    assert_eq!(live(&world, "pinned"), "1 pinned-two");
    assert!(lives(&world, "pinned-two"));

    let anew = json!({ "options": { "onExportChange": "follow" }, "recreate": ["PinnedUser.Release"] });
    world.deploy_with(queue("Pinned", "pinned-three"), anew).output();
    assert_eq!(live(&world, "pinned"), "2 pinned-three");
    assert!(!lives(&world, "pinned-two"));

    // Somebody publishes the changed function first. That must not make the older version count as current.
    let gate = Gate::new(&world, FaultRule::on("lambda", "ListVersionsByFunction"), When::Before);
    let following = json!({ "options": { "onExportChange": "follow" } });
    let execution = world.start_deploy(queue("Pinned", "pinned-four"), following);
    gate.wait();
    let api = world.aws.api();
    api.rest_ok("lambda", http::Method::POST, "/2015-03-31/functions/pinned/versions", &[], b"{}").unwrap();
    drop(gate);
    says(&api.wait(&execution).unwrap().cause_json(), &["has not changed since its version"]);
    assert_eq!(live(&world, "pinned"), "2 pinned-three");
    assert!(lives(&world, "pinned-three"));
}
