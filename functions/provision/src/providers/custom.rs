//! The provider for custom resources. It invokes the resource's handler, and then polls S3 for the response that the
//! handler uploads, as CloudFormation would. A handler may echo secrets, so each response is masked before it is
//! stored.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;

use cdkd_aws::providers::custom;
use cdkd_core::Kind;
use cdkd_core::Result;
use cdkd_core::address::ResourceAddress;
use cdkd_core::direct_calls::Operation;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::custom_attributes::Response;
use cdkd_core::provider::diagnosis::Diagnosis;
use cdkd_core::provider::{Address, Intent, Progress, Provider, ProviderResult, Sent, Status, refusal};
use cdkd_core::scrub::record::producers;
use cdkd_core::secrets::attribute_store::KeptResponse;
use cdkd_core::state::Record;
use cdkd_core::value::Node;
use serde_json::Value;

use crate::context::Context;

pub(crate) struct CustomProvider<'s> {
    context: &'s Context<'s>,
    handlers: custom::Handlers<'s>,
    /// The S3 keys of the responses that handlers have completed, by client token.
    final_response_keys: RefCell<BTreeMap<String, String>>,
}

impl<'s> CustomProvider<'s> {
    pub fn new(context: &'s Context<'s>) -> Self {
        let handlers = custom::Handlers::new(&context.session.invocation);
        Self { context, handlers, final_response_keys: RefCell::default() }
    }

    /// Masks the secrets in a handler's response. Also remembers the S3 key of a final response, so that `forget` can
    /// delete it. `call` is `None` for a `poll`, which has only the request token.
    async fn mask_handler_response(
        &self,
        call: Option<Sent<'_>>,
        response: ProviderResult<Progress>,
    ) -> Result<ProviderResult<Progress>> {
        let secrets = &self.context.secrets;
        if response.as_ref().is_ok_and(|progress| progress.status != Status::InProgress) {
            self.read_secrets_of_functions(call).await?;
        }

        let mut progress = match secrets.mask_response(response, |progress| secrets.mask_status(progress)) {
            Ok(progress) => progress,
            refused => return Ok(refused),
        };

        if progress.status != Status::InProgress
            && let Some(response_key) = custom::response_key_in_token(&progress.request_token)
        {
            // The key of a response ends with the client token of its call.
            let client_token = response_key.rsplit('/').next().unwrap_or_default();
            self.final_response_keys.borrow_mut().insert(client_token.to_owned(), response_key.to_owned());
        }

        // The model is the `Data` of the response. Its secrets move to the resource's *attribute store*, a secret
        // in which cdkd keeps sensitive attributes. If there is no create or update whose resource could get these
        // attributes, `take` drops the data, so that it is never passed on unmasked.
        if let Some(data) = progress.model.take()
            && let Some(call) = call
            && call.intent.operation != Operation::Delete
            && let Some(state) = call.intent.new_state()
        {
            let address = Address::from_call(call, progress.identifier.as_ref());
            let attribute_store_name = self.context.attribute_store_name(address);
            let response_context = Response {
                state,
                used: &call.intent.used_attributes,
                kept_response: KeptResponse { call: &call.intent.client_token, store: &attribute_store_name },
                execution: &self.context.session.run.execution,
            };
            // `secret_flow` says which secrets can have reached the resource, and so are searched for in the data.
            progress.model = Some(
                secrets.conceal_data(data, &self.context.secret_flow(address), &response_context).await?,
            );
        }
        Ok(Ok(progress))
    }

    /// Reads the secrets in Lambda environment variables, so that they can be masked if a handler echoes them. This
    /// covers the functions of this stack, and, if the handler is in another stack, those of the stacks that this one
    /// imports from.
    async fn read_secrets_of_functions(&self, call: Option<Sent<'_>>) -> Result<()> {
        let mut function_properties = properties_of_functions(&self.context.record.borrow());
        for stack_key in self.other_stacks_that_may_have_handler(call) {
            match self.context.session.invocation.state.records().read(&stack_key).await {
                Ok(Some(stored)) => function_properties.extend(properties_of_functions(&stored.record)),
                Err(error) if error.kind() == Kind::Retryable => return Err(error),
                // The record of another tool may not be readable.
                Ok(None) | Err(_) => {}
            }
        }

        for secret in function_properties.iter().flat_map(Node::secrets) {
            // A secret that cannot be read is passed over, unless a retry may help.
            self.context.secrets.reader.try_read([secret]).await?;
        }
        Ok(())
    }

