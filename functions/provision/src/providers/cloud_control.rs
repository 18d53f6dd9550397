//! The default provider: it creates, updates and deletes resources through the AWS Cloud Control API. `send` starts an
//! operation, and `follow` and `poll` check on it by its request token. Secrets are resolved just before a request, and
//! masked in the response. `self.0` is the context that the providers share.

use cdkd_core::Result;
use cdkd_core::direct_calls::Operation;
use cdkd_core::lifecycle::Pending;
use cdkd_core::provider::diagnosis::Diagnosis;
use cdkd_core::provider::{Address, Intent, Progress, Provider, ProviderKind, ProviderResult, Sent};
use cdkd_core::schema;
use cdkd_core::timestamp::Timestamp;
use serde_json::Value;

use crate::context::{Context, READ_LIMITER, limiter_for_changes};

pub(crate) struct CloudControlProvider<'s>(pub &'s Context<'s>);

impl CloudControlProvider<'_> {
    /// Sends `intent`, which is either `call.intent` or its reduced copy from `without_done_removals`. `call` serves to
    /// mask the response. The inner error is a refusal by AWS.
    ///
    /// Unlike `poll_progress`, this does not wait for the rate limiter. The engine does that (`Effect::WaitForTurn`).
    async fn send_once(&self, call: Sent<'_>, intent: &Intent) -> Result<ProviderResult<Progress>> {
        let Intent { operation, type_name, client_token, .. } = intent;
        let cloud_control = &self.0.cloud;
        let identifier = intent.target();
        let body = self.0.secrets.body_with_plaintexts(intent)?;

        let request = async {
            match operation {
                Operation::Create => cloud_control.create(type_name, &body, client_token).await,
                Operation::Update => cloud_control.update(type_name, identifier, &body, client_token).await,
                Operation::Delete => cloud_control.delete(type_name, identifier, client_token).await,
            }
        };
        Ok(self
            .0
            .request(
                limiter_for_changes(ProviderKind::CloudControl, type_name),
                Some(call),
                Box::pin(request),
            )
            .await)
    }

    /// Returns the update without the `remove` operations whose properties are already gone, or `None` if the patch has no
    /// such operation. A JSON patch can remove only what exists, and an earlier failed attempt may have removed the property.
    async fn without_done_removals(&self, call: Sent<'_>) -> Option<Intent> {
        let patch = call.intent.body.as_array()?;
        if patch.iter().all(|patch_operation| removed_property(patch_operation).is_none()) {
            return None;
        }
        let Ok(Some(live_properties)) = self.0.read(Address::from_call(call, None)).await else {
            // The resource is gone or cannot be read, so `send` reports the original refusal.
            return None;
        };

        let mut remaining_patch = patch.clone();
        remaining_patch.retain(|patch_operation| match removed_property(patch_operation) {
            Some(name) => live_properties.get(name).is_some(),
            None => true,
        });
        if remaining_patch == *patch {
            return None;
        }
        Some(Intent {
            body: remaining_patch.into(),
            // A client token stands for one request, so the reduced patch gets a token of its own.
            client_token: format!("{}-rest", call.intent.client_token),
            ..call.intent.clone()
        })
    }

    /// Asks Cloud Control for the status of a request. The response has a *model* (the resource's properties) only
    /// if `call` is given.
    async fn poll_progress(
        &self,
        call: Option<Sent<'_>>,
        request_token: &str,
    ) -> Result<ProviderResult<Progress>> {
        self.0.wait_for_turn(READ_LIMITER).await;
        Ok(self.0.request(READ_LIMITER, call, Box::pin(self.0.cloud.status(request_token))).await)
    }
}

impl Provider for CloudControlProvider<'_> {
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let response = self.send_once(call, call.intent).await?;
            // The patch may have been refused because it removes a property that is already gone.
            if response.as_ref().is_err_and(|refused| refused.code == "ValidationException")
                && let Some(reduced_intent) = self.without_done_removals(call).await
            {
                return self.send_once(call, &reduced_intent).await;
            }
            Ok(response)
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

    fn cancel<'a>(&'a self, request_token: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            // The request may just have ended.
            if let Err(refused) = self.0.cloud.cancel(request_token).await {
                tracing::warn!(
                    code = refused.code,
                    "a Cloud Control request could not be cancelled, and may already have ended; \
                    nothing has to be done"
                );
            }
        })
    }

    fn diagnose<'a>(&'a self, intent: &'a Intent, failure: &'a Progress) -> Pending<'a, Option<Diagnosis>> {
        self.0.diagnose(intent, failure)
    }

    fn read<'a>(&'a self, address: Address<'a>) -> Pending<'a, ProviderResult<Option<Value>>> {
        Box::pin(self.0.read(address))
    }

    fn find_delete<'a>(
        &'a self,
        address: Address<'a>,
        since: Timestamp,
    ) -> Pending<'a, ProviderResult<Option<Progress>>> {
        Box::pin(async move {
            let Context { cloud, secrets, .. } = self.0;
            let response =
                cloud.find_delete_request_since(address.type_name, address.identifier, since).await;
            // Without a call (`None`), `masked` leaves the model out.
            secrets.mask_response(response, |found_delete| {
                found_delete.map(|progress| self.0.masked(progress, None))
            })
        })
    }
}

/// Returns the property that an operation of a JSON patch removes, or `None` if it is not a `remove`.
fn removed_property(patch_operation: &Value) -> Option<String> {
    if patch_operation["op"] == "remove" { schema::patched_property(patch_operation) } else { None }
}
