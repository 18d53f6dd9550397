//! Reads which leaked secrets are not rotated yet, for `doctor`.

use cdkd_core::format;
use cdkd_core::name::Region;
use cdkd_core::scrub::leaks::{Leak, Leaks};
use cdkd_core::secrets::reference::Reference;
use serde_json::json;

use crate::Client;
use crate::error::Result;

impl Client {
    /// Returns the secrets that scrubs have found in plain text, without those that have a new version by now.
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
            if self.has_new_version(&leak).await != Some(true) {
                unrotated.push(leak);
            }
        }
        Ok(unrotated)
    }

    /// Reads no value. Returns `None` if the caller cannot find out.
    async fn has_new_version(&self, leak: &Leak) -> Option<bool> {
        let leaked = leak.version.as_deref()?;
        let target = leak.target()?;
        let region: Region = target.home().map_or(leak.region.as_str(), |home| home.region).parse().ok()?;
        match target {
            Reference::SecretsManager { id, .. } => {
                let input = json!({ "SecretId": id });
                let action = "secretsmanager.DescribeSecret";
                let secret =
                    cdkd_http::json(&self.config, &region, "secretsmanager", action, &input).await.ok()?;
                let stages = secret["VersionIdsToStages"][leaked].as_array();
                Some(!stages.is_some_and(|stages| stages.contains(&json!("AWSCURRENT"))))
            }
            Reference::Parameter { name, .. } => {
                let input = json!({ "Name": name });
                let found = cdkd_http::json(&self.config, &region, "ssm", "AmazonSSM.GetParameter", &input)
                    .await
                    .ok()?;
                Some(found["Parameter"]["Version"].as_u64()? != leaked.parse::<u64>().ok()?)
            }
        }
    }
}
