//! Reads all current and earlier values of secrets, so that `cdkd-scrub` can find where they have leaked into the state as plain text.
//! The drift check reads them too, to mask them in what AWS returns.
//!
//! An old record may have an old value of a secret. Secrets Manager keeps the values of earlier versions, and Systems Manager
//! the history of a parameter. As everywhere in this crate, the plaintexts stay in memory, and only the
//! [`Redactor`] sees them.
//!
//! Start at [`SecretValues::read_all`]. The parts:
//!
//! - `location.rs` finds the secret to which a reference points.
//! - `history.rs` asks AWS for the versions of a secret.

mod history;
mod location;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_core::Result;
use cdkd_core::name::Region;
use cdkd_core::scrub::clean::SecretVersions;
use cdkd_core::scrub::leaks::Leak;
use cdkd_core::secrets::redactor::{KnownSecret, Redactor, fields_beside};
use cdkd_core::template::{Lookup, LookupResult};
use cdkd_core::value::Secret;
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

use crate::secrets::json_key_value;
use crate::secrets::plaintext::Plaintext;
use crate::tasks::try_concurrently;
use crate::{Aws, Invocation};
use location::{ReferenceTarget, SecretLocation, reference_target};

/// How many secrets, and how many values of one secret, are read at the same time.
const CONCURRENT_READS: usize = 8;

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

    /// Returns the current version of a leaked secret, or `None` if it has been rotated or deleted. A new version that
    /// changes only another field is no rotation.
    pub async fn unrotated_version(&self, leak: &Leak) -> Result<Option<String>> {
        let secret = Secret::own(&leak.reference);
        let Some(read) = self.read_secret(&secret, &leak.region.parse()?).await? else { return Ok(None) };
        let Some(history) = read.history.get() else { return Ok(None) };
        let Some(current) = history.values.iter().find(|value| value.is_newest) else { return Ok(None) };

        let field_of = |value: &VersionValue| match &read.json_key {
            Some(key) => json_key_value(value.plain.reveal(), key, &secret.token).ok().map(Zeroizing::new),
            None => Some(Zeroizing::new(value.plain.reveal().to_owned())),
        };
        let leaked_version = leak.version.as_ref().unwrap_or(&current.version);
        let leaked = history.values.iter().find(|value| value.version == *leaked_version);
        let is_unchanged = leaked.is_some_and(|leaked| field_of(leaked) == field_of(current));
        Ok(is_unchanged.then(|| current.version.clone()))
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
