//! Creates, updates and deletes the resources that Cloud Control does not support, by giving each a CloudFormation stack of its own:
//! a *single-resource stack*. [`cdkd_core::provider::single_resource_stack`] writes the templates, and this module sends the requests.
//!
//! An [`Intent`] describes one create, update or delete. Its *mark* is a short value derived from its client token. The stack's
//! description contains the mark, so a retry can recognize a stack that an earlier try has created.
//!
//! The function `provision` begins an operation with `send`, and polls it with `follow`. Before an update, it calls
//! `import` if the resource has no stack yet, and then `check_update`. `delete_stack_retaining_resource` deletes the stack of a resource
//! that is retained.
//!
//! The parts are:
//!
//! - `import` imports an existing resource into a stack.
//! - `replacement` refuses an update that requires a replacement.
//! - `retain` deletes a stack without its resource.
//! - `failure_reason` finds out why an operation has failed.

mod failure_reason;
mod import;
mod replacement;
mod retain;

use std::fmt;
use std::time::Duration;

use ::cdkd_http as http;
use cdkd_core::address::ResourceAddress;
use cdkd_core::assembly::stack_policy::NO_REPLACEMENT;
use cdkd_core::direct_calls::Operation;
use cdkd_core::name::{RecordKey, ResourceType};
use cdkd_core::protocol::stack_status::outcome;
use cdkd_core::provider::{Intent, Progress, ProviderResult, Status, mark, schema_of, single_resource_stack};
use cdkd_core::resource_types::Service;
use cdkd_core::run::Run;
use cdkd_core::schema;
use cdkd_core::state::ResourceState;
use cdkd_http::Request;
use cdkd_http::stacks::{OnFailure, StackDriver, StackMessage, StackSettings, TemplateSource, UpdateOptions};
use serde_json::{Map, Value, json};

use crate::clients::failure::Failure;
use crate::providers::cloud_control::{CloudControl, refused};
use crate::{Invocation, settings, system};

/// How long to wait before the next poll of a stack. CloudFormation allows an account only a few requests per second.
pub(super) const NEXT_POLL: Duration = Duration::from_secs(1);

/// An operation on a single-resource stack that has begun. It is printed as its request token.
#[derive(Clone, Copy)]
pub struct StackCall<'a> {
    operation: Operation,
    pub type_name: &'a str,
    /// The ARN or the name of the stack.
    stack: &'a str,
}

impl<'a> StackCall<'a> {
    pub fn parse(request_token: &'a str) -> Self {
        let mut parts = request_token.splitn(4, '|').skip(1);
        let operation = parts.next().and_then(Operation::parse).unwrap_or(Operation::Create);
        let type_name = parts.next().unwrap_or_default();
        let stack = parts.next().unwrap_or_default();
        Self { operation, type_name, stack }
    }
}

impl fmt::Display for StackCall<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stack|{}|{}|{}", self.operation.name(), self.type_name, self.stack)
    }
}

/// The single-resource stacks for the resources of one cdkd stack.
pub struct SingleResourceStacks<'a> {
    pub invocation: &'a Invocation,
    pub key: &'a RecordKey,
    pub run: &'a Run,
    /// The time that is kept free at the end of an invocation.
    pub margin: Duration,
}

