//! Creates, updates and deletes an `AWS::SNS::Subscription` by direct calls to SNS, which are faster than Cloud
//! Control. `Subscribe` also succeeds for an existing subscription, so the lifecycle first checks with
//! [`EXISTENCE_CHECK`] that it takes over nobody else's.
//!
//! Source: Amazon SNS API Reference.

use serde_json::{Value, json};

use super::checkpoint::NO_NOTE;
use super::{
    Calls, Change, ExistenceCheck, OrStop, ServiceType, Stop, Timeout, document_as_text, items,
    made_by_others, pick, refused, text,
};
use crate::arn::Arn;
use crate::name::Region;
use crate::resource_types::Service::Sns;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::SNS::Subscription",
    properties: &[
        "DeliveryPolicy",
        "Endpoint",
        "FilterPolicy",
        "FilterPolicyScope",
        "Protocol",
        "RawMessageDelivery",
        "RedrivePolicy",
        "ReplayPolicy",
        "SubscriptionRoleArn",
        "TopicArn",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(delete),
};

pub(super) const EXISTENCE_CHECK: ExistenceCheck = ExistenceCheck { name: TYPE.name, find };

/// How long a create waits for the topic to list the subscription. SNS may return the subscription of a deleted topic
/// for up to a minute (see `is_listed_by_topic`).
const CREATE_TIMEOUT: Timeout = Timeout {
    minutes: 5,
    message: "the topic does not list the new subscription after 5 minutes; deploy again",
};

fn create(calls: &mut Calls<'_>, subscription: &Value) -> OrStop<Value> {
    let mut input = pick(subscription, &["Endpoint", "Protocol", "TopicArn"]);
    let attributes = pick(subscription, ATTRIBUTES).into_iter();
    let attributes: Value = attributes.map(|(name, value)| (name, document_as_text(&value))).collect();
    input.insert("Attributes".into(), attributes);
    // Otherwise the response has no ARN until the receiver has confirmed the subscription.
    input.insert("ReturnSubscriptionArn".into(), json!(true));

    // `begin_and_wait` runs the first closure once, and the second at each poll. `Subscribe` is in the second closure,
    // so it is sent again until it returns a subscription that the topic lists.
    calls.begin_and_wait(
        CREATE_TIMEOUT,
        |_| Ok(NO_NOTE),
        |calls, _| {
            let arn = subscribe(calls, input.into())?;
            calls.created_id = Some(arn.clone());
            is_listed_by_topic(calls, subscription, &arn)
        },
    )?;
    Ok(json!({ "Arn": calls.created_id }))
}

/// Returns the ARN of the subscription, also if it exists already.
fn subscribe(calls: &mut Calls<'_>, input: Value) -> OrStop<String> {
    match calls.call_or_refusal(Sns.idempotent("Subscribe"), input)? {
        Ok(response) => Ok(text(&response, "SubscriptionArn").to_owned()),
        Err(refusal) if refusal.message.contains("already exists") => Err(made_by_others()),
        Err(refusal) => Err(Stop::Refused(refusal)),
    }
}

/// Whether the topic lists the subscription with this ARN.
///
/// For example, a topic is deleted and created again under the same name. For a while, `Subscribe` then returns the
/// subscription of the deleted topic, which delivers nothing. The new topic does not list that subscription
/// (aws-cloudformation-resource-providers-sns, pull request 70).
fn is_listed_by_topic(calls: &mut Calls<'_>, subscription: &Value, arn: &str) -> OrStop<bool> {
    let is_this_subscription = |listed: &Value| {
        // An unconfirmed subscription, such as one by email, is listed without its ARN. So any unconfirmed subscription
        // with the same protocol may be the new one.
        let may_be_unconfirmed_one = !is_confirmed(listed) && has_same_protocol(listed, subscription);
        listed["SubscriptionArn"] == arn || may_be_unconfirmed_one
    };
    let topic = json!({ "TopicArn": subscription["TopicArn"] });
    match first_listed_arn(calls, "ListSubscriptionsByTopic", topic, is_this_subscription) {
        // A topic of another account may allow nothing but to subscribe. The subscription is then accepted unchecked.
        Err(Stop::Refused(refusal)) if refusal.code == "AuthorizationError" => Ok(true),
        found => found.map(|found| found.is_some()),
    }
}

/// Returns the region of the topic, in which the existence check has to run. It may differ from that of the stack.
pub(super) fn region(subscription: &Value) -> Option<Region> {
    Arn::parse(text(subscription, "TopicArn"))?.parsed_region()
}

