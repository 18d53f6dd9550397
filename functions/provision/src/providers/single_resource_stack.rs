//! The provider for resource types that only CloudFormation can provision. Each such resource lives in a CloudFormation
//! stack of its own, a *single-resource stack*.
//!
//! It also handles *unadopted* resources, which stayed in their original CloudFormation stack when cdkd took that stack
//! over, and wait conditions, which must stop waiting for signals when the deploy fails.
//!
//! The engine calls `send`, and then `follow` until the operation ends. An `Intent` describes the create, update or
//! delete, and a *model* is a resource's properties as AWS returns them.
//!
//! `state.stack()` says in which CloudFormation stack a resource lives. An `unadopted::Address` is the original stack and the
//! logical id of an unadopted resource. The methods recognize such a resource by parsing: `unadopted::Address::parse` accepts
//! only its identifier, and `Call::parse` only its request token.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_aws::providers::unadopted_resources::{Call, UnadoptedResource};
use cdkd_aws::store::stack::Session;
use cdkd_aws::{settings, system};
use cdkd_core::Result;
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

use crate::context::{Context, READS, rate};

pub(crate) struct StackProvider<'s> {
    context: &'s Context<'s>,
    /// The handle URL of each wait condition that is waiting, by the request token of its call.
    waiting_handle_urls: RefCell<BTreeMap<String, String>>,
    /// Whether the deploy has failed, so that nothing may wait for signals any more.
    has_deploy_failed: Cell<bool>,
    /// Serializes the changes to unadopted resources. See [`UnadoptedResource::turn`].
    turn: Mutex<()>,
}

