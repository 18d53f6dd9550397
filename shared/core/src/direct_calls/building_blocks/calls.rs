//! Gives the code of a resource type the responses so far, one for each call. When none is left, it stops that code
//! with the request to send.

use serde_json::Value;

use crate::direct_calls::errors::{ALREADY_EXISTS, UNKNOWN_RESOURCE_CODES};
use crate::direct_calls::{
    Action, MARK, Next, Operation, OrStop, Refusal, ServiceResult, Stop, Task, handler_code, identifier_in,
};

/// How often a request is sent again, with pauses of a second, while the service does not know a new resource. For
/// example, EC2 may answer `InvalidGroup.NotFound` right after `CreateSecurityGroup`. These retries happen within the
/// task. A repeat of the whole create might not find the group either, and would make a second one.
const MAX_NOT_FOUND_RETRIES: u32 = 12;

/// The calls of one task, with the responses so far.
pub(in crate::direct_calls) struct Calls<'c> {
    pub(in crate::direct_calls) task: &'c Task<'c>,
    /// The responses that the code has not consumed yet. Each call takes the next one.
    pub(in crate::direct_calls) responses: std::slice::Iter<'c, ServiceResult>,
    /// The identifier of the resource, once a create has made it. The code of a type sets it before its further calls.
    /// A failure then reports it, so that the resource can be cleaned up, and a call that does not find the resource
    /// yet is repeated.
    pub(in crate::direct_calls) created_id: Option<String>,
    /// The attributes of the new resource, if they are known while the create still waits.
    pub(in crate::direct_calls) early_attributes: Option<Value>,
    /// How often this pass of the code has reached `begin_and_wait`. That numbers the checkpoints.
    pub(in crate::direct_calls) waits: u32,
}

impl<'c> Calls<'c> {
    pub(in crate::direct_calls) fn new(task: &'c Task<'c>, responses: &'c [ServiceResult]) -> Self {
        Self { task, responses: responses.iter(), created_id: None, early_attributes: None, waits: 0 }
    }

    /// Returns the desired properties with these attributes. For an update, `attributes` is the whole recorded model.
    /// So the result has the recorded value of each property that was set before, and not the desired one.
    fn model(&self, attributes: Value) -> Value {
        let mut model = self.task.desired.clone();
        if let (Some(model), Value::Object(attributes)) = (model.as_object_mut(), attributes) {
            model.extend(attributes);
        }
        model
    }

    /// Whether an earlier try may have made the resource, although this try of the create was refused. That is possible
    /// in every repeat. Throttling does not count, because a throttled create is simply sent again.
    pub(in crate::direct_calls) fn may_hide_earlier_try(&self, refusal: &Refusal) -> bool {
        self.task.is_repeat && handler_code(refusal) != "Throttling"
    }

    /// Returns the result of a task whose code has run to its end.
    pub(in crate::direct_calls) fn finished(&self, attributes: Value) -> Next {
        let model = self.model(attributes);
        let identifier = match self.task.operation {
            Operation::Create => identifier_in(self.task.type_name, &model).unwrap_or_default(),
            Operation::Update | Operation::Delete => self.task.identifier.to_owned(),
        };
        Next::Done { identifier, model }
    }

    /// Returns what follows after the code has ended early.
    pub(in crate::direct_calls) fn stopped(self, stop: Stop) -> Next {
        match stop {
            Stop::Ask(request) => Next::Ask(request),
            Stop::AskLater(request) => Next::AskLater(request),
            Stop::Wait(waiting) => {
                let model = self.early_attributes.clone().map(|attributes| self.model(attributes));
                Next::Wait { identifier: self.created_id, model, waiting }
            }
            Stop::ByCloudControl => Next::ByCloudControl,
            Stop::Refused(refusal) => Next::Failed {
                identifier: self.created_id,
                code: handler_code(&refusal),
                message: format!("{}: {}", refusal.code, refusal.message),
            },
        }
    }

    /// Calls an action and returns its output. Any refusal fails the task.
    pub(in crate::direct_calls) fn call(&mut self, action: Action, input: Value) -> OrStop<Value> {
        self.call_or_refusal(action, input)?.map_err(Stop::Refused)
    }

    /// Calls an action, and returns its output or its refusal. An action on a resource that this task has just created
    /// is repeated while the service does not know the resource yet.
    pub(in crate::direct_calls) fn call_or_refusal(
        &mut self,
        action: Action,
        input: Value,
    ) -> OrStop<ServiceResult> {
        let is_on_new_resource = self.created_id.is_some() && self.task.operation == Operation::Create;
        // Each retry has left a response of its own. So one call consumes all of its "not found" responses, and then
        // returns the response that follows them.
        let mut retries = 0;
        for response in &mut self.responses {
            let may_retry = is_on_new_resource && retries < MAX_NOT_FOUND_RETRIES;
            if may_retry && says_resource_is_unknown(response) {
                retries += 1;
            } else {
                return Ok(response.clone());
            }
        }

        // No response is left for this call, so the code stops, and the caller of `next` sends the request.
        let request = action.with(input);
        Err(if retries > 0 { Stop::AskLater(request) } else { Stop::Ask(request) })
    }

    /// Calls an action and returns its output, or `None` if AWS refuses it with one of the `expected` codes.
    pub(in crate::direct_calls) fn try_call(
        &mut self,
        action: Action,
        input: Value,
        expected: &[&str],
    ) -> OrStop<Option<Value>> {
        match self.call_or_refusal(action, input)? {
            Err(refusal) if expected.contains(&refusal.code.as_str()) => Ok(None),
            response => response.map(Some).map_err(Stop::Refused),
        }
    }

    /// Calls an action whose output is not needed. The `tolerated` error codes are no failure. Usually they say that
    /// the thing to remove is gone already.
    pub(in crate::direct_calls) fn call_tolerating(
        &mut self,
        action: Action,
        input: Value,
        tolerated: &[&str],
    ) -> OrStop<()> {
        self.try_call(action, input, tolerated).map(drop)
    }

    /// Fails unless a resource that exists already was made by an earlier try of this create. `tags` are those of the
    /// resource, as a list or as an object.
    pub(in crate::direct_calls) fn must_be_from_earlier_try(&self, tags: &Value) -> OrStop<()> {
        let tag_in_list = tags.as_array().and_then(|list| list.iter().find(|tag| tag["Key"] == MARK));
        let mark = match tag_in_list {
            Some(tag) => &tag["Value"],
            None => &tags[MARK],
        };
        if mark == self.task.mark {
            return Ok(());
        }
        Err(made_by_others())
    }

    /// Returns the ARN of a resource in the account and region of the stack.
    pub(in crate::direct_calls) fn arn(&self, service: &str, resource: &str) -> String {
        let Task { account, region, .. } = self.task;
        format!("arn:{}:{service}:{region}:{account}:{resource}", region.partition().name)
    }
}

fn says_resource_is_unknown(response: &ServiceResult) -> bool {
    response.as_ref().is_err_and(|refusal| UNKNOWN_RESOURCE_CODES.contains(&refusal.code.as_str()))
}

/// The refusal of a create whose resource exists already, and was not made by an earlier try of it.
pub(in crate::direct_calls) fn made_by_others() -> Stop {
    refused(ALREADY_EXISTS, "a resource with this name exists, and this deploy did not create it")
}

/// Returns a refusal that cdkd makes itself. `code` passes through [`handler_code`] like the code of a service.
pub(in crate::direct_calls) fn refused(code: &str, message: &str) -> Stop {
    Stop::Refused(Refusal { code: code.to_owned(), message: message.to_owned() })
}
