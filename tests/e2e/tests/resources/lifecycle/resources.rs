//! Resources and documents for templates.

use serde_json::{Value, json};

pub(crate) const TABLE: &str = "AWS::DynamoDB::Table";
pub(crate) const SEND: &str = "sqs:SendMessage";
pub(crate) const RECEIVE: &str = "sqs:ReceiveMessage";

pub(crate) fn resource(type_name: &str, properties: &Value) -> Value {
    json!({ "Type": type_name, "Properties": properties })
}

pub(crate) fn allow(action: &str) -> Value {
    json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": action, "Resource": "*" }] })
}

/// Returns the policy of a queue or a topic that lets a service do something.
pub(crate) fn allow_service(service: &str, action: &str) -> Value {
    let mut policy = allow(action);
    policy["Statement"][0]["Principal"] = json!({ "Service": format!("{service}.amazonaws.com") });
    policy
}

pub(crate) fn trust(service: &str) -> Value {
    json!({ "Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": format!("{service}.amazonaws.com") },
    }] })
}

/// Returns `Policies` of a role that IAM refuses.
pub(crate) fn malformed_policies() -> Value {
    let mut document = allow(SEND);
    document["Statement"][0]["Effect"] = json!("Perhaps");
    json!([{ "PolicyName": "malformed", "PolicyDocument": document }])
}

/// Returns an `AWS::IAM::Policy` with the name `grants`.
pub(crate) fn policy(role: &str, action: &str) -> Value {
    resource(
        "AWS::IAM::Policy",
        &json!({ "PolicyName": "grants", "Roles": [role], "PolicyDocument": allow(action) }),
    )
}

/// Returns an `AWS::IAM::RolePolicy` with the name `grants`.
pub(crate) fn role_policy(role: &str, action: &str) -> Value {
    let properties = json!({ "PolicyName": "grants", "RoleName": role, "PolicyDocument": allow(action) });
    resource("AWS::IAM::RolePolicy", &properties)
}

pub(crate) fn alias(name: &str, key: &str) -> Value {
    resource("AWS::KMS::Alias", &json!({ "AliasName": name, "TargetKeyId": key }))
}

pub(crate) fn queue_arn(name: &str) -> String {
    format!("arn:aws:sqs:us-east-1:123456789012:{name}")
}

pub(crate) fn subscription(topic: &str, queue: &str) -> Value {
    resource(
        "AWS::SNS::Subscription",
        &json!({ "TopicArn": topic, "Protocol": "sqs", "Endpoint": queue_arn(queue) }),
    )
}

pub(crate) fn table(key: &str) -> Value {
    json!({ "Type": TABLE, "Properties": {
        "BillingMode": "PAY_PER_REQUEST", "KeySchema": [{ "AttributeName": key, "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": key, "AttributeType": "S" }],
    } })
}
