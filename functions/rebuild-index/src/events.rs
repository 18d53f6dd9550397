//! Finds out which stacks' state records an event is about. The event is normally an SQS batch of EventBridge events
//! about writes to the state bucket. An S3 notification, or a single event without the queue, works too. For example,
//! the key `cdkd/Api/eu-west-1/state.json` names the stack `Api` in `eu-west-1`.

use std::collections::BTreeMap;

use aws_lambda_events::eventbridge::EventBridgeEvent;
use aws_lambda_events::s3::{S3Entity, S3Event};
use aws_lambda_events::sqs::SqsMessage;
use cdkd_core::name::RecordKey;
use percent_encoding::percent_decode_str;
use serde::Deserialize as _;
use serde_json::Value;

/// Returns the records that a batch names, each with the ids of the messages that name it. The id is empty for an event
/// that did not come through SQS. Events about other objects are left out. If a record cannot be processed, the caller
/// has its messages delivered again.
pub(crate) fn messages_by_record(event: &Value, prefix: &str) -> BTreeMap<RecordKey, Vec<String>> {
    let mut found: BTreeMap<RecordKey, Vec<String>> = BTreeMap::new();
    let mut add_records = |message_id: &str, body: &Value| {
        for object_key in object_keys(body) {
            if let Some(record) = parse_record_key(&object_key, prefix) {
                found.entry(record).or_default().push(message_id.to_owned());
            }
        }
    };

    // Each message is parsed by itself, so that a malformed one does not hide the others.
    let messages: Vec<SqsMessage> =
        event_items(event).filter_map(|record| SqsMessage::deserialize(record).ok()).collect();
    // Without any message body, the event did not come through SQS, and has no message id. The entries of an S3
    // notification are in `Records` too, but have no body.
    if messages.iter().all(|message| message.body.is_none()) {
        add_records("", event);
    }

    for message in messages {
        // A body that is not JSON names no record.
        if let Ok(body) = serde_json::from_str(&message.body.unwrap_or_default()) {
            add_records(&message.message_id.unwrap_or_default(), &body);
        }
    }
    found
}

/// Returns the object keys that an event names. They are plain in events of EventBridge, and URL-encoded in
/// notifications of S3.
fn object_keys(event: &Value) -> Vec<String> {
    if let Ok(event) = EventBridgeEvent::<S3Entity>::deserialize(event) {
        return event.detail.object.key.into_iter().collect();
    }
    if let Ok(event) = S3Event::deserialize(event) {
        return event
            .records
            .iter()
            .filter_map(|record| record.s3.object.key.as_deref())
            .map(url_decode)
            .collect();
    }
    keys_of_partial_event(event)
}

/// Returns the object keys of an event that lacks fields which AWS always sends, such as one that a person has written.
fn keys_of_partial_event(event: &Value) -> Vec<String> {
    match event["detail"]["object"]["key"].as_str() {
        Some(key) => vec![key.to_owned()],
        None => event_items(event)
            .filter_map(|record| record["s3"]["object"]["key"].as_str())
            .map(url_decode)
            .collect(),
    }
}

/// Returns the messages of an SQS batch, or the entries of an S3 notification. AWS calls both `Records`.
fn event_items(event: &Value) -> impl Iterator<Item = &Value> {
    event["Records"].as_array().into_iter().flatten()
}

/// Parses `{prefix}/{stack}/{region}/state.json`.
fn parse_record_key(key: &str, prefix: &str) -> Option<RecordKey> {
    let rest = key.strip_prefix(prefix)?.strip_prefix('/')?.strip_suffix("/state.json")?;
    let (stack, region) = rest.split_once('/')?;
    RecordKey::parse(stack, region).ok()
}

/// Decodes `My%7EChild+x` to `My~Child x`. What is not a valid escape stays as it is.
fn url_decode(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn names(event: &Value) -> Vec<String> {
        messages_by_record(event, "cdkd")
            .into_iter()
            .map(|(key, messages)| format!("{key} {}", messages.join(",")))
            .collect()
    }

    #[test]
    fn f4_keys_are_encoded_in_notifications_and_plain_from_event_bridge() {
        let notification = |key: &str| json!({"Records": [{"s3": {"object": {"key": key}}}]});
        let bridge = |key: &str| json!({"detail-type": "Object Created", "detail": {"object": {"key": key}}});
        let plain = "cdkd/My~Child/us-east-1/state.json";
        for event in
            [notification("cdkd/My%7EChild/us-east-1/state.json"), notification(plain), bridge(plain)]
        {
            assert_eq!(names(&event), ["My~Child (us-east-1) "]);
        }
        let batch = json!({"Records": [
            {"messageId": "1", "body": bridge(plain).to_string()},
            {"messageId": "2", "body": notification("cdkd/A/us-east-1/state.json").to_string()},
            {"messageId": "3", "body": bridge(plain).to_string()},
            {"messageId": "4", "body": "no JSON"},
        ]});
        assert_eq!(names(&batch), ["A (us-east-1) 2", "My~Child (us-east-1) 1,3"]);
    }

    /// The fields are those of the Amazon S3 User Guide, "Event message structure" and "EventBridge event message structure".
    #[test]
    fn whole_events_of_aws_have_the_types_of_the_library() {
        let bridge = json!({
            "version": "0", "id": "1", "detail-type": "Object Deleted", "source": "aws.s3", "account": "123456789012",
            "time": "2026-01-02T03:04:05Z", "region": "us-east-1", "resources": ["arn:aws:s3:::state"],
            "detail": {
                "version": "0", "bucket": {"name": "state"}, "reason": "DeleteObject",
                "object": {"key": "cdkd/A/us-east-1/state.json", "sequencer": "0A"},
            },
        });
        let notification = json!({"Records": [{
            "eventVersion": "2.1", "eventSource": "aws:s3", "eventTime": "2026-01-02T03:04:05.000Z",
            "eventName": "ObjectCreated:Put", "userIdentity": {"principalId": "A"},
            "requestParameters": {"sourceIPAddress": "192.0.2.1"},
            "s3": {"bucket": {"name": "state"}, "object": {"key": "cdkd/B%7EC/us-east-1/state.json", "size": 7}},
        }]});
        EventBridgeEvent::<S3Entity>::deserialize(&bridge).unwrap();
        S3Event::deserialize(&notification).unwrap();
        assert_eq!(names(&notification), ["B~C (us-east-1) "]);
        let batch = json!({"Records": [
            {"messageId": "1", "body": bridge.to_string(), "attributes": {"ApproximateReceiveCount": "1"}},
            {"messageId": "2", "body": 5},
            {"messageId": "3", "body": notification.to_string(), "messageAttributes": {}},
        ]});
        assert_eq!(names(&batch), ["A (us-east-1) 1", "B~C (us-east-1) 3"]);
    }

    #[test]
    fn what_is_no_record_is_passed_over() {
        for key in [
            "cdkd/_index/us-east-1/exports.json",
            "cdkd/_index/us-east-1/state.json",
            "cdkd/A/us-east-1/lock.json",
            "cdkd/A/state.json",
            "other/A/us-east-1/state.json",
            "cdkd/A/b/us-east-1/state.json",
            "%",
            "%zz",
        ] {
            let event = json!({"Records": [{"s3": {"object": {"key": key}}}]});
            assert_eq!(names(&event), [] as [String; 0], "{key}");
        }
        for event in [json!({}), json!(null), json!({"Records": 5}), json!({"detail": []})] {
            assert_eq!(names(&event), [] as [String; 0]);
        }
    }
}
