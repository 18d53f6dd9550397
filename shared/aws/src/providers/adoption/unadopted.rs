//! Updates and deletes *unadopted* resources: those that had to [remain](cdkd_core::references::unadopted) in their CloudFormation
//! stack when cdkd adopted the rest. The adoption has reduced that stack to a *proxy stack*, whose template cdkd writes.
//!
//! Several resources share the proxy stack, so its status does not show the outcome of one call: `UPDATE_COMPLETE` may
//! stem from the update of another resource. So each update writes a *mark*, derived from the call's client token, into
//! the template. If the update fails, CloudFormation restores the earlier template, and the mark is gone.
//!
//! `send` begins an update or a delete, and returns a request token. `follow` polls with that token until the stack is
//! idle. An update has then succeeded if its mark is in the template, and a delete if the resource is gone.

use std::fmt;
use std::time::Duration;

use cdkd_core::assembly::stack_policy::NO_REPLACEMENT;
use cdkd_core::direct_calls::Operation;
use cdkd_core::name::ResourceType;
use cdkd_core::protocol::stack_status::{failure_in_stack_status, has_failed_rollback, is_busy};
use cdkd_core::provider::single_resource_stack::{self};
use cdkd_core::provider::{Intent, Progress, ProviderResult, Status, mark};
use cdkd_core::references::proxy::{self, Proxy};
use cdkd_core::references::unadopted::{Address, UnadoptedResources};
use cdkd_core::resource_types::Service;
use cdkd_core::schema;
use cdkd_http::stacks::{StackDriver, StackMessage, StackSettings, StackState, UpdateOptions};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::providers::single_resource_stacks::{NEXT_POLL, SingleResourceStacks, outputs};
use crate::references::cloudformation::is_missing;
use crate::references::stack_events::last_failure;
use crate::system;

/// The prefix of the request tokens of this provider. `remains` stands for a resource that remains in CloudFormation.
const REQUEST_TOKEN_PREFIX: &str = "remains|";

/// One unadopted resource.
pub struct UnadoptedResource<'a> {
    pub stacks: SingleResourceStacks<'a>,
    pub address: Address<'a>,
    /// Held from reading the template until the next template is sent, so that concurrent calls do not overwrite each other.
    pub template_lock: &'a Mutex<()>,
}

/// The current description and template of the CloudFormation stack that has the resource.
struct CurrentStack {
    description: Value,
    template: Value,
    /// The unadopted resources in `template`. Callers edit them, and then call `begin_update`.
    unadopted: UnadoptedResources,
}

impl CurrentStack {
    fn status(&self) -> &str {
        self.description["StackStatus"].as_str().unwrap_or_default()
    }

    fn is_busy(&self) -> bool {
        is_busy(self.status())
    }

    fn has_failed_rollback(&self) -> bool {
        has_failed_rollback(self.status())
    }

    /// Whether the template has the resource. Unlike `unadopted.has`, this ignores the edits that are not sent yet.
    fn has_in_template(&self, logical_id: &str) -> bool {
        self.template["Resources"].get(logical_id).is_some()
    }

    /// Whether this is a proxy stack of the cdkd installation with this state prefix.
    fn is_proxy_of(&self, prefix: &str) -> bool {
        proxy::is_proxy(&self.template) && proxy::owner_prefix(&self.template) == Some(prefix)
    }

    /// Whether this is a proxy stack with no unadopted resources, outputs or imports left.
    fn is_empty(&self) -> bool {
        proxy::is_proxy(&self.template)
            && self.unadopted.is_empty()
            && Proxy::from_template(&self.template).is_empty()
    }
}

/// An update or a delete that has begun. It is printed as its request token.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    operation: Operation,
    pub type_name: &'a str,
    pub address: Address<'a>,
    mark: &'a str,
}

impl<'a> Call<'a> {
    /// Returns `None` unless a request token is about an unadopted resource.
    pub fn parse(request_token: &'a str) -> Option<Self> {
        let parts: Vec<&str> = request_token.strip_prefix(REQUEST_TOKEN_PREFIX)?.split('|').collect();
        let [operation, type_name, address, mark] = parts[..] else { return None };
        Some(Self {
            operation: Operation::parse(operation)?,
            type_name,
            address: Address::parse(address)?,
            mark,
        })
    }

