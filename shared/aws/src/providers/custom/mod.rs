//! Invokes the handlers of custom resources as CloudFormation does, and reads their responses.
//!
//! A handler uploads its response to a presigned URL of the *runs bucket*, where runs keep their documents. But a
//! handler in a VPC without internet access reaches only the S3 of its own region. So for a stack in another region,
//! the URL points to a bucket in that region, if `bootstrap` has created one.
//!
//! The function `provision` sends the request with `Handlers::send_request`, and polls with `Handlers::poll_response`. A
//! response stays at `answers/{run}/{client token}` until its outcome is in the journal. `Handlers::delete_response`
//! then deletes it (requirement S20).
//!
//! The parts are:
//!
//! - `request` builds a request, and sends it to the handler.
//! - `response` parses what the handler has uploaded.
//! - `ticket` is the request token of a call.
//!
//! Sources: AWS CloudFormation User Guide, "Custom resource request objects", "Custom resource response
//! objects"; AWS Lambda API Reference, `Invoke`; Amazon SNS API Reference, `Publish`.

mod request;
mod response;
mod ticket;

use std::collections::BTreeSet;

use cdkd_core::name::Region;
use cdkd_core::provider::custom_attributes::NO_ECHO;
use cdkd_core::provider::{Progress, ProviderResult, Status};
use cdkd_core::{Code, Error, Result};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use self::response::{MAX_RESPONSE_BYTES, parse_response};
use self::ticket::Ticket;
pub use self::ticket::response_key_in_token;
use crate::Invocation;
use crate::store::buckets::Bucket;
use crate::store::stack::Run;

/// The prefix of all responses in the runs bucket.
const RESPONSES_PREFIX: &str = "answers/";

/// Returns the key of the response to a call.
fn response_key(run: &Run, client_token: &str) -> String {
    format!("{RESPONSES_PREFIX}{}/{client_token}", run.name)
}

/// Sends requests to the handlers of custom resources, and reads their responses.
pub struct Handlers<'a> {
    invocation: &'a Invocation,
}

impl<'i> Handlers<'i> {
    pub const fn new(invocation: &'i Invocation) -> Self {
        Self { invocation }
    }

    /// Returns the prefix `{region}/` for response keys, if the region has its own bucket for responses. `None` means
    /// that the responses go to the runs bucket, as they always do in the region of the installation.
    async fn region_prefix(&self, region: &Region) -> Result<Option<String>> {
        let Some(name) = self.invocation.settings.responses_bucket(region) else { return Ok(None) };
        // The bucket may not exist. Bucket names are global, so another account could also own a bucket of this name.
        let is_own_bucket = Bucket::for_responses(self.invocation, &name, region).is_own().await?;
        Ok(is_own_bucket.then(|| format!("{region}/")))
    }

    /// Returns the bucket of a response, and its key there. `key` is `answers/…` for the runs bucket, or `{region}/answers/…`.
    fn bucket_and_key<'k>(&self, key: &'k str) -> (String, &'k str) {
        if !key.starts_with(RESPONSES_PREFIX)
            && let Some((region_name, key_in_region)) = key.split_once('/')
            && let Ok(region) = region_name.parse::<Region>()
            && let Some(bucket) = self.invocation.settings.responses_bucket(&region)
        {
            return (bucket, key_in_region);
        }
        (self.invocation.settings.runs_bucket.clone(), key)
    }

    /// Returns the progress of the call for which `send_request` has returned this request token. It is `InProgress`
    /// until the handler responds or its time is up.
    ///
    /// The inner result is always `Ok`. A handler that responds with `FAILED` gives a progress with a failed status.
    pub async fn poll_response(&self, request_token: &str) -> Result<ProviderResult<Progress>> {
        let Some(ticket) = Ticket::parse(request_token) else {
            let message = format!(
                "the saved progress of a custom resource is damaged: `{request_token}` does not say where its response is"
            );
            return Err(Error::new(Code::InvalidState, message)
                .hint("deploy again; if the error stays, report it as a bug of cdkd"));
        };
        self.read_progress(&ticket).await.map(Ok)
    }

    async fn read_progress(&self, ticket: &Ticket) -> Result<Progress> {
        // One byte more than allowed is enough to see that a response is too long.
        let read_limit = MAX_RESPONSE_BYTES as u64 + 1;
        let (bucket, key) = self.bucket_and_key(&ticket.key);
        let Some(body) = self.invocation.aws.store.range(&bucket, key, 0, read_limit).await? else {
            return Ok(ticket.progress_without_response());
        };

        let body = Zeroizing::new(body);
        let response = match parse_response(&body, ticket.operation) {
            Ok(response) => response,
            Err(why) => {
                // The physical id of an invalid response is not used.
                let reported_id = None;
                return Ok(ticket.failure(why, reported_id));
            }
        };
        if let Some(reason) = response.failure_reason {
            return Ok(ticket.failure(reason, response.physical_id));
        }

        let has_data = !response.data.is_empty();
        let mut data = Value::Object(response.data);
        if response.no_echo && has_data {
            // The `Data` becomes the model of the resource. `Progress` has no field for `NoEcho`, so the model carries
            // the flag as `cdkd:noEcho`.
            data[NO_ECHO] = json!(true);
        }
        Ok(Progress {
            identifier: response.physical_id,
            model: Some(data),
            ..ticket.progress(Status::Success)
        })
    }

    /// Deletes all versions of a response whose outcome is in the journal.
    pub async fn delete_response(&self, key: &str) -> Result<()> {
        let (bucket, key) = self.bucket_and_key(key);
        let keeps_current_version = false;
        self.invocation.aws.store.purge(&bucket, key, keeps_current_version).await
    }

    /// Lists the keys of the responses of a run that still exist. `regions` are those of its stacks.
    pub async fn list_response_keys(&self, run: &Run, regions: BTreeSet<&Region>) -> Result<Vec<String>> {
        // The empty prefix stands for the runs bucket.
        let mut region_prefixes = vec![String::new()];
        for region in regions {
            region_prefixes.extend(self.region_prefix(region).await?);
        }

        let mut keys = Vec::new();
        for region_prefix in region_prefixes {
            // Without a client token, the key is the prefix of all responses of the run.
            let prefix = format!("{region_prefix}{}", response_key(run, ""));
            let (bucket, prefix) = self.bucket_and_key(&prefix);
            let listed = self.invocation.aws.store.list(&bucket, prefix).await?;
            keys.extend(listed.iter().map(|object| format!("{region_prefix}{}", object.key)));
        }
        Ok(keys)
    }
}
