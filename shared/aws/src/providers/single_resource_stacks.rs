//! Lets CloudFormation make, change and delete resources that Cloud Control does not support, each in a single-resource stack. See
//! [`cdkd_core::provider::single_resource_stack`].

use std::time::Duration;

use ::cdkd_http as http;
use cdkd_core::address::ResourceAddress;
use cdkd_core::assembly::stack_policy::NO_REPLACEMENT;
use cdkd_core::digest::Digest;
use cdkd_core::name::{RecordKey, Region, ResourceType};
use cdkd_core::protocol::stack_events::{StackEvent, StackOperation, failures};
use cdkd_core::protocol::stack_status::outcome;
use cdkd_core::provider::single_resource_stack::{self, import_of, template_of_import};
use cdkd_core::provider::{Intent, Progress, ProviderKind, ProviderResult, Status, mark, schema_of};
use cdkd_core::resource_types::Service;
use cdkd_core::run::Run;
use cdkd_core::schema::{self, TypeSchema};
use cdkd_core::services::Operation;
use cdkd_core::stack_plan::import_template::properties_with_placeholders;
use cdkd_core::stack_plan::{PropertyChange, RequiredChange, check_identity};
use cdkd_core::state::ResourceState;
use cdkd_core::state::tree::NESTED;
use cdkd_core::template::cloudformation_only::find_resource_with_macro;
use cdkd_core::template::for_cloudformation::{is_retained, retained};
use cdkd_http::Request;
use cdkd_http::stacks::{
    ChangeSetKind, ChangeSetState, OnFailure, StackDriver, StackMessage, StackSettings, StackState,
    TemplateSource, UpdateOptions,
};
use cdkd_http::validation::FailedOperation;
use serde_json::{Map, Value, json};

use crate::clients::failure::Failure;
use crate::providers::cloud_control::{CloudControl, refused};
use crate::references::cloudformation::CloudFormation;
use crate::{Invocation, settings, system};

/// How long to wait before the next poll of a stack. An account may ask for stacks only some
/// times a second.
pub(super) const NEXT_POLL: Duration = Duration::from_secs(1);

/// What takes the place of a request token of Cloud Control: `stack|{operation}|{type}|{ARN of the stack}`.
const TOKEN: &str = "stack|";

/// The single-resource stacks that belong to one stack.
pub struct SingleResourceStacks<'a> {
    pub invocation: &'a Invocation,
    pub key: &'a RecordKey,
    pub run: &'a Run,
    /// The time that is kept free at the end of an invocation.
    pub margin: Duration,
}

/// Returns the outputs of a stack by their names.
pub(super) fn outputs(stack: &Value) -> Map<String, Value> {
    let outputs = stack["Outputs"].as_array().into_iter().flatten();
    let named =
        |output: &Value| Some((output["OutputKey"].as_str()?.to_owned(), output["OutputValue"].clone()));
    outputs.filter_map(named).collect()
}

impl CloudFormation {
    /// Asks the registry of the account for a type. Returns `None` if it has none of this name, or has not activated it.
    pub async fn registered_type(
        &self,
        region: &Region,
        type_name: &ResourceType,
    ) -> ProviderResult<Option<TypeSchema>> {
        let input = json!({ "Type": "RESOURCE", "TypeName": type_name });
        let request = Service::CloudFormation.idempotent("DescribeType").with(input);
        let doing = format!("ask CloudFormation for the type {type_name}");
        match self.aws.own_service_apis().ask(&request, region).await {
            Ok(response) if response["IsActivated"] == "false" => Ok(None),
            Ok(response) => {
                let schema = serde_json::from_str(response["Schema"].as_str().unwrap_or_default());
                let schema = schema.map_err(|_| refused(&Failure::unreadable(), &doing))?;
                Ok(Some(TypeSchema::from_schema(&schema).unwrap_or_default()))
            }
            Err(failure) if failure.code.contains("TypeNotFound") => Ok(None),
            Err(failure) => Err(refused(&failure, &doing)),
        }
    }
}

