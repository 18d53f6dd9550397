//! The provider for resource types that only CloudFormation can provision. Each such resource lives in a CloudFormation
//! stack of its own, a *single-resource stack*.
//!
//! The provider also handles three other cases:
//!
//! - An *unadopted* resource has stayed in its original CloudFormation stack when cdkd took that stack over.
//! - A wait condition shares the stack of its handle, and must stop waiting for signals when the deploy fails.
//! - A resource that exists outside of any stack is imported into a single-resource stack before its update here.
//!
//! The engine calls `send`, and then `follow` until the operation ends. An `Intent` describes the create, update or
//! delete, and a *model* is a resource's properties as AWS returns them.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cdkd_aws::providers::adoption::unadopted::{Call, UnadoptedResource};
use cdkd_aws::providers::single_resource_stacks::StackCall;
use cdkd_aws::store::stack::Session;
use cdkd_aws::{settings, system};
use cdkd_core::Result;
use cdkd_core::address::ResourceAddress;
use cdkd_core::direct_calls::{self, Operation};
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{PhysicalId, ResourceType};
use cdkd_core::protocol::call::attributes;
use cdkd_core::protocol::journal::Entry;
use cdkd_core::provider::single_resource_stack::{self, is_made_by_cloudformation};
use cdkd_core::provider::{
    Address, Intent, Open, Progress, Provider, ProviderKind, ProviderResult, Sent, Status,
};
use cdkd_core::references::unadopted;
use cdkd_core::run::adoption::survey::ProbedResource;
use cdkd_core::schema::{self, TypeSchema};
use cdkd_core::state::{Change, ResourceState};
use cdkd_core::template::cloudformation_only::TRANSFORM;
use cdkd_core::timestamp::Timestamp;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::context::{Context, READ_LIMITER, limiter_for_changes};

/// Where a resource is in CloudFormation. `state.stack()` has this as a text, which calls use instead of the physical id.
enum StackIdentifier<'a> {
    SingleResourceStack(&'a str),
    Unadopted(unadopted::Address<'a>),
}

impl<'a> StackIdentifier<'a> {
    fn parse(text: &'a str) -> Self {
        match unadopted::Address::parse(text) {
            Some(address) => Self::Unadopted(address),
            None => Self::SingleResourceStack(text),
        }
    }
}

enum RequestToken<'a> {
    SingleResourceStack(StackCall<'a>),
    Unadopted(Call<'a>),
}

impl<'a> RequestToken<'a> {
    fn parse(text: &'a str) -> Self {
        match Call::parse(text) {
            Some(call) => Self::Unadopted(call),
            None => Self::SingleResourceStack(StackCall::parse(text)),
        }
    }

    fn type_name(&self) -> ResourceType {
        match self {
            Self::SingleResourceStack(call) => call.type_name.into(),
            Self::Unadopted(call) => call.type_name.into(),
        }
    }
}

pub(crate) struct StackProvider<'s> {
    context: &'s Context<'s>,
    /// The handle URL of each wait condition that is waiting, by the request token of its call.
    waiting_handle_urls: RefCell<BTreeMap<String, String>>,
    /// Whether the deploy has failed, so that nothing may wait for signals any more.
    has_deploy_failed: Cell<bool>,
    /// Several unadopted resources can share one CloudFormation stack, and each change rewrites its template. This lock
    /// keeps concurrent changes from overwriting each other.
    template_lock: Mutex<()>,
}

impl Provider for StackProvider<'_> {
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let sent_at = system::now();
            let desired = call.states()?.desired;
            let type_name = &call.intent.type_name;
            let response = Box::pin(self.begin(call.intent.clone(), &desired)).await?;
            self.context.report_throttling(
                limiter_for_changes(ProviderKind::SingleResourceStack, type_name),
                sent_at,
                &response,
            );
            if let Ok(Progress { status: Status::InProgress, request_token, .. }) = &response {
                self.remember_wait_condition(type_name, &desired, request_token).await;
            }
            Ok(self.add_attributes_and_mask(Some(call), response).await)
        })
    }

    fn follow<'a>(
        &'a self,
        call: Sent<'a>,
        request_token: &'a str,
    ) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(self.poll_progress(Some(call), request_token))
    }

    fn poll<'a>(&'a self, request_token: &'a str) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(self.poll_progress(None, request_token))
    }

    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>> {
        Box::pin(async move {
            let response = match StackIdentifier::parse(address.identifier) {
                StackIdentifier::Unadopted(unadopted_address) => {
                    self.unadopted_resource(unadopted_address).read(address.type_name).await
                }
                StackIdentifier::SingleResourceStack(stack) => {
                    self.context.single_resource_stacks().read(address.type_name, stack).await
                }
            };
            self.context.secrets.mask_response(response, |model| model)
        })
    }

    fn find_delete<'a>(
        &'a self,
        address: Address<'a>,
        _since: Timestamp,
    ) -> Pending<'a, ProviderResult<Option<Progress>>> {
        Box::pin(async move {
            let secrets = &self.context.secrets;
            // The delete of an unadopted resource can safely be sent again, so there is no need to find it. But an
            // earlier delete may have removed the last resource of the original stack. The engine sends no delete for
            // a resource that is already gone, so the empty stack has to be deleted here.
            if let StackIdentifier::Unadopted(unadopted_address) = StackIdentifier::parse(address.identifier)
            {
                secrets.mask_response(
                    self.unadopted_resource(unadopted_address).lock_and_delete_if_empty().await,
                    |()| (),
                )?;
                return Ok(None);
            }
            secrets.mask_response(
                self.context
                    .single_resource_stacks()
                    .find_delete(address.type_name, address.identifier)
                    .await,
                |found| found.map(|status| secrets.mask_status(status)),
            )
        })
    }

    fn replaces_in_place<'a>(
        &'a self,
        state: &'a ResourceState,
        desired: &'a Value,
    ) -> Pending<'a, ProviderResult<bool>> {
        Box::pin(async move {
            // Without a schema, any update counts as a possible replacement.
            let schema = self.schema(state.type_name()).await?;
            Ok(schema.is_none_or(|schema| schema.may_replace(state.properties(), desired)))
        })
    }

    fn retain<'a>(&'a self, state: &'a ResourceState) -> Pending<'a, bool> {
        Box::pin(self.remove_from_stack(state))
    }

    fn resume<'a>(&'a self, open: &'a Open) -> Pending<'a, ()> {
        Box::pin(async move {
            if let Some(request_token) = &open.request_token {
                self.remember_wait_condition(&open.intent.type_name, &open.intent.body, request_token).await;
            }
        })
    }

    fn stop_waiting(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.has_deploy_failed.set(true);
            for (_, url) in self.waiting_handle_urls.take() {
                self.context.single_resource_stacks().fail_wait_condition(&url).await;
            }
        })
    }
}

