//! Reads all values that secrets have had, to find them where they stand in plain text.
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
const AT_ONCE: usize = 8;

/// Where a secret is: its region, its service, and its name or ARN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SecretLocation {
    region: Region,
    parameter: bool,
    id: String,
}

/// The values of one secret or parameter.
struct History {
    values: Vec<Value>,
    /// Whether the values are secrets. Those of a parameter that is no `SecureString` are not (requirement S3).
    secret: bool,
}

struct Value {
    version: String,
    plain: Plaintext,
    newest: bool,
}

/// Reads the values of secrets, each secret once.
pub struct SecretValues {
    aws: Rc<Aws>,
    known: RefCell<BTreeMap<SecretLocation, Rc<OnceCell<History>>>>,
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
    /// Returns whether a value is the one that its secret has now, by its position. Nobody can tell this of a secret that
    /// AWS has generated.
    pub fn is_newest(&self, number: usize) -> Option<bool> {
        self.newest.get(number).copied().flatten()
    }
}

impl SecretValues {
    pub fn new(invocation: &Invocation) -> Self {
        Self { aws: Rc::clone(&invocation.aws), known: RefCell::default() }
    }

    /// Returns secrets with all values that can be read. `region` is that of the stack, and `generated` are secrets whose
    /// plaintexts were found in its record.
    ///
    /// Fails if a service does not answer or denies access, because then nobody can tell where the secret stands.
    pub async fn read_all(
        &self,
        secrets: &BTreeSet<Secret>,
        region: &Region,
        generated: &[(Secret, Zeroizing<String>)],
    ) -> Result<SearchedSecrets> {
        let reads = secrets.iter().map(|secret| async move {
            let Some((location, key)) = location(secret, region)? else { return Ok(None) };
            let cell = Rc::clone(self.known.borrow_mut().entry(location.clone()).or_default());
            cell.get_or_try_init(|| self.read(&location, &secret.token)).await?;
            Ok::<_, Error>(Some((secret, cell, key)))
        });
        let read = try_concurrently(AT_ONCE, reads).await?;
        let mut plaintexts: Vec<(Secret, Zeroizing<String>, Option<bool>)> = Vec::new();
        let mut beside = Vec::new();
        let mut lost = BTreeSet::new();
        let mut versions = BTreeSet::new();
        for (secret, cell, key) in read.into_iter().flatten() {
            let Some(history) = cell.get() else { continue };
            let ids = history.values.iter().map(|value| value.version.clone()).collect();
            versions.insert(SecretVersions::new(secret, region, history.secret.then_some(ids)));
            if !history.secret {
                continue;
            }
            let before = plaintexts.len();
            for value in &history.values {
                beside.extend(
                    fields_beside(secret, value.plain.reveal())
                        .into_iter()
                        .map(|(other, plain)| (other, plain, Some(value.newest))),
                );
                let plain = match &key {
                    None => value.plain.reveal().to_owned(),
                    // An old version may lack the key.
                    Some(key) => part(value.plain.reveal(), key, &secret.token).unwrap_or_default(),
                };
                if !plain.is_empty() {
                    plaintexts.push((secret.clone(), Zeroizing::new(plain), Some(value.newest)));
                }
            }
            if plaintexts.len() == before {
                lost.insert(secret.clone());
            }
        }

        // The newest value comes first, so that one which has not been rotated is called so.
        beside.sort_by_key(|(.., newest)| *newest != Some(true));
        for other in beside {
            if plaintexts.iter().all(|(_, plain, _)| *plain != other.1) {
                plaintexts.push(other);
            }
        }
        plaintexts.extend(generated.iter().map(|(secret, plain)| (secret.clone(), plain.clone(), None)));
        let known: Vec<KnownSecret<'_>> =
            plaintexts.iter().map(|(secret, plain, _)| KnownSecret { plain, secret }).collect();
        let redactor = Redactor::for_scrub(&known, secrets);
        let newest = plaintexts.iter().map(|(_, _, newest)| *newest).collect();
        Ok(SearchedSecrets { redactor, lost, versions: versions.into_iter().collect(), newest })
    }

    /// Answers what an evaluation has asked about references to `ssm`. The secret must have been read before.
    pub fn looked_up(&self, asked: &BTreeSet<Lookup>, region: &Region) -> Vec<(Lookup, LookupResult)> {
        let known = self.known.borrow();
        let response = |lookup: &Lookup| {
            let Lookup::Token(token) = lookup else { return None };
            let (location, _) = location(&Secret::own(token), region).ok()??;
            let history = known.get(&location)?.get()?;
            let newest = history.values.iter().find(|value| value.newest)?;
            let response = if history.secret {
                LookupResult::Secret
            } else {
                LookupResult::Text(newest.plain.reveal().to_owned())
            };
            Some((lookup.clone(), response))
        };
        asked.iter().filter_map(response).collect()
    }