impl SingleResourceStacks<'_> {
    /// Begins an operation. `desired` are the properties that the resource should have.
    ///
    /// For an `AWS::CloudFormation::WaitCondition`, `handle` is its `WaitConditionHandle`. The condition gets no stack
    /// of its own, but is added to the stack of the handle.
    pub async fn send(
        &self,
        intent: &Intent,
        desired: &Value,
        handle: Option<&(ResourceAddress, ResourceState)>,
    ) -> ProviderResult<Progress> {
        let Intent { type_name, client_token, .. } = intent;
        let stack_of_handle = handle.and_then(|(_, handle_state)| handle_state.stack());
        let own_stack_name = self.stack_name_for(intent, desired);
        let name = stack_of_handle.unwrap_or(&own_stack_name);

        let mut template = self.template(intent, desired);
        let mut operation = intent.operation;
        if let Some((handle_address, handle_state)) = handle {
            let handle_template = self.template_of_handle(handle_address, handle_state);
            template =
                single_resource_stack::with_wait_condition(handle_template, &template, mark(client_token));
            // The stack of the handle exists already, so adding the condition is an update of that stack.
            operation = Operation::Update;
        }

        let response = self.request_operation(intent, operation, name, template).await?;
        let call = StackCall { operation, type_name, stack: name };
        match response {
            Ok(stack) => Ok(Progress {
                request_token: StackCall { stack: &stack, ..call }.to_string(),
                status: Status::InProgress,
                identifier: None,
                model: None,
                retry_after: Some(system::now() + NEXT_POLL),
            }),
            // Only cdkd changes these stacks. So if one is busy, an earlier try of this call has begun the same
            // operation.
            Err(failure) if failure.stack_message() == StackMessage::Busy => self.follow(call).await,
            Err(mut failure) if failure.code == "AlreadyExistsException" => {
                if self.was_created_by(name, client_token).await? {
                    return self.follow(call).await;
                }

                // The stack is older than this call, and has a resource that was retained. The caller knows the error
                // codes of Cloud Control, so the failure gets Cloud Control's code for an existing resource.
                "AlreadyExists".clone_into(&mut failure.code);
                Err(refused(&failure, &format!("create a resource of type {type_name}")))
            }
            // "No updates are to be performed" means that the resource has the desired properties already.
            Err(failure) if failure.stack_message() == StackMessage::NoUpdates => Ok(Progress {
                request_token: call.to_string(),
                status: Status::Success,
                identifier: Some(name.into()),
                model: self.read(type_name, name).await?,
                retry_after: None,
            }),
            Err(failure) => {
                Err(refused(&failure, &format!("{} a resource of type {type_name}", operation.name())))
            }
        }
    }

    /// Returns the name of the stack in which a call creates or changes a resource.
    fn stack_name_for(&self, intent: &Intent, desired: &Value) -> String {
        // EC2 instances may refer to the stack by a fixed name, as with `cfn-signal`.
        if let Some(fixed_name) = single_resource_stack::fixed_stack_name(&intent.type_name, desired) {
            return fixed_name.to_owned();
        }
        // The identifier of an existing resource is the name of its stack.
        match &intent.identifier {
            Some(identifier) => identifier.to_string(),
            None => single_resource_stack::name(&self.key.stack, &intent.address, mark(&intent.client_token)),
        }
    }

    /// Returns the template of the stack of a wait condition handle, without any wait condition.
    fn template_of_handle(&self, address: &ResourceAddress, state: &ResourceState) -> Value {
        let schema = schema::lookup(state.type_name()).unwrap_or_default();
        single_resource_stack::template(&schema, &self.key.stack, address, state, state.properties())
    }

    /// Asks CloudFormation to create, update or delete the stack `name`. The inner result is CloudFormation's response: the id or name of
    /// the stack, or a failure. The outer error means that the template could not be stored.
    async fn request_operation(
        &self,
        intent: &Intent,
        operation: Operation,
        name: &str,
        mut template: Value,
    ) -> ProviderResult<Result<String, Failure>> {
        let driver = self.driver_with_role(name).with_client_token(&intent.client_token);
        let default_settings = &StackSettings::default();
        let options = UpdateOptions {
            policy_during_update: intent.denies_replacement.then_some(NO_REPLACEMENT),
            ..UpdateOptions::default()
        };

        loop {
            let response = match operation {
                Operation::Create => {
                    let source = self.template_source(name, &template).await?;
                    driver.create(source, default_settings, OnFailure::Delete).await
                }
                Operation::Update => {
                    let source = self.template_source(name, &template).await?;
                    driver.update(source, default_settings, options).await
                }
                Operation::Delete => driver.delete().await.map(|()| name.to_owned()),
            };
            let Err(failure) = &response else { return Ok(response) };

            // The template has outputs for the attributes of the resource. CloudFormation may answer that the type
            // "does not support attribute type …". The request is then repeated without that output.
            match single_resource_stack::without_refused_output(template, &failure.message) {
                Some(without_output) => template = without_output,
                None => return Ok(response),
            }
        }
    }

    /// Whether an earlier try of the call with this client token has created a stack.
    async fn was_created_by(&self, stack: &str, client_token: &str) -> ProviderResult<bool> {
        let existing_stack = self.describe(stack).await?;
        let description = existing_stack["Description"].as_str().unwrap_or_default();
        Ok(description.ends_with(&single_resource_stack::made_by_sentence(mark(client_token))))
    }

    /// Polls the status of an operation.
    pub async fn follow(&self, call: StackCall<'_>) -> ProviderResult<Progress> {
        let StackCall { operation, type_name, stack } = call;
        let description = self.describe(stack).await?;
        let stack_id = description["StackId"].as_str().unwrap_or(stack);
        // A stack that does not exist has no status, and counts as deleted.
        let stack_status = description["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE");

        // Reading the reason of a failure takes requests. So a first call of `outcome`, with an empty reason, only
        // finds out whether there is a failure.
        let has_failed = matches!(outcome(operation, stack_status, String::new), Status::Failed { .. });
        let reason = if has_failed { self.failure_reason(stack_id, operation).await } else { String::new() };
        let status = outcome(operation, stack_status, || reason);

        // The progress gets an identifier only if the call has left a resource. After a failed create, CloudFormation
        // deletes the stack, so a resource is left only if that delete has failed too. A failed update leaves no new
        // resource.
        let is_failed_update = has_failed && operation == Operation::Update;
        let has_resource = stack_status != "DELETE_COMPLETE" && !is_failed_update;
        let has_ended = status != Status::InProgress;

        // The id is `arn:…:stack/{name}/{uuid}`. The stack's name serves as the identifier of the resource.
        let name = stack_id.split('/').nth(1).unwrap_or(stack_id).to_owned();
        Ok(Progress {
            request_token: StackCall { stack: stack_id, ..call }.to_string(),
            identifier: (has_ended && has_resource).then_some(name.into()),
            model: Some(self.attributes(&type_name.into(), &description).await?),
            retry_after: Some(system::now() + NEXT_POLL),
            status,
        })
    }

    /// Makes a wait condition fail, by sending a signal to the URL of its handle. `provision` does that after another
    /// resource has failed, so that the rollback need not wait for the timeout of the condition.
    pub async fn fail_wait_condition(&self, url: &str) {
        let reason = "another resource of the deploy has failed";
        let signal = json!({ "Status": "FAILURE", "UniqueId": "cdkd", "Data": "", "Reason": reason });
        // The URL is signed for a request without a content type.
        let request = Request { body: signal.to_string(), ..Request::new("PUT", url) };
        if let Err(failure) = http::send(&self.invocation.aws.config, None, request, http::json_error).await {
            tracing::warn!(
                error = failure.message,
                "a wait condition could not be signalled to stop, so it waits until its timeout; no \
                 action is needed"
            );
        }
    }

    /// Whether the invocation has time left to wait for CloudFormation.
    pub(super) fn has_time(&self) -> bool {
        !self.invocation.time_left(self.margin).is_zero()
    }

    /// Returns a client for one CloudFormation stack. Its requests are signed with the function's own role.
    pub(super) fn driver(&self, stack: &str) -> StackDriver {
        self.invocation.aws.own_service_apis().stack(&self.key.region, stack)
    }

    /// Like `driver`, but the client also passes the role with which CloudFormation changes the resource: `cdkd-exec`,
    /// or the cdkd stack's own role. Creates, updates and the change sets of imports need it.
    pub(super) fn driver_with_role(&self, stack: &str) -> StackDriver {
        self.driver(stack).with_role(self.invocation.settings.exec_role.clone())
    }

    /// Sends a request that can safely be repeated to CloudFormation, in the region of the cdkd stack.
    pub(super) async fn ask(&self, action: &'static str, input: Value) -> Result<Value, Failure> {
        let request = Service::CloudFormation.idempotent(action).with(input);
        self.invocation.aws.own_service_apis().ask(&request, &self.key.region).await
    }

    /// Returns the template of the stack that has the resource of a call.
    pub(super) fn template(&self, intent: &Intent, desired: &Value) -> Value {
        let schema = schema_of(&intent.type_name).unwrap_or_default();
        let state = intent.new_state().cloned().unwrap_or_else(|| ResourceState::new(&intent.type_name, ""));
        single_resource_stack::template(&schema, &self.key.stack, &intent.address, &state, desired)
    }

    /// Waits for a request to Cloud Control that reverts the drift of a resource in a single-resource stack.
    /// CloudFormation would not revert the drift, because it does nothing while the template stays the same.
    pub async fn wait_for_revert(
        &self,
        cloud: &CloudControl,
        mut progress: Progress,
    ) -> ProviderResult<Status> {
        while progress.status == Status::InProgress {
            if !self.has_time() {
                // The next invocation sends the same request again.
                let failure = Failure::new(
                    503,
                    "InProgress",
                    "the revert has started, but AWS has not finished it yet",
                );
                return Err(refused(&failure, "revert a change that was made outside of cdkd"));
            }
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
            progress = cloud.status(&progress.request_token).await?;
        }
        Ok(progress.status)
    }

    /// Returns a template in the form for a request: inline, or as a URL in S3 if it is too long.
    pub(super) async fn template_source(
        &self,
        name: &str,
        template: &Value,
    ) -> ProviderResult<TemplateSource> {
        let key = self.run.stack_document_key(self.key, &format!("templates/{name}.json"));
        match self.invocation.runs.template_source(&key, template).await {
            Ok(source) => Ok(source),
            Err(error) => {
                // The status 503 makes the error retryable.
                let failure = Failure::new(503, error.code().name(), error.message());
                Err(refused(&failure, &format!("store the template of `{name}`")))
            }
        }
    }

    /// Finds a delete that has begun. Returns `None` if the stack is not being deleted.
    pub async fn find_delete(
        &self,
        type_name: &ResourceType,
        stack: &str,
    ) -> ProviderResult<Option<Progress>> {
        let progress = self.follow(StackCall { operation: Operation::Delete, type_name, stack }).await?;
        let description = self.describe(stack).await?;
        Ok((description["StackStatus"] == "DELETE_IN_PROGRESS").then_some(progress))
    }

    /// Returns the attributes of a resource, or `None` if its stack does not exist.
    pub async fn read(&self, type_name: &ResourceType, stack: &str) -> ProviderResult<Option<Value>> {
        let description = self.describe(stack).await?;
        if !description["StackStatus"].is_string() {
            return Ok(None);
        }
        self.attributes(type_name, &description).await.map(Some)
    }

    /// Returns the attributes of a resource, which its stack shows as outputs. An `AWS::Serverless::Application`
    /// becomes a nested stack, and the outputs of that nested stack are added as `Outputs.{name}`.
    async fn attributes(&self, type_name: &ResourceType, stack_description: &Value) -> ProviderResult<Value> {
        let schema = schema::lookup(type_name).unwrap_or_default();
        let mut attributes =
            Value::Object(single_resource_stack::read_outputs(&schema, &outputs(stack_description)));
        if let Some(nested) = single_resource_stack::nested_stack(type_name, &attributes) {
            for (name, value) in outputs(&self.describe(nested).await?) {
                attributes[format!("Outputs.{name}")] = value;
            }
        }
        Ok(attributes)
    }

    /// Describes a stack. The description is empty if there is no such stack.
    pub(super) async fn describe(&self, stack: &str) -> ProviderResult<Value> {
        self.driver(stack)
            .describe()
            .await
            .map_err(|failure| refused(&failure, &format!("describe the stack `{stack}`")))
    }
}

/// Returns the outputs in the description of a stack by their names.
pub(super) fn outputs(stack_description: &Value) -> Map<String, Value> {
    let mut values = Map::new();
    for output in stack_description["Outputs"].as_array().into_iter().flatten() {
        if let Some(name) = output["OutputKey"].as_str() {
            values.insert(name.to_owned(), output["OutputValue"].clone());
        }
    }
    values
}