impl<'s> StackProvider<'s> {
    pub fn new(context: &'s Context<'s>) -> Self {
        Self {
            context,
            waiting_handle_urls: RefCell::default(),
            has_deploy_failed: Cell::new(false),
            template_lock: Mutex::default(),
        }
    }

    fn unadopted_resource<'a>(&'a self, address: unadopted::Address<'a>) -> UnadoptedResource<'a> {
        UnadoptedResource {
            stacks: self.context.single_resource_stacks(),
            address,
            template_lock: &self.template_lock,
        }
    }

    /// Polls the operation that a request token names. The resource's attributes are read only if `call` is given.
    async fn poll_progress(
        &self,
        call: Option<Sent<'_>>,
        request_token: &str,
    ) -> Result<ProviderResult<Progress>> {
        let response = match RequestToken::parse(request_token) {
            RequestToken::Unadopted(unadopted_call) => {
                let mut response =
                    self.unadopted_resource(unadopted_call.address).follow(unadopted_call).await;
                if let Ok(Progress { model: Some(Value::Object(attributes)), .. }) = &mut response
                    && let Some(call) = call
                {
                    attributes.extend(self.probed_attributes(call, unadopted_call.address).await?);
                }
                response
            }
            RequestToken::SingleResourceStack(stack_call) => {
                self.context.single_resource_stacks().follow(stack_call).await
            }
        };

        if response.as_ref().is_ok_and(|progress| progress.status != Status::InProgress) {
            self.waiting_handle_urls.borrow_mut().remove(request_token);
        }
        Ok(self.add_attributes_and_mask(call, response).await)
    }

    /// Returns the attributes of an unadopted custom resource after its update, with secrets concealed for the record.
    ///
    /// Only CloudFormation gets the handler's response. So the attributes are *probed*: the original stack writes each
    /// `Fn::GetAtt` that the template uses into a temporary secret, and cdkd reads that secret.
    async fn probed_attributes(
        &self,
        call: Sent<'_>,
        unadopted_address: unadopted::Address<'_>,
    ) -> Result<serde_json::Map<String, Value>> {
        let mut used_attributes = call.intent.used_attributes.clone();
        if used_attributes.is_empty() {
            return Ok(serde_json::Map::new());
        }
        // The resource's logical id in cdkd may have changed since the adoption, so use the one in CloudFormation.
        for attribute in &mut used_attributes {
            attribute.logical_id = unadopted_address.logical_id.parse()?;
        }

        let address = Address::from_call(call, None);
        // No stack's outputs are read to find out which of the values are public anyway.
        let no_stacks_with_outputs = BTreeSet::new();
        let probed = ProbedResource {
            secret: &unadopted_address.probe_secret(),
            attributes: used_attributes.iter().collect(),
            stacks: no_stacks_with_outputs,
            visible: self.context.secret_flow(address).visible,
        };
        self.context.secrets.reader.conceal_probes(&probed, &self.context.attribute_store_name(address)).await
    }

