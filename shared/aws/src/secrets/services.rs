//! Reads a secret from Secrets Manager or a parameter from Parameter Store, and words the errors of these reads. Start at
//! `read_from_secrets_manager` and `read_parameter`.
//!
//! Sources: AWS Secrets Manager API Reference, `GetSecretValue`; AWS Systems Manager API Reference,
//! `GetParameter`.

use std::rc::Rc;

use cdkd_core::name::Region;
use cdkd_core::{Code, Error, Result};
use serde_json::Value;

use super::{Fetched, SecretReader, SecretVersion, value_as_text};
use crate::Aws;
use crate::clients::despite_throttling;
use crate::clients::failure::Failure;
use crate::clients::secrets_manager::SecretsManager;
use crate::clients::ssm::{Parameter, ParameterStore};
use crate::secrets::plaintext::{Plaintext, wipe};

impl SecretReader {
    /// Reads a secret in Secrets Manager, or only the value of one JSON key in it. `token` is the reference, for errors.
    pub(super) async fn read_from_secrets_manager(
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
    pub(super) async fn whole_secret(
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

pub(super) async fn read_parameter(
    aws: &Aws,
    region: &Region,
    name: &str,
    decrypt: bool,
    token: &str,
) -> Result<Parameter> {
    let client = ParameterStore::new(&aws.config, region);
    despite_throttling(async || client.get(name, decrypt).await)
        .await
        .map_err(|failure| read_error(failure, token, region))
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
