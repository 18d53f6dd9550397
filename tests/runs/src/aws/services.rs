//! The services with the protocol AWS JSON: Cloud Control, SQS, Parameter Store, Secrets Manager and ECR.

use std::collections::BTreeMap;

use cdkd_core::services::patched;
use cdkd_http::Failure;
use serde_json::{Map, Value, json};

use super::cloud::{Actor, Cloud, QUEUE, Refusal, queue_url, text};
use super::faults::failure;
use super::{ACCOUNT, Account, LEAKED, SECRET};
use crate::runtime;

/// The requests that Cloud Control has accepted, each as its last event, by their client tokens.
#[derive(Default)]
pub struct Requests(BTreeMap<String, Value>);

pub fn unknown(action: &str) -> ! {
    panic!("the simulation does not know the action `{action}`")
}

/// AWS names the caller that it denies.
pub fn denial(actor: &Actor) -> String {
    format!("User: arn:aws:sts::{ACCOUNT}:assumed-role/{}/cdkd is not authorized", actor.role)
}

fn document(input: &Value, name: &str) -> Value {
    serde_json::from_str(text(input, name)).unwrap_or_default()
}

pub fn cloud_control(
    account: &Account,
    actor: &Actor,
    action: &str,
    input: &Value,
) -> Result<Value, Failure> {
    let (mut cloud, mut requests) = (account.cloud.borrow_mut(), account.cloud_control.borrow_mut());
    let (id, type_name, token) =
        (text(input, "Identifier"), text(input, "TypeName"), text(input, "ClientToken"));
    let not_found = || failure(404, "ResourceNotFoundException", "The resource does not exist.");
    let (operation, done) = match action {
        "GetResource" => {
            let model = cloud.resources.get(id).ok_or_else(not_found)?.model(id);
            return Ok(
                json!({ "ResourceDescription": { "Identifier": id, "Properties": model.to_string() } }),
            );
        }
        "GetResourceRequestStatus" => {
            return Ok(json!({ "ProgressEvent": requests.0.get(text(input, "RequestToken")) }));
        }
        "ListResourceRequests" => {
            let deletes: Vec<_> =
                requests.0.values().filter(|event| event["Operation"] == "DELETE").collect();
            return Ok(json!({ "ResourceRequestStatusSummaries": deletes }));
        }
        _ if requests.0.contains_key(token) => return Ok(json!({ "ProgressEvent": requests.0[token] })),
        "CreateResource" => ("CREATE", cloud.create(actor, type_name, document(input, "DesiredState"))),
        "UpdateResource" => {
            let patch =
                |properties: &mut Value| *properties = patched(properties, &document(input, "PatchDocument"));
            match cloud.update(actor, id, patch) {
                Err(Refusal::NotFound) => return Err(not_found()),
                done => ("UPDATE", done.map(|()| id.to_owned())),
            }
        }
        "DeleteResource" => ("DELETE", cloud.delete(actor, id).map(|()| id.to_owned())),
        _ => unknown(action),
    };
    let mut event = json!({
        "TypeName": type_name, "RequestToken": token, "Operation": operation, "OperationStatus": "IN_PROGRESS",
        "EventTime": runtime::now() / 1000, "Identifier": done.as_deref().ok().or(input["Identifier"].as_str()),
    });
    let accepted = event.clone();
    match done {
        Ok(_) if std::mem::take(&mut account.faults.borrow_mut().fails_late) => {
            event["OperationStatus"] = json!("FAILED");
            event["ErrorCode"] = json!("GeneralServiceException");
            event["StatusMessage"] = json!("a fault of the history");
        }
        Ok(_) => event["OperationStatus"] = json!("SUCCESS"),
        Err(refusal) => {
            let code = if matches!(refusal, Refusal::NoAsset | Refusal::InUse) {
                Refusal::InvalidRequest
            } else {
                refusal
            };
            event["OperationStatus"] = json!("FAILED");
            event["ErrorCode"] = json!(format!("{code:?}"));
            // AWS repeats what it was sent.
            let why = if refusal == Refusal::AccessDenied { denial(actor) } else { format!("{refusal:?}") };
            event["StatusMessage"] = json!(format!("{why}: {}", text(input, "DesiredState")));
        }
    }
    requests.0.insert(token.to_owned(), event);
    Ok(json!({ "ProgressEvent": accepted }))
}

fn tag_list(tags: impl IntoIterator<Item = (String, Value)>) -> Value {
    tags.into_iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect()
}

fn fields(value: &Value) -> Map<String, Value> {
    value.as_object().cloned().unwrap_or_default()
}