    /// Adds the resource's attributes to a response, and masks the secrets in its message. CloudFormation itself never
    /// shows the secrets that a template refers to.
    async fn add_attributes_and_mask(
        &self,
        call: Option<Sent<'_>>,
        response: ProviderResult<Progress>,
    ) -> ProviderResult<Progress> {
        let response = match (response, call) {
            (Ok(progress), Some(call)) => self.with_attributes(call, progress).await,
            (response, _) => response,
        };
        self.context.secrets.mask_response(response, |progress| self.context.secrets.mask_status(progress))
    }

    /// Starts an operation.
    ///
    /// The outer error means that cdkd itself failed, for example to write the journal. The inner one is a refusal
    /// by AWS.
    async fn begin(&self, mut intent: Intent, desired: &Value) -> Result<ProviderResult<Progress>> {
        let handle_resource = self.wait_condition_handle(&intent.type_name, desired);
        if intent.operation == Operation::Update
            && let Err(refused) = self.prepare_update(&mut intent, desired).await?
        {
            return Ok(Err(refused));
        }

        // An unadopted resource is updated or deleted in its original stack.
        let identifier = intent.identifier.as_deref().map(StackIdentifier::parse);
        if let Some(StackIdentifier::Unadopted(address)) = identifier
            && intent.operation != Operation::Create
        {
            let handler_properties = self.custom_resource_properties(&intent, address);
            let properties = handler_properties.as_ref().unwrap_or(desired);
            return Ok(self.unadopted_resource(address).send(&intent, properties).await);
        }

        // A wait condition is created in the CloudFormation stack of its handle. If the handle is unadopted, that is
        // the original stack, to which cdkd adds no resource. So the call is refused.
        if let Some((_, handle_state)) = &handle_resource
            && let Some(address) = unadopted::Address::from_state(handle_state)
        {
            return Ok(self.unadopted_resource(address).refuse_new_wait_condition());
        }

        match self.context.single_resource_stacks().send(&intent, desired, handle_resource.as_ref()).await {
            Ok(progress) => self.revert_manual_changes(&intent, progress).await,
            refused => Ok(refused),
        }
    }

    /// If the resource is a wait condition, returns its `WaitConditionHandle` from the record. The physical id of a
    /// handle is its URL, which the wait condition has in its property `Handle`.
    fn wait_condition_handle(
        &self,
        type_name: &ResourceType,
        desired: &Value,
    ) -> Option<(ResourceAddress, ResourceState)> {
        let url = single_resource_stack::wait_handle_url(type_name, desired)?;
        let record = self.context.record.borrow();
        let (address, state) =
            record.resource_states().find(|(_, state)| state.stack().is_some() && state.id() == url)?;
        Some((address.clone(), state.clone()))
    }

    /// Imports the resource into a stack if it has none yet, and makes that stack the identifier of `intent`.
    ///
    /// Then `check_update` refuses an update that turns out to need a replacement. CloudFormation would delete the old
    /// resource at once, and a rollback could not bring it back.
    async fn prepare_update(&self, intent: &mut Intent, desired: &Value) -> Result<ProviderResult<()>> {
        let Context { record, session, .. } = self.context;
        let recorded_state = record.borrow().resource(&intent.address);
        // Without a recorded resource, there is nothing to import or to compare with.
        let Some(mut state) = recorded_state else { return Ok(Ok(())) };

        // The import is skipped if the resource has a stack already, for example from an earlier try.
        if state.stack().is_none() {
            match self.context.single_resource_stacks().import(intent, desired, &state).await {
                Ok(stack) => state.set_stack(&stack),
                Err(refused) => return Ok(Err(refused)),
            }
            let change_after_import = Change::Put { address: intent.address.clone(), state: state.clone() };
            session.journal.append(vec![Entry::Change(change_after_import.clone())]).await?;
            change_after_import.apply(&mut record.borrow_mut());
        }

        intent.identifier = state.stack().map(PhysicalId::from);
        Ok(self.context.single_resource_stacks().check_update(intent, &state, desired).await)
    }

