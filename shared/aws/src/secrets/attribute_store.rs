//! Reads, writes and deletes [attribute stores](cdkd_core::secrets::attribute_store).
//!
//! Source: AWS Secrets Manager API Reference, `CreateSecret`, `PutSecretValue` and `DeleteSecret`.

use std::collections::BTreeMap;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cdkd_core::Result;
use cdkd_core::digest::Digest;
use cdkd_core::lifecycle::Pending;
use cdkd_core::provider::custom_attributes::Response;
use cdkd_core::run::adoption::survey::ProbedResource;
use cdkd_core::schedule::backoff;
use cdkd_core::secrets::attribute_store::AttributeStore;
use cdkd_core::secrets::attribute_store::is_kept_on_suspicion;
use cdkd_core::secrets::redactor::SecretFlow;
use cdkd_core::value::{Node, Text};
use serde_json::{Map, Value, json};

use super::plaintext::{Plaintext, wipe};
use super::{Fetched, SecretReader};
use crate::clients::failure::Failure;
use crate::clients::secrets_manager::SecretsManager;
use crate::system;

const MISSING: &str = "ResourceNotFoundException";
const EXISTS: &str = "ResourceExistsException";

/// How often a write is repeated that has built on a stale read. The pauses add up to 15.5 s.
const RETRIES: u32 = 5;

impl SecretReader {
    /// Moves the secrets in the data of a handler to a store, and returns the data with references to them.
    pub async fn conceal_data(
        &self,
        mut data: Value,
        flow: &SecretFlow,
        response: &Response<'_>,
    ) -> Result<Value> {
        let redactor = self.redactor_for(flow);
        let concealed = self
            .edit_store(response.kept_response.store, |store| response.conceal(&data, &redactor, store))
            .await;
        wipe(&mut data);
        concealed
    }

    /// Does the same for attributes that refer to secrets. Returns `None` if these cannot be read.
    pub async fn conceal_attributes(
        &self,
        attributes: &Node,
        flow: &SecretFlow,
        response: &Response<'_>,
    ) -> Result<Option<Map<String, Value>>> {
        if !self.try_read(attributes.secrets()).await? {
            return Ok(None);
        }
        let data = self.value(attributes, &BTreeMap::new())?;
        Ok(self.conceal_data(data, flow, response).await?.as_object().cloned())
    }

    /// Reads the attributes of an adopted resource, and moves to a store what may not go on record.
    pub async fn conceal_probes(
        &self,
        probed: &ProbedResource<'_>,
        store: &str,
    ) -> Result<Map<String, Value>> {
        let place = (self.region.clone(), probed.secret.to_owned(), None, None);
        // Each update of an unadopted resource gives the secret a new value.
        let fetched = self.secret_with(&place, probed.secret, |_| false).await?;
        self.edit_store(store, |store| probed.conceal(fetched.plain.reveal(), store)).await
    }

    /// Returns a text with the values of its attributes. It fails for any that is not only kept on suspicion.
    pub async fn reveal(&self, text: &Text) -> Result<String> {
        if let Some(secret) = text.secrets().find(|secret| !is_kept_on_suspicion(secret)) {
            return Err(super::masked(secret));
        }
        self.read_secrets(text.secrets()).await?;
        self.text(text, &BTreeMap::new())
    }

    /// Reads the attributes in a text, and returns that in Base64.
    pub(super) async fn encode(&self, text: &Text) -> Result<Fetched> {
        let reading: Pending<'_, _> = Box::pin(self.read_secrets(text.secrets().collect::<Vec<_>>()));
        reading.await?;

        let live = Plaintext::new(self.text(text, &BTreeMap::new())?);
        Ok(Fetched { plain: Plaintext::new(STANDARD.encode(live.reveal())), version: None })
    }

    /// Lets `edit` keep values in a store. It is created if there is none, and not even read if there is nothing to keep.
    async fn edit_store<T>(&self, name: &str, edit: impl Fn(&mut AttributeStore) -> T) -> Result<T> {
        let mut store = AttributeStore::new(name, "");
        let edited = edit(&mut store);
        if store.new_content().map(Plaintext::new).is_none() {
            return Ok(edited);
        }

        // Secrets Manager is eventually consistent. It refuses a write after a stale read, because the secret or the token exists.
        let mut retry = 0;
        loop {
            match self.write_store(name, &edit).await {
                Err(failure) if retry < RETRIES && [EXISTS, MISSING].contains(&failure.code.as_str()) => {
                    system::sleep(backoff(retry)).await;
                    retry += 1;
                }
                written => {
                    let doing = format!(
                        "store the secret attributes of a resource in the Secrets Manager secret `{name}`"
                    );
                    return written.map_err(|failure| failure.into_error(&doing));
                }
            }
        }
    }

    /// Reads a store, and writes what `edit` makes of it.
    async fn write_store<T>(
        &self,
        name: &str,
        edit: impl Fn(&mut AttributeStore) -> T,
    ) -> Result<T, Failure> {
        let client = SecretsManager::new(&self.aws.config, &self.region);
        let mut store = AttributeStore::new(name, "");
        let (action, mut input, earlier) = match client.value(name, None, None).await {
            Ok(found) => {
                store = AttributeStore::new(
                    name,
                    Plaintext::new(found.secret_string.unwrap_or_default()).reveal(),
                );
                ("PutSecretValue", json!({ "SecretId": name }), found.version_id)
            }
            Err(failure) if failure.code == MISSING => {
                let description =
                    "Attributes of a resource. cdkd deletes this secret together with that resource.";
                ("CreateSecret", json!({ "Name": name, "Description": description }), None)
            }
            Err(failure) => return Err(failure),
        };

        let edited = edit(&mut store);
        let Some(content) = store.new_content().map(Plaintext::new) else { return Ok(edited) };

        // The token becomes the id of the version, and makes a repeated request harmless. Only one write can follow a version.
        let version = Digest::compute(earlier.as_deref().unwrap_or(name).as_bytes()).to_string();
        input["ClientRequestToken"] = json!(version);
        input["SecretString"] = json!(content.reveal());
        let written = client.call::<Value>(action, &input).await;
        wipe(&mut input);
        written?;

        let place = (self.region.clone(), name.to_owned(), None, None);
        self.whole.borrow_mut().insert(place, Rc::new(Fetched { plain: content, version: Some(version) }));
        Ok(edited)
    }

    /// Deletes a store at once. Secrets Manager accepts that also if it is gone.
    pub async fn delete_attribute_store(&self, name: &str) -> Result<()> {
        let input = json!({ "SecretId": name, "ForceDeleteWithoutRecovery": true });
        match SecretsManager::new(&self.aws.config, &self.region).call::<Value>("DeleteSecret", &input).await
        {
            Err(failure) if failure.code != MISSING => {
                Err(failure.into_error(&format!("delete the secret `{name}`")))
            }
            _ => Ok(()),
        }
    }
}
