//! Reads which leaked secrets are not rotated yet, for `doctor`.

use cdkd_core::format;
use cdkd_core::name::Region;
use cdkd_core::scrub::leaks::{Leak, Leaks};
use cdkd_core::secrets::reference::Reference;
use serde_json::{Value, json};

use crate::Client;
use crate::error::Result;

impl Client {
    /// Returns the secrets that scrubs have found in plain text, without those that have a new value by now.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn unrotated_secrets(&self) -> Result<Vec<Leak>> {
        let storage = self.state_storage().await?;
        let object_key = Leaks::object_key(&storage.prefix);
        let Some(body) = self.object_of(&storage.s3, &storage.bucket, &object_key).await? else {
            return Ok(Vec::new());
        };
        let leaks: Leaks =
            format::read(&body).map_err(|why| why.into_error(&format!("`{object_key}`"), "delete it"))?;

        let mut unrotated = Vec::new();
        for leak in leaks.secrets {
            if self.has_new_value(&leak).await != Some(true) {
                unrotated.push(leak);
            }
        }
        Ok(unrotated)
    }

    /// A new version that changes only another field is no rotation. Returns `None` if the caller cannot find out.
    async fn has_new_value(&self, leak: &Leak) -> Option<bool> {
        let version = leak.version.as_deref()?;
        let target = leak.target()?;
        let region: Region = target.home().map_or(leak.region.as_str(), |home| home.region).parse().ok()?;
        let ask = async |service, action, input: Value| {
            cdkd_http::json(&self.config, &region, service, action, &input).await.ok()
        };
        let read = async |version: Option<&str>| match &target {
            Reference::SecretsManager { id, key, .. } => {
                let mut input = json!({ "SecretId": id });
                if let Some(version) = version {
                    input["VersionId"] = json!(version);
                }
                let value =
                    ask("secretsmanager", "secretsmanager.GetSecretValue", input).await?["SecretString"]
                        .take();
                let Some(key) = key else { return Some(value) };
                Some(value.as_str()?.parse::<Value>().ok()?[*key].clone())
            }
            Reference::Parameter { name, .. } => {
                let name = version.map_or_else(|| name.to_string(), |version| format!("{name}:{version}"));
                let input = json!({ "Name": name, "WithDecryption": true });
                Some(ask("ssm", "AmazonSSM.GetParameter", input).await?["Parameter"]["Value"].take())
            }
        };
        Some(read(Some(version)).await? != read(None).await?)
    }
}
