//! The one interface through which resources are created, read, updated and deleted.
//!
//! A response says whether anything may have changed:
//!
//! | response | changed |
//! |---|---|
//! | [`Refused`](super::Refused) | nothing |
//! | the same with `unknown` | nobody knows, so the call is sent again under its token |
//! | [`Status::Failed`] | maybe a part |
//! | [`Status::Success`] | everything |

use std::future::ready;

use futures::future::LocalBoxFuture as Pending;
use serde_json::Value;

use super::{Intent, Open, Progress, ProviderResult, Sent, Status, refusal};
use crate::error::Result;
use crate::name::{PhysicalId, ResourceType};
use crate::services::{NOT_STABILIZED, Next, ServiceRequest, ServiceResult, Task};
use crate::state::ResourceState;
use crate::timestamp::Timestamp;

/// A resource as a provider knows it.
#[derive(Clone, Copy)]
pub struct Address<'a> {
    pub type_name: &'a ResourceType,
    pub identifier: &'a PhysicalId,
    /// Its state, for types whose identifier does not say everything.
    pub state: Option<&'a ResourceState>,
    /// The call that is changing it. Its secrets are not on record yet.
    pub call: Option<&'a Intent>,
}

impl<'a> Address<'a> {
    /// Returns the resource that a call changes. Only the response to a create may tell its `identifier`.
    pub fn from_call(call: Sent<'a>, identifier: Option<&'a PhysicalId>) -> Self {
        let identifier = identifier.unwrap_or(call.intent.target());
        Self { type_name: &call.intent.type_name, identifier, state: call.state, call: Some(call.intent) }
    }
}

/// One way to change resources. Secrets are masked in all of its responses.
pub trait Provider {
    /// Begins a create, an update or a delete. Under the same client token it takes effect only once.
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>>;

    /// Says how far a call is that this provider has accepted.
    fn poll<'a>(&'a self, request_token: &'a str) -> Pending<'a, Result<ProviderResult<Progress>>>;

    /// Does the same as [`Self::poll`] for a provider that needs the call to go on with it.
    fn follow<'a>(
        &'a self,
        _call: Sent<'a>,
        request_token: &'a str,
    ) -> Pending<'a, Result<ProviderResult<Progress>>> {
        self.poll(request_token)
    }

    /// Asks the service to stop a call that it has accepted. Only the status of the call says whether it does.
    fn cancel<'a>(&'a self, _request_token: &'a str) -> Pending<'a, ()> {
        Box::pin(ready(()))
    }

    /// Returns lines that explain a failed call better than its message, without secrets.
    fn diagnose<'a>(&'a self, _intent: &'a Intent, _failure: &'a Progress) -> Pending<'a, Vec<String>> {
        Box::pin(ready(Vec::new()))
    }

    /// Returns the model of a resource, or `None` if it does not exist.
    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>>;

    /// Finds a delete that was sent at the time `since` or later.
    fn find_delete<'a>(
        &'a self,
        _address: Address<'a>,
        _since: Timestamp,
    ) -> Pending<'a, ProviderResult<Option<Progress>>> {
        Box::pin(ready(Ok(None)))
    }

    /// Returns the identifier of what a create with these properties would overwrite: see
    /// `services::has_existence_check`.
    fn find_existing<'a>(
        &'a self,
        _type_name: &'a ResourceType,
        _desired: &'a Value,
    ) -> Pending<'a, ProviderResult<Option<PhysicalId>>> {
        Box::pin(ready(Ok(None)))
    }

    /// Whether a table still works on [its indexes](crate::services::dynamodb_indexes), so that an update has to wait.
    fn has_changing_indexes<'a>(&'a self, _table: &'a str, _desired: &'a Value) -> Pending<'a, bool> {
        Box::pin(ready(false))
    }

    /// Makes a read of a service. The response is `null` if the service refuses it for good, because the next call then says what is wrong.
    fn describe<'a>(&'a self, _request: &'a ServiceRequest) -> Pending<'a, Result<Value>> {
        Box::pin(ready(Ok(Value::Null)))
    }

    /// Whether an update may delete the resource at once, in favour of a new one.
    fn replaces_in_place<'a>(
        &'a self,
        _state: &'a ResourceState,
        _desired: &'a Value,
    ) -> Pending<'a, ProviderResult<bool>> {
        Box::pin(ready(Ok(false)))
    }

    /// Gives up a resource that stays in AWS. Returns `false` if the next invocation has to go on.
    fn retain<'a>(&'a self, _state: &'a ResourceState) -> Pending<'a, bool> {
        Box::pin(ready(true))
    }

    /// Takes up a call of an earlier invocation, before it is polled or sent again.
    fn resume<'a>(&'a self, _open: &'a Open) -> Pending<'a, ()> {
        Box::pin(ready(()))
    }

    /// Drops what is left of a call whose outcome is stored.
    fn forget<'a>(&'a self, _intent: &'a Intent) -> Pending<'a, ()> {
        Box::pin(ready(()))
    }

    /// Ends all calls that only wait for signals, because the deploy has failed.
    fn stop_waiting(&self) -> Pending<'_, ()> {
        Box::pin(ready(()))
    }
}

/// Makes the requests of a task one after the other, until it ends or has to wait. `ask` sends one, after a pause if its second argument
/// says so. `now` returns the time.
pub async fn call_service(
    task: &Task<'_>,
    next: fn(&Task<'_>, &[ServiceResult]) -> Next,
    ask: impl AsyncFn(&ServiceRequest, bool) -> ProviderResult<ServiceResult>,
    now: impl Fn() -> Timestamp,
) -> ProviderResult<Progress> {
    let mut responses = Vec::new();
    let mut has_changed = task.checkpoint.is_some();
    let (identifier, status, model) = loop {
        let (request, is_later) = match next(task, &responses) {
            Next::Ask(request) => (request, false),
            Next::AskLater(request) => (request, true),
            Next::Done { identifier, model } => break (Some(identifier), Status::Success, Some(model)),
            Next::Wait { identifier, model, waiting } => {
                let Some(checkpoint) = waiting.checkpoint(task.checkpoint, now()) else {
                    let message = waiting.timeout.message.to_owned();
                    break (identifier, Status::Failed { code: NOT_STABILIZED.to_owned(), message }, None);
                };
                return Ok(Progress {
                    request_token: checkpoint.to_string(),
                    status: Status::InProgress,
                    identifier: identifier.map(Into::into),
                    model,
                    retry_after: Some(checkpoint.next_poll(now())),
                });
            }
            Next::Failed { identifier: None, code, message } if !has_changed => {
                return Err(refusal(code, &message));
            }
            Next::Failed { identifier, code, message } => {
                break (identifier, Status::Failed { code: code.to_owned(), message }, None);
            }
            Next::ByCloudControl => {
                return Err(refusal(
                    "InvalidRequest",
                    "cdkd has no direct API call for this change; report this as a bug",
                ));
            }
        };
        let response = ask(&request, is_later).await?;
        has_changed |= response.is_ok()
            && !["Describe", "Get", "List"].iter().any(|verb| request.action.starts_with(verb));
        responses.push(response);
    };
    Ok(Progress {
        request_token: String::new(),
        status,
        identifier: identifier.map(Into::into),
        model,
        retry_after: None,
    })
}
