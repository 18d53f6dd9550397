//! Creates, updates and deletes the resources that Cloud Control does not support, by giving each a CloudFormation stack of its own:
//! a *single-resource stack*. [`cdkd_core::provider::single_resource_stack`] writes the templates, and this module sends the requests.
//!
//! An [`Intent`] describes one create, update or delete. Its *mark* is a short value derived from its client token. The stack's
//! description contains the mark, so a retry can recognize a stack that an earlier try has created.
//!
//! `send` begins an operation, and `follow` polls it. An update may need `import` and `check_update` first.

use std::time::Duration;

use ::cdkd_http as http;
use cdkd_core::address::ResourceAddress;
use cdkd_core::assembly::stack_policy::NO_REPLACEMENT;
use cdkd_core::digest::Digest;
use cdkd_core::direct_calls::Operation;
use cdkd_core::name::{RecordKey, Region, ResourceType};
use cdkd_core::protocol::stack_events::{StackEvent, StackOperation, failures};
use cdkd_core::protocol::stack_status::outcome;
use cdkd_core::provider::single_resource_stack::{self, import_of, template_of_import};
use cdkd_core::provider::{Intent, Progress, ProviderKind, ProviderResult, Status, mark, schema_of};
use cdkd_core::resource_types::Service;
use cdkd_core::run::Run;
use cdkd_core::schema::{self, TypeSchema};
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

/// How long to wait before the next poll of a stack. CloudFormation allows an account only a few requests per second.
pub(super) const NEXT_POLL: Duration = Duration::from_secs(1);

/// The prefix of the request tokens of this provider: `stack|{operation}|{type}|{ARN of the stack}`.
const REQUEST_TOKEN_PREFIX: &str = "stack|";

/// The single-resource stacks for the resources of one cdkd stack.
pub struct SingleResourceStacks<'a> {
    pub invocation: &'a Invocation,
    pub key: &'a RecordKey,
    pub run: &'a Run,
    /// The time that is kept free at the end of an invocation.
    pub margin: Duration,
}

/// Returns the outputs in the description of a stack by their names.
pub(super) fn outputs(stack_description: &Value) -> Map<String, Value> {
    let outputs = stack_description["Outputs"].as_array().into_iter().flatten();
    let name_and_value =
        |output: &Value| Some((output["OutputKey"].as_str()?.to_owned(), output["OutputValue"].clone()));
    outputs.filter_map(name_and_value).collect()
}

impl CloudFormation {
    /// Reads the schema of a type from the account's CloudFormation registry. Returns `None` if the type is unknown or not activated.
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
    /// Refuses an update that requires a replacement, as Cloud Control does. CloudFormation would delete the old resource at once, and
    /// a rollback could not bring it back.
    ///
    /// The plan has already checked the types whose schemas are built into cdkd (`schema::is_listed`). So this checks only the others,
    /// with their schemas from the CloudFormation registry. `state` is the current state of the resource.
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

