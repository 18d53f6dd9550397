//! Changes and deletes the resources that [remain](cdkd_core::references::unadopted) in adopted stacks of CloudFormation.
//!
//! Several resources share a stack, so its status does not tell what has become of one call. Its template does, because
//! CloudFormation returns to the earlier one if an update fails.

use std::time::Duration;

use cdkd_core::assembly::stack_policy::NO_REPLACEMENT;
use cdkd_core::name::ResourceType;
use cdkd_core::protocol::stack_status::{failure_in, has_failed_rollback, is_busy};
use cdkd_core::provider::single_resource_stack::{self};
use cdkd_core::provider::{Intent, Progress, ProviderResult, Status, mark};
use cdkd_core::references::proxy::{self, Proxy};
use cdkd_core::references::unadopted::{Address, UnadoptedResources};
use cdkd_core::resource_types::Service;
use cdkd_core::schema;
use cdkd_core::services::Operation;
use cdkd_http::stacks::{StackDriver, StackMessage, StackSettings, StackState, UpdateOptions};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::cloud_control::refused;
use super::single_resource_stacks::{NEXT_POLL, SingleResourceStacks, outputs};
use crate::clients::failure::Failure;
use crate::references::cloudformation::is_missing;
use crate::references::stack_events::last_failure;
use crate::{settings, system};

/// What takes the place of a request token of Cloud Control: `remains|{operation}|{type}|{address}|{mark of the call}`.
const TOKEN: &str = "remains|";

/// One unadopted resource.
pub struct UnadoptedResource<'a> {
    pub stacks: SingleResourceStacks<'a>,
    pub address: Address<'a>,
    /// Whoever has it may read a template and send the next one.
    pub turn: &'a Mutex<()>,
}

/// The stack of a resource.
struct Found {
    description: Value,
    template: Value,
    unadopted: UnadoptedResources,
}

impl Found {
    fn status(&self) -> &str {
        self.description["StackStatus"].as_str().unwrap_or_default()
    }

    fn is_busy(&self) -> bool {
        is_busy(self.status())
    }

    fn has_failed_rollback(&self) -> bool {
        has_failed_rollback(self.status())
    }

    fn is_empty(&self) -> bool {
        proxy::is_proxy(&self.template)
            && self.unadopted.is_empty()
            && Proxy::from_template(&self.template).is_empty()
    }
}

/// A call that has begun.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    operation: Operation,
    type_name: &'a str,
    pub address: Address<'a>,
    mark: &'a str,
}

impl<'a> Call<'a> {
    /// Returns `None` unless a request token is about an unadopted resource.
    pub fn parse(request_token: &'a str) -> Option<Self> {
        let parts: Vec<&str> = request_token.strip_prefix(TOKEN)?.split('|').collect();
        let [operation, type_name, address, mark] = parts[..] else { return None };
        Some(Self {
            operation: Operation::parse(operation)?,
            type_name,
            address: Address::parse(address)?,
            mark,
        })
    }

    fn progress(self, status: Status, model: Option<Value>) -> Progress {
        let Self { operation, type_name, address, mark } = self;
        Progress {
            request_token: format!("{TOKEN}{}|{type_name}|{address}|{mark}", operation.name()),
            identifier: (status == Status::Success).then(|| address.to_string().into()),
            retry_after: Some(settings::now() + NEXT_POLL),
            status,
            model,
        }
    }
}

