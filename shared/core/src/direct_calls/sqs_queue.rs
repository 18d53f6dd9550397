//! Creates, updates and deletes an `AWS::SQS::Queue` by direct calls to SQS. Cloud Control would wait half a minute
//! after a create and after a delete.
//!
//! For up to a minute after a delete, SQS may still report the queue, and refuses to create another of its name. So if
//! a stack is destroyed and deployed again at once, the create finds a queue that is not really there. `probe_name`
//! tells such a queue from one that somebody else owns.
//!
//! Source: Amazon SQS API Reference.

use serde_json::{Map, Value, json};

use super::{Calls, Change, MARK, OrStop, ServiceType, document_as_text, is_on, items, tag_map, text};
use crate::resource_types::Service::Sqs;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::SQS::Queue",
    properties: &[
        "ContentBasedDeduplication",
        "DeduplicationScope",
        "DelaySeconds",
        "FifoQueue",
        "FifoThroughputLimit",
        "KmsDataKeyReusePeriodSeconds",
        "KmsMasterKeyId",
        "MaximumMessageSize",
        "MessageRetentionPeriod",
        "QueueName",
        "ReceiveMessageWaitTimeSeconds",
        "RedriveAllowPolicy",
        "RedrivePolicy",
        "SqsManagedSseEnabled",
        "Tags",
        "VisibilityTimeout",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(|calls, url| {
        calls.call_tolerating(Sqs.idempotent("DeleteQueue"), json!({ "QueueUrl": url }), GONE)
    }),
};

/// Two ways in which SQS says that there is no such queue.
pub(super) const GONE: &[&str] = &["QueueDoesNotExist", "AWS.SimpleQueueService.NonExistentQueue"];

/// Two ways in which SQS says that the name belongs to a queue which it is still deleting.
const DELETED_RECENTLY_CODES: &[&str] =
    &["QueueDeletedRecently", "AWS.SimpleQueueService.QueueDeletedRecently"];

fn create(calls: &mut Calls<'_>, queue: &Value) -> OrStop<Value> {
    let name = text(queue, "QueueName");
    let mut input = json!({ "QueueName": name, "Attributes": attributes(queue, |_| true) });
    let desired_tags = tag_map(&items(queue, "Tags"));

    // `CreateQueue` also succeeds if somebody else has made a queue with the same name and attributes. So the name is
    // looked up first.
    if let Some(existing) = find_queue(calls, name)? {
        let url = &existing.url;
        // The create is done if an earlier try of it has made the queue.
        let Err(not_ours_error) = calls.must_be_from_earlier_try(&existing.tags) else {
            return Ok(arn_and_url(calls, name, url));
        };

        // The queue is not from this create. It is somebody else's, or a deleted one that SQS still reports.
        match probe_name(calls, input.clone(), &existing)? {
            // The create below is retried until SQS releases the name.
            Probe::NameOfDeletedQueue => {}
            Probe::MadeQueue => {
                calls.call(Sqs.idempotent("TagQueue"), json!({ "QueueUrl": url, "Tags": desired_tags }))?;
                return Ok(arn_and_url(calls, name, url));
            }
            Probe::NameInUse => return Err(not_ours_error),
        }
    }

    // Unlike `TagQueue`, `CreateQueue` spells this parameter in lower case.
    input["tags"] = desired_tags.into();
    // While SQS still holds the name of a deleted queue, it refuses this request. The whole create is then tried again
    // (requirement P17).
    let created = calls.call(Sqs.action("CreateQueue"), input)?;
    Ok(arn_and_url(calls, name, &created["QueueUrl"]))
}

fn arn_and_url(calls: &Calls<'_>, name: &str, url: &Value) -> Value {
    json!({ "Arn": calls.arn("sqs", name), "QueueUrl": url })
}

/// A queue that SQS reports. It may have been deleted within the last minute.
struct ExistingQueue {
    url: Value,
    tags: Value,
}

fn find_queue(calls: &mut Calls<'_>, name: &str) -> OrStop<Option<ExistingQueue>> {
    let response = calls.try_call(Sqs.idempotent("GetQueueUrl"), json!({ "QueueName": name }), GONE)?;
    let Some(response) = response else { return Ok(None) };
    let url = response["QueueUrl"].clone();
    let tags = read_tags(calls, &url)?;
    Ok(tags.map(|tags| ExistingQueue { url, tags }))
}