        // If the old resource has to be deleted first anyway, CloudFormation may do the replacement.
        let RequiredChange::Replace { because } = change else { return Ok(()) };
        if schema.delete_then_create {
            return Ok(());
        }
        // The update is refused either way. `check_identity` gives another error if a fixed name would also block the replacement.
        let (code, message) = match check_identity(&schema, state, desired, &because) {
            Ok(()) => {
                ("NotUpdatable", format!("changing {} requires replacing the resource", because.join(", ")))
            }
            Err(error) => (error.code().name(), error.message().to_owned()),
        };
        Err(refused(&Failure::new(400, code, message), &format!("update a resource of type {type_name}")))
    }

    /// Returns the name of the stack in which a call creates or changes a resource. That is the fixed name to which EC2 instances
    /// refer, as with `cfn-signal` (`known_name`), or else the identifier of the call, which is a stack name, or else a new name.
    fn stack_name_for(&self, intent: &Intent, desired: &Value) -> String {
        let Intent { type_name, address: logical_id, client_token, .. } = intent;
        let existing_name = single_resource_stack::known_name(type_name, desired);
        let existing_name = existing_name.or(intent.identifier.as_deref());
        existing_name.map_or_else(
            || single_resource_stack::name(&self.key.stack, logical_id, mark(client_token)),
            str::to_owned,
        )
    }

    /// Imports an existing resource into a single-resource stack, so that CloudFormation can update it. Does nothing if it is imported
    /// already. `state` is the current state of the resource. Returns the name of the stack.
    pub async fn import(
        &self,
        intent: &Intent,
        desired: &Value,
        state: &ResourceState,
    ) -> ProviderResult<String> {
        let Intent { type_name, address: logical_id, .. } = intent;
        // The name depends only on the resource, so that a retry finds the same stack.
        let identifier_digest: String =
            Digest::compute(state.id().as_bytes()).to_string().chars().take(8).collect();
        let name = &single_resource_stack::known_name(type_name, desired).map_or_else(
            || single_resource_stack::name(&self.key.stack, logical_id, &identifier_digest),
            str::to_owned,
        );

        let doing = format!(
            "import a resource of type {type_name} into CloudFormation, through which cdkd changes it"
        );
        let cannot_import = |status: u16, message: String| {
            Err(refused(&Failure::new(status, "CannotImport", message), &doing))
        };
        let has_time = || !self.invocation.time_left(self.margin).is_zero();

        // Each round takes the next step that the stack's status calls for: create the change set, execute it, or
        // wait. A stack that does not exist counts as deleted.
        while has_time() {
            let description = self.describe(name).await?;
            match description["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE") {
                "DELETE_COMPLETE" => {
                    let Some(resource) = import_of(logical_id, state) else {
                        return cannot_import(
                            400,
                            format!(
                                "to update this type, cdkd has to import the resource into a \
                                 CloudFormation stack, but the identifier of `{logical_id}` is not \
                                 known. To replace the resource with a new one instead, add \
                                 `--recreate`"
                            ),
                        );
                    };
                    // The import may apply the template to the resource, so the template must not have placeholders for secrets.
                    if let Some(property) = properties_with_placeholders(state, desired).first() {
                        let message = format!(
                            "{property} of `{logical_id}` contains a secret that a CloudFormation \
                             template cannot refer to, and cdkd can update this type only through \
                             CloudFormation. To replace the resource with a new one instead, add \
                             `--recreate`"
                        );
                        return cannot_import(400, message);
                    }
                    let template = self.template_source(name, &template_of_import(logical_id, state)).await?;
                    let kind = ChangeSetKind::Import(&[resource]);
                    let created = self
                        .driver_with_role(name)
                        .create_change_set("import", kind, template, &StackSettings::default())
                        .await;
                    created.map_err(|failure| refused(&failure, &doing))?;
                }
                "REVIEW_IN_PROGRESS" => {
                    let change_set_state = self.driver(name).wait_for_change_set("import", has_time).await;
                    match change_set_state.map_err(|failure| refused(&failure, &doing))? {
                        ChangeSetState::Created(description)
                            if description["ExecutionStatus"] == "AVAILABLE" =>
                        {
                            let begun = self.driver(name).execute_change_set("import").await;
                            begun.map_err(|failure| refused(&failure, &doing))?;
                        }
                        ChangeSetState::NoChanges { reason } | ChangeSetState::Failed { reason } => {
                            let reason = self.explain(name, Some("import"), reason).await;
                            self.delete_empty_stack(name).await;
                            return cannot_import(400, reason);
                        }
                        ChangeSetState::Created(_) | ChangeSetState::Pending => {}
                    }
                }
                "IMPORT_IN_PROGRESS" | "IMPORT_ROLLBACK_IN_PROGRESS" | "DELETE_IN_PROGRESS" => {}
                "IMPORT_ROLLBACK_COMPLETE" | "ROLLBACK_COMPLETE" => {
                    let reason = self.failure_reason(name, Operation::Create).await;
                    self.delete_empty_stack(name).await;
                    return cannot_import(400, reason);
                }
                _ => return Ok(name.clone()),
            }
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
        }

        // The next invocation goes on from here.
        cannot_import(
            500,
            "CloudFormation is still working on the import. The next attempt continues from there".to_owned(),
        )
    }

    /// Makes a wait condition fail, by sending a signal to the URL of its handle.
    pub async fn stop_waiting(&self, url: &str) {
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

    /// Deletes an empty stack. A failure is only logged, because it merely leaves the name of the stack in use.
    async fn delete_empty_stack(&self, name: &str) {
        if let Err(failure) = self.driver(name).delete().await {
            tracing::warn!(
                name,
                error = failure.message,
                "an empty CloudFormation stack that cdkd created could not be deleted; you \
                can delete it yourself"
            );
        }
    }

    /// Deletes a stack but retains its resource. If the stack stayed, whoever deleted it later would delete the resource too. Returns
    /// `false` if the time has run out, and the next invocation has to continue.
    pub async fn leave_resource(&self, stack: &str) -> ProviderResult<bool> {
        let doing =
            format!("retain the resource that cdkd provisions through the CloudFormation stack `{stack}`");
        let has_time = || !self.invocation.time_left(self.margin).is_zero();
        let mut has_sent_retaining_update = false;

        // Each step can be repeated.
        while has_time() {
            let stack_state = self.driver(stack).wait_while(has_time).await;
            let description = match stack_state.map_err(|failure| refused(&failure, &doing))? {
                StackState::Idle(description) => description,
                StackState::Gone => return Ok(true),
                StackState::Busy => break,
            };
            let status = description["StackStatus"].as_str().unwrap_or_default();

            // The original template is needed, because the result of a macro could not be deployed again.
            let input = json!({ "StackName": stack, "TemplateStage": "Original" });
            let response = self.ask("GetTemplate", input).await;
            let response = response.map_err(|failure| refused(&failure, &doing))?;
            let template = response["TemplateBody"].as_str().unwrap_or_default();
            let template: Value =
                serde_json::from_str(template).map_err(|_| refused(&Failure::unreadable(), &doing))?;
            if find_resource_with_macro(&template).is_some() {
                let message = "to retain the resource, cdkd has to delete that stack, which would also delete a \
                 Lambda function that a transform created for the resource. So the resource stays in \
                 that stack. Do not delete the stack while you need the resource";
                return Err(refused(&Failure::new(400, "MadeByMacro", message), &doing));
            }

            // The stack is first updated to retain its resource, and is deleted in the next round. If the template still does not
            // retain the resource after that update, the update has failed.
            let sent = if is_retained(&template) && status != "DELETE_FAILED" {
                self.driver(stack).delete().await
            } else if has_sent_retaining_update || status == "DELETE_FAILED" {
                let operation = if has_sent_retaining_update { Operation::Update } else { Operation::Delete };
                Err(Failure::new(400, status, self.failure_reason(stack, operation).await))
            } else {
                has_sent_retaining_update = true;
                self.driver_with_role(stack)
                    .update_template(self.template_source(stack, &retained(&template)).await?)
                    .await
            };
            sent.map_err(|failure| refused(&failure, &doing))?;
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
        }
        Ok(false)
    }

    /// Returns a client for one CloudFormation stack, with the function's own role.
    pub(super) fn driver(&self, stack: &str) -> StackDriver {
        self.invocation.aws.own_service_apis().stack(&self.key.region, stack)
    }

    /// Returns a client that passes the execution role of the cdkd stack to CloudFormation.
    pub(super) fn driver_with_role(&self, stack: &str) -> StackDriver {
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

    /// Begins an operation. `desired` are the properties that the resource should have.
    ///
    /// For a wait condition, `handle` is its wait condition handle. The condition is then added to the stack of that handle.
    pub async fn send(
        &self,
        intent: &Intent,
        desired: &Value,
        handle: Option<&(ResourceAddress, ResourceState)>,
    ) -> ProviderResult<Progress> {
        let Intent { operation, type_name, client_token, .. } = intent;
        let stack_of_handle = handle.and_then(|(_, handle_state)| handle_state.stack());
        let own_stack_name = self.stack_name_for(intent, desired);
        let name = stack_of_handle.unwrap_or(&own_stack_name);

        let mut template = self.template(intent, desired);
        let operation = if let Some((handle_logical_id, handle_state)) = handle {
            let schema = schema::lookup(handle_state.type_name()).unwrap_or_default();
            let handle_template = single_resource_stack::template(
                &schema,
                &self.key.stack,
                handle_logical_id,
                handle_state,
                handle_state.properties(),
            );
            template = single_resource_stack::with_condition(handle_template, &template, mark(client_token));
            // The stack of the handle exists already, so adding the condition is an update of that stack.
            &Operation::Update
        } else {
            operation
        };

        let driver = self.driver_with_role(name).with_client_token(client_token);
        let default_settings = &StackSettings::default();
        let options = UpdateOptions {
            policy_during_update: intent.denies_replacement.then_some(NO_REPLACEMENT),
            ..UpdateOptions::default()
        };

        // If CloudFormation refuses an output because the type lacks that attribute, the request is repeated without it.
        let response = loop {
            let begun = match operation {
                Operation::Create => {
                    driver
                        .create(
                            self.template_source(name, &template).await?,
                            default_settings,
                            OnFailure::Delete,
                        )
                        .await
                }
                Operation::Update => {
                    driver
                        .update(self.template_source(name, &template).await?, default_settings, options)
                        .await
                }
                Operation::Delete => driver.delete().await.map(|()| name.to_owned()),
            };
            match begun {
                Err(failure) => match single_resource_stack::without_refused(template, &failure.message) {
                    Some(without_output) => template = without_output,
                    None => break Err(failure),
                },
                response => break response,
            }
        };

        let request_token_for =
            |stack: &str| format!("{REQUEST_TOKEN_PREFIX}{}|{type_name}|{stack}", operation.name());
        match response {
            Ok(stack) => Ok(Progress {
                request_token: request_token_for(&stack),
                status: Status::InProgress,
                identifier: None,
                model: None,
                retry_after: Some(settings::now() + NEXT_POLL),
            }),
            // An earlier try has begun the same update. Only cdkd changes these stacks.
            Err(failure) if failure.stack_message() == StackMessage::Busy => {
                self.follow(&request_token_for(name)).await
            }
            Err(mut failure) if failure.code == "AlreadyExistsException" => {
                let description = self.describe(name).await?;
                let description_field = description["Description"].as_str().unwrap_or_default();
                if description_field.ends_with(&single_resource_stack::made_by(mark(client_token))) {
                    return self.follow(&request_token_for(name)).await;
                }

                // The stack is not from an earlier try of this call. It has a resource that was retained.
                "AlreadyExists".clone_into(&mut failure.code);
                Err(refused(&failure, &format!("create a resource of type {type_name}")))
            }
            Err(failure) if failure.stack_message() == StackMessage::NoUpdates => Ok(Progress {
                request_token: request_token_for(name),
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

    /// Waits for a request to Cloud Control that reverts the drift of a resource in a single-resource stack.
    pub async fn wait(&self, cloud: &CloudControl, mut progress: Progress) -> ProviderResult<Status> {
        while progress.status == Status::InProgress {
            if self.invocation.time_left(self.margin).is_zero() {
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

    /// Polls the status of an operation.
    pub async fn follow(&self, request_token: &str) -> ProviderResult<Progress> {
        // The first part is `REQUEST_TOKEN_PREFIX`, whose comment shows the format.
        let mut parts = request_token.splitn(4, '|').skip(1);
        let mut next_part = || parts.next().unwrap_or_default();
        let operation = Operation::parse(next_part());
        let type_name = next_part();
        let stack = next_part();
        let operation = operation.unwrap_or(Operation::Create);

        let description = self.describe(stack).await?;
        let stack_id = description["StackId"].as_str().unwrap_or(stack);
        let stack_status = description["StackStatus"].as_str().unwrap_or("DELETE_COMPLETE");

        // Reading the reason takes requests, so first find out without it whether the operation has failed.
        let has_failed = matches!(outcome(operation, stack_status, String::new), Status::Failed { .. });
        let reason = if has_failed { self.failure_reason(stack_id, operation).await } else { String::new() };
        let status = outcome(operation, stack_status, || reason);

        // CloudFormation deletes what a create has left, unless that fails as well. A failed update leaves nothing new.
        let has_resource =
            stack_status != "DELETE_COMPLETE" && !(has_failed && operation == Operation::Update);

        // The id is `arn:…:stack/{name}/{uuid}`. The stack's name serves as the identifier of the resource.
        let name = stack_id.split('/').nth(1).unwrap_or(stack_id).to_owned();
        Ok(Progress {
            request_token: format!("{REQUEST_TOKEN_PREFIX}{}|{type_name}|{stack_id}", operation.name()),
            identifier: (has_resource && status != Status::InProgress).then_some(name.into()),
            model: Some(self.attributes(&type_name.into(), &description).await?),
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
        let progress = self
            .follow(&format!("{REQUEST_TOKEN_PREFIX}{}|{type_name}|{stack}", Operation::Delete.name()))
            .await?;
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

    /// Returns the attributes of the resource in a stack that [`Self::describe`] has described.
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

    /// Returns why the last operation on a stack has failed. If a nested stack is the cause, returns the reason of that stack.
    pub(super) async fn failure_reason(&self, stack: &str, operation: Operation) -> String {
        let operation =
            if operation == Operation::Delete { StackOperation::Delete } else { StackOperation::Change };
        let mut stack = stack.to_owned();
        let mut reason = "CloudFormation gives no reason".to_owned();
        loop {
            let events = self.ask("DescribeStackEvents", json!({ "StackName": stack })).await;
            let events = StackEvent::parse_all(&events.unwrap_or_default());
            let Some(&failed_event) = failures(&events, operation).first() else { return reason };
            if !failed_event.resource_status_reason.is_empty() {
                reason.clone_from(&failed_event.resource_status_reason);
            }

            let has_nested_stack =
                failed_event.resource_type == NESTED && !failed_event.physical_resource_id.is_empty();
            if !has_nested_stack || failed_event.is_about_stack() {
                return self.explain(&stack, None, reason).await;
            }
            stack.clone_from(&failed_event.physical_resource_id);
        }
    }

    /// Adds the findings of CloudFormation's template validation to a reason that only refers to them.
    pub(super) async fn explain(&self, stack: &str, change_set: Option<&str>, reason: String) -> String {
        let operation = FailedOperation { region: &self.key.region, stack, change_set };
        self.invocation.aws.own_service_apis().explain(operation, reason).await
    }
}
