//! Asks Secrets Manager and Parameter Store for the versions of a secret. Start at `read_history`, which reads all their values.
//!
//! Sources: AWS Secrets Manager API Reference, `ListSecretVersionIds`; AWS Systems Manager API Reference,
//! `GetParameterHistory`.

use cdkd_core::Result;
use cdkd_core::name::Region;
use cdkd_core::scrub::clean::SecretVersions;

use super::location::{ReferenceTarget, SecretLocation, reference_target};
use super::{CONCURRENT_READS, History, SecretValues, VersionValue};
use crate::clients::failure::Failure;
use crate::clients::secrets_manager::SecretsManager;
use crate::clients::ssm::ParameterStore;
use crate::secrets::plaintext::Plaintext;
use crate::secrets::read_error;
use crate::tasks::try_concurrently;

impl SecretValues {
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
    pub(super) async fn read_history(&self, location: &SecretLocation, token: &str) -> Result<History> {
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

/// Whether a failure says that a secret, a parameter or a version does not exist, or that it is marked for deletion.
/// Secrets Manager reports the latter as `InvalidRequestException`.
fn is_missing(failure: &Failure) -> bool {
    ["ResourceNotFoundException", "ParameterNotFound", "InvalidRequestException"]
        .contains(&failure.code.as_str())
}
