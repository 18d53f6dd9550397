//! Resolves the secrets in resource properties just before a request is sent, and keeps their plaintexts in memory for one invocation.
//!
//! Plans and state records have only references, such as `{{resolve:secretsmanager:db}}`. [`SecretReader`] reads the values, puts them
//! into request bodies, and lends them to the [`Redactor`] that removes them from responses. [`LookupService`] answers a template's
//! lookups of values that are not secret, such as SSM parameters and availability zones.
//!
//! A `SecretReader` is used in two steps. `read_secrets` fetches the values into a cache. `body` and `redact` use only
//! that cache: `body` fails for a secret that has not been read, and `redact` does not remove it.
//!
//! `attribute_store.rs` and `comparison.rs` add further methods to `SecretReader`.
//!
//! This crate wipes a plaintext from memory as soon as it is no longer needed. It cannot wipe the copies that
//! the SDK and the HTTP client make. The bodies of requests and responses, and the inputs from which they are
//! made, are freed without being overwritten. They stay readable in the memory of the process until something
//! else is written there.
//!
//! Sources: AWS Secrets Manager API Reference, `GetSecretValue`; AWS Systems Manager API Reference,
//! `GetParameter`.

mod attribute_store;
mod comparison;
pub mod plaintext;
pub mod secret_values;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{Account, PhysicalId, Region, ResourceType};
use cdkd_core::run::stack::{BoundStack, StackInputs};
use cdkd_core::secrets::attribute_store::{AttributeStore, KeptResponse, text_to_encode};
use cdkd_core::secrets::dynamic_reference;
use cdkd_core::secrets::redactor::{KnownSecret, Redactor, SecretFlow};
use cdkd_core::secrets::reference::{self, Reference};
use cdkd_core::state::Record;
use cdkd_core::template::{Lookup, LookupResult, Lookups};
use cdkd_core::value::{GeneratedSecret, Node, Piece, Secret, Text};
use cdkd_core::{Code, Error, Kind, Result, schema};
use serde_json::{Map, Value};
use zeroize::Zeroize as _;

