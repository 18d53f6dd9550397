//! Changes custom resources through their handlers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;

use cdkd_aws::providers::custom;
use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::provider::{Address, Intent, Progress, Provider, ProviderResult, Sent, Status, refusal};
use cdkd_core::state::tree::parts;
use serde_json::Value;

use crate::context::Context;

pub(crate) struct CustomProvider<'s> {
    context: &'s Context<'s>,
    handlers: custom::Handlers<'s>,
    /// The keys of responses that handlers have completed, by client token.
    responses: RefCell<BTreeMap<String, String>>,
}

impl<'s> CustomProvider<'s> {
    pub fn new(context: &'s Context<'s>) -> Self {
        let handlers = custom::Handlers::new(&context.session.invocation);
        Self { context, handlers, responses: RefCell::default() }
    }

    /// Masks the secrets in a response. Once it is complete, it is remembered, so that it can be deleted.
    fn masked(&self, response: ProviderResult<Progress>) -> ProviderResult<Progress> {
        let secrets = &self.context.secrets;
        secrets.gated(response, |mut progress| {
            if progress.status != Status::InProgress
                && let Some(key) = custom::key_of(&progress.request_token)
            {
                let client_token = key.rsplit('/').next().unwrap_or_default();
                self.responses.borrow_mut().insert(client_token.to_owned(), key.to_owned());
            }
            // A handler answers only once, so its model is never left out.
            progress.model = progress.model.map(|model| secrets.model(&model, ""));
            secrets.status(progress)
        })
    }

    /// Returns the `AWS::StackId` of the stack that contains a resource.
    fn stack_id(&self, logical_id: &str) -> String {
        let record = self.context.record.borrow();
        let nested = record.resource(parts(logical_id).0).map(|state| state.physical_id().to_owned());
        let own = || record.deploy().map(|deploy| deploy.stack_id);
        nested.or_else(own).unwrap_or_else(|| self.context.session.stack_id.clone())
    }
}

impl Provider for CustomProvider<'_> {
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let Context { session, secrets, .. } = self.context;
            let stack_id = self.stack_id(&call.intent.logical_id);
            Ok(self.masked(
                self.handlers
                    .ask(&secrets.reader, call.intent, &session.run, &stack_id, &session.key.region)
                    .await?,
            ))
        })
    }

    fn poll<'a>(&'a self, request_token: &'a str) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let run = &self.context.session.run;
            Ok(self.masked(self.handlers.handler_response(request_token, run).await?))
        })
    }

    fn diagnose<'a>(&'a self, intent: &'a Intent, failure: &'a Progress) -> Pending<'a, Vec<String>> {
        self.context.diagnose(intent, failure)
    }

    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>> {
        Box::pin(ready(Err(refusal("UnsupportedAction", &format!("a {} cannot be read", address.type_name)))))
    }

    /// Deletes the response of a handler (requirement S20). If this fails, it is deleted at the end of the run, or expires.
    fn forget<'a>(&'a self, intent: &'a Intent) -> Pending<'a, ()> {
        Box::pin(async move {
            let Some(key) = self.responses.borrow_mut().remove(&intent.client_token) else { return };
            if let Err(error) = self.handlers.forget_response(&key).await {
                tracing::warn!(
                    key,
                    error = error.message(),
                    "the response of a handler could not be deleted"
                );
            }
        })
    }
}
