//! The secrets in which cdkd keeps what handlers have returned with `NoEcho`.
//!
//! Source: AWS Secrets Manager API Reference, `CreateSecret`, `PutSecretValue` and `DeleteSecret`.

use std::collections::BTreeMap;

use cdkd_core::secrets::attribute_store::PREFIX;
use cdkd_http::Failure;
use serde_json::{Value, json};

use super::cloud::text;
use super::faults::failure;
use super::services::unknown;

/// The current version of each secret, by its name.
#[derive(Default)]
pub struct AttributeStores(BTreeMap<String, Version>);

#[derive(PartialEq, Eq)]
struct Version {
    id: String,
    content: String,
}

/// Returns the store that a request to Secrets Manager is about.
pub fn name_in(input: &Value) -> Option<&str> {
    input["SecretId"].as_str().or(input["Name"].as_str()).filter(|name| name.starts_with(PREFIX))
}

impl AttributeStores {
    pub fn answer(&mut self, name: &str, action: &str, input: &Value) -> Result<Value, Failure> {
        let sent = Version {
            id: text(input, "ClientRequestToken").to_owned(),
            content: text(input, "SecretString").to_owned(),
        };
        let exists = || failure(400, "ResourceExistsException", "The secret or its version exists already.");

        match (action, self.0.get(name)) {
            ("CreateSecret" | "PutSecretValue", Some(current)) if *current == sent => {}
            ("PutSecretValue", Some(current)) if current.id == sent.id => return Err(exists()),
            ("CreateSecret", Some(_)) => return Err(exists()),
            ("CreateSecret", None) | ("PutSecretValue", Some(_)) => {
                self.0.insert(name.to_owned(), sent);
            }
            ("DeleteSecret", _) => drop(self.0.remove(name)),
            (_, None) => return Err(failure(400, "ResourceNotFoundException", "There is no such secret.")),
            ("GetSecretValue", Some(Version { id, content })) => {
                return Ok(json!({ "SecretString": content, "VersionId": id }));
            }
            ("DescribeSecret", Some(Version { id, .. })) => {
                return Ok(json!({ "VersionIdsToStages": { id: ["AWSCURRENT"] } }));
            }
            ("ListSecretVersionIds", Some(Version { id, .. })) => {
                return Ok(json!({ "Versions": [{ "VersionId": id, "VersionStages": ["AWSCURRENT"] }] }));
            }
            _ => unknown(action),
        }
        Ok(json!({}))
    }
}