    /// Returns the stacks of this region that this stack imports from. The set is empty if the handler is in this
    /// stack, or if no `call` with a new state says which function the handler is.
    fn other_stacks_that_may_have_handler(&self, call: Option<Sent<'_>>) -> BTreeSet<RecordKey> {
        // The `ServiceToken` of a custom resource is the ARN of its handler.
        let new_state = call.and_then(|call| call.intent.new_state());
        let handler_arn = new_state.and_then(|state| state.properties()["ServiceToken"].as_str());
        let record = self.context.record.borrow();
        let is_handler_in_this_stack =
            || record.resource_states().any(|(_, state)| state.arn() == handler_arn);
        if handler_arn.is_none() || is_handler_in_this_stack() {
            return BTreeSet::new();
        }

        let Value::Object(record_fields) = record.content() else { return BTreeSet::new() };
        let region = self.context.region();
        let mut stack_keys = producers(&record_fields, region);
        stack_keys.retain(|stack_key| stack_key.region == *region);
        stack_keys
    }

    /// Checks whether the handler has responded.
    async fn poll_progress(
        &self,
        call: Option<Sent<'_>>,
        request_token: &str,
    ) -> Result<ProviderResult<Progress>> {
        let response = self.handlers.poll_response(request_token).await?;
        self.mask_handler_response(call, response).await
    }

    /// Returns the `AWS::StackId` of the stack that contains a resource.
    fn stack_id(&self, address: &ResourceAddress) -> String {
        let record = self.context.record.borrow();
        // A nested stack is a resource of its parent, and its physical id is its stack id.
        if let Some(nested_stack) = record.resource(&address.stack()) {
            return nested_stack.id().to_string();
        }
        match record.deploy() {
            Some(deploy) => deploy.stack_id,
            None => self.context.session.stack_id.clone(),
        }
    }
}

impl Provider for CustomProvider<'_> {
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let Context { session, secrets, .. } = self.context;
            let stack_id = self.stack_id(&call.intent.address);
            let response = self
                .handlers
                .send_request(&secrets.reader, call.intent, &session.run, &stack_id, &session.key.region)
                .await?;
            self.mask_handler_response(Some(call), response).await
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

    fn diagnose<'a>(&'a self, intent: &'a Intent, failure: &'a Progress) -> Pending<'a, Option<Diagnosis>> {
        self.context.diagnose(intent, failure)
    }

    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>> {
        Box::pin(ready(Err(refusal("UnsupportedAction", &format!("a {} cannot be read", address.type_name)))))
    }

    /// Deletes the response of a handler (requirement S20). If this fails, it is deleted at the end of the run, or expires.
    fn forget<'a>(&'a self, intent: &'a Intent) -> Pending<'a, ()> {
        Box::pin(async move {
            let Some(key) = self.final_response_keys.borrow_mut().remove(&intent.client_token) else {
                // This invocation has seen no final response for the call.
                return;
            };
            if let Err(error) = self.handlers.delete_response(&key).await {
                tracing::warn!(
                    key,
                    error = error.message(),
                    "the response of a custom resource could not be deleted from S3; it is deleted later, so nothing has to be done"
                );
            }
        })
    }
}

/// Returns the properties of all resources in a record that have an `Environment`, as Lambda functions do.
/// `parsed_properties` parses the references to secrets in them.
fn properties_of_functions(record: &Record) -> Vec<Node> {
    let functions =
        record.resource_states().filter(|(_, state)| state.properties().get("Environment").is_some());
    functions.map(|(_, state)| state.parsed_properties()).collect()
}
