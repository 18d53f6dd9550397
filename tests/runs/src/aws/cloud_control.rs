//! The requests of Cloud Control. The handlers of the resource types carry them out.
//!
//! Source: AWS Cloud Control API Reference.

use std::collections::BTreeMap;

use cdkd_http::Failure;
use serde_json::{Value, json};

use super::Account;
use super::cloud::{Actor, Operation, text};
use super::faults::{FaultTiming, MESSAGE, failure};
use super::resource_handlers::{self, Call};
use super::services::unknown;
use super::types::id_of;
use crate::runtime;

/// How long a request takes while invocations are short, in milliseconds.
const SLOW: i64 = 4000;

struct Request {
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
        // What the handler has done by then stays.
        "CancelResourceRequest" => {
            let request = requests.get_mut(text(input, "RequestToken"));
            let Some(request) = request.filter(|request| runtime::now() < request.ends_at) else {
                return Err(failure(400, "ConcurrentModificationException", "The request has ended."));
            };
            request.accepted["OperationStatus"] = json!("CANCEL_IN_PROGRESS");
            request.ended = request.accepted.clone();
            request.ended["OperationStatus"] = json!("CANCEL_COMPLETE");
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
    let failing = account.faults.borrow_mut().failing.take();
    let call = Call { operation, type_name, identifier, document };
    let end = resource_handlers::handle(&mut account.cloud.borrow_mut(), actor, &call, failing);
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
    ended["OperationStatus"] = json!(if end.error.is_some() { "FAILED" } else { "SUCCESS" });
    if let Some((code, message)) = end.error {
        ended["ErrorCode"] = json!(code);
        ended["StatusMessage"] = json!(message);
    }
    let duration = if *are_slow {
        fastrand::i64(..2 * SLOW)
    } else if account.lambda.tuning().has_short_slices {
        SLOW
    } else {
        0
    };
    let ends_at = runtime::now() + duration;
    let response = json!({ "ProgressEvent": accepted });
    requests.insert(token.to_owned(), Request { accepted, ended, ends_at });
    Ok(response)
}
