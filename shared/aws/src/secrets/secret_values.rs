//! Reads all current and earlier values of secrets, so that `cdkd-scrub` can find where they have leaked into the state as plain text.
//!
//! An old record may have an old value of a secret. Secrets Manager keeps the values of earlier versions, and Systems Manager
//! the history of a parameter. As everywhere in this crate, the plaintexts stay in memory, and only the
//! [`Redactor`] sees them.
//!
//! Sources: AWS Secrets Manager API Reference, `ListSecretVersionIds`; AWS Systems Manager API Reference,
//! `GetParameterHistory`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_core::name::Region;
use cdkd_core::scrub::clean::SecretVersions;
use cdkd_core::secrets::redactor::{KnownSecret, Redactor, fields_beside};
use cdkd_core::secrets::reference::{self, Reference};
use cdkd_core::secrets::{attribute_store, dynamic_reference};
use cdkd_core::template::{Lookup, LookupResult};
use cdkd_core::value::Secret;
use cdkd_core::{Error, Result};
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

use crate::clients::failure::Failure;
use crate::clients::secrets_manager::SecretsManager;
use crate::clients::ssm::ParameterStore;
use crate::secrets::plaintext::Plaintext;
use crate::secrets::{not_read, part};
use crate::tasks::try_concurrently;
use crate::{Aws, Invocation};

/// How many secrets, and how many values of one secret, are read at the same time.
const CONCURRENT_READS: usize = 8;

/// Where a secret is: its region, its service, and its name or ARN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SecretLocation {
    region: Region,
    /// Whether it is in Parameter Store, and not in Secrets Manager.
    is_parameter: bool,
    id: String,
}

/// The values of one secret or parameter.
struct History {
    values: Vec<VersionValue>,
    /// Whether the values are secrets. Those of a parameter that is no `SecureString` are not (requirement S3).
    is_secret: bool,
}

/// One version of a secret or parameter.
struct VersionValue {
    version: String,
    plain: Plaintext,
    newest: bool,
}

/// A text to search for.
struct SearchedValue {
    secret: Secret,
    plain: Zeroizing<String>,
    /// Whether the secret still has this value. That is unknown for a secret that AWS has generated.
    is_newest: Option<bool>,
}

/// Reads the values of secrets, each secret once.
pub struct SecretValues {
    aws: Rc<Aws>,
    histories: RefCell<BTreeMap<SecretLocation, Rc<OnceCell<History>>>>,
}

/// Secrets with all of their values, ready to be searched for.
pub struct SearchedSecrets {
    pub redactor: Redactor,
    /// The secrets of which no value can be read any more.
    pub lost: BTreeSet<Secret>,
    /// The versions whose values are searched for.
    pub versions: Vec<SecretVersions>,
    /// For each value, in the order in which the redactor knows them, whether the secret still has it.
    newest: Vec<Option<bool>>,
}

impl SearchedSecrets {
    /// Returns whether a value is the current value of its secret. `value_index` is the index of the value in the list with which
    /// `redactor` was created. The answer is unknown for a secret that AWS has generated.
    pub fn is_newest(&self, value_index: usize) -> Option<bool> {
        self.newest.get(value_index).copied().flatten()
    }
}

impl SecretValues {
    pub fn new(invocation: &Invocation) -> Self {
        Self { aws: Rc::clone(&invocation.aws), histories: RefCell::default() }
    }