    /// If the unadopted resource is a custom resource, returns its properties for the template of its original stack.
    fn custom_resource_properties(&self, intent: &Intent, address: unadopted::Address<'_>) -> Option<Value> {
        if !schema::is_custom(&intent.type_name) {
            return None;
        }
        let properties = intent.new_state()?.parsed_properties();
        unadopted::handler_properties(&properties, address.stack, &self.context.record.borrow())
    }

    /// If the call belongs to a wait condition, remembers its handle so that the wait can be stopped. If the deploy has
    /// failed already, the wait is stopped at once.
    async fn remember_wait_condition(
        &self,
        type_name: &ResourceType,
        properties: &Value,
        request_token: &str,
    ) {
        let Some(url) = single_resource_stack::wait_handle_url(type_name, properties) else { return };
        self.waiting_handle_urls.borrow_mut().insert(request_token.to_owned(), url.to_owned());
        if self.has_deploy_failed.get() {
            self.stop_waiting().await;
        }
    }

    /// Reverts manual changes (drift) through Cloud Control.
    ///
    /// For example, somebody has changed a property in the console, and the update is to set it back. The template of
    /// the single-resource stack stays the same, so CloudFormation does nothing. `progress` is CloudFormation's
    /// response to the update, and is returned unchanged if there is nothing to revert.
    async fn revert_manual_changes(
        &self,
        intent: &Intent,
        progress: Progress,
    ) -> Result<ProviderResult<Progress>> {
        let type_name = &intent.type_name;
        let recorded_state = self.context.record.borrow().resource(&intent.address);
        let Some(state) = recorded_state else { return Ok(Ok(progress)) };
        if !needs_revert(intent, &state, &progress) {
            return Ok(Ok(progress));
        }

        let identifier = state.id();
        let live_model = match self.context.cloud.read(type_name, identifier).await {
            Ok(live_model) => live_model,
            Err(refused) => return Ok(Err(refused)),
        };
        let schema = schema::lookup(type_name).unwrap_or_default();

        // The body is a JSON patch that sets the resource back. If somebody has deleted the resource, the body has the
        // properties with which it is created again.
        let body = if let Some(live) = &live_model {
            single_resource_stack::drift_revert_patch(&intent.body, live)
        } else {
            let desired = direct_calls::patched(state.properties(), &intent.body);
            single_resource_stack::properties_to_recreate(&schema, desired, identifier)
        };

        let is_empty_patch = body.as_array().is_some_and(Vec::is_empty);
        if is_empty_patch {
            return Ok(Ok(progress));
        }
        let plaintext = self.context.secrets.body_with_plaintexts(&Intent { body, ..intent.clone() })?;
        let token = &intent.client_token;
        let response = match live_model {
            Some(_) => self.context.cloud.update(type_name, identifier, &plaintext, token).await,
            None => self.context.cloud.create(type_name, &plaintext, token).await,
        };

        let revert_result = match response {
            Ok(revert_progress) => {
                self.context
                    .single_resource_stacks()
                    .wait_for_revert(&self.context.cloud, revert_progress)
                    .await
            }
            Err(refused) => Err(refused),
        };

        // The result is the status of the revert. But after a successful revert, CloudFormation's own update may still
        // be running. Its progress is then returned, so that the engine goes on polling the update.
        let is_stack_update_done = progress.status == Status::Success;
        Ok(revert_result.map(|revert_status| match revert_status {
            Status::Success if !is_stack_update_done => progress,
            status => Progress { status, ..progress },
        }))
    }

    /// Removes a retained resource from its CloudFormation stack without deleting it. If that fails, the resource stays
    /// in the stack. Returns `false` if time ran out, and the next invocation has to continue.
    async fn remove_from_stack(&self, state: &ResourceState) -> bool {
        let Some(stack) = state.stack() else { return true };
        // A wait condition has no stack of its own to leave. It is deleted with the stack of its handle.
        if single_resource_stack::is_in_stack_of_handle(state) {
            return true;
        }
        loop {
            let response = match StackIdentifier::parse(stack) {
                StackIdentifier::Unadopted(address) => {
                    self.unadopted_resource(address).remove_and_retain().await.map(|()| true)
                }
                StackIdentifier::SingleResourceStack(name) => {
                    self.context.single_resource_stacks().delete_stack_retaining_resource(name).await
                }
            };

            match response {
                Ok(is_done) => return is_done,
                Err(refused) if refused.is_retryable() => {}
                Err(refused) => {
                    tracing::warn!(
                        stack,
                        error = refused.message,
                        "a retained resource is still in the CloudFormation stack that cdkd created for \
                         it; deleting that stack may delete the resource, so leave the stack as it is"
                    );
                    return true;
                }
            }

            if self.context.session.invocation.time_left(self.context.margin).is_zero() {
                return false;
            }
            system::sleep(settings::jitter(Duration::from_secs(1))).await;
        }
    }