impl SingleResourceStacks<'_> {
    /// Refuses an update, as Cloud Control does, if only a new resource can have the desired properties. CloudFormation would delete
    /// the old one at once, and a rollback could not bring it back. The plan knows this for the types in the table.
    /// `state` has the resource as it is.
    pub async fn check_update(
        &self,
        intent: &Intent,
        state: &ResourceState,
        desired: &Value,
    ) -> ProviderResult<()> {
        let type_name = &intent.type_name;
        if schema::is_listed(type_name) || schema::is_custom(type_name) {
            return Ok(());
        }
        let registry = &self.invocation.cloudformation;
        let schema = registry.registered_type(&self.key.region, type_name).await?.unwrap_or_default();
        let change = PropertyChange {
            provider: ProviderKind::CloudControl,
            schema: &schema,
            before: state.properties(),
            desired,
        }
        .required();
        // Where the old resource has to go first, CloudFormation may delete it at once.
        let RequiredChange::Replace { because } = change else { return Ok(()) };
        if schema.delete_then_create {
            return Ok(());
        }
        let (code, message) = match check_identity(&schema, state, desired, &because) {
            Ok(()) => {
                ("NotUpdatable", format!("changing {} requires replacing the resource", because.join(", ")))
            }
            Err(error) => (error.code().name(), error.message().to_owned()),
        };
        Err(refused(&Failure::new(400, code, message), &format!("update a resource of type {type_name}")))
    }

    /// Returns the name of the stack in which a call creates or changes a resource.
    fn name_of(&self, intent: &Intent, desired: &Value) -> String {
        let Intent { type_name, address: logical_id, client_token, .. } = intent;
        let known = single_resource_stack::known_name(type_name, desired);
        let known = known.or(intent.identifier.as_deref());
        known.map_or_else(
            || single_resource_stack::name(&self.key.stack, logical_id, mark(client_token)),
            str::to_owned,
        )
    }

    /// Lets CloudFormation import a resource that exists outside of a single-resource stack, so that an update can change it
    /// there. `state` has the resource as it is. Does nothing if it is imported already. Returns the name of the stack.
    pub async fn import(
        &self,
        intent: &Intent,
        desired: &Value,
        state: &ResourceState,
    ) -> ProviderResult<String> {
        let Intent { type_name, address: logical_id, .. } = intent;
        // Another try finds the same stack.
        let mark: String = Digest::compute(state.id().as_bytes()).to_string().chars().take(8).collect();
        let name = &single_resource_stack::known_name(type_name, desired)
            .map_or_else(|| single_resource_stack::name(&self.key.stack, logical_id, &mark), str::to_owned);

        let doing = format!(
            "import a resource of type {type_name} into CloudFormation, through which cdkd changes it"
        );
        let fail = |status: u16, message: String| {
            Err(refused(&Failure::new(status, "CannotImport", message), &doing))
        };
        let has_time = || !self.invocation.left(self.margin).is_zero();

        while has_time() {
            let found = self.find(name).await?;
            match found["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE") {
                "DELETE_COMPLETE" => {
                    let Some(resource) = import_of(logical_id, state) else {
                        return fail(
                            400,
                            format!(
                                "to update this type, cdkd has to import the resource into a CloudFormation stack, but the \
                                 identifier of `{logical_id}` is not known; replace the resource with `--recreate`"
                            ),
                        );
                    };
                    // The import may write its template to the resource.
                    if let Some(property) = properties_with_placeholders(state, desired).first() {
                        let message = format!(
                            "{property} of `{logical_id}` contains a secret that a CloudFormation template cannot refer to; replace \
                             the resource with `--recreate`"
                        );
                        return fail(400, message);
                    }
                    let template = self.source(name, &template_of_import(logical_id, state)).await?;
                    let kind = ChangeSetKind::Import(&[resource]);
                    let created = self
                        .acting(name)
                        .create_change_set("import", kind, template, &StackSettings::default())
                        .await;
                    created.map_err(|failure| refused(&failure, &doing))?;
                }
                "REVIEW_IN_PROGRESS" => {
                    let state = self.driver(name).wait_for_change_set("import", has_time).await;
                    match state.map_err(|failure| refused(&failure, &doing))? {
                        ChangeSetState::Created(found) if found["ExecutionStatus"] == "AVAILABLE" => {
                            let begun = self.driver(name).execute_change_set("import").await;
                            begun.map_err(|failure| refused(&failure, &doing))?;
                        }
                        ChangeSetState::NoChanges { reason } | ChangeSetState::Failed { reason } => {
                            let reason = self.explain(name, Some("import"), reason).await;
                            self.remove_stack(name).await;
                            return fail(400, reason);
                        }
                        ChangeSetState::Created(_) | ChangeSetState::Pending => {}
                    }
                }
                "IMPORT_IN_PROGRESS" | "IMPORT_ROLLBACK_IN_PROGRESS" | "DELETE_IN_PROGRESS" => {}
                "IMPORT_ROLLBACK_COMPLETE" | "ROLLBACK_COMPLETE" => {
                    let reason = self.reason(name, Operation::Create).await;
                    self.remove_stack(name).await;
                    return fail(400, reason);
                }
                _ => return Ok(name.clone()),
            }
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
        }

        // The next invocation goes on from here.
        fail(500, "CloudFormation has not imported the resource yet".to_owned())
    }

    /// Lets a wait condition fail, by a signal to the URL of its handle.
    pub async fn stop_waiting(&self, url: &str) {
        let reason = "another resource of the deploy has failed";
        let signal = json!({ "Status": "FAILURE", "UniqueId": "cdkd", "Data": "", "Reason": reason });
        // The URL is signed for a request without a content type.
        let request = Request { body: signal.to_string(), ..Request::new("PUT", url) };
        if let Err(failure) = http::send(&self.invocation.aws.config, None, request, http::json_error).await {
            tracing::warn!(
                error = failure.message,
                "a wait condition could not be signalled to stop, so it waits until its timeout"
            );
        }
    }

    /// Deletes a stack without a resource. If that fails, nothing is lost but the name of the stack.
    async fn remove_stack(&self, name: &str) {
        if let Err(failure) = self.driver(name).delete().await {
            tracing::warn!(
                name,
                error = failure.message,
                "an empty CloudFormation stack that cdkd created could not be deleted; you \
                can delete it yourself"
            );
        }
    }

    /// Deletes a stack and leaves its resource in AWS. Otherwise whoever deletes the stack later would delete the resource. Returns
    /// `false` if the next invocation has to go on.
    pub async fn leave_resource(&self, stack: &str) -> ProviderResult<bool> {
        let doing =
            format!("retain the resource that cdkd provisions through the CloudFormation stack `{stack}`");
        let has_time = || !self.invocation.left(self.margin).is_zero();
        let mut is_updated = false;

        // Each step can be repeated.
        while has_time() {
            let state = self.driver(stack).wait_while(has_time).await;
            let found = match state.map_err(|failure| refused(&failure, &doing))? {
                StackState::Idle(description) => description,
                StackState::Gone => return Ok(true),
                StackState::Busy => break,
            };
            let status = found["StackStatus"].as_str().unwrap_or_default();

            // What a macro has made of the template could not be deployed again.
            let written = json!({ "StackName": stack, "TemplateStage": "Original" });
            let response = self.ask("GetTemplate", written).await;
            let response = response.map_err(|failure| refused(&failure, &doing))?;
            let template = response["TemplateBody"].as_str().unwrap_or_default();
            let template: Value =
                serde_json::from_str(template).map_err(|_| refused(&Failure::unreadable(), &doing))?;
            if find_resource_with_macro(&template).is_some() {
                let message = "a Lambda function that a transform created for the resource would be deleted with the stack";
                return Err(refused(&Failure::new(400, "MadeByMacro", message), &doing));
            }
            let sent = if is_retained(&template) && status != "DELETE_FAILED" {
                self.driver(stack).delete().await
            } else if is_updated || status == "DELETE_FAILED" {
                let operation = if is_updated { Operation::Update } else { Operation::Delete };
                Err(Failure::new(400, status, self.reason(stack, operation).await))
            } else {
                is_updated = true;
                self.acting(stack).update_template(self.source(stack, &retained(&template)).await?).await
            };
            sent.map_err(|failure| refused(&failure, &doing))?;
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
        }
        Ok(false)
    }

    pub(super) fn driver(&self, stack: &str) -> StackDriver {
        self.invocation.aws.own_service_apis().stack(&self.key.region, stack)
    }

    /// Returns the driver with which CloudFormation gets the role of the app's stack.
    pub(super) fn acting(&self, stack: &str) -> StackDriver {
        self.driver(stack).with_role(self.invocation.settings.exec_role.clone())
    }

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

    /// Begins an operation. `desired` are the properties that the resource shall have. `handle` is the handle of a wait
    /// condition, with its logical id.
    pub async fn send(
        &self,
        intent: &Intent,
        desired: &Value,
        handle: Option<&(ResourceAddress, ResourceState)>,
    ) -> ProviderResult<Progress> {
        let Intent { operation, type_name, client_token, .. } = intent;
        let stack_of_handle = handle.and_then(|(_, state)| state.stack());
        let own = self.name_of(intent, desired);
        let name = stack_of_handle.unwrap_or(&own);

        let mut template = self.template(intent, desired);
        let operation = if let Some((logical_id, state)) = handle {
            let schema = schema::lookup(state.type_name()).unwrap_or_default();
            let of_handle = single_resource_stack::template(
                &schema,
                &self.key.stack,
                logical_id,
                state,
                state.properties(),
            );
            template = single_resource_stack::with_condition(of_handle, &template, mark(client_token));
            &Operation::Update
        } else {
            operation
        };

        let driver = self.acting(name).with_client_token(client_token);
        let plain = &StackSettings::default();
        let options = UpdateOptions {
            policy_during_update: intent.denies_replacement.then_some(NO_REPLACEMENT),
            ..UpdateOptions::default()
        };

        let response = loop {
            let begun = match operation {
                Operation::Create => {
                    driver.create(self.source(name, &template).await?, plain, OnFailure::Delete).await
                }
                Operation::Update => driver.update(self.source(name, &template).await?, plain, options).await,
                Operation::Delete => driver.delete().await.map(|()| name.to_owned()),
            };
            match begun {
                Err(failure) => match single_resource_stack::without_refused(template, &failure.message) {
                    Some(smaller) => template = smaller,
                    None => break Err(failure),
                },
                response => break response,
            }
        };

        let token = |stack: &str| format!("{TOKEN}{}|{type_name}|{stack}", operation.name());
        match response {
            Ok(stack) => Ok(Progress {
                request_token: token(&stack),
                status: Status::InProgress,
                identifier: None,
                model: None,
                retry_after: Some(settings::now() + NEXT_POLL),
            }),
            // An earlier try has begun the same update. Only cdkd changes these stacks.
            Err(failure) if failure.stack_message() == StackMessage::Busy => self.follow(&token(name)).await,
            Err(mut failure) if failure.code == "AlreadyExistsException" => {
                let found = self.find(name).await?;
                let description = found["Description"].as_str().unwrap_or_default();
                if description.ends_with(&single_resource_stack::made_by(mark(client_token))) {
                    return self.follow(&token(name)).await;
                }

                // It has a resource that was retained.
                "AlreadyExists".clone_into(&mut failure.code);
                Err(refused(&failure, &format!("create a resource of type {type_name}")))
            }
            Err(failure) if failure.stack_message() == StackMessage::NoUpdates => Ok(Progress {
                request_token: token(name),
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

    /// Waits for the end of a change that Cloud Control makes to a resource in such a stack.
    pub async fn wait(&self, cloud: &CloudControl, mut progress: Progress) -> ProviderResult<Status> {
        while progress.status == Status::InProgress {
            if self.invocation.left(self.margin).is_zero() {
                // The next invocation sends the same request again.
                let failure = Failure::new(503, "InProgress", "the change is still in progress");
                return Err(refused(&failure, "revert a change that was made outside of cdkd"));
            }
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
            progress = cloud.status(&progress.request_token).await?;
        }
        Ok(progress.status)
    }

    /// Returns the parameter of a request with a template, and its value.
    pub(super) async fn source(&self, name: &str, template: &Value) -> ProviderResult<TemplateSource> {
        let key = self.run.stack_document(self.key, &format!("templates/{name}.json"));
        match self.invocation.runs.template_source(&key, template).await {
            Ok(source) => Ok(source),
            Err(error) => {
                // The call may be repeated.
                let failure = Failure::new(503, error.code().name(), error.message());
                Err(refused(&failure, &format!("store the template of `{name}`")))
            }
        }
    }

    /// Finds out how far an operation is.
    pub async fn follow(&self, request_token: &str) -> ProviderResult<Progress> {
        let mut parts = request_token.splitn(4, '|').skip(1);
        let mut part = || parts.next().unwrap_or_default();
        let operation = Operation::parse(part());
        let type_name = part();
        let stack = part();
        let operation = operation.unwrap_or(Operation::Create);
        let found = self.find(stack).await?;
        let id = found["StackId"].as_str().unwrap_or(stack);
        let state = found["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE");
        let has_failed = matches!(outcome(operation, state, String::new), Status::Failed { .. });
        let reason = if has_failed { self.reason(id, operation).await } else { String::new() };
        let status = outcome(operation, state, || reason);
        // CloudFormation deletes what a create has left, unless that fails as well. A failed update leaves nothing new.
        let is_there = state != "DELETE_COMPLETE" && !(has_failed && operation == Operation::Update);
        let name = id.split('/').nth(1).unwrap_or(id).to_owned();
        Ok(Progress {
            request_token: format!("{TOKEN}{}|{type_name}|{id}", operation.name()),
            identifier: (is_there && status != Status::InProgress).then_some(name.into()),
            model: Some(self.attributes(&type_name.into(), &found).await?),
            retry_after: Some(settings::now() + NEXT_POLL),
            status,
        })
    }

    /// Finds a delete that has begun. Returns `None` if the stack is not being deleted.
    pub async fn find_delete(
        &self,
        type_name: &ResourceType,
        stack: &str,
    ) -> ProviderResult<Option<Progress>> {
        let progress =
            self.follow(&format!("{TOKEN}{}|{type_name}|{stack}", Operation::Delete.name())).await?;
        let found = self.find(stack).await?;
        Ok((found["StackStatus"] == "DELETE_IN_PROGRESS").then_some(progress))
    }

    /// Returns the attributes of a resource, or `None` if its stack does not exist.
    pub async fn read(&self, type_name: &ResourceType, stack: &str) -> ProviderResult<Option<Value>> {
        let found = self.find(stack).await?;
        if !found["StackStatus"].is_string() {
            return Ok(None);
        }
        self.attributes(type_name, &found).await.map(Some)
    }

    /// Returns the attributes of the resource in a stack that [`Self::find`] has described.
    async fn attributes(&self, type_name: &ResourceType, stack: &Value) -> ProviderResult<Value> {
        let schema = schema::lookup(type_name).unwrap_or_default();
        let mut attributes = Value::Object(single_resource_stack::read_outputs(&schema, &outputs(stack)));
        if let Some(nested) = single_resource_stack::nested_stack(type_name, &attributes) {
            for (name, value) in outputs(&self.find(nested).await?) {
                attributes[format!("Outputs.{name}")] = value;
            }
        }
        Ok(attributes)
    }

    /// Describes a stack. The description is empty if there is no such stack.
    pub(super) async fn find(&self, stack: &str) -> ProviderResult<Value> {
        self.driver(stack)
            .describe()
            .await
            .map_err(|failure| refused(&failure, &format!("describe the stack `{stack}`")))
    }

    /// Returns why the last operation on a stack has failed. Where a nested stack is the reason, its own reason says more.
    pub(super) async fn reason(&self, stack: &str, operation: Operation) -> String {
        let operation =
            if operation == Operation::Delete { StackOperation::Delete } else { StackOperation::Change };
        let mut stack = stack.to_owned();
        let mut reason = "CloudFormation gives no reason".to_owned();
        loop {
            let events = self.ask("DescribeStackEvents", json!({ "StackName": stack })).await;
            let events = StackEvent::parse_all(&events.unwrap_or_default());
            let Some(&failure) = failures(&events, operation).first() else { return reason };
            if !failure.resource_status_reason.is_empty() {
                reason.clone_from(&failure.resource_status_reason);
            }

            let has_nested_stack =
                failure.resource_type == NESTED && !failure.physical_resource_id.is_empty();
            if !has_nested_stack || failure.is_about_stack() {
                return self.explain(&stack, None, reason).await;
            }
            stack.clone_from(&failure.physical_resource_id);
        }
    }

    pub(super) async fn explain(&self, stack: &str, change_set: Option<&str>, reason: String) -> String {
        let operation = FailedOperation { region: &self.key.region, stack, change_set };
        self.invocation.aws.own_service_apis().explain(operation, reason).await
    }
}
