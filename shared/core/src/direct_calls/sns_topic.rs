//! Creates, updates and deletes an `AWS::SNS::Topic` by direct calls to SNS. Cloud Control would wait 45 seconds after
//! each delete.
//!
//! Source: Amazon SNS API Reference.

use serde_json::{Map, Value, json};

use super::{Calls, Change, OrStop, ServiceType, Stop, document_as_text, is_on, made_by_others, pick};
use crate::resource_types::Service::Sns;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::SNS::Topic",
    properties: &[
        "ArchivePolicy",
        "ContentBasedDeduplication",
        "DisplayName",
        "FifoThroughputScope",
        "FifoTopic",
        "KmsMasterKeyId",
        "SignatureVersion",
        "Tags",
        "TopicName",
        "TracingConfig",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(|calls, arn| {
        calls.call_tolerating(Sns.idempotent("DeleteTopic"), json!({ "TopicArn": arn }), &["NotFound"])
    }),
};

fn create(calls: &mut Calls<'_>, topic: &Value) -> OrStop<Value> {
    let mut input = json!({ "Name": topic["TopicName"], "Attributes": attributes(topic, |_| true) });
    if let Some(tags) = topic.get("Tags") {
        input["Tags"] = tags.clone();
    }
    // `CreateTopic` also succeeds if the topic exists with the same tags, and is refused if they differ. One of the
    // tags is `cdkd:token`, which is unique to this create. So a success never takes over somebody else's topic.
    match calls.call_or_refusal(Sns.action("CreateTopic"), input)? {
        Ok(made) => Ok(json!({ "TopicArn": made["TopicArn"] })),
        Err(refusal) if refusal.message.contains("already exists") => Err(made_by_others()),
        Err(refusal) => Err(Stop::Refused(refusal)),
    }
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let arn = change.identifier;
    // A removed attribute needs its default value, so such an update is handed to Cloud Control.
    change.must_not_remove(ATTRIBUTES)?;
    for (name, value) in attributes(change.desired, |name| change.affects(name)) {
        let input = json!({ "TopicArn": arn, "AttributeName": name, "AttributeValue": value });
        calls.call(Sns.idempotent("SetTopicAttributes"), input)?;
    }

    let (tags, keys) = change.tags_to_set_and_remove();
    if !tags.is_empty() {
        calls.call(Sns.idempotent("TagResource"), json!({ "ResourceArn": arn, "Tags": tags }))?;
    }
    if !keys.is_empty() {
        calls.call(Sns.idempotent("UntagResource"), json!({ "ResourceArn": arn, "TagKeys": keys }))?;
    }
    Ok(())
}

/// The properties that are attributes of the topic under the same name.
const ATTRIBUTES: &[&str] = &[
    "ArchivePolicy",
    "ContentBasedDeduplication",
    "DisplayName",
    "FifoThroughputScope",
    "FifoTopic",
    "KmsMasterKeyId",
    "SignatureVersion",
    "TracingConfig",
];

/// Returns the wanted properties as attributes, whose values are all texts.
fn attributes(topic: &Value, wanted: impl Fn(&str) -> bool) -> Map<String, Value> {
    let is_fifo = is_on(topic, "FifoTopic");
    let mut attributes = Map::new();
    for (name, value) in pick(topic, ATTRIBUTES) {
        // SNS refuses these for a standard topic, even if they are false.
        if !is_fifo && ["FifoTopic", "ContentBasedDeduplication"].contains(&name.as_str()) {
            continue;
        }
        if wanted(&name) {
            attributes.insert(name, document_as_text(&value));
        }
    }
    attributes
}
