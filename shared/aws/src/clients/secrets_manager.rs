//! A minimal client for Secrets Manager, written by hand to avoid the build time and the size of the SDK crate.
//!
//! cdkd uses it to resolve dynamic references, to search the state for leaked secrets, and to store secret attributes of resources.
//!
//! Source: AWS Secrets Manager API Reference.

use aws_config::SdkConfig;
use cdkd_core::name::Region;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::failure::Failure;

/// The value of a secret. It does not implement `Debug`, so that it cannot be logged.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SecretValue {
    /// A binary secret has none.
    pub secret_string: Option<String>,
    pub version_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Version {
    pub version_id: String,
    #[serde(rename = "VersionStages")]
    stages: Option<Vec<String>>,
}

impl Version {
    pub fn is_current(&self) -> bool {
        self.stages.iter().flatten().any(|stage| stage == "AWSCURRENT")
    }
}

/// A response of `ListSecretVersionIds`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    versions: Option<Vec<Version>>,
    next_token: Option<String>,
}

/// A response of `DescribeSecret`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Description {
    version_ids_to_stages: Option<Map<String, Value>>,
}

/// The Secrets Manager of a region.
pub(crate) struct SecretsManager {
    config: SdkConfig,
    region: Region,
}

impl SecretsManager {
    pub fn new(config: &SdkConfig, region: &Region) -> Self {
        Self { config: super::retrying(config, region), region: region.clone() }
    }

    pub async fn call<T: DeserializeOwned>(&self, action: &str, input: &Value) -> Result<T, Failure> {
        let action = format!("secretsmanager.{action}");
        let send =
            async || cdkd_http::json(&self.config, &self.region, "secretsmanager", &action, input).await;
        let output = super::despite_throttling(send).await?;
        serde_json::from_value(output).map_err(|_| Failure::unreadable())
    }

    /// Returns the value of a secret with this stage or version. Without either, returns the current value.
    pub async fn value(
        &self,
        id: &str,
        stage: Option<&str>,
        version: Option<&str>,
    ) -> Result<SecretValue, Failure> {
        let mut input = json!({ "SecretId": id });
        if let Some(stage) = stage {
            input["VersionStage"] = stage.into();
        }
        if let Some(version) = version {
            input["VersionId"] = version.into();
        }
        self.call("GetSecretValue", &input).await
    }

    /// Returns the ids of the versions that have a stage, such as `AWSCURRENT` or `AWSPREVIOUS`. Unlike `versions`,
    /// this needs no paging. The search for leaked secrets uses it to see whether a secret has a new version.
    pub(crate) async fn staged_versions(&self, id: &str) -> Result<Vec<String>, Failure> {
        let found: Description = self.call("DescribeSecret", &json!({ "SecretId": id })).await?;
        Ok(found
            .version_ids_to_stages
            .into_iter()
            .flatten()
            .map(|(version_id, _stages)| version_id)
            .collect())
    }

    /// Returns all versions. Those without a stage still have their values until AWS deletes them.
    pub async fn versions(&self, id: &str) -> Result<Vec<Version>, Failure> {
        let mut versions = Vec::new();
        let mut input = json!({ "SecretId": id, "IncludeDeprecated": true });
        loop {
            let page: Page = self.call("ListSecretVersionIds", &input).await?;
            versions.extend(page.versions.into_iter().flatten());
            let Some(token) = page.next_token else { return Ok(versions) };
            input["NextToken"] = token.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::tests::scripted;

    #[tokio::test]
    async fn versions_come_from_all_pages_and_a_broken_response_is_an_error() {
        let (config, script) = scripted([
            Some((200, r#"{"Versions": [{"VersionId": "old"}], "NextToken": "t"}"#)),
            Some((200, r#"{"Versions": [{"VersionId": "new", "VersionStages": ["AWSCURRENT"]}]}"#)),
            Some((200, r#"{"SecretString": "hunter2"#)),
        ]);
        let client = SecretsManager::new(&config, &"eu-west-1".parse().unwrap());
        let versions = client.versions("db").await.unwrap();
        let found: Vec<_> =
            versions.iter().map(|version| (version.version_id.as_str(), version.is_current())).collect();
        assert_eq!(found, [("old", false), ("new", true)]);
        let failure = client.value("db", None, Some("old")).await.err().unwrap();
        assert!(failure.unknown() && !failure.message.contains("hunter2"), "{failure:?}");
        let asked = script.asked.lock().unwrap();
        assert_eq!(asked[1][0], "https://secretsmanager.eu-west-1.amazonaws.com/");
        assert!(asked[1][2].contains(r#""NextToken":"t""#));
        assert_eq!(asked[2][2], r#"{"SecretId":"db","VersionId":"old"}"#);
    }
}
