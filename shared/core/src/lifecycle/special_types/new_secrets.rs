//! Retries the read of a secret that this run may just have written.
//!
//! Secrets Manager is eventually consistent (AWS Secrets Manager API Reference, `ListSecrets`), so a new secret may not
//! be found for some seconds. `calls` reads the secrets of each call through this module.

use std::collections::BTreeMap;

use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::Engine;
use crate::lifecycle::host::Pending;
use crate::protocol::call::Request;
use crate::schedule::backoff;
use crate::schema;
use crate::secrets::attribute_store::is_in_attribute_store;
use crate::value::Secret;

/// How often such a secret is read again. The pauses add up to 7.5 s.
const RETRIES: u32 = 4;

/// Whether a secret is an attribute of a custom resource: it refers to an attribute store (`is_in_attribute_store`), or a custom
/// resource has generated it (`minted`). Each call of the handler writes these attributes to Secrets Manager.
fn is_custom_resource_attribute(secret: &Secret) -> bool {
    is_in_attribute_store(secret)
        || secret.minted.as_ref().is_some_and(|minted| schema::is_custom(&minted.type_name))
}

/// Whether a read has not found a secret, a key in it, or the response of a handler.
fn is_missing(error: &Error) -> bool {
    let lacks_response =
        error.code() == Code::IntrinsicResolutionRefusalError && error.details().contains_key("attribute");
    error.code() == Code::SecretNotFound || lacks_response
}

impl Engine<'_> {
    /// Reads the secrets that a call sends, and returns their versions. The read is retried only if a secret may be
    /// new: the resource uses another one that this run has created, or an attribute of a custom resource.
    pub(crate) async fn read_secrets_of_call(&self, request: &Request) -> Result<BTreeMap<String, String>> {
        let read = || self.host.read_secrets(request);
        let body = request.placeholders.node(&request.body);

        if request.has_new_dependencies || body.secrets().into_iter().any(is_custom_resource_attribute) {
            self.read_new_secret(read).await
        } else {
            read().await
        }
    }

    /// Makes a read, and repeats it for a while if something is missing.
    pub(crate) async fn read_new_secret<'a, T>(
        &self,
        read: impl Fn() -> Pending<'a, Result<T>>,
    ) -> Result<T> {
        let with_jitter = false;
        for retry in 0..RETRIES {
            match read().await {
                Err(error) if is_missing(&error) => self.host.sleep(backoff(retry), with_jitter).await,
                result => return result,
            }
        }
        read().await
    }
}
