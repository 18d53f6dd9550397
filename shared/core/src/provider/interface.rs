//! Defines [`Provider`], the interface through which the lifecycle creates, reads, updates and deletes resources. Cloud
//! Control, direct service calls, CloudFormation and custom resource handlers each implement it.
//!
//! A response says whether anything may have changed:
//!
//! | response | changed |
//! |---|---|
//! | [`Refused`](super::Refused) | nothing |
//! | a refusal with `unknown` set | nobody knows, so the call is sent again under its token |
//! | [`Status::Failed`] | maybe a part |
//! | [`Status::Success`] | everything |

use std::future::ready;

use futures::future::LocalBoxFuture as Pending;
use serde_json::Value;

use super::{Intent, Open, Progress, ProviderResult, Sent, Status, refusal};
use crate::direct_calls::{NOT_STABILIZED, Next, ServiceRequest, ServiceResult, Task};
use crate::error::Result;
use crate::name::{PhysicalId, ResourceType};
use crate::provider::diagnosis::Diagnosis;
use crate::state::ResourceState;
use crate::timestamp::Timestamp;

/// Tells a provider which physical resource is meant. In contrast, a `ResourceAddress` names a resource in a template.
#[derive(Clone, Copy)]
pub struct Address<'a> {
    pub type_name: &'a ResourceType,
    pub identifier: &'a PhysicalId,
    /// The recorded state, for types whose identifier is not enough.
    pub state: Option<&'a ResourceState>,
    /// The call that is changing the resource. The record does not have that call's secrets yet.
    pub call: Option<&'a Intent>,
}

impl<'a> Address<'a> {
    /// Returns the address of the resource that a call changes. Pass the `identifier` from the response to a create,
    /// because the call itself may not know it.
    pub fn from_call(call: Sent<'a>, identifier: Option<&'a PhysicalId>) -> Self {
        let identifier = identifier.unwrap_or(call.intent.target());
        Self { type_name: &call.intent.type_name, identifier, state: call.state, call: Some(call.intent) }
    }
}

/// One way to change resources. Secrets are masked in all of its responses.
///
/// Every provider has `send`, `poll` and `read`. The other methods matter only to some providers. By default they do
/// or find nothing, except that `follow` calls `poll`.
pub trait Provider {
    /// Begins a create, an update or a delete. Under the same client token it takes effect only once.
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>>;

    /// Returns the status of a call that this provider has accepted.
    fn poll<'a>(&'a self, request_token: &'a str) -> Pending<'a, Result<ProviderResult<Progress>>>;

    /// Polls like [`Self::poll`], but also passes the call. A direct call needs it, because each poll runs its code
    /// again. A caller that has the call should use this method.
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

    /// Returns what explains a failed call better than its message, without secrets.
    fn diagnose<'a>(&'a self, _intent: &'a Intent, _failure: &'a Progress) -> Pending<'a, Option<Diagnosis>> {
        Box::pin(ready(None))
    }

    /// Returns the model of a resource, or `None` if it does not exist.
    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>>;

    /// Finds a delete that was sent at the time `since` or later. `None` means that there is none, or that the
    /// provider cannot search for one.
    fn find_delete<'a>(
        &'a self,
        _address: Address<'a>,
        _since: Timestamp,
    ) -> Pending<'a, ProviderResult<Option<Progress>>> {
        Box::pin(ready(Ok(None)))
    }

    /// Returns the identifier of the existing resource that a create with these properties would overwrite. The creates
    /// of some types do not refuse an existing resource, so a read has to precede them.
    /// `direct_calls::has_existence_check` says which.
    fn find_existing<'a>(
        &'a self,
        _type_name: &'a ResourceType,
        _desired: &'a Value,
    ) -> Pending<'a, ProviderResult<Option<PhysicalId>>> {
        Box::pin(ready(Ok(None)))
    }

    /// Whether a table still works on [its indexes](crate::direct_calls::dynamodb_indexes), so that an update has to wait.
    fn has_changing_indexes<'a>(&'a self, _table: &'a str, _desired: &'a Value) -> Pending<'a, bool> {
        Box::pin(ready(false))
    }

    /// Sends a read to a service. A permanent refusal yields `null`, because the next call will report the problem.
    fn describe<'a>(&'a self, _request: &'a ServiceRequest) -> Pending<'a, Result<Value>> {
        Box::pin(ready(Ok(Value::Null)))
    }

    /// Whether the provider would carry out this update by replacing the resource and deleting the old one at once, as
    /// CloudFormation does.
    fn replaces_in_place<'a>(
        &'a self,
        _state: &'a ResourceState,
        _desired: &'a Value,
    ) -> Pending<'a, ProviderResult<bool>> {
        Box::pin(ready(Ok(false)))
    }

    /// Stops managing a resource that stays in AWS. Returns `false` if the next invocation has to finish that.
    /// `true` means only that no work is left, and is also the result after a permanent refusal.
    fn retain<'a>(&'a self, _state: &'a ResourceState) -> Pending<'a, bool> {
        Box::pin(ready(true))
    }

    /// Restores what the provider keeps in memory about a call that an earlier invocation has begun, such as that it is
    /// for a wait condition. The lifecycle calls this before it polls the call or sends it again.
    fn resume<'a>(&'a self, _open: &'a Open) -> Pending<'a, ()> {
        Box::pin(ready(()))
    }

    /// Cleans up after a call has ended. For example, it deletes the response of a custom resource's handler from S3.
    fn forget<'a>(&'a self, _intent: &'a Intent) -> Pending<'a, ()> {
        Box::pin(ready(()))
    }

    /// Ends all calls that only wait for signals, such as the create of a wait condition, because the deploy has
    /// failed.
    fn stop_waiting(&self) -> Pending<'_, ()> {
        Box::pin(ready(()))
    }
}