    fn progress(self, status: Status, model: Option<Value>) -> Progress {
        Progress {
            request_token: self.to_string(),
            identifier: (status == Status::Success).then(|| self.address.to_string().into()),
            retry_after: Some(system::now() + NEXT_POLL),
            status,
            model,
        }
    }
}

impl fmt::Display for Call<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, type_name, address, mark } = self;
        write!(f, "{REQUEST_TOKEN_PREFIX}{}|{type_name}|{address}|{mark}", operation.name())
    }
}

impl UnadoptedResource<'_> {
    /// Begins an update or a delete. `desired` are the properties that the resource shall have.
    pub async fn send(&self, intent: &Intent, desired: &Value) -> ProviderResult<Progress> {
        let Intent { operation, type_name, client_token, .. } = intent;
        let call = Call { operation: *operation, type_name, address: self.address, mark: mark(client_token) };
        let _template_guard = self.template_lock.lock().await;
        if *operation == Operation::Delete {
            let deletion_policy = "Delete";
            self.remove_from_template(deletion_policy).await?;
        } else {
            self.update(intent, desired).await?;
        }
        Ok(call.progress(Status::InProgress, None))
    }

    /// Begins the update of the stack that gives the resource the properties `desired`.
    async fn update(&self, intent: &Intent, desired: &Value) -> ProviderResult<()> {
        let logical_id = self.address.logical_id;
        let call_mark = mark(&intent.client_token);
        let mut resource_template = self.stacks.template(intent, desired);
        // A *probe* copies an attribute that the app uses into a secret, from which cdkd reads it.
        self.address.add_probes(&mut resource_template, &intent.used_attributes);

        // If CloudFormation refuses an output because the type lacks that attribute, the update is repeated without it.
        loop {
            let Some(mut stack) = self.changeable_stack_with_resource().await? else {
                return self.refuse(
                    404,
                    "NotFound",
                    "this resource stayed in CloudFormation when your stack was adopted, and cdkd \
                     updates it there. But that CloudFormation stack no longer has the resource, or has \
                     been deleted. Its events show whether the resource itself was deleted",
                );
            };
            // An earlier try of this call has made the update already.
            if stack.unadopted.is_written_by(logical_id, call_mark) {
                return Ok(());
            }
            stack.unadopted.insert(logical_id, &resource_template, call_mark);
            let Err(refusal) = self.begin_update(&stack, intent.denies_replacement).await else {
                return Ok(());
            };
            match single_resource_stack::without_refused_output(resource_template, &refusal.message) {
                Some(without_output) => resource_template = without_output,
                None => return Err(refusal),
            }
        }
    }

    /// Removes the resource from the template, and returns when the last update has begun. `deletion_policy` is
    /// `Delete` or `Retain`.
    ///
    /// CloudFormation applies the `DeletionPolicy` of the previous template, in which cdkd normally has `Retain`. So a
    /// delete takes two updates: the first sets the policy to `Delete`, and the second removes the resource.
    async fn remove_from_template(&self, deletion_policy: &str) -> ProviderResult<()> {
        let logical_id = self.address.logical_id;
        let mut last_sent_resources = None;
        while let Some(mut stack) = self.changeable_stack_with_resource().await? {
            // This sets the policy, or removes the resource if the resource has that policy already.
            stack.unadopted.advance_removal(logical_id, deletion_policy);

            // If the edit gives the same resources as in the last round, CloudFormation has rolled that update back.
            if last_sent_resources.as_ref() == Some(&stack.unadopted) {
                return self.refuse(400, "GeneralServiceException", &self.failure_reason().await);
            }
            // Neither edit changes a property, so no stack policy has to prevent a replacement.
            let denies_replacement = false;
            self.begin_update(&stack, denies_replacement).await?;
            // The update that removes the resource has begun, and no other has to follow.
            if !stack.unadopted.has(logical_id) {
                break;
            }
            last_sent_resources = Some(stack.unadopted);
            system::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Removes the resource from the stack, and retains it in AWS. This does nothing if the stack is no proxy stack, as
    /// when it is being released to CloudFormation.
    pub async fn remove_and_retain(&self) -> ProviderResult<()> {
        let _template_guard = self.template_lock.lock().await;
        let Some(stack) = self.wait_until_idle().await? else { return Ok(()) };
        if !proxy::is_proxy(&stack.template) {
            return Ok(());
        }
        if stack.unadopted.has_macro_for(self.address.logical_id) {
            return self.refuse(
                400,
                "MadeByMacro",
                "the resource cannot be retained, because CloudFormation would delete a Lambda function \
                 that a transform created for it; remove `RemovalPolicy.RETAIN`, or keep the resource \
                 in the app",
            );
        }
        self.remove_from_template("Retain").await?;
        self.delete_if_empty().await
    }

    /// Locks `template_lock`, and deletes the stack if nothing is left in it. A caller that holds `template_lock` already has to use
    /// `delete_if_empty`.
    pub async fn lock_and_delete_if_empty(&self) -> ProviderResult<()> {
        let _template_guard = self.template_lock.lock().await;
        self.delete_if_empty().await
    }

    /// Refuses a new `WaitCondition` for this resource, which is a `WaitConditionHandle`. cdkd creates a condition in
    /// the stack of its handle, and does not create resources in a proxy stack.
    pub fn refuse_new_wait_condition(&self) -> ProviderResult<Progress> {
        let message = "a wait condition handle that was adopted from CloudFormation cannot get another wait condition; give the \
             handle a new logical id";
        self.refuse(400, "InvalidRequest", message)
    }

    /// Polls the status of a call.
    pub async fn follow(&self, call: Call<'_>) -> ProviderResult<Progress> {
        let Some(stack) = self.describe().await? else {
            // The stack is gone, which only a delete can have intended.
            if call.operation == Operation::Delete {
                return Ok(call.progress(Status::Success, None));
            }
            let no_status = "";
            return Ok(call.progress(failure_in_stack_status(no_status, self.failure_reason().await), None));
        };
        if stack.is_busy() {
            return Ok(call.progress(Status::InProgress, None));
        }
        if !self.has_succeeded(call, &stack).await? {
            return Ok(
                call.progress(failure_in_stack_status(stack.status(), self.failure_reason().await), None)
            );
        }

        // Another call may have begun an update between the reads of the status and of the template. That update may
        // still be rolled back. So `lock_and_delete_if_empty` waits until the stack is idle, and checks it again.
        if stack.is_empty() {
            self.lock_and_delete_if_empty().await?;
        }
        let attributes = self.attributes(&call.type_name.into(), &stack).await?;
        Ok(call.progress(Status::Success, Some(attributes)))
    }

    /// Whether a call has had its effect on a stack that is no longer busy.
    async fn has_succeeded(&self, call: Call<'_>, stack: &CurrentStack) -> ProviderResult<bool> {
        if call.operation == Operation::Delete {
            return Ok(!self.resource_exists(stack).await?);
        }
        Ok(!stack.has_failed_rollback() && stack.unadopted.is_written_by(self.address.logical_id, call.mark))
    }

    /// Returns the attributes that the stack shows, or `None` if it does not have the resource.
    pub async fn read(&self, type_name: &ResourceType) -> ProviderResult<Option<Value>> {
        // This waits, because an update that is under way may be rolled back.
        let Some(stack) = self.wait_until_idle().await? else { return Ok(None) };
        if !stack.has_in_template(self.address.logical_id) {
            return Ok(None);
        }
        self.attributes(type_name, &stack).await.map(Some)
    }

    /// Whether the resource still exists. An update of the stack succeeds even if a removed resource could not be
    /// deleted, so the events of the resource are checked too.
    async fn resource_exists(&self, stack: &CurrentStack) -> ProviderResult<bool> {
        if stack.has_in_template(self.address.logical_id) {
            return Ok(true);
        }
        let events = self.resource_events().await?;
        Ok(events.first().is_some_and(|newest_event| newest_event["ResourceStatus"] == "DELETE_FAILED"))
    }

    /// Returns the attributes of the resource, which the stack shows as outputs. An `AWS::Serverless::Application`
    /// becomes a nested stack, and the outputs of that nested stack are added as `Outputs.{name}`.
    async fn attributes(&self, type_name: &ResourceType, stack: &CurrentStack) -> ProviderResult<Value> {
        let own_outputs = self.address.own_outputs(&outputs(&stack.description));
        let schema = schema::lookup(type_name).unwrap_or_default();
        let mut attributes = Value::Object(single_resource_stack::read_outputs(&schema, &own_outputs));
        if let Some(nested) = single_resource_stack::nested_stack(type_name, &attributes) {
            let described = self.ask("DescribeStacks", json!({ "StackName": nested })).await;
            let described = self.with_context(described)?;
            for (name, value) in outputs(&described["Stacks"][0]) {
                attributes[format!("Outputs.{name}")] = value;
            }
        }
        Ok(attributes)
    }

    /// Deletes the stack if nothing is left in it. The caller must hold `template_lock`.
    async fn delete_if_empty(&self) -> ProviderResult<()> {
        if self.wait_until_idle().await?.is_some_and(|stack| stack.is_empty()) {
            self.with_context(self.driver().delete().await)?;
        }
        Ok(())
    }

    /// Begins the update that gives the stack the resources in `stack.unadopted`.
    async fn begin_update(&self, stack: &CurrentStack, denies_replacement: bool) -> ProviderResult<()> {
        let prefix = &self.stacks.invocation.settings.prefix;
        let template = stack.unadopted.add_to(Proxy::from_template(&stack.template).template(prefix));
        let source = self.stacks.template_source(self.address.stack, &template).await?;
        let options = UpdateOptions {
            policy_during_update: denies_replacement.then_some(NO_REPLACEMENT),
            ..UpdateOptions::default()
        };

        match self.driver().update(source, &StackSettings::default(), options).await {
            Ok(_) => Ok(()),
            // The stack was idle when it was read, but another update has begun since then. For example, cdkd also
            // updates the exports of the proxy stack. So the call is repeated.
            Err(failure) if failure.stack_message() == StackMessage::Busy => self.still_busy(),
            Err(failure) => Err(refused(&failure, &self.action_description())),
        }
    }

    /// Waits until the stack can be changed. Returns `None` if it does not exist, or no longer has the resource.
    async fn changeable_stack_with_resource(&self) -> ProviderResult<Option<CurrentStack>> {
        let stack = self.wait_until_changeable().await?;
        Ok(stack.filter(|stack| stack.unadopted.has(self.address.logical_id)))
    }

    /// Like [`Self::wait_until_idle`], but refuses a stack that cdkd may not change, and continues a failed rollback.
    async fn wait_until_changeable(&self) -> ProviderResult<Option<CurrentStack>> {
        let prefix = self.stacks.invocation.settings.prefix.as_str();
        match self.wait_until_idle().await? {
            Some(stack) if !stack.is_proxy_of(prefix) => {
                let message = "the stack's move from CloudFormation to cdkd (adopt) or back (release) is \
                     unfinished; run that command again to finish it, and then repeat this one";
                self.refuse(400, "DeployedByCloudFormation", message)
            }
            Some(stack) if stack.has_failed_rollback() => self.continue_rollback().await,
            stack => Ok(stack),
        }
    }

    /// Continues a failed rollback, because CloudFormation refuses all updates until it has succeeded. A rollback fails, for example, if a
    /// broken handler also rejects the earlier properties.
    async fn continue_rollback(&self) -> ProviderResult<Option<CurrentStack>> {
        self.with_context(self.driver().continue_rollback().await)?;

        let stack = self.wait_until_idle().await?;
        if !stack.as_ref().is_some_and(CurrentStack::has_failed_rollback) {
            return Ok(stack);
        }

        let stack_name = self.address.stack;
        let region = &self.stacks.key.region;
        let message = format!(
            "cdkd changes this resource through the CloudFormation stack `{stack_name}`, and \
             CloudFormation cannot roll back the last update of that stack. Correct the cause that its \
             events in CloudFormation show, and deploy again; to skip the failing resource instead, run \
             `aws cloudformation continue-update-rollback --stack-name {stack_name} --region {region} \
             --resources-to-skip LOGICAL_ID`"
        );
        self.refuse(400, "InvalidRequest", &message)
    }

    /// Waits until no operation on the stack is in progress. Returns `None` if the stack does not exist.
    async fn wait_until_idle(&self) -> ProviderResult<Option<CurrentStack>> {
        let stack_state = self.driver().wait_while(|| self.stacks.has_time()).await;
        match self.with_context(stack_state)? {
            StackState::Idle(description) => self.read_template(description).await,
            StackState::Gone => Ok(None),
            StackState::Busy => self.still_busy(),
        }
    }

    /// Reads the stack without waiting for it. Returns `None` if it does not exist.
    async fn describe(&self) -> ProviderResult<Option<CurrentStack>> {
        let description = self.with_context(self.driver().describe().await)?;
        if description.is_null() || description["StackStatus"] == "DELETE_COMPLETE" {
            return Ok(None);
        }
        self.read_template(description).await
    }

    /// Reads the template of a described stack. Returns `None` if the stack is gone. A template that is not JSON
    /// becomes null, so its stack counts as no proxy stack and as having no resources.
    async fn read_template(&self, description: Value) -> ProviderResult<Option<CurrentStack>> {
        let response = match self.ask("GetTemplate", json!({ "TemplateStage": "Original" })).await {
            Ok(response) => response,
            Err(failure) if is_missing(&failure) => return Ok(None),
            Err(failure) => return Err(refused(&failure, &self.action_description())),
        };
        let template: Value =
            response["TemplateBody"].as_str().and_then(|body| body.parse().ok()).unwrap_or_default();
        Ok(Some(CurrentStack {
            description,
            unadopted: UnadoptedResources::from_template(&template),
            template,
        }))
    }

    /// Returns the latest events of the resource. The newest comes first.
    async fn resource_events(&self) -> ProviderResult<Vec<Value>> {
        let response = self.ask("DescribeStackEvents", json!({})).await;
        let response = self.with_context(response)?;
        let events = response["StackEvents"].as_array().into_iter().flatten();
        Ok(events.filter(|event| event["LogicalResourceId"] == self.address.logical_id).cloned().collect())
    }

    async fn failure_reason(&self) -> String {
        let Address { stack, logical_id } = self.address;
        let reason =
            last_failure(&self.stacks.invocation.aws, &self.stacks.key.region, stack, Some(logical_id)).await;
        reason
            .unwrap_or_else(|| format!("see the events of the CloudFormation stack `{stack}` for the cause"))
    }

    fn driver(&self) -> StackDriver {
        self.stacks.invocation.aws.acting_service_apis().stack(&self.stacks.key.region, self.address.stack)
    }

    /// Sends a request with the role that changes resources. The request is about the proxy stack, unless `input` has
    /// another `StackName`.
    async fn ask(&self, action: &'static str, mut input: Value) -> Result<Value, Failure> {
        if input["StackName"].is_null() {
            input["StackName"] = json!(self.address.stack);
        }
        let services = self.stacks.invocation.aws.acting_service_apis();
        services.ask(&Service::CloudFormation.idempotent(action).with(input), &self.stacks.key.region).await
    }

    /// Describes the action for error messages.
    fn action_description(&self) -> String {
        format!("change `{}` in the CloudFormation stack `{}`", self.address.logical_id, self.address.stack)
    }

    /// Converts a failed request into an error that says what cdkd tried to do.
    fn with_context<T>(&self, response: Result<T, Failure>) -> ProviderResult<T> {
        response.map_err(|failure| refused(&failure, &self.action_description()))
    }

    /// Returns an error of cdkd's own in the form of a failed request, so that callers handle both alike. `status` is
    /// the HTTP status that such a request would have.
    fn refuse<T>(&self, status: u16, code: &str, message: &str) -> ProviderResult<T> {
        Err(refused(&Failure::new(status, code, message), &self.action_description()))
    }

    /// Returns a retryable error. The call is repeated, by the next invocation if necessary.
    fn still_busy<T>(&self) -> ProviderResult<T> {
        self.refuse(503, "InProgress", "CloudFormation is still working on the stack")
    }
}