    /// Returns secrets with all values that can be read. `region` is that of the stack, and `generated` are secrets whose
    /// plaintexts were found in its record.
    ///
    /// Fails if a service does not answer or denies access, because a leak of that secret could then go unnoticed.
    pub async fn read_all(
        &self,
        secrets: &BTreeSet<Secret>,
        region: &Region,
        generated: &[(Secret, Zeroizing<String>)],
    ) -> Result<SearchedSecrets> {
        let reads = secrets.iter().map(|secret| async move {
            let Some((location, json_key)) = locate(secret, region)? else { return Ok(None) };
            let history_cell = Rc::clone(self.histories.borrow_mut().entry(location.clone()).or_default());
            history_cell.get_or_try_init(|| self.read_history(&location, &secret.token)).await?;
            Ok::<_, Error>(Some((secret, history_cell, json_key)))
        });
        let located_secrets = try_concurrently(CONCURRENT_READS, reads).await?;

        let mut searched: Vec<SearchedValue> = Vec::new();
        // If a reference names one field of a JSON secret, the other fields are searched for too.
        let mut other_fields = Vec::new();
        let mut lost = BTreeSet::new();
        let mut versions = BTreeSet::new();
        for (secret, history_cell, json_key) in located_secrets.into_iter().flatten() {
            let Some(history) = history_cell.get() else { continue };
            let version_ids = history.values.iter().map(|value| value.version.clone()).collect();
            versions.insert(SecretVersions::new(secret, region, history.is_secret.then_some(version_ids)));
            if !history.is_secret {
                continue;
            }

            let count_before = searched.len();
            for value in &history.values {
                let is_newest = Some(value.newest);
                for (field, plain) in fields_beside(secret, value.plain.reveal()) {
                    other_fields.push(SearchedValue { secret: field, plain, is_newest });
                }

                let plain = match &json_key {
                    None => value.plain.reveal().to_owned(),
                    // An old version may lack the key.
                    Some(json_key) => part(value.plain.reveal(), json_key, &secret.token).unwrap_or_default(),
                };
                if !plain.is_empty() {
                    searched.push(SearchedValue {
                        secret: secret.clone(),
                        plain: Zeroizing::new(plain),
                        is_newest,
                    });
                }
            }

            // No version has yielded a value, so the secret cannot be searched for.
            if searched.len() == count_before {
                lost.insert(secret.clone());
            }
        }

        // Current values come first, so that a field which a rotation has left unchanged is reported as current.
        other_fields.sort_by_key(|field| field.is_newest != Some(true));
        for field in other_fields {
            if searched.iter().all(|value| value.plain != field.plain) {
                searched.push(field);
            }
        }
        for (secret, plain) in generated {
            searched.push(SearchedValue { secret: secret.clone(), plain: plain.clone(), is_newest: None });
        }

        let known: Vec<KnownSecret<'_>> =
            searched.iter().map(|value| KnownSecret { plain: &value.plain, secret: &value.secret }).collect();
        let redactor = Redactor::for_scrub(&known, secrets);
        let newest = searched.iter().map(|value| value.is_newest).collect();
        Ok(SearchedSecrets { redactor, lost, versions: versions.into_iter().collect(), newest })
    }

    /// Answers the lookups of `{{resolve:ssm:…}}` references that the evaluation of a template has asked for. The parameters must have
    /// been read before.
    pub fn looked_up(&self, asked: &BTreeSet<Lookup>, region: &Region) -> Vec<(Lookup, LookupResult)> {
        let histories = self.histories.borrow();
        let answer_lookup = |lookup: &Lookup| {
            let Lookup::Token(token) = lookup else { return None };
            let (location, _) = locate(&Secret::own(token), region).ok()??;
            let history = histories.get(&location)?.get()?;
            let newest = history.values.iter().find(|value| value.newest)?;
            let response = if history.is_secret {
                LookupResult::Secret
            } else {
                LookupResult::Text(newest.plain.reveal().to_owned())
            };
            Some((lookup.clone(), response))
        };
        asked.iter().filter_map(answer_lookup).collect()
    }

    /// Whether a secret has a version whose value was not searched for. Returns `true` if that cannot be determined, so that the
    /// stacks are examined again and the error is reported there.
    pub async fn has_new_version(&self, searched_versions: &SecretVersions) -> bool {
        // Only a parameter that is not a `SecureString` has no list of versions, and its values are not searched for.
        let Some(versions) = &searched_versions.versions else { return false };
        let secret = searched_versions.secret();
        let Ok(region) = searched_versions.region.parse::<Region>() else { return true };
        let Ok(Some((location, _))) = locate(&secret, &region) else { return true };

        let current_versions = if location.is_parameter {
            let client = ParameterStore::new(&self.aws.config, &location.region);
            client.get(&location.id, false).await.map(|parameter| vec![parameter.version.to_string()])
        } else {
            SecretsManager::new(&self.aws.config, &location.region).staged_versions(&location.id).await
        };
        match current_versions {
            Ok(current_versions) => current_versions.iter().any(|version| !versions.contains(version)),
            Err(failure) => !is_missing(&failure),
        }
    }