/// What [`probe_name`] has found.
enum Probe {
    /// The queue has been deleted, and SQS has not released its name yet.
    NameOfDeletedQueue,
    /// The name has just become free, so the probe has created the queue, without tags.
    MadeQueue,
    /// Nothing shows that the queue has been deleted, so it counts as somebody else's.
    NameInUse,
}

/// Finds out whether a queue that SQS reports has been deleted. Only `CreateQueue` tells that, by its error
/// `QueueDeletedRecently`. This *probe* is sent without tags, so that it leaves the queue of somebody else unchanged.
fn probe_name(calls: &mut Calls<'_>, input_without_tags: Value, existing: &ExistingQueue) -> OrStop<Probe> {
    match calls.call_or_refusal(Sqs.action("CreateQueue"), input_without_tags)? {
        Err(refusal) if DELETED_RECENTLY_CODES.contains(&refusal.code.as_str()) => {
            Ok(Probe::NameOfDeletedQueue)
        }
        Ok(_) if has_probe_made_queue(calls, &existing.url, &existing.tags)? => Ok(Probe::MadeQueue),
        _ => Ok(Probe::NameInUse),
    }
}

/// Returns the tags of a queue, unless it is gone.
fn read_tags(calls: &mut Calls<'_>, url: &Value) -> OrStop<Option<Value>> {
    let output = calls.try_call(Sqs.idempotent("ListQueueTags"), json!({ "QueueUrl": url }), GONE)?;
    Ok(output.map(|mut output| output["Tags"].take()))
}

/// Whether a successful probe has created a new queue. That happens if SQS releases the name between the lookup and the
/// probe. But the probe also succeeds for an existing queue with the same attributes, so the tags decide.
///
/// `earlier_tags` are the tags from the lookup. If they had `MARK`, the tag `cdkd:token` that cdkd sets in a create,
/// and the queue has no tags now, it is a new one.
fn has_probe_made_queue(calls: &mut Calls<'_>, url: &Value, earlier_tags: &Value) -> OrStop<bool> {
    if earlier_tags[MARK].is_null() {
        // The queue was not cdkd's, so a lack of tags would not show that it is a new one.
        return Ok(false);
    }

    let Some(tags) = read_tags(calls, url)? else { return Ok(false) };
    Ok(tags.as_object().is_none_or(Map::is_empty))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    // A removed attribute needs its default value again, so such an update is handed to Cloud Control.
    let attribute_names: Vec<&str> =
        TYPE.properties.iter().copied().filter(|name| is_queue_attribute(name)).collect();
    change.must_not_remove(&attribute_names)?;

    let url = change.identifier;
    let attributes = attributes(change.desired, |name| change.affects(name));
    if !attributes.is_empty() {
        let input = json!({ "QueueUrl": url, "Attributes": attributes });
        calls.call(Sqs.idempotent("SetQueueAttributes"), input)?;
    }

    let (tags_to_set, keys_to_remove) = change.tags_to_set_and_remove();
    if !tags_to_set.is_empty() {
        calls.call(Sqs.idempotent("TagQueue"), json!({ "QueueUrl": url, "Tags": tag_map(&tags_to_set) }))?;
    }
    if !keys_to_remove.is_empty() {
        calls.call(Sqs.idempotent("UntagQueue"), json!({ "QueueUrl": url, "TagKeys": keys_to_remove }))?;
    }
    Ok(())
}

/// Returns the wanted properties as attributes, whose values are all texts.
fn attributes(queue: &Value, is_wanted: impl Fn(&str) -> bool) -> Map<String, Value> {
    let is_fifo = is_on(queue, "FifoQueue");
    let mut attributes = Map::new();
    for (name, value) in queue.as_object().into_iter().flatten() {
        // SQS refuses these for a standard queue, even if they are false.
        if !is_fifo && ["FifoQueue", "ContentBasedDeduplication"].contains(&name.as_str()) {
            continue;
        }
        if is_queue_attribute(name) && is_wanted(name) {
            attributes.insert(name.clone(), document_as_text(value));
        }
    }
    attributes
}

/// Whether SQS takes a property in its parameter `Attributes`.
fn is_queue_attribute(property: &str) -> bool {
    !["QueueName", "Tags"].contains(&property)
}
