//! Reads, writes and deletes [attribute stores](cdkd_core::secrets::attribute_store).
//!
//! A custom resource may return a secret as an attribute, such as a generated password. The password must not be in the
//! state record, but later deploys need it, and the handler cannot be asked again. So cdkd *conceals* the value: it
//! puts the value into an attribute store, and records a dynamic reference in its place. An attribute store is a secret
//! in Secrets Manager that belongs to one resource.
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

    /// Does the same as [`Self::conceal_data`], for attributes whose secrets are references and not plaintexts. It
    /// resolves the references first.
    ///
    /// Returns `None` if one of the secrets cannot be read, or if `attributes` is not an object.
    pub async fn conceal_attributes(
        &self,
        attributes: &Node,
        flow: &SecretFlow,
        response: &Response<'_>,
    ) -> Result<Option<Map<String, Value>>> {
        if !self.try_read(attributes.secrets()).await? {
            return Ok(None);
        }
        let no_pinned_versions = BTreeMap::new();
        let data = self.json_with_plaintexts(attributes, &no_pinned_versions)?;
        Ok(self.conceal_data(data, flow, response).await?.as_object().cloned())
    }

    /// Returns the attributes to record for an adopted resource, after moving the secret ones to the store `store`.
    ///
    /// Only CloudFormation knows what the handler of an adopted custom resource has returned. So cdkd lets
    /// CloudFormation write these *probed* attributes to a temporary secret, and reads them from there.
    pub async fn conceal_probes(
        &self,
        probed: &ProbedResource<'_>,
        store: &str,
    ) -> Result<Map<String, Value>> {
        let secret = SecretVersion::current(self.region.clone(), probed.secret);
        // Each update of a resource that stays in CloudFormation gives the secret a new value. So a cached value may be
        // out of date.
        let accepts_cached = |_: &str| false;
        let fetched = self.whole_secret(&secret, probed.secret, accepts_cached).await?;
        self.edit_store(store, |store| probed.conceal(fetched.plain.reveal(), store)).await
    }

    /// Puts texts into a store as a precaution, and returns a reference for each.
    pub async fn keep_texts(&self, store: &str, texts: &[String]) -> Result<Vec<String>> {
        self.edit_store(store, |store| texts.iter().map(|text| store.conceal_text(text)).collect()).await
    }

    /// Resolves the references in a text, and returns it as an ordinary string.
    ///
    /// An attribute store also has values that cdkd has concealed only as a precaution, and that are not known to be
    /// credentials. Only such values may be revealed. A reference to any other secret is an error.
    ///
    /// cdkd uses this to put back the JSON keys in the attributes of a custom resource, such as the key of an IAM
    /// condition that `CfnJson` has built.
    pub async fn reveal_non_credentials(&self, text: &Text) -> Result<String> {
        if let Some(secret) = text.secrets().find(|secret| !is_kept_on_suspicion(secret)) {
            return Err(super::masked_value_error(secret));
        }
        self.read_secrets(text.secrets()).await?;
        let no_pinned_versions = BTreeMap::new();
        self.text_with_plaintexts(text, &no_pinned_versions)
    }

    /// Resolves the references in a text, and returns the result in Base64. This is the value of an `Fn::Base64` of concealed attributes.
    pub(super) async fn resolve_to_base64(&self, text: &Text) -> Result<Fetched> {
        // `read_secrets` calls this function in turn, and a recursive future has to be boxed.
        let reading: Pending<'_, _> = Box::pin(self.read_secrets(text.secrets().collect::<Vec<_>>()));
        reading.await?;

        let no_pinned_versions = BTreeMap::new();
        let resolved_text = Plaintext::new(self.text_with_plaintexts(text, &no_pinned_versions)?);
        Ok(Fetched { plain: Plaintext::new(STANDARD.encode(resolved_text.reveal())), version: None })
    }

    /// Applies `edit` to a store, and creates the store if it does not exist.
    ///
    /// `edit` first runs on an empty store as a trial. If it adds nothing, no request is sent. Otherwise it runs again
    /// on the actual content, once for each try of the write. The result is that of the last call of `edit`.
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
        // Without a stage or a version, Secrets Manager returns the current value.
        let (stage, version) = (None, None);
        let stored_secret = match client.value(name, stage, version).await {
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
        // The `ClientRequestToken` becomes the id of the new version. It is derived from the version that was read, so
        // two writers that have read the same version send the same token. Secrets Manager accepts a token again only
        // with the same content. So a repeated request is harmless, and a concurrent write fails and is tried again.
        // A new store has no version yet, so its first token is derived from its name.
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
