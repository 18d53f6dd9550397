//! A minimal client for SSM Parameter Store, from which cdkd resolves dynamic references and template parameters.
//!
//! It is written by hand, because the SDK crate of Systems Manager takes longer to build than any other, and only six actions are needed.

use aws_config::SdkConfig;
use cdkd_core::name::Region;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::failure::Failure;

/// A version of a parameter. It has no `Debug`, because its value may be a secret.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Parameter {
    pub name: String,
    #[serde(rename = "Type")]
    kind: String,
    /// It is empty in a response that only describes parameters.
    #[serde(default)]
    pub value: String,
    pub version: i64,
}

impl Parameter {
    pub fn is_secret(&self) -> bool {
        self.kind == "SecureString"
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GetParameterResponse {
    parameter: Parameter,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    parameters: Vec<Parameter>,
    next_token: Option<String>,
}

/// The Parameter Store of a region.
pub(crate) struct ParameterStore {
    config: SdkConfig,
    region: Region,
}

impl ParameterStore {
    pub fn new(config: &SdkConfig, region: &Region) -> Self {
        Self { config: super::retrying(config, region), region: region.clone() }
    }

    /// Sends an action of Systems Manager, such as `GetParameter`, and parses its response.
    pub async fn call<T: DeserializeOwned>(&self, action: &str, input: &Value) -> Result<T, Failure> {
        let output =
            cdkd_http::json(&self.config, &self.region, "ssm", &format!("AmazonSSM.{action}"), input).await?;
        serde_json::from_value(output).map_err(|_| Failure::unreadable())
    }

    pub async fn get(&self, name: &str, decrypt: bool) -> Result<Parameter, Failure> {
        let response: GetParameterResponse =
            self.call("GetParameter", &json!({ "Name": name, "WithDecryption": decrypt })).await?;
        Ok(response.parameter)
    }

    /// Sends an action whose response has a list `Parameters`, and returns the parameters of all its pages.
    pub async fn list(&self, action: &str, mut input: Value) -> Result<Vec<Parameter>, Failure> {
        let mut parameters = Vec::new();
        loop {
            let page: Page = self.call(action, &input).await?;
            parameters.extend(page.parameters);
            let Some(token) = page.next_token.filter(|token| !token.is_empty()) else {
                return Ok(parameters);
            };
            input["NextToken"] = token.into();
        }
    }
}