impl UnadoptedResource<'_> {
    /// Begins an update or a delete. `desired` are the properties that the resource shall have.
    pub async fn send(&self, intent: &Intent, desired: &Value) -> ProviderResult<Progress> {
        let Intent { operation, type_name, client_token, .. } = intent;
        let call = Call { operation: *operation, type_name, address: self.address, mark: mark(client_token) };
        let _turn = self.turn.lock().await;
        if *operation == Operation::Delete {
            self.take_out("Delete").await?;
        } else {
            self.update(intent, desired).await?;
        }
        Ok(call.progress(Status::InProgress, None))
    }

    async fn update(&self, intent: &Intent, desired: &Value) -> ProviderResult<()> {
        let logical_id = self.address.logical_id;
        let call = mark(&intent.client_token);
        let mut own = self.stacks.template(intent, desired);
        self.address.add_probes(&mut own, &intent.used_attributes);

        loop {
            let Some(mut found) =
                self.wait_for_proxy().await?.filter(|found| found.unadopted.has(logical_id))
            else {
                return self.refuse(404, "NotFound", "the resource is no longer in that stack");
            };
            if found.unadopted.is_written_by(logical_id, call) {
                return Ok(());
            }
            found.unadopted.insert(logical_id, &own, call);
            let Err(refusal) = self.begin(&found, intent.denies_replacement).await else { return Ok(()) };
            own = single_resource_stack::without_refused(own, &refusal.message).ok_or(refusal)?;
        }
    }

    /// Begins the update that takes the resource out of the stack. Returns once no other one has to follow.
    async fn take_out(&self, deletion_policy: &str) -> ProviderResult<()> {
        let logical_id = self.address.logical_id;
        let mut sent = None;
        while let Some(mut found) =
            self.wait_for_proxy().await?.filter(|found| found.unadopted.has(logical_id))
        {
            found.unadopted.take_out(logical_id, deletion_policy);
            if sent.as_ref() == Some(&found.unadopted) {
                return self.refuse(400, "GeneralServiceException", &self.reason().await);
            }
            self.begin(&found, false).await?;
            if !found.unadopted.has(logical_id) {
                break;
            }
            sent = Some(found.unadopted);
            system::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Lets CloudFormation forget the resource, which stays in AWS. A stack that is going back to CloudFormation keeps it.
    pub async fn leave(&self) -> ProviderResult<()> {
        let _turn = self.turn.lock().await;
        let Some(found) = self.wait().await?.filter(|found| proxy::is_proxy(&found.template)) else {
            return Ok(());
        };
        if found.unadopted.has_macro_for(self.address.logical_id) {
            return self.refuse(
                400,
                "MadeByMacro",
                "the resource cannot be retained, because CloudFormation would delete a Lambda function that a transform created for it",
            );
        }
        self.take_out("Retain").await?;
        self.delete_if_empty().await
    }

    /// Deletes the stack if nothing is left in it.
    pub async fn delete_empty_stack(&self) -> ProviderResult<()> {
        let _turn = self.turn.lock().await;
        self.delete_if_empty().await
    }

    /// Refuses a new wait condition for this handle. It would have to be created in the same stack.
    pub fn refuse_new_wait(&self) -> ProviderResult<Progress> {
        let message = "a wait condition handle that was adopted from CloudFormation cannot get another wait condition; give the \
             handle a new logical id";
        self.refuse(400, "InvalidRequest", message)
    }

    /// Finds out how far a call is.
    pub async fn follow(&self, call: Call<'_>) -> ProviderResult<Progress> {
        let found = self.find().await?;
        let logical_id = self.address.logical_id;
        if found.as_ref().is_some_and(Found::is_busy) {
            return Ok(call.progress(Status::InProgress, None));
        }
        let has_succeeded = match (&found, call.operation) {
            (None, operation) => operation == Operation::Delete,
            (Some(found), Operation::Delete) => !self.exists(found).await?,
            (Some(found), _) => {
                !found.has_failed_rollback() && found.unadopted.is_written_by(logical_id, call.mark)
            }
        };
        if !has_succeeded {
            let status = found.as_ref().map_or("", Found::status);
            return Ok(call.progress(failure_in(status, self.reason().await), None));
        }
        // The template was read after the status, so it may be that of an update that is still under way.
        if found.as_ref().is_some_and(Found::is_empty) {
            self.delete_empty_stack().await?;
        }
        let attributes = match &found {
            Some(found) => Some(self.attributes(&call.type_name.into(), found).await?),
            None => None,
        };
        Ok(call.progress(Status::Success, attributes))
    }

    /// Returns the attributes that the stack shows, or `None` if it does not have the resource.
    pub async fn read(&self, type_name: &ResourceType) -> ProviderResult<Option<Value>> {
        // An update that is under way may be rolled back.
        let has_it = |found: &Found| found.template["Resources"].get(self.address.logical_id).is_some();
        let Some(found) = self.wait().await?.filter(has_it) else { return Ok(None) };
        self.attributes(type_name, &found).await.map(Some)
    }

    /// An update of the stack succeeds even if a resource that has left its template could not be deleted.
    async fn exists(&self, found: &Found) -> ProviderResult<bool> {
        if found.template["Resources"].get(self.address.logical_id).is_some() {
            return Ok(true);
        }
        Ok(self.events().await?.first().is_some_and(|last| last["ResourceStatus"] == "DELETE_FAILED"))
    }

    async fn attributes(&self, type_name: &ResourceType, found: &Found) -> ProviderResult<Value> {
        let own = self.address.own_outputs(&outputs(&found.description));
        let schema = schema::lookup(type_name).unwrap_or_default();
        let mut attributes = Value::Object(single_resource_stack::read_outputs(&schema, &own));
        if let Some(nested) = single_resource_stack::nested_stack(type_name, &attributes) {
            let described = self.ask("DescribeStacks", json!({ "StackName": nested })).await;
            let described = described.map_err(|failure| refused(&failure, &self.doing()))?;
            for (name, value) in outputs(&described["Stacks"][0]) {
                attributes[format!("Outputs.{name}")] = value;
            }
        }
        Ok(attributes)
    }

    /// The caller must have the turn.
    async fn delete_if_empty(&self) -> ProviderResult<()> {
        if self.wait().await?.is_some_and(|found| found.is_empty()) {
            self.driver().delete().await.map_err(|failure| refused(&failure, &self.doing()))?;
        }
        Ok(())
    }

    /// Begins the update that gives the stack the unadopted resources of `found`.
    async fn begin(&self, found: &Found, denies_replacement: bool) -> ProviderResult<()> {
        let prefix = &self.stacks.invocation.settings.prefix;
        let template = found.unadopted.add_to(Proxy::from_template(&found.template).template(prefix));
        let source = self.stacks.source(self.address.stack, &template).await?;
        let options = UpdateOptions {
            policy_during_update: denies_replacement.then_some(NO_REPLACEMENT),
            ..UpdateOptions::default()
        };

        match self.driver().update(source, &StackSettings::default(), options).await {
            Ok(_) => Ok(()),
            // The exports of the stack have begun to change in the meantime, so the call is repeated.
            Err(failure) if failure.stack_message() == StackMessage::Busy => self.still_busy(),
            Err(failure) => Err(refused(&failure, &self.doing())),
        }
    }

    /// Does the same as [`Self::wait`], refuses a stack that cdkd may not change, and continues a rollback that has failed.
    async fn wait_for_proxy(&self) -> ProviderResult<Option<Found>> {
        let prefix = self.stacks.invocation.settings.prefix.as_str();
        let is_own =
            |found: &Found| proxy::is_proxy(&found.template) && proxy::owner(&found.template) == Some(prefix);
        match self.wait().await? {
            Some(found) if !is_own(&found) => {
                let message =
                    "an adoption or release of the stack is unfinished; run that command again first";
                self.refuse(400, "DeployedByCloudFormation", message)
            }
            Some(found) if found.has_failed_rollback() => self.continue_rollback().await,
            found => Ok(found),
        }
    }

    /// A broken handler fails for the earlier properties too. CloudFormation then refuses all updates until the rollback has succeeded.
    async fn continue_rollback(&self) -> ProviderResult<Option<Found>> {
        self.driver().continue_rollback().await.map_err(|failure| refused(&failure, &self.doing()))?;

        let found = self.wait().await?;
        if !found.as_ref().is_some_and(Found::has_failed_rollback) {
            return Ok(found);
        }

        let stack = self.address.stack;
        let region = &self.stacks.key.region;
        let message = format!(
            "CloudFormation cannot roll back the last update. Correct the cause that the stack's events show, and deploy again; to \
             skip the failing resource instead, run \
             `aws cloudformation continue-update-rollback --stack-name {stack} --region {region} --resources-to-skip LOGICAL_ID`"
        );
        self.refuse(400, "InvalidRequest", &message)
    }

    /// Waits until CloudFormation does nothing to the stack.
    async fn wait(&self) -> ProviderResult<Option<Found>> {
        let has_time = || !self.stacks.invocation.left(self.stacks.margin).is_zero();
        match self.driver().wait_while(has_time).await.map_err(|failure| refused(&failure, &self.doing()))? {
            StackState::Idle(description) => self.with_template(description).await,
            StackState::Gone => Ok(None),
            StackState::Busy => self.still_busy(),
        }
    }

    async fn find(&self) -> ProviderResult<Option<Found>> {
        let description =
            self.driver().describe().await.map_err(|failure| refused(&failure, &self.doing()))?;
        if description.is_null() || description["StackStatus"] == "DELETE_COMPLETE" {
            return Ok(None);
        }
        self.with_template(description).await
    }

    async fn with_template(&self, description: Value) -> ProviderResult<Option<Found>> {
        let response = match self.ask("GetTemplate", json!({ "TemplateStage": "Original" })).await {
            Ok(response) => response,
            Err(failure) if is_missing(&failure) => return Ok(None),
            Err(failure) => return Err(refused(&failure, &self.doing())),
        };
        let template: Value =
            response["TemplateBody"].as_str().and_then(|body| body.parse().ok()).unwrap_or_default();
        Ok(Some(Found { description, unadopted: UnadoptedResources::from_template(&template), template }))
    }

    /// Returns the latest events of the resource. The newest comes first.
    async fn events(&self) -> ProviderResult<Vec<Value>> {
        let response = self.ask("DescribeStackEvents", json!({})).await;
        let response = response.map_err(|failure| refused(&failure, &self.doing()))?;
        let events = response["StackEvents"].as_array().into_iter().flatten();
        Ok(events.filter(|event| event["LogicalResourceId"] == self.address.logical_id).cloned().collect())
    }

    async fn reason(&self) -> String {
        let Address { stack, logical_id } = self.address;
        let reason =
            last_failure(&self.stacks.invocation.aws, &self.stacks.key.region, stack, Some(logical_id)).await;
        reason
            .unwrap_or_else(|| format!("see the events of the CloudFormation stack `{stack}` for the cause"))
    }

    fn driver(&self) -> StackDriver {
        self.stacks.invocation.aws.acting_service_apis().stack(&self.stacks.key.region, self.address.stack)
    }

    /// Sends a request with the role that changes resources. CloudFormation goes on with the role of the stack, if that has one.
    async fn ask(&self, action: &'static str, mut input: Value) -> Result<Value, Failure> {
        if input["StackName"].is_null() {
            input["StackName"] = json!(self.address.stack);
        }
        let services = self.stacks.invocation.aws.acting_service_apis();
        services.ask(&Service::CloudFormation.idempotent(action).with(input), &self.stacks.key.region).await
    }

    fn doing(&self) -> String {
        format!("change `{}` in the CloudFormation stack `{}`", self.address.logical_id, self.address.stack)
    }

    fn refuse<T>(&self, status: u16, code: &str, message: &str) -> ProviderResult<T> {
        Err(refused(&Failure::new(status, code, message), &self.doing()))
    }

    /// Returns a refusal after which the call is repeated, if need be by the next invocation.
    fn still_busy<T>(&self) -> ProviderResult<T> {
        self.refuse(503, "InProgress", "CloudFormation is still working on the stack")
    }
}