impl Provider for StackProvider<'_> {
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let sent_at = settings::now();
            let desired = call.states()?.desired;
            let type_name = &call.intent.type_name;
            let response = Box::pin(self.begin(call.intent.clone(), &desired)).await?;
            self.context.note_rate(rate(ProviderKind::SingleResourceStack, type_name), sent_at, &response);
            if let Ok(Progress { status: Status::InProgress, request_token, .. }) = &response {
                self.note_wait_condition(type_name, &desired, request_token).await;
            }
            Ok(self.finish_response(Some(call), response).await)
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
            let response = match unadopted::Address::parse(address.identifier) {
                Some(unadopted_address) => {
                    self.unadopted_resource(unadopted_address).read(address.type_name).await
                }
                None => self.context.stacks().read(address.type_name, address.identifier).await,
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
            // The delete of an unadopted resource can safely be sent again, so there is no need to find it. But no
            // delete is sent for a resource that is already gone, so its empty stack has to be deleted here.
            if let Some(unadopted_address) = unadopted::Address::parse(address.identifier) {
                secrets.mask_response(
                    self.unadopted_resource(unadopted_address).delete_empty_stack().await,
                    |()| (),
                )?;
                return Ok(None);
            }
            secrets.mask_response(
                self.context.stacks().find_delete(address.type_name, address.identifier).await,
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
            let schema = self.schema(state.type_name()).await?;
            Ok(schema.is_none_or(|schema| schema.may_replace(state.properties(), desired)))
        })
    }

    fn retain<'a>(&'a self, state: &'a ResourceState) -> Pending<'a, bool> {
        Box::pin(self.leave_resource(state))
    }

    fn resume<'a>(&'a self, open: &'a Open) -> Pending<'a, ()> {
        Box::pin(async move {
            if let Some(request_token) = &open.request_token {
                self.note_wait_condition(&open.intent.type_name, &open.intent.body, request_token).await;
            }
        })
    }

    fn stop_waiting(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.has_deploy_failed.set(true);
            for (_, url) in self.waiting_handle_urls.take() {
                self.context.stacks().stop_waiting(&url).await;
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
            turn: Mutex::default(),
        }
    }

    fn unadopted_resource<'a>(&'a self, address: unadopted::Address<'a>) -> UnadoptedResource<'a> {
        UnadoptedResource { stacks: self.context.stacks(), address, turn: &self.turn }
    }

    /// Polls the operation that a request token names. The resource's attributes are read only if `call` is given.
    async fn poll_progress(
        &self,
        call: Option<Sent<'_>>,
        request_token: &str,
    ) -> Result<ProviderResult<Progress>> {
        let response = match Call::parse(request_token) {
            Some(unadopted_call) => {
                let mut response =
                    self.unadopted_resource(unadopted_call.address).follow(unadopted_call).await;
                if let Ok(Progress { model: Some(Value::Object(attributes)), .. }) = &mut response
                    && let Some(call) = call
                {
                    attributes.extend(self.probed_attributes(call, unadopted_call.address).await?);
                }
                response
            }
            None => self.context.stacks().follow(request_token).await,
        };

        if response.as_ref().is_ok_and(|progress| progress.status != Status::InProgress) {
            self.waiting_handle_urls.borrow_mut().remove(request_token);
        }
        Ok(self.finish_response(call, response).await)
    }

    /// Returns the attributes of an unadopted custom resource after its update, with secrets concealed for the record. Only
    /// CloudFormation knows them, so they are *probed*: its stack writes each `Fn::GetAtt` into a temporary secret.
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
        let probed = ProbedResource {
            secret: &unadopted_address.probe_secret(),
            attributes: used_attributes.iter().collect(),
            stacks: [].into(),
            visible: self.context.flow(address).visible,
        };
        self.context.secrets.reader.conceal_probes(&probed, &self.context.attribute_store(address)).await
    }

    /// Adds the resource's attributes to a response, and masks the secrets in its message. CloudFormation itself never
    /// shows the secrets that a template refers to.
    async fn finish_response(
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

    /// Starts an operation. Before an update, a resource that has no stack yet is imported into one.
    ///
    /// The outer error means that cdkd itself failed, for example to write the journal. The inner one is a refusal
    /// by AWS.
    async fn begin(&self, mut intent: Intent, desired: &Value) -> Result<ProviderResult<Progress>> {
        let Context { record, session, .. } = self.context;
        // A wait condition shares the stack of its handle, so look for the handle's resource.
        let handle_resource = single_resource_stack::handle(&intent.type_name, desired).and_then(|url| {
            let record = record.borrow();
            record
                .resource_states()
                .find(|(_, state)| state.stack().is_some() && state.id() == url)
                .map(|(id, state)| (id.to_owned(), state.clone()))
        });

        let state = if intent.operation == Operation::Update {
            record.borrow().resource(&intent.address)
        } else {
            None
        };

        if let Some(mut state) = state {
            // An earlier try may have imported it.
            if state.stack().is_none() {
                match self.context.stacks().import(&intent, desired, &state).await {
                    Ok(stack) => state.set_stack(&stack),
                    Err(refused) => return Ok(Err(refused)),
                }
                let change_after_import =
                    Change::Put { address: intent.address.clone(), state: state.clone() };
                session.journal.append(vec![Entry::Change(change_after_import.clone())]).await?;
                change_after_import.apply(&mut record.borrow_mut());
            }
            intent.identifier = state.stack().map(PhysicalId::from);
            if let Err(refused) = self.context.stacks().check_update(&intent, &state, desired).await {
                return Ok(Err(refused));
            }
        }

        // An unadopted resource is updated or deleted in its original stack.
        let address = intent.identifier.as_deref().and_then(unadopted::Address::parse);
        if let Some(address) = address
            && intent.operation != Operation::Create
        {
            let custom_resource_state = intent.new_state().filter(|_| schema::is_custom(&intent.type_name));
            let handler_properties = custom_resource_state.and_then(|state| {
                unadopted::handler_properties(&state.lifted(), address.stack, &record.borrow())
            });
            return Ok(self
                .unadopted_resource(address)
                .send(&intent, handler_properties.as_ref().unwrap_or(desired))
                .await);
        }

        if let Some(address) =
            handle_resource.as_ref().and_then(|(_, state)| unadopted::Address::from_state(state))
        {
            return Ok(self.unadopted_resource(address).refuse_new_wait());
        }
        match self.context.stacks().send(&intent, desired, handle_resource.as_ref()).await {
            Ok(progress) => self.revert_manual_changes(&intent, progress).await,
            refused => Ok(refused),
        }
    }

    /// If the call belongs to a wait condition, remembers its handle so that the wait can be stopped.
    async fn note_wait_condition(&self, type_name: &ResourceType, properties: &Value, request_token: &str) {
        let Some(url) = single_resource_stack::handle(type_name, properties) else { return };
        self.waiting_handle_urls.borrow_mut().insert(request_token.to_owned(), url.to_owned());
        if self.has_deploy_failed.get() {
            self.stop_waiting().await;
        }
    }

    /// Reverts manual changes through Cloud Control, because CloudFormation ignores them. `progress` is CloudFormation's
    /// response to the request.
    ///
    /// This applies if CloudFormation has found nothing to update. It never says that of a template with a macro, so such a
    /// resource is reverted if the record marks one of its properties as changed by hand.
    async fn revert_manual_changes(
        &self,
        intent: &Intent,
        progress: Progress,
    ) -> Result<ProviderResult<Progress>> {
        let type_name = &intent.type_name;
        let is_update = intent.operation == Operation::Update && !is_made_by_cloudformation(type_name);
        let has_ended = progress.status == Status::Success;

        // An update that has ended at once is one in which CloudFormation found nothing to do.
        let state = self.context.record.borrow().resource(&intent.address).filter(|state| {
            let has_macro = state.properties().get(TRANSFORM).is_some();
            is_update && (has_ended || has_macro && state.changed_by_hand().next().is_some())
        });

        let Some(state) = state else { return Ok(Ok(progress)) };
        let identifier = state.id();
        let live_model = match self.context.cloud.read(type_name, identifier).await {
            Ok(live_model) => live_model,
            Err(refused) => return Ok(Err(refused)),
        };
        let schema = schema::lookup(type_name).unwrap_or_default();

        // Patch the resource back, or create it again if somebody has deleted it.
        let body = if let Some(live) = &live_model {
            single_resource_stack::rollback_patch(&intent.body, live)
        } else {
            let desired = direct_calls::patched(state.properties(), &intent.body);
            single_resource_stack::made_again(&schema, desired, identifier)
        };

        if body.as_array().is_some_and(Vec::is_empty) {
            return Ok(Ok(progress));
        }
        let plaintext = self.context.secrets.body_with_plaintexts(&Intent { body, ..intent.clone() })?;
        let token = &intent.client_token;
        let response = match live_model {
            Some(_) => self.context.cloud.update(type_name, identifier, &plaintext, token).await,
            None => self.context.cloud.create(type_name, &plaintext, token).await,
        };

        let status = match response {
            Ok(revert_progress) => self.context.stacks().wait(&self.context.cloud, revert_progress).await,
            Err(refused) => Err(refused),
        };

        // If CloudFormation's own update is still running, the caller goes on polling that.
        Ok(status.map(|status| match status {
            Status::Success if !has_ended => progress,
            status => Progress { status, ..progress },
        }))
    }

    /// Removes a retained resource from its CloudFormation stack without deleting it. If that fails, the resource stays
    /// in the stack. Returns `false` if time ran out, and the next invocation has to continue.
    async fn leave_resource(&self, state: &ResourceState) -> bool {
        let Some(stack) = state.stack() else { return true };
        if single_resource_stack::is_in_stack_of_handle(state) {
            return true;
        }
        loop {
            let response = match unadopted::Address::parse(stack) {
                Some(address) => self.unadopted_resource(address).leave().await.map(|()| true),
                None => self.context.stacks().leave_resource(stack).await,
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
        if schema::is_listed(type_name) || schema::is_custom(type_name) {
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
        // The third field of the request token is the resource type.
        let type_name = &ResourceType::from(progress.request_token.split('|').nth(2).unwrap_or_default());
        let reported_attributes = progress.model.as_mut().and_then(Value::as_object_mut);
        if progress.status == Status::Success
            && let (Some(reported_attributes), Some(schema)) =
                (reported_attributes, self.schema(type_name).await?)
            && schema.provisionable()
            && let Some(reference) = reported_attributes
                .get(single_resource_stack::REFERENCE)
                .and_then(Value::as_str)
                .map(str::to_owned)
        {
            // The identifier of these types is what `Ref` returns.
            self.context.wait_for_turn(READS).await;
            let model = match self.context.cloud.read(type_name, PhysicalId::borrowed(&reference)).await {
                Err(refused) if refused.is_retryable() => return Err(refused),
                response => response.ok().flatten().unwrap_or_default(),
            };

            let model = self
                .context
                .masked_model(model, Address::from_call(call, Some(PhysicalId::borrowed(&reference))));
            let mut read_attributes = attributes(&schema, &model);
            // The resource is not read again when a template later asks for one of these attributes, so store them now.
            let further_attribute_names = schema.more_attributes.iter();
            read_attributes.extend(
                further_attribute_names.filter_map(|name| Some((name.clone(), model.get(name)?.clone()))),
            );
            if !schema::is_listed(type_name) {
                // The type is not in cdkd's table, so nobody has reviewed which of its attributes are secrets.
                read_attributes.iter_mut().for_each(|(name, value)| schema::mask_secrets(name, value));
            }
            reported_attributes.extend(read_attributes);
        }
        Ok(progress)
    }
}
