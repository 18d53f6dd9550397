//! Reads all current and earlier values of secrets, so that `cdkd-scrub` can find where they have leaked into the state as plain text.
//! The drift check reads them too, to mask them in what AWS returns.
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

use cdkd_core::Result;
use cdkd_core::name::Region;
use cdkd_core::scrub::clean::SecretVersions;
use cdkd_core::secrets::redactor::{KnownSecret, Redactor, fields_beside};
use cdkd_core::secrets::reference::{self, Reference};
use cdkd_core::secrets::{attribute_store, dynamic_reference};
use cdkd_core::template::{Lookup, LookupResult};
use cdkd_core::value::Secret;
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

use crate::clients::failure::Failure;
use crate::clients::secrets_manager::SecretsManager;
use crate::clients::ssm::ParameterStore;
use crate::secrets::plaintext::Plaintext;
use crate::secrets::{json_key_value, read_error};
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

/// What a dynamic reference points to.
struct ReferenceTarget {
    location: SecretLocation,
    /// The key whose value is used, if the secret is a JSON object.
    json_key: Option<String>,
}

/// A secret whose history has been read.
struct SecretWithHistory<'s> {
    secret: &'s Secret,
    json_key: Option<String>,
    /// The entry in the cache of `SecretValues`, which `read_secret` has filled.
    history: Rc<OnceCell<History>>,
}

/// The values of one secret or parameter.
struct History {
    values: Vec<VersionValue>,
    /// Whether the values are secrets. Those of a parameter that is no `SecureString` are not (requirement S3).
    is_secret: bool,
}

impl History {
    /// Returns what the reference `secret` stood for in each version, except empty values.
    fn referenced_values(&self, secret: &Secret, json_key: Option<&str>) -> Vec<SearchedValue> {
        let mut searched = Vec::new();
        for value in &self.values {
            let plain = match json_key {
                None => value.plain.reveal().to_owned(),
                // An old version may lack the key.
                Some(json_key) => {
                    json_key_value(value.plain.reveal(), json_key, &secret.token).unwrap_or_default()
                }
            };
            if !plain.is_empty() {
                let plain = Zeroizing::new(plain);
                searched.push(SearchedValue {
                    secret: secret.clone(),
                    plain,
                    is_newest: Some(value.is_newest),
                });
            }
        }
        searched
    }

    /// If the reference `secret` names one field of a JSON secret, returns the fields of each version that may be
    /// secrets too. For example, a template may use only `password`, and the `apiKey` of the same secret may still have
    /// leaked. The result can include the named field, which `add_distinct_fields` then skips.
    fn other_fields(&self, secret: &Secret) -> Vec<SearchedValue> {
        let mut fields = Vec::new();
        for value in &self.values {
            for (field, plain) in fields_beside(secret, value.plain.reveal()) {
                fields.push(SearchedValue { secret: field, plain, is_newest: Some(value.is_newest) });
            }
        }
        fields
    }
}

/// One version of a secret or parameter.
struct VersionValue {
    version: String,
    plain: Plaintext,
    /// Whether this is the secret's `AWSCURRENT` version, or the parameter's version with the highest number.
    is_newest: bool,
}

/// A text to search for.
struct SearchedValue {
    secret: Secret,
    plain: Zeroizing<String>,
    /// Whether the value is from the newest version of the secret. That is unknown for a secret that AWS has generated.
    is_newest: Option<bool>,
}

/// Reads the values of secrets, each secret once.
pub struct SecretValues {
    aws: Rc<Aws>,
    /// Several references can point to the same secret. They share a cell, so concurrent reads fetch it only once.
    histories: RefCell<BTreeMap<SecretLocation, Rc<OnceCell<History>>>>,
}

/// Secrets with all of their values, ready to be searched for.
pub struct SearchedSecrets {
    pub redactor: Redactor,
    /// The secrets of which no value can be read any more, for example because they have been deleted.
    /// `redactor` cannot find their values, so the drift check uses it only if this set is empty.
    pub lost: BTreeSet<Secret>,
    /// The versions whose values are searched for. With them, `has_new_version` can later detect a rotation.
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
        let reads = secrets.iter().map(|secret| self.read_secret(secret, region));
        let read_secrets = try_concurrently(CONCURRENT_READS, reads).await?;

