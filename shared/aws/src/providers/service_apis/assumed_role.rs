//! Assumes the role with which the requests to the services are signed. Start with `AssumedRole`.

use std::time::SystemTime;

use aws_config::SdkConfig;
use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, future};
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use cdkd_core::name::Region;
use cdkd_http as http;

use crate::clients;
use crate::clients::failure::Failure;

/// Provides the credentials of a role. The SDK caches them until they expire. The SDK's own provider would add a fifth of a megabyte to
/// the function.
#[derive(Debug)]
pub(super) struct AssumedRole {
    pub(super) config: SdkConfig,
    pub(super) role: String,
}

impl AssumedRole {
    pub(super) async fn assume(&self) -> Result<Credentials, Failure> {
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", "AssumeRole")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &self.role)
            .append_pair("RoleSessionName", "cdkd")
            .finish();

        let region = self.config.region().and_then(|region| region.as_ref().parse::<Region>().ok());
        let region = region.ok_or_else(Failure::unreadable)?;
        let response =
            http::form(&clients::retrying(&self.config, &region), &region, "sts", form).await?.xml()?;

        let credentials = &response["AssumeRoleResult"]["Credentials"];
        let credential_field = |name: &str| credentials[name].as_str().unwrap_or_default().to_owned();
        let expires = DateTime::from_str(&credential_field("Expiration"), Format::DateTime);
        let expires = expires.ok().and_then(|time| SystemTime::try_from(time).ok());
        let token = Some(credential_field("SessionToken"));
        // The SDK uses this label only to describe where credentials come from. It is the same for every role.
        let provider_name = "cdkd-exec";
        Ok(Credentials::new(
            credential_field("AccessKeyId"),
            credential_field("SecretAccessKey"),
            token,
            expires,
            provider_name,
        ))
    }
}

impl ProvideCredentials for AssumedRole {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            self.assume().await.map_err(|failure| {
                let message = format!("the role {} cannot be assumed: {}", self.role, failure.message);
                CredentialsError::provider_error(message)
            })
        })
    }
}