    /// Reads all values of a secret or parameter. `token` is the reference to it, for errors.
    async fn read_history(&self, location: &SecretLocation, token: &str) -> Result<History> {
        let read = if location.is_parameter {
            self.read_parameter_history(location).await
        } else {
            self.read_secret_history(location).await
        };
        match read {
            Ok(history) => Ok(history),
            // The values of a deleted secret are lost. The template still shows where they were used.
            Err(failure) if is_missing(&failure) => Ok(History { values: Vec::new(), is_secret: true }),
            Err(failure) => Err(not_read(failure, token, &location.region)),
        }
    }

    async fn read_secret_history(&self, location: &SecretLocation) -> Result<History, Failure> {
        let client = SecretsManager::new(&self.aws.config, &location.region);
        let reads = client.versions(&location.id).await?.into_iter().map(|version| {
            let client = &client;
            let newest = version.is_current();
            let id = version.version_id;
            async move {
                match client.value(&location.id, None, Some(&id)).await {
                    Ok(response) => {
                        let plain = Plaintext::new(response.secret_string.unwrap_or_default());
                        Ok(Some(VersionValue { version: id, plain, newest }))
                    }
                    // AWS has deleted the version in the meantime.
                    Err(failure) if is_missing(&failure) => Ok(None),
                    Err(failure) => Err(failure),
                }
            }
        });
        let values = try_concurrently(CONCURRENT_READS, reads).await?;
        Ok(History { values: values.into_iter().flatten().collect(), is_secret: true })
    }

    async fn read_parameter_history(&self, location: &SecretLocation) -> Result<History, Failure> {
        let client = ParameterStore::new(&self.aws.config, &location.region);
        let mut history = History { values: Vec::new(), is_secret: false };
        let input = serde_json::json!({ "Name": location.id, "WithDecryption": true });
        for parameter in client.list("GetParameterHistory", input).await? {
            history.is_secret |= parameter.is_secret();
            let plain = Plaintext::new(parameter.value);
            history.values.push(VersionValue {
                version: parameter.version.to_string(),
                plain,
                newest: false,
            });
        }
        let version_number = |value: &VersionValue| value.version.parse::<i64>().unwrap_or_default();
        if let Some(last) = history.values.iter_mut().max_by_key(|value| version_number(value)) {
            last.newest = true;
        }
        Ok(history)
    }
}

/// Whether a failure says that a secret, a parameter or a version does not exist, or that it is marked for deletion.
fn is_missing(failure: &Failure) -> bool {
    ["ResourceNotFoundException", "ParameterNotFound", "InvalidRequestException"]
        .contains(&failure.code.as_str())
}

/// Returns where a secret is, and the key that the reference names. Returns `None` for a secret without a reference.
fn locate(secret: &Secret, region: &Region) -> Result<Option<(SecretLocation, Option<String>)>> {
    let tokens = dynamic_reference::find_all(&secret.token);
    let Some(token) = tokens.first() else { return Ok(None) };
    // A `minted` secret was generated by a resource, and has no location. Of the values in an attribute store (a secret with the attributes
    // of a custom resource), only credentials are searched for. The others may be harmless, and the handler may return them again.
    if secret.minted.is_some()
        || attribute_store::is_kept(secret) && !attribute_store::is_kept_credential(secret)
    {
        return Ok(None);
    }

    // Text that does not have the form of a reference was never resolved.
    let Ok(reference) = reference::parse(token) else { return Ok(None) };
    // A plan may have a reference whose secret name is `(known after …)`. That was never resolved either, and AWS
    // would refuse the name.
    let (Reference::SecretsManager { id: name, .. } | Reference::Parameter { name, .. }) = &reference;
    if !name.trim().chars().all(|letter| letter.is_ascii_alphanumeric() || "/_+=.@-!:".contains(letter)) {
        return Ok(None);
    }

    let default_region = secret.region.as_deref().map_or_else(|| Ok(region.clone()), str::parse)?;
    let region = reference.home().map_or(Ok(default_region), |home| home.region.parse())?;
    Ok(Some(match reference {
        Reference::SecretsManager { id, key, .. } => {
            (SecretLocation { region, is_parameter: false, id: id.to_owned() }, key.map(str::to_owned))
        }
        Reference::Parameter { name, .. } => {
            (SecretLocation { region, is_parameter: true, id: name.to_owned() }, None)
        }
    }))
}