        let mut searched: Vec<SearchedValue> = Vec::new();
        let mut other_fields = Vec::new();
        let mut lost = BTreeSet::new();
        let mut versions = BTreeSet::new();
        for read in read_secrets.into_iter().flatten() {
            let secret = read.secret;
            // `read_secret` has filled the cell, so no secret is skipped here.
            let Some(history) = read.history.get() else { continue };
            if !history.is_secret {
                // The values of a parameter that is not a `SecureString` are not searched for.
                let no_searched_versions = None;
                versions.insert(SecretVersions::new(secret, region, no_searched_versions));
                continue;
            }
            let version_ids = history.values.iter().map(|value| value.version.clone()).collect();
            versions.insert(SecretVersions::new(secret, region, Some(version_ids)));

            other_fields.extend(history.other_fields(secret));
            let values = history.referenced_values(secret, read.json_key.as_deref());
            if values.is_empty() {
                lost.insert(secret.clone());
            }
            searched.extend(values);
        }

        add_distinct_fields(&mut searched, other_fields);
        for (secret, plain) in generated {
            searched.push(SearchedValue { secret: secret.clone(), plain: plain.clone(), is_newest: None });
        }

        let known: Vec<KnownSecret<'_>> =
            searched.iter().map(|value| KnownSecret { plain: &value.plain, secret: &value.secret }).collect();
        let redactor = Redactor::for_scrub(&known, secrets);
        let newest = searched.iter().map(|value| value.is_newest).collect();
        Ok(SearchedSecrets { redactor, lost, versions: versions.into_iter().collect(), newest })
    }

    /// Reads the history of a secret, unless it is cached. Returns `None` if the secret is not to be searched for.
    async fn read_secret<'s>(
        &self,
        secret: &'s Secret,
        region: &Region,
    ) -> Result<Option<SecretWithHistory<'s>>> {
        let Some(ReferenceTarget { location, json_key }) = reference_target(secret, region)? else {
            return Ok(None);
        };
        let history = Rc::clone(self.histories.borrow_mut().entry(location.clone()).or_default());
        history.get_or_try_init(|| self.read_history(&location, &secret.token)).await?;
        Ok(Some(SecretWithHistory { secret, json_key, history }))
    }

    /// Answers the lookups of `{{resolve:ssm:…}}` references that the evaluation of a template has asked for. This
    /// sends no request: a parameter that `read_all` has not read gets no answer, and neither does any other kind of
    /// lookup.
    pub fn answer_ssm_lookups(
        &self,
        asked: &BTreeSet<Lookup>,
        region: &Region,
    ) -> Vec<(Lookup, LookupResult)> {
        let mut answers = Vec::new();
        for lookup in asked {
            if let Lookup::Token(token) = lookup
                && let Some(answer) = self.current_value(&Secret::own(token), region)
            {
                answers.push((lookup.clone(), answer));
            }
        }
        answers
    }

    /// Returns the current value of a parameter whose history has been read. The value of a `SecureString` is withheld.
    fn current_value(&self, parameter: &Secret, region: &Region) -> Option<LookupResult> {
        let Ok(Some(target)) = reference_target(parameter, region) else { return None };
        let histories = self.histories.borrow();
        let history = histories.get(&target.location)?.get()?;
        let newest = history.values.iter().find(|value| value.is_newest)?;
        if history.is_secret {
            return Some(LookupResult::Secret);
        }
        Some(LookupResult::Text(newest.plain.reveal().to_owned()))
    }

    /// Whether a secret has got a new version since the search that `searched_versions` describes. Returns `false` if
    /// the secret has been deleted. Returns `true` if the check fails for another reason, so that the stacks are
    /// examined again and the error is reported there.
    pub async fn has_new_version(&self, searched_versions: &SecretVersions) -> bool {
        // Only a parameter that is not a `SecureString` has no list of versions, and its values are not searched for.
        let Some(versions) = &searched_versions.versions else { return false };
        let secret = searched_versions.secret();
        let Ok(region) = searched_versions.region.parse::<Region>() else { return true };
        let Ok(Some(ReferenceTarget { location, .. })) = reference_target(&secret, &region) else {
            return true;
        };

        let current_versions = if location.is_parameter {
            let client = ParameterStore::new(&self.aws.config, &location.region);
            let decrypt = false;
            client.get(&location.id, decrypt).await.map(|parameter| vec![parameter.version.to_string()])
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
            self.read_from_parameter_store(location).await
        } else {
            self.read_from_secrets_manager(location).await
        };
        match read {
            Ok(history) => Ok(history),
            // The values of a deleted secret are lost. The template still shows where they were used.
            Err(failure) if is_missing(&failure) => Ok(History { values: Vec::new(), is_secret: true }),
            Err(failure) => Err(read_error(failure, token, &location.region)),
        }
    }

    async fn read_from_secrets_manager(&self, location: &SecretLocation) -> Result<History, Failure> {
        let client = SecretsManager::new(&self.aws.config, &location.region);
        let reads = client.versions(&location.id).await?.into_iter().map(|version| {
            let client = &client;
            let is_newest = version.is_current();
            let id = version.version_id;
            async move {
                let stage = None;
                match client.value(&location.id, stage, Some(&id)).await {
                    Ok(response) => {
                        let plain = Plaintext::new(response.secret_string.unwrap_or_default());
                        Ok(Some(VersionValue { version: id, plain, is_newest }))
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

    async fn read_from_parameter_store(&self, location: &SecretLocation) -> Result<History, Failure> {
        let client = ParameterStore::new(&self.aws.config, &location.region);
        let mut history = History { values: Vec::new(), is_secret: false };
        let input = serde_json::json!({ "Name": location.id, "WithDecryption": true });
        for parameter in client.list("GetParameterHistory", input).await? {
            // If any version was a `SecureString`, the values of all versions count as secrets.
            history.is_secret |= parameter.is_secret();
            let plain = Plaintext::new(parameter.value);
            history.values.push(VersionValue {
                version: parameter.version.to_string(),
                plain,
                is_newest: false,
            });
        }
        let version_number = |value: &VersionValue| value.version.parse::<i64>().unwrap_or_default();
        if let Some(last) = history.values.iter_mut().max_by_key(|value| version_number(value)) {
            last.is_newest = true;
        }
        Ok(history)
    }
}

/// Adds the fields whose values are not searched for yet.
fn add_distinct_fields(searched: &mut Vec<SearchedValue>, mut fields: Vec<SearchedValue>) {
    // A rotation may change `password` and leave `apiKey` as it is, so that `apiKey` is in an old version and in the
    // newest. Only the first occurrence is added. The fields of the newest version come first, so it counts as current.
    fields.sort_by_key(|field| field.is_newest != Some(true));
    for field in fields {
        if searched.iter().all(|value| value.plain != field.plain) {
            searched.push(field);
        }
    }
}

/// Whether a failure says that a secret, a parameter or a version does not exist, or that it is marked for deletion.
/// Secrets Manager reports the latter as `InvalidRequestException`.
fn is_missing(failure: &Failure) -> bool {
    ["ResourceNotFoundException", "ParameterNotFound", "InvalidRequestException"]
        .contains(&failure.code.as_str())
}

/// Returns what the reference of a secret points to. Returns `None` if it has no valid reference, or is not to be searched for.
fn reference_target(secret: &Secret, region: &Region) -> Result<Option<ReferenceTarget>> {
    let tokens = dynamic_reference::find_all(&secret.token);
    let Some(token) = tokens.first() else { return Ok(None) };
    // A `minted` secret was generated by a resource, and has no location.
    if secret.minted.is_some() {
        return Ok(None);
    }
    // cdkd keeps attributes of a custom resource in a secret of its own, the *attribute store*. Some of them are there
    // only as a precaution, and may be harmless. Only the attributes that are known to be credentials are searched for.
    if attribute_store::is_in_attribute_store(secret) && !attribute_store::is_kept_credential(secret) {
        return Ok(None);
    }

    // Text that does not have the form of a reference was never resolved.
    let Ok(reference) = reference::parse(token) else { return Ok(None) };
    // A plan may have `{{resolve:secretsmanager:(known after …)}}` for a secret that does not exist yet. Such a
    // reference was never resolved either, and AWS would refuse the name.
    let (Reference::SecretsManager { id: name, .. } | Reference::Parameter { name, .. }) = &reference;
    if !name.trim().chars().all(is_allowed_in_name) {
        return Ok(None);
    }

    let default_region: Region = match &secret.region {
        Some(region_of_secret) => region_of_secret.parse()?,
        None => region.clone(),
    };
    // An ARN names its own region.
    let region: Region = match reference.home() {
        Some(home) => home.region.parse()?,
        None => default_region,
    };
    Ok(Some(match reference {
        Reference::SecretsManager { id, key, .. } => ReferenceTarget {
            location: SecretLocation { region, is_parameter: false, id: id.to_owned() },
            json_key: key.map(str::to_owned),
        },
        Reference::Parameter { name, .. } => ReferenceTarget {
            location: SecretLocation { region, is_parameter: true, id: name.to_owned() },
            json_key: None,
        },
    }))
}

/// Whether a character can occur in the name or ARN of a secret or parameter.
fn is_allowed_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || "/_+=.@-!:".contains(character)
}
