//! Reads, writes and deletes [attribute stores](cdkd_core::secrets::attribute_store).
//!
//! A custom resource may return a secret as an attribute. That must not be in the state record, but the handler cannot be asked for it
//! again. So cdkd *conceals* it: it puts the value into an attribute store, a secret in Secrets Manager that belongs to this one
//! resource, and records a dynamic reference to it.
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
use super::{Fetched, SecretReader, SecretVersion};
use crate::clients::failure::Failure;
use crate::clients::secrets_manager::SecretsManager;
use crate::system;

const NOT_FOUND_CODE: &str = "ResourceNotFoundException";
const ALREADY_EXISTS_CODE: &str = "ResourceExistsException";

/// How often a write is retried that was based on a stale read. The pauses add up to 15.5 s.
const STALE_READ_RETRIES: u32 = 5;

impl SecretReader {
    /// Moves the secrets in the `Data` of a handler's response to a store, and returns the data with references to them.
    ///
    /// `flow` says which secrets can have reached the resource, and so are searched for in `data`. `response` has the context of the
    /// response: the resource, the attributes that templates use, and the name of the store.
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

    /// Does the same as [`Self::conceal_data`] for attributes that have references instead of plaintexts, and resolves
    /// these first. Returns `None` if one of the secrets cannot be read, or if `attributes` is not an object.
    pub async fn conceal_attributes(
        &self,
        attributes: &Node,
        flow: &SecretFlow,
        response: &Response<'_>,
    ) -> Result<Option<Map<String, Value>>> {
        if !self.try_read(attributes.secrets()).await? {
            return Ok(None);
        }
        let data = self.json_with_plaintexts(attributes, &BTreeMap::new())?;
        Ok(self.conceal_data(data, flow, response).await?.as_object().cloned())
    }

    /// Reads the *probed* attributes of an adopted resource: those that CloudFormation has written to a temporary secret for cdkd. Moves
    /// those that must not be recorded to the store with the name `store`, and returns the attributes to record.
    pub async fn conceal_probes(
        &self,
        probed: &ProbedResource<'_>,
        store: &str,
    ) -> Result<Map<String, Value>> {
        let secret = SecretVersion::current(self.region.clone(), probed.secret);
        // The cache is bypassed, because each update of a resource that stays in CloudFormation gives the secret a new value.
        // `|_| false` rejects any cached value.
        let fetched = self.whole_secret(&secret, probed.secret, |_| false).await?;
        self.edit_store(store, |store| probed.conceal(fetched.plain.reveal(), store)).await
    }

    /// Resolves the references in a text. Each must refer to a value in an attribute store that was concealed only as a precaution, and
    /// is not known to be a credential. Any other secret is an error.
    pub async fn reveal_non_credentials(&self, text: &Text) -> Result<String> {
        if let Some(secret) = text.secrets().find(|secret| !is_kept_on_suspicion(secret)) {
            return Err(super::masked_value_error(secret));
        }
        self.read_secrets(text.secrets()).await?;
        self.text_with_plaintexts(text, &BTreeMap::new())
    }

    /// Resolves the references in a text, and returns the result in Base64. This is the value of an `Fn::Base64` of concealed attributes.
    pub(super) async fn encode(&self, text: &Text) -> Result<Fetched> {
        // `read_secrets` calls this function in turn, and a recursive future has to be boxed.
        let reading: Pending<'_, _> = Box::pin(self.read_secrets(text.secrets().collect::<Vec<_>>()));
        reading.await?;

        let resolved_text = Plaintext::new(self.text_with_plaintexts(text, &BTreeMap::new())?);
        Ok(Fetched { plain: Plaintext::new(STANDARD.encode(resolved_text.reveal())), version: None })
    }

    /// Applies `edit` to a store, which is created if it does not exist, and returns the result of the last
    /// application. `edit` runs first on an empty store. If it adds nothing there, no request is sent. Otherwise it
    /// runs again on the actual content, once for each try of the write.
    async fn edit_store<T>(&self, name: &str, edit: impl Fn(&mut AttributeStore) -> T) -> Result<T> {
        // Most resources have nothing to store, and this trial spares them the read of the secret.
        let mut store = AttributeStore::new(name, "");
        let edit_result = edit(&mut store);
        // `Plaintext` wipes the content, which is not needed here.
        let has_nothing_to_store = store.new_content().map(Plaintext::new).is_none();
        if has_nothing_to_store {
            return Ok(edit_result);
        }

        let mut retry = 0;
        loop {
            match self.write_store(name, &edit).await {
                Err(failure) if retry < STALE_READ_RETRIES && may_follow_stale_read(&failure) => {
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

    /// Reads a store, applies `edit`, and writes the store if it has changed.
    async fn write_store<T>(
        &self,
        name: &str,
        edit: impl Fn(&mut AttributeStore) -> T,
    ) -> Result<T, Failure> {
        let client = SecretsManager::new(&self.aws.config, &self.region);
        let stored_secret = match client.value(name, None, None).await {
            Ok(stored_secret) => Some(stored_secret),
            Err(failure) if failure.code == NOT_FOUND_CODE => None,
            Err(failure) => return Err(failure),
        };
        let secret_exists = stored_secret.is_some();
        let (mut store, previous_version) = match stored_secret {
            Some(stored_secret) => {
                let previous_content = Plaintext::new(stored_secret.secret_string.unwrap_or_default());
                (AttributeStore::new(name, previous_content.reveal()), stored_secret.version_id)
            }
            None => (AttributeStore::new(name, ""), None),
        };

        let edit_result = edit(&mut store);
        let Some(content) = store.new_content().map(Plaintext::new) else { return Ok(edit_result) };

        let (action, mut input) = if secret_exists {
            ("PutSecretValue", json!({ "SecretId": name }))
        } else {
            let description =
                "Attributes of a resource. cdkd deletes this secret together with that resource.";
            ("CreateSecret", json!({ "Name": name, "Description": description }))
        };
        // The token becomes the id of the new version. It is derived from the previous version, so a repeated request is harmless, and of
        // two concurrent writes only one succeeds.
        let new_version_id =
            Digest::compute(previous_version.as_deref().unwrap_or(name).as_bytes()).to_string();
        input["ClientRequestToken"] = json!(new_version_id);
        input["SecretString"] = json!(content.reveal());
        let written = client.call::<Value>(action, &input).await;
        wipe(&mut input);
        written?;

        // The cache gets the new content, because a read from Secrets Manager may still return the previous one.
        let secret = SecretVersion::current(self.region.clone(), name);
        let fetched = Fetched { plain: content, version: Some(new_version_id) };
        self.whole_secrets.borrow_mut().insert(secret, Rc::new(fetched));
        Ok(edit_result)
    }

    /// Deletes a store without a recovery window. Succeeds if the store is already gone.
    pub async fn delete_attribute_store(&self, name: &str) -> Result<()> {
        let input = json!({ "SecretId": name, "ForceDeleteWithoutRecovery": true });
        match SecretsManager::new(&self.aws.config, &self.region).call::<Value>("DeleteSecret", &input).await
        {
            Err(failure) if failure.code != NOT_FOUND_CODE => {
                Err(failure.into_error(&format!("delete the secret `{name}`")))
            }
            _ => Ok(()),
        }
    }
}

/// Whether a write may have failed because the read before it was stale, as Secrets Manager is eventually consistent.
/// The write then finds that the secret or the version already exists, or that the secret does not exist.
fn may_follow_stale_read(failure: &Failure) -> bool {
    failure.code == ALREADY_EXISTS_CODE || failure.code == NOT_FOUND_CODE
}
