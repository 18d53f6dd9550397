//! Lets a repository share a layer of another one. The API of ECR cannot do that, so this alone uses the OCI registry
//! protocol. Start with `ImageRegistry::share_layer`.

use aws_smithy_types::error::ErrorMetadata;
use cdkd_http as http;
use cdkd_http::Request;
use serde_json::Value;

use super::{ImageRegistry, Result, refusal, registry_host};
use crate::clients::failure::{Failure, Refusal};

/// What a request of the OCI registry protocol needs.
pub(super) struct Login {
    endpoint: String,
    /// The value of the header `Authorization`.
    authorization: String,
}

impl ImageRegistry {
    /// Lets a repository share a layer of another one, so that no bytes are copied. Returns false if the registry does
    /// not allow this, or if the repositories are encrypted in different ways. The caller then has to copy the layer.
    /// Once it has returned false, it does so for all later layers without asking the registry.
    pub async fn share_layer(&self, from: &str, to: &str, digest: &str) -> Result<bool> {
        if !self.shares_layers.get() {
            return Ok(false);
        }
        let Login { endpoint, authorization } = self.login.get_or_try_init(|| self.log_in()).await?;
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("mount", digest), ("from", from)])
            .finish();
        let request = Request {
            method: "POST",
            endpoint: endpoint.clone(),
            path: format!("/v2/{to}/blobs/uploads/?{query}"),
            headers: vec![("authorization", authorization.clone())],
            body: String::new(),
        };
        // The header `Authorization` has the login, so the request is not signed.
        let signing_service = None;
        match http::send(&self.config, signing_service, request, registry_error).await {
            // `201 Created` means that the repository has the layer now.
            Ok(response) if response.status == 201 => Ok(true),
            Err(failure) if !matches!(failure.status, Some(400..=404)) => {
                Err(refusal(failure, "ecr:InitiateLayerUpload", "share a layer with", to))
            }
            // Either the registry has begun an ordinary upload instead, which expires unused. Or it has refused with a
            // status from 400 to 404, as it does without a permission on the source. In both cases the caller can still
            // copy the bytes.
            _ => {
                self.shares_layers.set(false);
                Ok(false)
            }
        }
    }

    async fn log_in(&self) -> Result<Login> {
        let response = self.ecr.get_authorization_token().send().await.map_err(|error| {
            Refusal::Other(
                Failure::from_sdk(&error)
                    .into_error(&format!("log in to the ECR registry of {}", self.region)),
            )
        })?;
        let token = response.authorization_data().iter().find_map(|data| data.authorization_token());
        let host = format!("https://{}", registry_host(&self.account, &self.region));
        let endpoint = self.config.endpoint_url().map_or(host, str::to_owned);
        Ok(Login { endpoint, authorization: format!("Basic {}", token.unwrap_or_default()) })
    }
}

/// Reads the code and the message from an error of the registry protocol.
fn registry_error(body: &[u8]) -> ErrorMetadata {
    let response: Value = serde_json::from_slice(body).unwrap_or_default();
    let error = &response["errors"][0];
    let text = |name: &str| error[name].as_str().unwrap_or_default();
    ErrorMetadata::builder().code(text("code")).message(text("message")).build()
}
