//! Policies of queues that no stack has.

use cdkd_e2e::{App, World, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::run;
use crate::rollbacks::restored::stack;

fn document(sid: &str) -> Value {
    let statement = json!({
        "Sid": sid, "Effect": "Allow", "Principal": { "Service": "sns.amazonaws.com" }, "Action": "sqs:SendMessage", "Resource": "*",
    });
    json!({ "Version": "2012-10-17", "Statement": [statement] })
}

fn policy(url: &str, sid: &str) -> Value {
    json!({ "Policy": { "Type": "AWS::SQS::QueuePolicy", "Properties": { "Queues": [url], "PolicyDocument": document(sid) } } })
}

fn create_queue(world: &World, request: &Value) -> String {
    world.aws.api().json(Json::Sqs, "CreateQueue", request).unwrap()["QueueUrl"].as_str().unwrap().to_owned()
}

fn has_statement(world: &World, url: &str, sid: &str) -> bool {
    Value::from(world.aws.api().queue(url).unwrap().unwrap()).to_string().contains(sid)
}

#[test]
fn an_existing_policy_is_overwritten_only_after_its_import() {
    let world = world();
    let attributes = json!({ "Policy": document("ByHand").to_string() });
    let url = create_queue(&world, &json!({ "QueueName": "with-a-policy", "Attributes": attributes }));
    let app = |name: &str| stack(name, &json!("x"), &policy(&url, name));
    let import = |name: &str| world.deploy_with(app(name), json!({ "adopt": { name: { "Policy": url } } }));
    world.try_deploy(app("Importer")).refused("ProvisioningFailed");
    world
        .deploy_with(app("Importer"), json!({ "adopt": { "Importer": { "Policy": "another" } } }))
        .refused("CannotAdopt");
    assert!(has_statement(&world, &url, "ByHand"));
    assert_eq!(import("Importer").word(), "deployed");
    assert!(has_statement(&world, &url, "Importer"));
    assert_eq!(world.deploy(app("Importer")).word(), "unchanged");
    import("Latecomer").refused("CannotAdopt");
    assert!(has_statement(&world, &url, "Importer"));
}

#[test]
fn a_policy_that_has_gone_to_a_later_stack_returns_with_a_rollback() {
    let world = world();
    let url = create_queue(&world, &json!({ "QueueName": "with-a-wandering-policy" }));
    let app = |first: Value, second: Value| {
        App::from([
            stack("HopFirst", &json!("x"), &first),
            stack("HopSecond", &json!("x"), &second).after(&["HopFirst"]),
        ])
    };
    world.deploy(app(policy(&url, "InFirst"), json!({})));
    world.deploy(app(json!({}), policy(&url, "InSecond")));
    run(world.aws.api(), &["rollback", "HopFirst", "HopSecond", "--yes"]).shows("deployed");
    assert!(has_statement(&world, &url, "InFirst"));
}

#[test]
fn a_queue_is_imported_together_with_its_policy() {
    let world = world();
    let attributes = json!({ "Policy": document("ByHand").to_string() });
    let url = create_queue(&world, &json!({ "QueueName": "both-at-once", "Attributes": attributes }));
    let mut resources = policy(&url, "OfApp");
    resources["Policy"]["Properties"]["Queues"] = json!([{ "Ref": "Queue" }]);
    resources["Queue"] = json!({ "Type": "AWS::SQS::Queue" });
    let app = || stack("BothAtOnce", &json!("x"), &resources);
    let import = |id: &str| {
        world.deploy_with(app(), json!({ "adopt": { "BothAtOnce": { "Queue": url, "Policy": id } } }))
    };
    import("another").refused("CannotAdopt");
    assert_eq!(import(&url).word(), "deployed");
    world.deploy(app());
    assert!(has_statement(&world, &url, "OfApp"));
}
