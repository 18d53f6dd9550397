//! The handlers of custom resources. One that is a function of an app answers only for as long as that exists.
//!
//! Source: AWS CloudFormation User Guide, "Custom resource request objects" and "Custom resource response objects".

use std::collections::BTreeMap;

use cdkd_core::digest::Digest;
use cdkd_http::Failure;
use serde_json::{Value, json};

use super::cloud::{Actor, CUSTOM, Change, Operation, Refusal, text};
use super::faults::{self, FaultTiming, MESSAGE, failure};
use super::functions::set;
use super::types::{KEYED, id_of, identifier_in};
use super::{Account, REGION, SECRET, http};

/// The function that handles [`KEYED`]. It belongs to no app.
pub const KEYED_HANDLER: &str = "keyed";

/// With this setting, that handler returns a password with `NoEcho`.
const SETTING_WITH_SECRET: &str = "s1";

/// The role with which handlers act.
pub const ROLE: &str = "handler";

/// The responses so far, by the ids of their requests. A handler does nothing twice.
#[derive(Default)]
pub struct Responses(BTreeMap<String, Value>);

/// Whether the handler of [`KEYED`] takes longer than anybody waits.
#[derive(Default)]
pub enum Silence {
    #[default]
    Never,
    AtNextUpdate,
    /// It has got this event, and has done nothing yet.
    Working(Value),
}

/// Lets the silent handler carry out its event, and respond to whoever still listens.
pub fn finish_late(account: &Account, event: &Value) {
    respond(account, event, || handle_keyed(account, &Actor::default(), event));
}

/// Takes an event if the handler is to stay silent for it. Somebody then cancels the run.
fn stays_silent(account: &Account, actor: &Actor, event: &Value) -> bool {
    let mut silence = account.silence.borrow_mut();
    match (&*silence, &actor.execution) {
        (Silence::AtNextUpdate, Some(execution)) if event["RequestType"] == "Update" => {
            *silence = Silence::Working(event.clone());
            faults::cancel_for_silence(account, execution);
            true
        }
        (Silence::Working(taken), _) => taken["RequestId"] == event["RequestId"],
        _ => false,
    }
}

pub fn invoke(account: &Account, actor: &Actor, event: &Value) -> Result<Value, Failure> {
    let actor = Actor { role: ROLE.to_owned(), ..actor.clone() };
    let function = text(event, "ServiceToken").rsplit(':').next().unwrap_or_default();
    if function == KEYED_HANDLER {
        if stays_silent(account, &actor, event) {
            return Ok(json!({}));
        }
        return Ok(respond(account, event, || handle_keyed(account, &actor, event)));
    }
    let mut cloud = account.cloud.borrow_mut();
    let id = text(event, "PhysicalResourceId").to_owned();
    let operation = match text(event, "RequestType") {
        "Create" => Operation::Create,
        "Update" => Operation::Update,
        _ => Operation::Delete,
    };
    if !cloud.resources.contains_key(function) && !cloud.allows_all {
        account.tell(|| format!("    {}: {operation:?} {id} finds no {function}", actor.stack));
        let result = Err(Refusal::NoHandler);
        cloud.changes.push(Change {
            actor,
            operation,
            id,
            type_name: CUSTOM.to_owned(),
            users: Vec::new(),
            found: None,
            left: None,
            result,
        });
        return Err(failure(404, "ResourceNotFoundException", "Function not found"));
    }
    let properties = event["ResourceProperties"].clone();
    let carry_out = || {
        let done = match operation {
            Operation::Create => cloud.create(&actor, CUSTOM, properties),
            Operation::Update => {
                cloud.update(&actor, &id, |model| set(model, &properties)).map(|()| id.clone())
            }
            Operation::Delete => cloud.delete(&actor, &id).map(|()| id.clone()).or(Ok(id.clone())),
        };
        match done {
            Ok(id) => {
                // Each create gives another receipt, and an update keeps it.
                let serial = cloud.resources.get(&id).map_or(0, |resource| resource.serial);
                let receipt = format!("{REGION}/{}", Digest::compute(&serial.to_be_bytes()));
                json!({ "Status": "SUCCESS", "PhysicalResourceId": id, "Data": { "Receipt": receipt } })
            }
            Err(why) => json!({ "Status": "FAILED", "PhysicalResourceId": id, "Reason": format!("{why:?}") }),
        }
    };
    Ok(respond(account, event, carry_out))
}

/// Carries out an event, and returns the response. A change of `Key` replaces the resource.
fn handle_keyed(account: &Account, actor: &Actor, event: &Value) -> Value {
    let failing = account.faults.borrow_mut().failing.take();
    let mut cloud = account.cloud.borrow_mut();

    // As in CDK's handlers, a create that fails early answers with an id that names nothing.
    let mut id = id_of(KEYED, event["PhysicalResourceId"].as_str().unwrap_or(text(event, "RequestId")));
    let properties = event["ResourceProperties"].clone();
    let stays = cloud.resources.get(&id).is_some_and(|found| found.properties["Key"] == properties["Key"]);

    match (text(event, "RequestType"), failing.map(|failing| failing.timing)) {
        // Nobody could tell that a handler has deleted or replaced although it says otherwise.
        (_, Some(FaultTiming::Early)) | ("Delete", Some(_)) => {}
        ("Delete", None) => drop(cloud.delete(actor, &id)),
        _ if stays => drop(cloud.update(actor, &id, |known| *known = properties)),
        ("Update", Some(_)) => {}
        _ => id = cloud.create(actor, KEYED, properties).unwrap_or(id),
    }

    account.named_entries.borrow_mut().follow(actor, event, failing.is_none());

    let status = if failing.is_some() { "FAILED" } else { "SUCCESS" };
    let mut response =
        json!({ "Status": status, "PhysicalResourceId": identifier_in(&id), "Reason": MESSAGE });
    if event["ResourceProperties"]["Setting"] == SETTING_WITH_SECRET {
        response["NoEcho"] = json!(true);
        response["Data"] = json!({ "Value": SECRET.1 });
    }
    response
}

/// Writes the response to an event, and returns the result of the invocation.
fn respond(account: &Account, event: &Value, carry_out: impl FnOnce() -> Value) -> Value {
    let mut responses = account.responses.borrow_mut();
    let response = responses.0.entry(text(event, "RequestId").to_owned()).or_insert_with(carry_out);
    let (path, _) = http::path_and_query(text(event, "ResponseURL"));
    let (bucket, key) = path.split_once('/').unwrap_or_default();
    account.s3.borrow_mut().write(bucket, key, response.to_string().into_bytes(), None);
    json!({})
}
