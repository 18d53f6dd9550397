//! Reads the secrets that resources have generated, to which no dynamic reference leads. Start at `no_echo_attribute` for a custom
//! resource, and at `read_generated` for any other.

use cdkd_core::name::{PhysicalId, Region, ResourceType};
use cdkd_core::secrets::attribute_store::{AttributeStore, KeptResponse};
use cdkd_core::value::GeneratedSecret;
use cdkd_core::{Code, Error, Result, schema};
use serde_json::Value;

use super::{Fetched, SecretReader, SecretVersion, value_as_text};
use crate::secrets::plaintext::{Plaintext, wipe};

impl SecretReader {
    /// Returns an attribute that a custom resource has returned with `NoEcho`. The resource's own stack can read it in
    /// any run. Another stack can read it only in the run in which the handler has returned it
    /// (`docs/contributing/decisions/secrets.md#generated-secrets-are-read-on-demand`).
    pub(super) async fn no_echo_attribute(
        &self,
        minted: &GeneratedSecret,
        region: Region,
    ) -> Result<Fetched> {
        let GeneratedSecret { type_name, identifier, attribute } = minted;

        // For a custom resource, `identifier` is `{call}@{store}`. The attribute store has the handler's response under
        // `call`, the client token of the request that the handler has answered.
        let Some(KeptResponse { call, store: store_name }) = KeptResponse::parse(identifier) else {
            return Err(not_stored_error(minted));
        };
        let store_version = SecretVersion::current(region, store_name);
        let has_response = |content: &str| AttributeStore::new(store_name, content).response(call).is_some();
        let store = match self.whole_secret(&store_version, attribute, has_response).await {
            Ok(fetched) => AttributeStore::new(store_name, fetched.plain.reveal()),
            Err(error) if error.code() == Code::SecretNotFound => return Err(not_stored_error(minted)),
            Err(error) => return Err(error),
        };

        let (execution, response_data) = store.response(call).ok_or_else(|| not_stored_error(minted))?;
        let is_from_this_run = execution == self.run.execution;
        let is_from_this_stack = self.own_stores.contains(store_name);
        if !is_from_this_run && !is_from_this_stack {
            return Err(not_stored_error(minted));
        }

        let mut data: Value = serde_json::from_str(response_data).unwrap_or_default();
        let plain = schema::attribute(type_name, &data, attribute).map(value_as_text);
        wipe(&mut data);
        let plain = plain.ok_or_else(|| not_stored_error(minted))?;
        Ok(Fetched { plain: Plaintext::new(plain), version: None })
    }

    /// Reads a secret that AWS has generated, from the resource that has it (requirement S16).
    pub(super) async fn read_generated(&self, minted: &GeneratedSecret, region: &Region) -> Result<Fetched> {
        let GeneratedSecret { type_name, identifier, attribute } = minted;
        let model = self
            .aws
            .cloud_control
            .for_region(region)
            .read(ResourceType::borrowed(type_name), PhysicalId::borrowed(identifier))
            .await;
        let mut model = model.map_err(|refused| refused.error)?.unwrap_or_default();

        // The attribute is a top-level property, or a path such as `Credentials.0.Key`.
        let found = model.get(attribute).or_else(|| value_at_path(&model, attribute));
        let plain = found.filter(|value| !value.is_null()).map(value_as_text);
        wipe(&mut model);

        let plain = plain.ok_or_else(|| {
            Error::new(
                Code::SecretNotFound,
                format!("cdkd does not store the secret `{attribute}` of `{identifier}` ({type_name}), and AWS does not return it"),
            )
            .hint("replace the resource with `--recreate` to get a new value, which ends the old one; AWS may return the value only when it creates the resource")
            .detail("attribute", attribute.as_str())
        })?;
        Ok(Fetched { plain: Plaintext::new(plain), version: None })
    }
}

/// Returns the value at a path into the properties of a resource, such as `Credentials.0.Key`.
fn value_at_path<'v>(properties: &'v Value, path: &str) -> Option<&'v Value> {
    let mut value = properties;
    for segment in path.split('.') {
        value = match value {
            Value::Array(items) => items.get(segment.parse::<usize>().ok()?)?,
            _ => value.get(segment)?,
        };
    }
    Some(value)
}

fn not_stored_error(minted: &GeneratedSecret) -> Error {
    let GeneratedSecret { type_name, attribute, .. } = minted;
    Error::new(
        Code::IntrinsicResolutionRefusalError,
        format!(
            "`{attribute}` of the custom resource of type {type_name} is not stored, because cdkd treats it as a secret \
             (`NoEcho`). The value is only available in a deploy that creates or updates the custom resource"
        ),
    )
    .hint(
        "change a property of the custom resource, and deploy it together with the stack that uses the value. For a lasting \
         fix, let the custom resource store the value in Secrets Manager and return the secret's ARN",
    )
    .detail("attribute", attribute.as_str())
}
