//! Sets the policy of one queue or topic by a direct call. cdkd splits each `AWS::SQS::QueuePolicy` and
//! `AWS::SNS::TopicPolicy` into such policies, one per queue or topic. Cloud Control would wait 60 and 30 seconds after
//! each operation.
//!
//! Sources: Amazon SQS API Reference; Amazon SNS API Reference.

use serde_json::{Value, json};

use super::sqs_queue::GONE;
use super::{Calls, ExistenceCheck, OrStop, ServiceType, Stop, document_as_text, items, text};
use crate::arn::Arn;
use crate::resource_types::Service::{Sns, Sqs};

pub(super) const OF_QUEUE: ServiceType = ServiceType {
    name: "AWS::SQS::QueueInlinePolicy",
    properties: &["PolicyDocument", "Queue"],
    create: Some(|calls, policy| {
        set_queue_policy(calls, text(policy, "Queue"), &policy["PolicyDocument"], NONE_IGNORED)
            .map(|()| json!({}))
    }),
    update: Some(|calls, change| {
        set_queue_policy(calls, change.identifier, new_document(change.desired)?, NONE_IGNORED)
    }),
    // An empty text removes the policy.
    delete: Some(|calls, url| set_queue_policy(calls, url, &json!(""), GONE)),
};

pub(super) const OF_TOPIC: ServiceType = ServiceType {
    name: "AWS::SNS::TopicInlinePolicy",
    properties: &["PolicyDocument", "TopicArn"],
    create: Some(|calls, policy| {
        set_topic_policy(calls, text(policy, "TopicArn"), &policy["PolicyDocument"], NONE_IGNORED)
            .map(|()| json!({}))
    }),
    update: Some(|calls, change| {
        set_topic_policy(calls, change.identifier, new_document(change.desired)?, NONE_IGNORED)
    }),
    // A topic always has a policy, so the delete restores the default one.
    delete: Some(|calls, arn| set_topic_policy(calls, arn, &default_topic_policy(arn), &["NotFound"])),
};

// SQS and SNS silently overwrite a policy, so the lifecycle checks for an existing one before a create.
pub(super) const EXISTS_ON_QUEUE: ExistenceCheck =
    ExistenceCheck { name: OF_QUEUE.name, find: find_on_queue };
pub(super) const EXISTS_ON_TOPIC: ExistenceCheck =
    ExistenceCheck { name: OF_TOPIC.name, find: find_on_topic };

/// For a create or an update, a missing queue or topic is an error like any other.
const NONE_IGNORED: &[&str] = &[];

/// The id of the policy that SNS gives a new topic.
const DEFAULT_TOPIC_POLICY_ID: &str = "__default_policy_ID";

/// Returns the URL of the queue, if the queue has a policy.
fn find_on_queue(calls: &mut Calls<'_>, policy: &Value) -> OrStop<Option<String>> {
    let input = json!({ "QueueUrl": policy["Queue"], "AttributeNames": ["Policy"] });
    let response = calls.try_call(Sqs.idempotent("GetQueueAttributes"), input, GONE)?.unwrap_or_default();
    let has_policy = !text(&response["Attributes"], "Policy").is_empty();
    if has_policy { Ok(Some(text(policy, "Queue").to_owned())) } else { Ok(None) }
}

/// Returns the ARN of the topic, if the topic has another policy than the default one.
fn find_on_topic(calls: &mut Calls<'_>, policy: &Value) -> OrStop<Option<String>> {
    let input = json!({ "TopicArn": policy["TopicArn"] });
    let response =
        calls.try_call(Sns.idempotent("GetTopicAttributes"), input, &["NotFound"])?.unwrap_or_default();
    let has_policy = items(&response, "Attributes").iter().any(is_custom_topic_policy);
    if has_policy { Ok(Some(text(policy, "TopicArn").to_owned())) } else { Ok(None) }
}

/// Whether an attribute of a topic, such as `{"key": "Policy", "value": "{…}"}`, is a policy other than the default
/// one. Only the `Id` of the policy decides that.
fn is_custom_topic_policy(attribute: &Value) -> bool {
    if attribute["key"] != "Policy" {
        return false;
    }
    let policy = text(attribute, "value").parse::<Value>();
    policy.is_ok_and(|policy| policy["Id"] != DEFAULT_TOPIC_POLICY_ID)
}

/// Returns the policy that an update sets. An update without one is left to Cloud Control.
fn new_document(policy: &Value) -> OrStop<&Value> {
    policy.get("PolicyDocument").ok_or(Stop::ByCloudControl)
}

fn set_queue_policy(calls: &mut Calls<'_>, url: &str, policy: &Value, ignored_codes: &[&str]) -> OrStop<()> {
    let input = json!({ "QueueUrl": url, "Attributes": { "Policy": document_as_text(policy) } });
    calls.try_call(Sqs.idempotent("SetQueueAttributes"), input, ignored_codes).map(drop)
}

fn set_topic_policy(calls: &mut Calls<'_>, arn: &str, policy: &Value, ignored_codes: &[&str]) -> OrStop<()> {
    let input =
        json!({ "TopicArn": arn, "AttributeName": "Policy", "AttributeValue": document_as_text(policy) });
    calls.try_call(Sns.idempotent("SetTopicAttributes"), input, ignored_codes).map(drop)
}

/// Returns the policy that SNS gives a new topic. It allows only the account of the topic.
fn default_topic_policy(arn: &str) -> Value {
    let actions = [
        "SNS:GetTopicAttributes",
        "SNS:SetTopicAttributes",
        "SNS:AddPermission",
        "SNS:RemovePermission",
        "SNS:DeleteTopic",
        "SNS:Subscribe",
        "SNS:ListSubscriptionsByTopic",
        "SNS:Publish",
    ];
    json!({ "Version": "2008-10-17", "Id": DEFAULT_TOPIC_POLICY_ID, "Statement": [{
        "Sid": "__default_statement_ID", "Effect": "Allow", "Principal": { "AWS": "*" }, "Action": actions, "Resource": arn,
        "Condition": { "StringEquals": { "AWS:SourceOwner": Arn::parse(arn).map(|arn| arn.account) } },
    }] })
}
