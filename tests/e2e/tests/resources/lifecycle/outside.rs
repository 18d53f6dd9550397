//! Makes and reads things in AWS as another tool does.

use cdkd_e2e::World;
use cdkd_test_support::{Api, Json, Query};
use serde_json::{Value, json};

use super::resources::{queue_arn, trust};

pub(super) fn make_role(world: &World, name: &str) {
    let trust = trust("lambda").to_string();
    let request = [("RoleName", name), ("AssumeRolePolicyDocument", &trust)];
    world.aws.api().query(Query::Iam, "CreateRole", &request).unwrap();
}

/// Returns the inline policy `grants` of a role.
pub(super) fn grants(world: &World, role: &str) -> Option<Value> {
    world.aws.api().role(role).unwrap().unwrap().inline.remove("grants")
}

pub(super) fn make_key(world: &World) -> String {
    let made = world.aws.api().json(Json::Kms, "CreateKey", &json!({})).unwrap();
    made["KeyMetadata"]["KeyId"].as_str().unwrap().to_owned()
}

/// Returns the key to which an alias leads.
pub(super) fn key_of(world: &World, alias: &str) -> Option<String> {
    let found = world.aws.api().json(Json::Kms, "DescribeKey", &json!({ "KeyId": alias })).ok()?;
    found["KeyMetadata"]["KeyId"].as_str().map(str::to_owned)
}

pub(super) fn make_topic(api: &Api, name: &str) -> String {
    api.query(Query::Sns, "CreateTopic", &[("Name", name)]).unwrap().get("TopicArn").unwrap().to_owned()
}

pub(super) fn subscribe(api: &Api, topic: &str, queue: &str) -> String {
    let request = [("TopicArn", topic), ("Protocol", "sqs"), ("Endpoint", &queue_arn(queue))];
    api.query(Query::Sns, "Subscribe", &request).unwrap().get("SubscriptionArn").unwrap().to_owned()
}

pub(super) fn endpoints(api: &Api, topic: &str) -> Vec<String> {
    api.subscriptions(topic).unwrap().into_iter().map(|subscription| subscription.endpoint).collect()
}

/// Returns the answer of a service with the protocol REST-JSON, if it knows the path.
pub(super) fn get(world: &World, service: &str, path: &str) -> Option<Value> {
    let answer = world.aws.api().rest_ok(service, http::Method::GET, path, &[], &[]).ok()?;
    Some(serde_json::from_slice(&answer.body).unwrap())
}