    /// Returns the schema of a type, from cdkd's built-in table or else from the account's CloudFormation registry.
    async fn schema(&self, type_name: &ResourceType) -> ProviderResult<Option<TypeSchema>> {
        if schema::is_in_table(type_name) || schema::is_custom(type_name) {
            return Ok(schema::lookup(type_name).map(Cow::into_owned));
        }
        let Session { invocation, key, .. } = self.context.session;
        match invocation.cloudformation.registered_type(&key.region, type_name).await {
            Err(refused) if !refused.is_retryable() => {
                tracing::warn!(
                    %type_name,
                    error = refused.message,
                    "CloudFormation did not describe this resource type, so `Fn::GetAtt` may not find \
                     the attributes of its resources; deploy again if a reference fails"
                );
                Ok(None)
            }
            response => response,
        }
    }

    /// Adds the attributes of a resource in a single-resource stack, if Cloud Control can read them.
    async fn with_attributes(&self, call: Sent<'_>, mut progress: Progress) -> ProviderResult<Progress> {
        if progress.status != Status::Success {
            return Ok(progress);
        }
        let type_name = &RequestToken::parse(&progress.request_token).type_name();
        let Some(schema) = self.schema(type_name).await? else { return Ok(progress) };
        if !schema.provisionable() {
            return Ok(progress);
        }

        // The model has the outputs of the single-resource stack. The output `REFERENCE` is what `Ref` returns, which
        // serves as the identifier for Cloud Control.
        if let Some(Value::Object(reported_attributes)) = &mut progress.model
            && let Some(Value::String(reference)) = reported_attributes.get(single_resource_stack::REFERENCE)
        {
            let identifier = PhysicalId::borrowed(reference);
            let live_attributes = self.read_attributes(call, type_name, &schema, identifier).await?;
            reported_attributes.extend(live_attributes);
        }
        Ok(progress)
    }

    /// Reads the attributes of a resource through Cloud Control, and masks their secrets. It fails only if a retry may
    /// help. After any other failure, the caller keeps just the attributes that CloudFormation has reported.
    async fn read_attributes(
        &self,
        call: Sent<'_>,
        type_name: &ResourceType,
        schema: &TypeSchema,
        identifier: &PhysicalId,
    ) -> ProviderResult<serde_json::Map<String, Value>> {
        self.context.wait_for_turn(READ_LIMITER).await;
        let model = match self.context.cloud.read(type_name, identifier).await {
            Ok(Some(model)) => model,
            Err(refused) if refused.is_retryable() => return Err(refused),
            Ok(None) | Err(_) => Value::Null,
        };
        let model = self.context.masked_model(model, Address::from_call(call, Some(identifier)));

        let mut live_attributes = attributes(schema, &model);
        // `more_attributes` are mostly properties that AWS chooses if the template leaves them out. The resource is not
        // read again when a later `Fn::GetAtt` asks for such an attribute, so they are all stored now.
        for name in &schema.more_attributes {
            if let Some(value) = model.get(name) {
                live_attributes.insert(name.clone(), value.clone());
            }
        }
        if !schema::is_in_table(type_name) {
            // The type is not in cdkd's table, so nobody has reviewed which of its attributes are secrets.
            live_attributes.iter_mut().for_each(|(name, value)| schema::mask_secrets(name, value));
        }
        Ok(live_attributes)
    }
}

/// Whether a resource may have manual changes that Cloud Control has to revert. `progress` is CloudFormation's response
/// to the request.
fn needs_revert(intent: &Intent, state: &ResourceState, progress: &Progress) -> bool {
    // Only an update reverts anything, and Cloud Control cannot change a type that only CloudFormation supports.
    if intent.operation != Operation::Update || is_made_by_cloudformation(&intent.type_name) {
        return false;
    }
    // An update that has ended at once is one in which CloudFormation found nothing to do.
    if progress.status == Status::Success {
        return true;
    }
    // If the template of the stack has a macro, CloudFormation never reports that there is nothing to do. So the record
    // decides instead: it lists the properties that somebody has changed in AWS.
    let has_macro = state.properties().get(TRANSFORM).is_some();
    has_macro && state.changed_by_hand().next().is_some()
}
