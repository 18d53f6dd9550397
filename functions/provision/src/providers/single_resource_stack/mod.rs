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
//!
//! - `start` starts an operation in the right CloudFormation stack.
//! - `drift` reverts manual changes that CloudFormation does not notice.
//! - `attributes` adds a resource's attributes to a response.

mod attributes;
mod drift;
mod start;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_aws::providers::adoption::unadopted::{Call, UnadoptedResource};
use cdkd_aws::providers::single_resource_stacks::StackCall;
use cdkd_aws::store::stack::Session;
use cdkd_aws::{settings, system};
use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::ResourceType;
use cdkd_core::provider::single_resource_stack;
use cdkd_core::provider::{Address, Open, Progress, Provider, ProviderKind, ProviderResult, Sent, Status};
use cdkd_core::references::unadopted;
use cdkd_core::schema::{self, TypeSchema};
use cdkd_core::state::ResourceState;
use cdkd_core::timestamp::Timestamp;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::context::{Context, limiter_for_changes};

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
}