use crate::clients::failure::Failure;
use crate::clients::secrets_manager::SecretsManager;
use crate::clients::ssm::{Parameter, ParameterStore};
use crate::references::account::AccountResources;
use crate::secrets::plaintext::{Plaintext, wipe};
use crate::settings::Settings;
use crate::store::stack::Run;
use crate::tasks::try_concurrently;
use crate::{Aws, Invocation};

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

    /// Reads a secret in Secrets Manager, or only the value of one JSON key in it. `token` is the reference, for errors.
    async fn read_from_secrets_manager(
        &self,
        secret_version: &SecretVersion,
        json_key: Option<&str>,
        token: &str,
    ) -> Result<Fetched> {
        let has_key = |plaintext: &str| match json_key {
            None => true,
            // `Plaintext` wipes the value, which is not needed here.
            Some(key) => json_key_value(plaintext, key, token).map(Plaintext::new).is_ok(),
        };
        let fetched = self.whole_secret(secret_version, token, has_key).await?;
        let plain = match json_key {
            None => fetched.plain.reveal().to_owned(),
            Some(key) => json_key_value(fetched.plain.reveal(), key, token)?,
        };
        Ok(Fetched { plain: Plaintext::new(plain), version: fetched.version.clone() })
    }

    /// Returns the complete value of a secret. `token` is the reference, for errors.
    ///
    /// A cached value is used only if `accepts_cached` returns true for it. For example, the cached JSON may lack a key
    /// that has been added to the secret since, and the secret is then read again.
    async fn whole_secret(
        &self,
        secret_version: &SecretVersion,
        token: &str,
        accepts_cached: impl Fn(&str) -> bool,
    ) -> Result<Rc<Fetched>> {
        if let Some(cached) = self.whole_secrets.borrow().get(secret_version)
            && accepts_cached(cached.plain.reveal())
        {
            return Ok(Rc::clone(cached));
        }

        let SecretVersion { region, id, stage, version } = secret_version;
        let client = SecretsManager::new(&self.aws.config, region);
        let response = client.value(id, stage.as_deref(), version.as_deref()).await;
        let response = response.map_err(|failure| read_error(failure, token, region))?;
        let Some(plain) = response.secret_string else {
            return Err(Error::new(
                Code::SecretNotFound,
                format!("the secret of `{token}` is binary; only the text of a secret can be used"),
            )
            .hint("store the value as the `SecretString` of the secret")
            .detail("reference", token));
        };
        let fetched = Rc::new(Fetched { plain: Plaintext::new(plain), version: response.version_id });
        self.whole_secrets.borrow_mut().insert(secret_version.clone(), Rc::clone(&fetched));
        Ok(fetched)
    }

    /// Returns an attribute that a custom resource has returned with `NoEcho`. The resource's own stack can read it in
    /// any run. Another stack can read it only in the run in which the handler has returned it
    /// (`docs/contributing/decisions/secrets.md#generated-secrets-are-read-on-demand`).
    async fn no_echo_attribute(&self, minted: &GeneratedSecret, region: Region) -> Result<Fetched> {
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
    async fn read_generated(&self, minted: &GeneratedSecret, region: &Region) -> Result<Fetched> {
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
            .hint("replace the resource with `--recreate` to get a new value; AWS may return the value only when it creates the resource")
            .detail("attribute", attribute.as_str())
        })?;
        Ok(Fetched { plain: Plaintext::new(plain), version: None })
    }

    /// Returns the JSON of a node with the plaintexts of its secrets. The caller must have read them with
    /// `read_secrets` or `read_versions`, and passes the `versions` of that read. `finish` can change the JSON before
    /// it becomes text.
    ///
    /// Fails with `InternalError` if a value is not known, or if a secret has not been read.
    pub fn body(
        &self,
        node: &Node,
        versions: &BTreeMap<String, String>,
        finish: impl FnOnce(&mut Value),
    ) -> Result<Plaintext> {
        let mut value = self.json_with_plaintexts(node, versions)?;
        finish(&mut value);
        let body_text = Plaintext::new(value.to_string());
        wipe(&mut value);
        Ok(body_text)
    }

    /// Converts a node to JSON with the plaintexts of its secrets. `AWS::NoValue` is left out.
    fn json_with_plaintexts(&self, node: &Node, versions: &BTreeMap<String, String>) -> Result<Value> {
        Ok(match node {
            Node::Text(text) => Value::String(self.text_with_plaintexts(text, versions)?),
            Node::List(items) => Value::Array(
                items
                    .iter()
                    .filter(|item| **item != Node::NoValue)
                    .map(|item| self.json_with_plaintexts(item, versions))
                    .collect::<Result<_>>()?,
            ),
            Node::Map(map) => {
                let mut object = Map::new();
                for (key, item) in map.iter().filter(|(_, item)| **item != Node::NoValue) {
                    object.insert(key.clone(), self.json_with_plaintexts(item, versions)?);
                }
                Value::Object(object)
            }
            other => other.stored().map_err(unknown_value_error)?,
        })
    }

    /// Returns a text with the plaintexts of its secrets, in the given `versions` or else the current ones.
    fn text_with_plaintexts(&self, text: &Text, versions: &BTreeMap<String, String>) -> Result<String> {
        let mut resolved_text = String::new();
        for piece in text.pieces() {
            match piece {
                Piece::Plain(plain) => resolved_text.push_str(plain),
                Piece::Secret(secret) => {
                    let Some(fetched) = self.cached_value(&RequestedSecret::new(secret, versions)) else {
                        resolved_text.zeroize();
                        return Err(Error::new(
                            Code::InternalError,
                            format!("cdkd needed the secret `{}` before it had read it", secret.token),
                        ));
                    };
                    resolved_text.push_str(fetched.plain.reveal());
                }
                Piece::Unknown(reason) => return Err(unknown_value_error(reason)),
            }
        }
        Ok(resolved_text)
    }

    /// Returns the value of a secret if it has been read in the requested version.
    fn cached_value(&self, requested: &RequestedSecret) -> Option<Rc<Fetched>> {
        let by_reference = self.by_reference.borrow();
        if let Some(fetched) = by_reference.get(requested) {
            return Some(Rc::clone(fetched));
        }
        // `read_secrets` caches a value under a key without a version, and returns the version that it has got. `body`
        // then asks for that version.
        let fetched = by_reference.get(&RequestedSecret::without_version(&requested.secret))?;
        if fetched.version == requested.version { Some(Rc::clone(fetched)) } else { None }
    }

    /// Calls `use_redactor` with a [`Redactor`] for all plaintexts that have been read. Use this for messages, and
    /// `redactor_for` for the properties and attributes of a resource.
    pub fn redact<T>(&self, use_redactor: impl FnOnce(&Redactor) -> T) -> T {
        self.with_known_secrets(|secrets| use_redactor(&Redactor::new(secrets.iter().copied())))
    }

    /// Returns a redactor with only the plaintexts that can have reached one resource.
    pub fn redactor_for(&self, flow: &SecretFlow) -> Redactor {
        self.with_known_secrets(|secrets| Redactor::for_resource(secrets, flow))
    }

    /// Whether no secret has been read so far.
    pub fn has_read_nothing(&self) -> bool {
        self.by_reference.borrow().is_empty()
    }

    /// Calls `use_secrets` with every plaintext that has been read.
    fn with_known_secrets<T>(&self, use_secrets: impl FnOnce(&[KnownSecret<'_>]) -> T) -> T {
        let by_reference = self.by_reference.borrow();
        let whole_secrets = self.whole_secrets.borrow();

        // A request may have used only the key `password` of a JSON secret. A response can still contain the whole
        // secret, so that is redacted too.
        let mut whole_secrets_to_redact: Vec<(Secret, &str)> = Vec::new();
        for (SecretVersion { region, id, .. }, fetched) in &*whole_secrets {
            let plain = fetched.plain.reveal();
            let is_already_covered = by_reference.values().any(|value| value.plain.reveal() == plain);
            if is_already_covered {
                continue;
            }
            let token = format!("{}secretsmanager:{id}{}", dynamic_reference::HEAD, dynamic_reference::TAIL);
            whole_secrets_to_redact.push((Secret::own(token).located_in(None, region.as_str()), plain));
        }

        let mut secrets = Vec::new();
        for (RequestedSecret { secret, .. }, fetched) in &*by_reference {
            secrets.push(KnownSecret { plain: fetched.plain.reveal(), secret });
        }
        for (secret, plain) in &whole_secrets_to_redact {
            secrets.push(KnownSecret { plain, secret });
        }
        use_secrets(&secrets)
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

fn value_as_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        _ => value.to_string(),
    }
}

/// Returns the value of a key in a secret that is a JSON object.
pub(crate) fn json_key_value(plaintext: &str, key: &str, token: &str) -> Result<String> {
    let mut document: Value = serde_json::from_str(plaintext).unwrap_or_default();
    let found = document.get(key).filter(|value| !value.is_null()).map(value_as_text);
    let is_object = document.is_object();
    wipe(&mut document);
    found.ok_or_else(|| {
        let verb_phrase = if is_object { "has" } else { "is not a JSON object, so it has" };
        let message = format!("the secret of `{token}` {verb_phrase} no key `{key}`");
        Error::new(Code::SecretNotFound, message)
            .hint(
                "add the key to the secret, or correct the key in the \
            reference",
            )
            .detail("reference", token)
    })
}

async fn read_parameter(
    aws: &Aws,
    region: &Region,
    name: &str,
    decrypt: bool,
    token: &str,
) -> Result<Parameter> {
    let client = ParameterStore::new(&aws.config, region);
    client.get(name, decrypt).await.map_err(|failure| read_error(failure, token, region))
}

/// Returns the error for a secret or parameter that could not be read. `token` is the reference to it.
pub(crate) fn read_error(failure: Failure, token: &str, region: &Region) -> Error {
    match failure.code.as_str() {
        "ResourceNotFoundException" | "ParameterNotFound" | "ParameterVersionNotFound" => {
            Error::new(Code::SecretNotFound, format!("`{token}` refers to a secret or parameter that does not exist in {region}"))
                .hint("create it before the deploy, or correct the name; a reference is resolved in the region of its stack unless an ARN specifies another")
                .detail("reference", token)
                .detail("region", region.as_str())
        }
        // The secret is marked for deletion, or the version does not have the stage.
        "InvalidRequestException" => Error::new(
            Code::SecretNotFound,
            format!("`{token}` cannot be read in {region}: {}", failure.message),
        )
        .hint("if the secret is scheduled for deletion, restore it in Secrets Manager; otherwise correct the reference")
        .detail("reference", token)
        .detail("region", region.as_str()),
        _ => failure.into_error(&format!("read `{token}` in {region}")).detail("reference", token),
    }
}

fn unreadable_response_error(token: &str) -> Error {
    Error::new(
        Code::ServiceUnavailable,
        format!("the response of AWS for the secret `{token}` does not have the documented form"),
    )
    .detail("reference", token)
}

fn unknown_value_error(reason: impl std::fmt::Display) -> Error {
    Error::new(Code::InternalError, format!("a value that the request to AWS needs is not known: {reason}"))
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

/// Looks up the values that a template needs from the account, such as SSM parameters and availability zones.
#[derive(Clone)]
pub struct LookupService {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
}

impl LookupService {
    /// Gives the parameters of a stack their values, and looks up those of SSM types. `record` is the record of the
    /// stack, and `stack_id` is its `AWS::StackId`. The answers are added to `lookups`, which the returned stack keeps
    /// for the evaluation of its template.
    ///
    /// Fails as [`StackInputs::bind`], [`BoundStack::new`] and [`Self::look_up`].
    pub async fn bind(
        &self,
        inputs: StackInputs,
        record: &Record,
        stack_id: &str,
        lookups: Lookups,
    ) -> Result<BoundStack> {
        let mut parameters = inputs.bind(record)?;
        let region = &inputs.key.region;
        self.evaluate(region, &lookups, || parameters.fill_from_ssm(&inputs.template, &lookups)).await?;
        BoundStack::new(inputs, parameters, lookups, &self.settings.account, stack_id)
    }

    /// Calls `evaluate` until it needs no further lookups. The core cannot call AWS, so an evaluation notes in `lookups` which values it
    /// lacks. These are looked up between the calls, and added to `lookups`.
    ///
    /// Fails with the error of the last call, and as [`Self::look_up`].
    pub async fn evaluate<T>(
        &self,
        region: &Region,
        lookups: &Lookups,
        mut evaluate: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        loop {
            // Only the last result is returned, because the errors of earlier calls may come from missing lookups.
            let evaluated = evaluate();
            if !self.look_up(region, lookups).await? {
                return evaluated;
            }
        }
    }

    /// Makes the lookups that the last evaluation has asked for. Returns whether there were any, because then the
    /// evaluation has to be repeated. No secret is decrypted (requirement S3).
    ///
    /// Fails with `ParameterNotFound`, which names the reference or the parameter, or if a service does not
    /// answer.
    pub async fn look_up(&self, region: &Region, lookups: &Lookups) -> Result<bool> {
        let asked = lookups.take_unanswered();
        let reads = asked.iter().map(|lookup| self.answer_unless_missing(region, lookup, lookups));
        let answers = try_concurrently(CONCURRENT_READS, reads).await?;
        lookups.extend(answers.into_iter().flatten());
        Ok(!asked.is_empty())
    }

    /// Looks up the `{{resolve:ssm:…}}` references for which the last evaluation has asked. Returns whether there were
    /// any.
    ///
    /// `provision` uses this instead of `look_up`. All other lookups, such as availability zones, have to be in its
    /// plan already. A missing SSM parameter is always an error here, even if `lookups` allows missing parameters.
    ///
    /// Fails as [`Self::look_up`], and with `InternalError` if the evaluation has asked for anything else.
    pub async fn look_up_references(&self, region: &Region, lookups: &Lookups) -> Result<bool> {
        let asked = lookups.take_unanswered();
        let has_lookups = !asked.is_empty();
        for lookup in asked {
            let Lookup::Token(text) = &lookup else {
                let message = format!("the plan lacks a value that the template looks up: {lookup:?}");
                return Err(Error::new(Code::InternalError, message));
            };
            let found = self.ssm_reference(region, text).await?;
            lookups.extend([(lookup, found)]);
        }
        Ok(has_lookups)
    }

    /// Makes one lookup, and returns it with its answer.
    ///
    /// An SSM parameter that does not exist is an error, unless `lookups` allows missing parameters. The parameter is
    /// then marked as missing in `lookups`, and the result is `None`.
    async fn answer_unless_missing(
        &self,
        region: &Region,
        lookup: &Lookup,
        lookups: &Lookups,
    ) -> Result<Option<(Lookup, LookupResult)>> {
        match self.answer_lookup(region, lookup).await {
            Ok(answer) => Ok(Some((lookup.clone(), answer))),
            Err(error) if error.code() == Code::ParameterNotFound => {
                let is_tolerated = lookups.try_mark_missing(lookup);
                if is_tolerated { Ok(None) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    /// Makes one lookup.
    fn answer_lookup<'f>(
        &'f self,
        region: &'f Region,
        lookup: &'f Lookup,
    ) -> Pending<'f, Result<LookupResult>> {
        Box::pin(async move {
            let resources = AccountResources::new(&self.aws.config, region);
            match lookup {
                Lookup::Token(text) => self.ssm_reference(region, text).await,
                // A template parameter of an SSM type has no dynamic reference, so errors show the name instead.
                Lookup::Parameter(name) => self.ssm_parameter(region, name, name).await,
                // `Fn::GetAZs` names its own region, which need not be the region of the stack.
                Lookup::Zones(zones_region) => {
                    AccountResources::new(&self.aws.config, &zones_region.parse()?).zones().await
                }
                Lookup::All(type_name) => resources.all_of_type(type_name).await,
                Lookup::Attribute { type_name, value, attribute } => {
                    resources.attribute_of(type_name, value, attribute).await
                }
            }
        })
    }

    /// Looks up what a dynamic reference to `ssm` stands for.
    pub(crate) async fn ssm_reference(&self, region: &Region, text: &str) -> Result<LookupResult> {
        let tokens = dynamic_reference::find_all(text);
        let Some(token) = tokens.first() else { return Err(unreadable_response_error(text)) };
        // An ARN names its own region.
        let region: Region = match reference::parse(token)?.home() {
            Some(home) => home.region.parse()?,
            None => region.clone(),
        };
        self.ssm_parameter(&region, token.reference, text).await
    }

    /// Looks up an SSM parameter without decrypting it. For a `SecureString`, the answer only says that it is a secret.
    /// `token` is the text that refers to the parameter in the template, for errors.
    async fn ssm_parameter(&self, region: &Region, name: &str, token: &str) -> Result<LookupResult> {
        let decrypt = false;
        let parameter = read_parameter(&self.aws, region, name, decrypt, token).await.map_err(|error| {
            match error.code() {
                Code::SecretNotFound => error.with_code(Code::ParameterNotFound),
                _ => error,
            }
        })?;
        Ok(if parameter.is_secret() { LookupResult::Secret } else { LookupResult::Text(parameter.value) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_a_secret() {
        let secret = r#"{"user":"u","port":5432,"on":true,"list":[1]}"#;
        for (key, expected) in [("user", "u"), ("port", "5432"), ("on", "true"), ("list", "[1]")] {
            assert_eq!(json_key_value(secret, key, "t").unwrap(), expected);
        }
        for (secret, key) in [(secret, "pw"), ("text", "pw"), ("[1]", "0"), (r#"{"pw":null}"#, "pw")] {
            let error = json_key_value(secret, key, "{{resolve:secretsmanager:s}}").unwrap_err();
            assert_eq!(error.code(), Code::SecretNotFound);
            assert!(!error.cause().to_string().contains("5432"), "values are not told");
        }
    }

    #[test]
    fn s4_throttling_is_retried_and_missing_is_not() {
        let failure = |status, code: &str| Failure::new(status, code, "m");
        let region: Region = "eu-west-1".parse().unwrap();
        let code = |failure: Failure| read_error(failure, "t", &region).code();
        assert!(failure(400, "ThrottlingException").throttled());
        let missing = failure(400, "ParameterNotFound");
        assert!(!missing.throttled() && !missing.unknown());
        assert_eq!(code(missing), Code::SecretNotFound);
        assert_eq!(code(failure(400, "ResourceNotFoundException")), Code::SecretNotFound);
        assert_eq!(code(failure(400, "ThrottlingException")), Code::Throttled);
        assert_eq!(code(failure(403, "AccessDeniedException")), Code::AccessDenied);
    }
}