/// Carries out a direct call: sends the requests that `next_action` asks for, one after the other, until the task ends
/// or has to wait. `next_action` gets all responses so far, and derives the next request from them.
///
/// A task that has to wait returns `InProgress`. Its request token is a *checkpoint*, from which the next poll
/// continues.
///
/// `send_request` sends one request, and pauses first if its second argument is true. `now` returns the time.
pub async fn call_service(
    task: &Task<'_>,
    next_action: fn(&Task<'_>, &[ServiceResult]) -> Next,
    send_request: impl AsyncFn(&ServiceRequest, bool) -> ProviderResult<ServiceResult>,
    now: impl Fn() -> Timestamp,
) -> ProviderResult<Progress> {
    let mut responses = Vec::new();
    // This says whether AWS has accepted a request of this call that is not a read. With a checkpoint, an earlier poll
    // has already sent such requests.
    let mut has_sent_change = task.checkpoint.is_some();

    loop {
        let (request, pauses_first) = match next_action(task, &responses) {
            Next::Ask(request) => (request, false),
            Next::AskLater(request) => (request, true),
            Next::Done { identifier, model } => {
                // A call that has ended is not polled, so it needs no request token.
                return Ok(Progress {
                    request_token: String::new(),
                    status: Status::Success,
                    identifier: Some(identifier.into()),
                    model: Some(model),
                    retry_after: None,
                });
            }
            Next::Wait { identifier, model, waiting } => {
                // There is no further checkpoint once the wait has timed out.
                let Some(checkpoint) = waiting.checkpoint(task.checkpoint, now()) else {
                    let message = waiting.timeout.message.to_owned();
                    return Ok(failed_progress(identifier.map(Into::into), NOT_STABILIZED, message));
                };
                return Ok(Progress {
                    request_token: checkpoint.to_string(),
                    status: Status::InProgress,
                    identifier: identifier.map(Into::into),
                    model,
                    retry_after: Some(checkpoint.next_poll(now())),
                });
            }
            // Nothing has changed and no resource is named, so this is a refusal. Any other failure may have left
            // changes, and is a failed `Progress`.
            Next::Failed { identifier: None, code, message } if !has_sent_change => {
                return Err(refusal(code, &message));
            }
            Next::Failed { identifier, code, message } => {
                return Ok(failed_progress(identifier.map(Into::into), code, message));
            }
            Next::ByCloudControl => {
                return Err(refusal(
                    "InvalidRequest",
                    "cdkd has no direct API call for this change. This is a fault in cdkd, not in your \
                     app; report this as a bug",
                ));
            }
        };

        let response = send_request(&request, pauses_first).await?;
        has_sent_change |= response.is_ok() && !is_read(&request);
        responses.push(response);
    }
}

fn is_read(request: &ServiceRequest) -> bool {
    ["Describe", "Get", "List"].iter().any(|verb| request.action.starts_with(verb))
}

fn failed_progress(identifier: Option<PhysicalId>, code: &str, message: String) -> Progress {
    let status = Status::Failed { code: code.to_owned(), message };
    Progress { request_token: String::new(), status, identifier, model: None, retry_after: None }
}
