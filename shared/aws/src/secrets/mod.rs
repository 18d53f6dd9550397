//! Resolves the secrets in resource properties just before a request is sent, and keeps their plaintexts in memory for one invocation.
//!
//! Plans and state records have only references, such as `{{resolve:secretsmanager:db}}`. [`SecretReader`] reads the values, puts them
//! into request bodies, and lends them to the [`Redactor`](cdkd_core::secrets::redactor::Redactor) that removes them from responses.
//! [`LookupService`] answers a template's lookups of values that are not secret, such as SSM parameters and availability zones.
//!
//! A `SecretReader` is used in two steps. `read_secrets` fetches the values into a cache. `body` and `redact` use only
//! that cache: `body` fails for a secret that has not been read, and `redact` does not remove it.
//!
//! The parts:
//!
//! - `services.rs` reads from Secrets Manager and Parameter Store, and `generated.rs` reads the secrets that resources have generated.
//! - `request_body.rs` puts plaintexts into requests, and `redaction.rs` lends them to the redactor.
//! - `attribute_store.rs` and `comparison.rs` add further methods to `SecretReader`.
//! - `lookups.rs` has `LookupService`.
//!
//! This crate wipes a plaintext from memory as soon as it is no longer needed. It cannot wipe the copies that
//! the SDK and the HTTP client make. The bodies of requests and responses, and the inputs from which they are
//! made, are freed without being overwritten. They stay readable in the memory of the process until something
//! else is written there.

mod attribute_store;
mod comparison;
mod generated;
mod lookups;
pub mod plaintext;
mod redaction;
mod request_body;
pub mod secret_values;
mod services;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_core::name::{Account, Region};
use cdkd_core::secrets::attribute_store::text_to_encode;
use cdkd_core::secrets::dynamic_reference;
use cdkd_core::secrets::reference::{self, Reference};
use cdkd_core::state::Record;
use cdkd_core::value::Secret;
use cdkd_core::{Code, Error, Kind, Result, schema};
use serde_json::Value;

use crate::secrets::plaintext::Plaintext;
use crate::store::stack::Run;
use crate::tasks::try_concurrently;
use crate::{Aws, Invocation};
use services::read_parameter;

pub use lookups::LookupService;
pub(crate) use services::{json_key_value, read_error};

/// How many secrets are read, or lookups made, at the same time.
const CONCURRENT_READS: usize = 8;

/// The plaintexts of the secrets that an invocation has read.
pub struct SecretReader {
    aws: Rc<Aws>,
    account: Account,
    /// The region of the stack.
    region: Region,
    /// The names of the attribute stores in the record with which this reader was created. Such a store is a secret in
    /// Secrets Manager in which cdkd keeps the secret attributes of one resource. `no_echo_attribute` reads these
    /// stores in any run, because they belong to this stack.
    own_stores: BTreeSet<String>,
    /// The current run. A `NoEcho` attribute of another stack can be read only in the run that has received it.
    run: Run,
    /// The value of each reference that has been read. If the reference names a JSON key, this is only the value of that key.
    by_reference: RefCell<BTreeMap<RequestedSecret, Rc<Fetched>>>,
    /// The complete values of secrets in Secrets Manager. References to the JSON keys `username` and `password` of one
    /// secret have two entries in `by_reference`, and one entry here.
    whole_secrets: RefCell<BTreeMap<SecretVersion, Rc<Fetched>>>,
}

/// A secret, and the version that was asked for, if any.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RequestedSecret {
    secret: Secret,
    version: Option<String>,
}

impl RequestedSecret {
    /// Asks for the version that `versions` has under the name of the secret, if there is one.
    fn new(secret: &Secret, versions: &BTreeMap<String, String>) -> Self {
        Self { secret: secret.clone(), version: versions.get(&secret.name()).cloned() }
    }

    fn without_version(secret: &Secret) -> Self {
        Self { secret: secret.clone(), version: None }
    }
}

/// A value that has been read, with the id of its version if it has one.
struct Fetched {
    plain: Plaintext,
    version: Option<String>,
}

/// Identifies a value in Secrets Manager.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SecretVersion {
    /// Secrets of the same name in two regions are different secrets (requirement S4).
    region: Region,
    id: String,
    stage: Option<String>,
    version: Option<String>,
}

impl SecretVersion {
    fn current(region: Region, id: &str) -> Self {
        Self { region, id: id.to_owned(), stage: None, version: None }
    }
}

impl SecretReader {
    pub fn new(invocation: &Invocation, run: &Run, region: &Region, record: &Record) -> Self {
        Self {
            aws: Rc::clone(&invocation.aws),
            account: invocation.settings.account.clone(),
            region: region.clone(),
            own_stores: record.attribute_stores(),
            run: run.clone(),
            by_reference: RefCell::default(),
            whole_secrets: RefCell::default(),
        }
    }