/// Returns the ARN of an existing subscription that a create would take over.
fn find(calls: &mut Calls<'_>, subscription: &Value) -> OrStop<Option<String>> {
    // The caller normally runs this check in the topic's region (see `region_of_existence_check`).
    if let Some(region) = region(subscription)
        && region != *calls.task.region
    {
        let message = format!(
            "cdkd cannot check whether this subscription already exists: the topic is in {region}, and \
             its subscriptions cannot be listed from the stack's region"
        );
        return Err(refused("InvalidRequest", &message));
    }

    // An unconfirmed subscription is ignored. It delivers nothing, and it cannot be deleted, so it may be left over
    // from a stack that was destroyed (requirement P20).
    let is_same_subscription =
        |listed: &Value| is_confirmed(listed) && has_same_topic_and_endpoint(listed, subscription);
    let topic = json!({ "TopicArn": subscription["TopicArn"] });
    match first_listed_arn(calls, "ListSubscriptionsByTopic", topic, is_same_subscription) {
        Err(Stop::Refused(refusal)) if refusal.code == NOT_FOUND_CODE => Ok(None),
        // A topic of another account may allow nothing but `Subscribe`. `ListSubscriptions` needs no permission of the
        // topic, and lists the subscriptions of the caller's account.
        Err(Stop::Refused(refusal)) if refusal.code == "AuthorizationError" => {
            first_listed_arn(calls, "ListSubscriptions", json!({}), is_same_subscription)
        }
        found => found,
    }
}

/// Whether the receiver has confirmed a listed subscription. Until then, the list has a word such as
/// `PendingConfirmation` in place of the ARN.
fn is_confirmed(listed: &Value) -> bool {
    text(listed, "SubscriptionArn").starts_with("arn:")
}

/// Whether two subscriptions deliver from the same topic to the same endpoint, with the same protocol.
fn has_same_topic_and_endpoint(one: &Value, other: &Value) -> bool {
    has_same_protocol(one, other)
        && text(one, "TopicArn") == text(other, "TopicArn")
        && text(one, "Endpoint") == text(other, "Endpoint")
}

fn has_same_protocol(one: &Value, other: &Value) -> bool {
    text(one, "Protocol").eq_ignore_ascii_case(text(other, "Protocol"))
}

/// Returns the ARN of the first subscription that is wanted, from any page of a list.
fn first_listed_arn(
    calls: &mut Calls<'_>,
    action: &'static str,
    mut input: Value,
    is_wanted: impl Fn(&Value) -> bool,
) -> OrStop<Option<String>> {
    loop {
        let page = calls.call(Sns.idempotent(action), input.clone())?;
        if let Some(listed) =
            items(&page, "Subscriptions").iter().find(|subscription| is_wanted(subscription))
        {
            return Ok(Some(text(listed, "SubscriptionArn").to_owned()));
        }
        match text(&page, "NextToken") {
            "" => return Ok(None),
            token => input["NextToken"] = json!(token),
        }
    }
}

/// The properties that are attributes of the subscription under the same name.
const ATTRIBUTES: &[&str] = &[
    "DeliveryPolicy",
    "FilterPolicy",
    "FilterPolicyScope",
    "RawMessageDelivery",
    "RedrivePolicy",
    "ReplayPolicy",
    "SubscriptionRoleArn",
];

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    change.must_not_remove(ATTRIBUTES)?;
    if change.affects("FilterPolicyScope") {
        // Each request sets one attribute, and `FilterPolicy` has to fit `FilterPolicyScope`. Which of the two has to
        // change first depends on their values.
        return Err(Stop::ByCloudControl);
    }
    for (name, value) in pick(change.desired, ATTRIBUTES).into_iter().filter(|(name, _)| change.affects(name))
    {
        let value = document_as_text(&value);
        let input =
            json!({ "SubscriptionArn": change.identifier, "AttributeName": name, "AttributeValue": value });
        calls.call(Sns.idempotent("SetSubscriptionAttributes"), input)?;
    }
    Ok(())
}

fn delete(calls: &mut Calls<'_>, arn: &str) -> OrStop<()> {
    let input = json!({ "SubscriptionArn": arn });
    let response =
        calls.try_call(Sns.idempotent("GetSubscriptionAttributes"), input.clone(), &[NOT_FOUND_CODE])?;
    let Some(response) = response else { return Ok(()) };
    let is_pending =
        |attribute: &Value| attribute["key"] == "PendingConfirmation" && attribute["value"] == "true";
    if items(&response, "Attributes").iter().any(is_pending) {
        // An unconfirmed subscription cannot be deleted. SNS removes it by itself after 48 hours (requirement P20).
        // The words "pending confirmation" match the `tolerated_refusal` of this type, so the delete only warns.
        let message = format!("the subscription {arn} is pending confirmation");
        return Err(refused("InvalidRequest", &message));
    }
    calls.call_tolerating(Sns.idempotent("Unsubscribe"), input, &[NOT_FOUND_CODE])
}

const NOT_FOUND_CODE: &str = "NotFound";