/// Sets attributes of a queue, which are all texts in a request.
fn set_attributes(queue: &mut Value, input: &Value) {
    for (name, value) in fields(&input["Attributes"]) {
        let number = value.as_str().and_then(|text| text.parse::<u64>().ok());
        queue[name] = number.map_or(value, Value::from);
    }
}

pub fn sqs(cloud: &mut Cloud, actor: &Actor, action: &str, input: &Value) -> Result<Value, Failure> {
    let url = input["QueueUrl"]
        .as_str()
        .map_or_else(|| queue_url(actor.region(), text(input, "QueueName")), str::to_owned);
    let tags = cloud.resources.get(&url).map(super::cloud::Resource::tags).ok_or(Refusal::NotFound);
    let done = match action {
        "GetQueueUrl" => tags.map(|_| json!({ "QueueUrl": url })),
        "ListQueueTags" => tags.map(|tags| json!({ "Tags": tags })),
        "CreateQueue" => {
            let mut queue =
                json!({ "QueueName": input["QueueName"], "Tags": tag_list(fields(&input["tags"])) });
            set_attributes(&mut queue, input);
            // SQS takes a second request for the same queue.
            if cloud.resources.get(&url).is_some_and(|known| known.properties == queue) {
                return Ok(json!({ "QueueUrl": url }));
            }
            cloud.create(actor, QUEUE, queue).map(|url| json!({ "QueueUrl": url }))
        }
        "SetQueueAttributes" => cloud.update(actor, &url, |it| set_attributes(it, input)).map(|()| json!({})),
        "TagQueue" | "UntagQueue" => {
            let mut tags = tags.unwrap_or_default();
            tags.extend(fields(&input["Tags"]));
            tags.retain(|key, _| !input["TagKeys"].as_array().is_some_and(|keys| keys.contains(&json!(key))));
            cloud.update(actor, &url, |queue| queue["Tags"] = tag_list(tags)).map(|()| json!({}))
        }
        "DeleteQueue" => cloud.delete(actor, &url).map(|()| json!({})),
        _ => unknown(action),
    };
    done.map_err(|refusal| match refusal {
        Refusal::AccessDenied => failure(403, "AccessDenied", &denial(actor)),
        Refusal::AlreadyExists => failure(400, "QueueNameExists", "A queue with this name already exists."),
        Refusal::NotFound => failure(400, "QueueDoesNotExist", "The specified queue does not exist."),
        _ => failure(400, "InvalidAttributeValue", &format!("Invalid value in {}.", input["Attributes"])),
    })
}

pub fn parameter_store(cloud: &Cloud, action: &str, input: &Value) -> Result<Value, Failure> {
    match action {
        // The end of a run looks for what custom resources have left.
        "GetParametersByPath" => Ok(json!({ "Parameters": [] })),
        "GetParameter" => {
            let found = cloud.resources.get(text(input, "Name"));
            let value = found.ok_or_else(|| failure(400, "ParameterNotFound", ""))?.value();
            Ok(
                json!({ "Parameter": { "Name": input["Name"], "Type": "String", "Value": value, "Version": 1 } }),
            )
        }
        _ => unknown(action),
    }
}

pub fn secrets_manager(action: &str, input: &Value) -> Result<Value, Failure> {
    let found = [SECRET, LEAKED].into_iter().find(|(name, _)| input["SecretId"] == *name);
    let (_, value) =
        found.ok_or_else(|| failure(400, "ResourceNotFoundException", "There is no such secret."))?;
    let version = "00000000-0000-4000-8000-000000000001";
    Ok(match action {
        "GetSecretValue" => json!({ "SecretString": value, "VersionId": version }),
        "DescribeSecret" => json!({ "VersionIdsToStages": { version: ["AWSCURRENT"] } }),
        "ListSecretVersionIds" => {
            json!({ "Versions": [{ "VersionId": version, "VersionStages": ["AWSCURRENT"] }] })
        }
        _ => unknown(action),
    })
}

/// The repository of the asset storage exists, and has no images.
pub fn ecr(action: &str, input: &Value) -> Value {
    match action {
        "DescribeRepositories" => {
            json!({ "repositories": [{ "repositoryName": input["repositoryNames"][0] }] })
        }
        "DescribeImages" => json!({ "imageDetails": [] }),
        _ => unknown(action),
    }
}

/// The alarm is quiet whenever somebody looks, so only its history tells that it has gone off.
pub fn cloudwatch(action: &str, has_gone_off: bool) -> Value {
    if action == "DescribeAlarms" {
        return json!({ "MetricAlarms": [{ "AlarmArn": super::ALARM, "StateValue": "OK" }] });
    }
    let change = json!({ "HistoryData": json!({ "newState": { "stateValue": "ALARM" } }).to_string() });
    json!({ "AlarmHistoryItems": Vec::from_iter(has_gone_off.then_some(change)) })
}