    /// Reads secrets into the cache. Returns the id of each version that was read, by `Secret::name`. A generated
    /// secret has no version, and is left out.
    ///
    /// Fails with `SecretNotFound`, with `IntrinsicResolutionRefusalError` if a secret belongs to another account, with
    /// `AccessDenied`, or if a service does not answer.
    pub async fn read_secrets<'s>(
        &self,
        secrets: impl IntoIterator<Item = &'s Secret>,
    ) -> Result<BTreeMap<String, String>> {
        let no_pinned_versions = BTreeMap::new();
        self.fetch_missing(secrets, &no_pinned_versions).await
    }

    /// Reads secrets, and returns whether all of them could be read. If one cannot, others may be missing from the
    /// cache too, because no further read starts after a failure.
    ///
    /// Fails only with a retryable error.
    pub async fn try_read<'s>(&self, secrets: impl IntoIterator<Item = &'s Secret>) -> Result<bool> {
        match self.read_secrets(secrets).await {
            Err(error) if error.kind() == Kind::Retryable => Err(error),
            read => Ok(read.is_ok()),
        }
    }

    /// Reads secrets into the cache in the `versions` that `read_secrets` returned for an earlier call to AWS. The body
    /// of that call can then be built again, even if a secret has been rotated since.
    pub async fn read_versions<'s>(
        &self,
        secrets: impl IntoIterator<Item = &'s Secret>,
        versions: &BTreeMap<String, String>,
    ) -> Result<()> {
        self.fetch_missing(secrets, versions).await.map(drop)
    }

    /// Reads the secrets that are not cached yet, each in its version from `versions` if it has one there. Returns
    /// the versions that were read, by the names of the secrets.
    async fn fetch_missing<'s>(
        &self,
        secrets: impl IntoIterator<Item = &'s Secret>,
        versions: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>> {
        let wanted: BTreeSet<RequestedSecret> =
            secrets.into_iter().map(|secret| RequestedSecret::new(secret, versions)).collect();

        let missing: Vec<RequestedSecret> = wanted
            .iter()
            .filter(|requested| !self.by_reference.borrow().contains_key(*requested))
            .cloned()
            .collect();
        let fetches = missing.into_iter().map(|requested| async move {
            let fetched = self.fetch_one(&requested.secret, requested.version.as_deref()).await?;
            self.by_reference.borrow_mut().insert(requested, Rc::new(fetched));
            Ok::<_, Error>(())
        });
        try_concurrently(CONCURRENT_READS, fetches).await?;

        let by_reference = self.by_reference.borrow();
        let mut read_versions = BTreeMap::new();
        for requested in &wanted {
            if let Some(version) = by_reference.get(requested).and_then(|fetched| fetched.version.clone()) {
                read_versions.insert(requested.secret.name(), version);
            }
        }
        Ok(read_versions)
    }

    /// Reads one secret from wherever it is. A `version` overrides the version or stage in the reference.
    async fn fetch_one(&self, secret: &Secret, version: Option<&str>) -> Result<Fetched> {
        // An `Fn::Base64` of values in an attribute store counts as one secret, because it can be encoded only after they are read.
        if let Some(text) = text_to_encode(secret) {
            return self.resolve_to_base64(&text).await;
        }
        // `minted` is set for a secret that a resource has generated, such as a `NoEcho` attribute of a custom
        // resource. No dynamic reference leads to such a secret.
        if let Some(minted) = &secret.minted {
            let region = self.region_of(secret)?;
            return if schema::is_custom(&minted.type_name) {
                self.no_echo_attribute(minted, region).await
            } else {
                self.read_generated(minted, &region).await
            };
        }

        let tokens = dynamic_reference::find_all(&secret.token);
        // A token without a dynamic reference is only a mask (`***`), which does not say where the value can be read.
        let token = tokens.first().ok_or_else(|| masked_value_error(secret))?;
        let reference = reference::parse(token)?;
        let region = self.region_to_read_from(secret, &reference)?;

        match reference {
            Reference::SecretsManager { id, key, stage, version: version_in_reference } => {
                let secret_version = SecretVersion {
                    region,
                    id: id.to_owned(),
                    stage: if version.is_none() { stage.map(str::to_owned) } else { None },
                    version: version.or(version_in_reference).map(str::to_owned),
                };
                self.read_from_secrets_manager(&secret_version, key, token.text).await
            }
            Reference::Parameter { name, version: version_in_reference } => {
                let name = match version.or(version_in_reference) {
                    Some(version) => format!("{name}:{version}"),
                    None => name.to_owned(),
                };
                let decrypt = true;
                let parameter = read_parameter(&self.aws, &region, &name, decrypt, token.text).await?;
                let plain = Plaintext::new(parameter.value);
                Ok(Fetched { plain, version: Some(parameter.version.to_string()) })
            }
        }
    }

    /// Returns the region in which a reference is looked up.
    ///
    /// A reference that stems from another account must have an ARN. A plain name such as `db` is refused, because AWS
    /// would return the secret `db` of this account instead.
    fn region_to_read_from(&self, secret: &Secret, reference: &Reference<'_>) -> Result<Region> {
        // A reference by ARN is read in the ARN's region, whichever account it is in. `home` is `None` for a name.
        if let Some(home) = reference.home() {
            return home.region.parse();
        }
        if secret.account.as_deref().is_some_and(|account| account != self.account.as_str()) {
            return Err(other_account_error(secret));
        }
        self.region_of(secret)
    }

    /// Returns the region that a secret names, or else that of the stack.
    fn region_of(&self, secret: &Secret) -> Result<Region> {
        match &secret.region {
            Some(region) => region.parse(),
            None => Ok(self.region.clone()),
        }
    }
}

fn value_as_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        _ => value.to_string(),
    }
}

fn masked_value_error(secret: &Secret) -> Error {
    Error::new(
        Code::IntrinsicResolutionRefusalError,
        format!(
            "a resource needs a secret value, but cdkd does not store secrets, and saved only `{}` for it",
            secret.token
        ),
    )
    .hint("store the value in Secrets Manager, and refer to that secret in the app")
}

fn other_account_error(secret: &Secret) -> Error {
    let account = secret.account.as_deref().unwrap_or_default();
    Error::new(
        Code::IntrinsicResolutionRefusalError,
        format!(
            "`{}` is a secret of account {account}, and cdkd does not read secrets across accounts",
            secret.token
        ),
    )
    .hint("let the stack in that account output the secret's ARN, refer to the secret by that ARN, and allow this account in the \
        secret's resource policy")
    .detail("reference", secret.token.as_str())
    .detail("account", account)
}
