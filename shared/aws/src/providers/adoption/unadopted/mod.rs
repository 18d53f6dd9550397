//! Updates and deletes *unadopted* resources: those that had to [remain](cdkd_core::references::unadopted) in their CloudFormation
//! stack when cdkd adopted the rest. The adoption has reduced that stack to a *proxy stack*, whose template cdkd writes.
//!
//! Several resources share the proxy stack, so its status does not show the outcome of one call: `UPDATE_COMPLETE` may
//! stem from the update of another resource. So each update writes a *mark*, derived from the call's client token, into
//! the template. If the update fails, CloudFormation restores the earlier template, and the mark is gone.
//!
//! `send` begins an update or a delete, and returns a request token. `follow` polls with that token until the stack is
//! idle. An update has then succeeded if its mark is in the template, and a delete if the resource is gone.
//!
//! The parts are:
//!
//! - `removal` removes a resource from the proxy stack.
//! - `stack_state` reads the proxy stack, and waits until it can be changed.

mod removal;
mod stack_state;

use std::fmt;

use cdkd_core::assembly::stack_policy::NO_REPLACEMENT;
use cdkd_core::direct_calls::Operation;
use cdkd_core::name::ResourceType;
use cdkd_core::protocol::stack_status::{failure_in_stack_status, has_failed_rollback, is_busy};
use cdkd_core::provider::{Intent, Progress, ProviderResult, Status, mark, single_resource_stack};
use cdkd_core::references::proxy::{self, Proxy};
use cdkd_core::references::unadopted::{Address, UnadoptedResources};
use cdkd_core::resource_types::Service;
use cdkd_core::schema;
use cdkd_http::stacks::{StackDriver, StackMessage, StackSettings, UpdateOptions};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::providers::single_resource_stacks::{NEXT_POLL, SingleResourceStacks, outputs};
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
