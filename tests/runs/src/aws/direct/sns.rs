//! The subscriptions and the policies of topics.
//!
//! Source: Amazon Simple Notification Service API Reference.

use serde_json::{Value, json};

use crate::aws::cloud::{Actor, Cloud, Refusal, text};
use crate::aws::services::unknown;
use crate::aws::types::{SUBSCRIPTION, TOPIC_PART, id_of, identifier_in};

pub fn answer(cloud: &mut Cloud, actor: &Actor, action: &str, mut input: Value) -> Result<Value, Refusal> {
    let subscription = id_of(SUBSCRIPTION, text(&input, "SubscriptionArn"));
    let policy = id_of(TOPIC_PART, text(&input, "TopicArn"));

    let mut output = json!({});
    match action {
        "Subscribe" => {
            let mut properties = input["Attributes"].take();
            for name in ["Endpoint", "Protocol", "TopicArn"] {
                properties[name] = input[name].take();
            }
            output["SubscriptionArn"] = json!(identifier_in(&cloud.put(actor, SUBSCRIPTION, properties)?));
        }
        "ListSubscriptionsByTopic" => output["Subscriptions"] = list_subscriptions(cloud),
        "GetSubscriptionAttributes" => output = cloud.model(&subscription).ok_or(Refusal::NotFound)?,
        "SetSubscriptionAttributes" => cloud.update(actor, &subscription, |subscription| {
            subscription[text(&input, "AttributeName")] = input["AttributeValue"].clone();
        })?,
        "Unsubscribe" => cloud.delete(actor, &subscription)?,
        "GetTopicAttributes" => {
            let document = cloud.model(&policy).map(|policy| policy["PolicyDocument"].to_string());
            output["Attributes"] = json!([{ "key": "Policy", "value": document }]);
        }
        "SetTopicAttributes" => {
            let document: Value = text(&input, "AttributeValue").parse().unwrap_or_default();
            if document["Id"] == "__default_policy_ID" {
                cloud.delete(actor, &policy)?;
            } else {
                cloud.put(
                    actor,
                    TOPIC_PART,
                    json!({ "TopicArn": input["TopicArn"], "PolicyDocument": document }),
                )?;
            }
        }
        _ => unknown(action),
    }
    Ok(output)
}

fn list_subscriptions(cloud: &Cloud) -> Value {
    let mut listed = Vec::new();
    for (id, subscription) in cloud.all_of(SUBSCRIPTION) {
        let mut item = subscription.properties.clone();
        item["SubscriptionArn"] = json!(identifier_in(id));
        listed.push(item);
    }
    listed.into()
}