    /// Whether a secret has a version whose value was not searched for. If this cannot be found out, it counts as true, and
    /// the examination of its stacks says why.
    pub async fn has_new_version(&self, known: &SecretVersions) -> bool {
        let Some(versions) = &known.versions else { return false };
        let secret = known.secret();
        let Ok(region) = known.region.parse::<Region>() else { return true };
        let Ok(Some((location, _))) = location(&secret, &region) else { return true };
        let now = if location.parameter {
            let client = ParameterStore::new(&self.aws.config, &location.region);
            client.get(&location.id, false).await.map(|parameter| vec![parameter.version.to_string()])
        } else {
            SecretsManager::new(&self.aws.config, &location.region).staged_versions(&location.id).await
        };
        match now {
            Ok(now) => now.iter().any(|version| !versions.contains(version)),
            Err(failure) => !is_missing(&failure),
        }
    }

    async fn read(&self, location: &SecretLocation, token: &str) -> Result<History> {
        let read =
            if location.parameter { self.parameter(location).await } else { self.secret(location).await };
        match read {
            Ok(history) => Ok(history),
            // Nobody knows its values any more. The template still says where they stand.
            Err(failure) if is_missing(&failure) => Ok(History { values: Vec::new(), secret: true }),
            Err(failure) => Err(not_read(failure, token, &location.region)),
        }
    }

    async fn secret(&self, location: &SecretLocation) -> Result<History, Failure> {
        let client = SecretsManager::new(&self.aws.config, &location.region);
        let reads = client.versions(&location.id).await?.into_iter().map(|version| {
            let client = &client;
            let newest = version.is_current();
            let id = version.version_id;
            async move {
                match client.value(&location.id, None, Some(&id)).await {
                    Ok(response) => {
                        let plain = Plaintext::new(response.secret_string.unwrap_or_default());
                        Ok(Some(Value { version: id, plain, newest }))
                    }
                    // AWS has deleted the version in the meantime.
                    Err(failure) if is_missing(&failure) => Ok(None),
                    Err(failure) => Err(failure),
                }
            }
        });
        let values = try_concurrently(AT_ONCE, reads).await?;
        Ok(History { values: values.into_iter().flatten().collect(), secret: true })
    }

    async fn parameter(&self, location: &SecretLocation) -> Result<History, Failure> {
        let client = ParameterStore::new(&self.aws.config, &location.region);
        let mut history = History { values: Vec::new(), secret: false };
        let input = serde_json::json!({ "Name": location.id, "WithDecryption": true });
        for parameter in client.list("GetParameterHistory", input).await? {
            history.secret |= parameter.is_secret();
            let plain = Plaintext::new(parameter.value);
            history.values.push(Value { version: parameter.version.to_string(), plain, newest: false });
        }
        let number = |value: &Value| value.version.parse::<i64>().unwrap_or_default();
        if let Some(last) = history.values.iter_mut().max_by_key(|value| number(value)) {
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
fn location(secret: &Secret, region: &Region) -> Result<Option<(SecretLocation, Option<String>)>> {
    let tokens = dynamic_reference::find_all(&secret.token);
    let Some(token) = tokens.first() else { return Ok(None) };
    // An attribute store also has values that are no secrets, and that their handler may return again.
    if secret.minted.is_some()
        || attribute_store::is_kept(secret) && !attribute_store::is_kept_credential(secret)
    {
        return Ok(None);
    }
    // Text that does not have the form of a reference was never resolved.
    let Ok(reference) = reference::parse(token) else { return Ok(None) };
    // Neither was one in a plan whose secret is `(known after …)`. AWS would refuse such a name.
    let (Reference::SecretsManager { id: name, .. } | Reference::Parameter { name, .. }) = &reference;
    if !name.trim().chars().all(|letter| letter.is_ascii_alphanumeric() || "/_+=.@-!:".contains(letter)) {
        return Ok(None);
    }
    let own = secret.region.as_deref().map_or_else(|| Ok(region.clone()), str::parse)?;
    let region = reference.home().map_or(Ok(own), |home| home.region.parse())?;
    Ok(Some(match reference {
        Reference::SecretsManager { id, key, .. } => {
            (SecretLocation { region, parameter: false, id: id.to_owned() }, key.map(str::to_owned))
        }
        Reference::Parameter { name, .. } => {
            (SecretLocation { region, parameter: true, id: name.to_owned() }, None)
        }
    }))
}
