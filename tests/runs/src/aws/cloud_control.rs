//! The requests of Cloud Control. The handlers of the resource types carry them out.
//!
//! Sources: AWS Cloud Control API Reference; its User Guide, "Canceling resource operation requests".

use std::collections::BTreeMap;

use cdkd_http::Failure;
use serde_json::{Value, json};

use super::Account;
use super::cloud::{Actor, Operation, text};
use super::faults::{FaultTiming, MESSAGE, failure};
use super::resource_handlers::{self, Call, Ended};
use super::services::unknown;
use super::types::id_of;
use crate::runtime;

/// How long a request takes while invocations are short, in milliseconds.
const SLOW: i64 = 4000;

/// How long a request takes because of which somebody cancels the run.
const HANGING: i64 = 20_000;

/// How long a service goes on after the cancellation of its request. That is longer than an ordinary conflict is retried.
const AFTER_CANCELLATION: i64 = 300_000;

struct Request {
    operation: Operation,
    /// The serial of the resource, if it exists.
    resource: Option<u64>,
    /// Until when the service works on it.
    works_until: i64,
    accepted: Value,
    ended: Value,
    ends_at: i64,
}

impl Request {
    fn event(&self) -> &Value {
        if runtime::now() < self.ends_at { &self.accepted } else { &self.ended }
    }
}

#[derive(Default)]
pub struct Requests {
    /// The requests that Cloud Control has accepted, by their client tokens.
    accepted: BTreeMap<String, Request>,
    /// See [`crate::History::has_slow_resources`].
    pub are_slow: bool,
}

pub fn answer(account: &Account, actor: &Actor, action: &str, input: &Value) -> Result<Value, Failure> {
    let Requests { accepted: requests, are_slow } = &mut *account.cloud_control.borrow_mut();
    let identifier = text(input, "Identifier");
    let type_name = text(input, "TypeName");
    let token = text(input, "ClientToken");
    let not_found = || failure(404, "ResourceNotFoundException", "The resource does not exist.");
    let (operation, name, document) = match action {
        "GetResource" => {
            if let Some(failing) =
                account.faults.borrow_mut().failing.take_if(|failing| failing.timing == FaultTiming::Early)
            {
                return Err(failure(400, failing.code(false), MESSAGE));
            }
            let model = account.cloud.borrow().model(&id_of(type_name, identifier)).ok_or_else(not_found)?;
            return Ok(
                json!({ "ResourceDescription": { "Identifier": identifier, "Properties": model.to_string() } }),
            );
        }
        "GetResourceRequestStatus" => {
            return Ok(
                json!({ "ProgressEvent": requests.get(text(input, "RequestToken")).map(Request::event) }),
            );
        }
        // What the handler has done by then stays, and the service goes on with it.
        "CancelResourceRequest" => {
            let request = requests.get_mut(text(input, "RequestToken"));
            let Some(request) = request.filter(|request| runtime::now() < request.ends_at) else {
                return Err(failure(400, "ConcurrentModificationException", "The request has ended."));
            };
            request.accepted["OperationStatus"] = json!("CANCEL_IN_PROGRESS");
            request.ended = request.accepted.clone();
            request.ended["OperationStatus"] = json!("CANCEL_COMPLETE");
            request.works_until = runtime::now() + AFTER_CANCELLATION;
            return Ok(json!({ "ProgressEvent": request.accepted }));
        }
        "ListResourceRequests" => {
            let deletes =
                requests.values().map(Request::event).filter(|event| event["Operation"] == "DELETE");
            return Ok(json!({ "ResourceRequestStatusSummaries": deletes.collect::<Vec<_>>() }));
        }
        _ if requests.contains_key(token) => return Ok(json!({ "ProgressEvent": requests[token].event() })),
        "CreateResource" => (Operation::Create, "CREATE", "DesiredState"),
        "UpdateResource" => (Operation::Update, "UPDATE", "PatchDocument"),
        "DeleteResource" => (Operation::Delete, "DELETE", ""),
        _ => unknown(action),
    };
    let document = text(input, document).parse().unwrap_or_default();
    let call = Call { operation, type_name, identifier, document };
    let end = carry_out(account, actor, &call, requests)?;
    // An update reads the resource and applies the patch before it is accepted. `ValidationException` is no error code of handlers.
    if let (Operation::Update, Some((code, message))) = (operation, &end.error) {
        match code.as_str() {
            "NotFound" => return Err(not_found()),
            "ValidationException" => return Err(failure(400, code, message)),
            _ => {}
        }
    }
    let accepted = json!({
        "TypeName": type_name, "RequestToken": token, "Operation": name, "OperationStatus": "IN_PROGRESS",
        "EventTime": runtime::now() / 1000, "Identifier": end.identifier.as_deref().or(input["Identifier"].as_str()),
    });
    let mut ended = accepted.clone();
    let has_succeeded = end.error.is_none();
    ended["OperationStatus"] = json!(if has_succeeded { "SUCCESS" } else { "FAILED" });
    if let Some((code, message)) = end.error {
        ended["ErrorCode"] = json!(code);
        ended["StatusMessage"] = json!(message);
    }
    let duration = if account.faults.borrow().is_hanging {
        HANGING
    } else if *are_slow {
        fastrand::i64(..2 * SLOW)
    } else if account.lambda.tuning().has_short_slices {
        SLOW
    } else {
        0
    };
    let ends_at = runtime::now() + duration;
    let response = json!({ "ProgressEvent": accepted });
    let resource = serial_of(account, type_name, text(&accepted, "Identifier")).filter(|_| has_succeeded);
    let request = Request { operation, resource, works_until: ends_at, accepted, ended, ends_at };
    requests.insert(token.to_owned(), request);
    Ok(response)
}

fn serial_of(account: &Account, type_name: &str, identifier: &str) -> Option<u64> {
    account.cloud.borrow().resources.get(&id_of(type_name, identifier)).map(|resource| resource.serial)
}

/// Lets the handler carry out a call, unless an earlier request for the same resource is in its way.
fn carry_out(
    account: &Account,
    actor: &Actor,
    call: &Call<'_>,
    requests: &BTreeMap<String, Request>,
) -> Result<Ended, Failure> {
    let now = runtime::now();
    let resource = serial_of(account, call.type_name, call.identifier);
    let identifier = Some(call.identifier.to_owned());

    for earlier in requests.values() {
        if resource.is_none() || earlier.resource != resource || now >= earlier.works_until {
            continue;
        }

        let is_cancelled = earlier.works_until != earlier.ends_at;
        match (earlier.operation, call.operation) {
            (Operation::Update, _) if !is_cancelled => {
                return Err(failure(
                    409,
                    "ConcurrentOperationException",
                    "Another operation is in progress.",
                ));
            }
            // As with RDS, a rollback counts as no change while the new values are pending.
            (Operation::Update, Operation::Update) => return Ok(Ended { identifier, error: None }),
            (_, Operation::Delete) if is_cancelled => {
                let error = ("ResourceConflict".to_owned(), "The service is still at work.".to_owned());
                return Ok(Ended { identifier, error: Some(error) });
            }
            _ => {}
        }
    }

    let failing = account.faults.borrow_mut().failing.take();
    Ok(resource_handlers::handle(&mut account.cloud.borrow_mut(), actor, call, failing))
}
