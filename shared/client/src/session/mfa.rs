//! Supports AWS profiles with `mfa_serial`, which the Rust SDK ignores. For such a profile, this credentials provider asks for the MFA code
//! on the terminal, and assumes the role itself. Profiles can be chained with `source_profile`, so there may be several roles.
//!
//! Source: AWS CLI User Guide, "Using multi-factor authentication".

use std::io::{self, Write as _};
use std::time::SystemTime;

use aws_config::SdkConfig;
use aws_config::profile::{Profile, ProfileSet};
use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider, future};

/// The longest chain of `source_profile` that is followed. A longer one is a cycle, which the SDK reports.
pub(crate) const LONGEST_CHAIN: usize = 16;

/// Returns the profiles whose roles have to be assumed in order, from the first one with `mfa_serial` to the profile
/// `name`. The list is empty if no role needs MFA.
///
/// For example, `prod` has the `source_profile` `admin`, which has `mfa_serial` and the `source_profile` `base`. The
/// result is `admin`, then `prod`, and the SDK provides the credentials of `base`.
pub(crate) fn roles_from_first_with_mfa(profiles: &ProfileSet, name: &str) -> Vec<Profile> {
    let chain =
        std::iter::successors(profiles.get_profile(name), |profile| source_profile(profiles, profile));
    let mut roles = Vec::new();
    for profile in chain.take(LONGEST_CHAIN) {
        if profile.get("role_arn").is_none() {
            break;
        }
        roles.push(profile.clone());
    }

    // The role at the end of the chain is assumed first. The SDK can assume those that come before the first one with MFA.
    roles.reverse();
    roles.into_iter().skip_while(|profile| profile.get("mfa_serial").is_none()).collect()
}

/// Returns the profile that `source_profile` names. A profile that names itself has its own access keys, and so ends the chain.
fn source_profile<'p>(profiles: &'p ProfileSet, profile: &Profile) -> Option<&'p Profile> {
    let source_name = profile.get("source_profile")?;
    if source_name == profile.name() { None } else { profiles.get_profile(source_name) }
}

/// A credentials provider that assumes `roles` in order, and returns the credentials of the last one.
#[derive(Debug)]
pub(crate) struct RolesWithMfa {
    /// The configuration with the credentials that assume the first role.
    pub source: SdkConfig,
    pub roles: Vec<Profile>,
}

impl ProvideCredentials for RolesWithMfa {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            let mut config = self.source.clone();
            let mut last_credentials = None;
            for role in &self.roles {
                let credentials = Box::pin(assume(&config, role)).await?;
                let provider = SharedCredentialsProvider::new(credentials.clone());
                last_credentials = Some(credentials);
                config = config.into_builder().credentials_provider(provider).build();
            }
            last_credentials.ok_or_else(|| {
                CredentialsError::not_loaded(
                    "the AWS profile asks for MFA, but has no `role_arn`; add the role to assume to the \
                 profile",
                )
            })
        })
    }
}

/// Assumes the role of a profile, and first asks for the MFA code if the profile has `mfa_serial`.
async fn assume(config: &SdkConfig, role: &Profile) -> Result<Credentials, CredentialsError> {
    let setting = |name: &str| role.get(name).map(str::to_owned);
    let request = aws_sdk_sts::Client::new(config)
        .assume_role()
        .set_role_arn(setting("role_arn"))
        .role_session_name(role.get("role_session_name").unwrap_or("cdkdctl"))
        .set_external_id(setting("external_id"))
        .set_duration_seconds(role.get("duration_seconds").and_then(|seconds| seconds.parse().ok()))
        .set_serial_number(setting("mfa_serial"))
        .set_token_code(role.get("mfa_serial").map(ask_for_code).transpose()?);

    let credentials = request.send().await.map_err(CredentialsError::provider_error)?.credentials;
    let credentials =
        credentials.ok_or_else(|| CredentialsError::unhandled("STS has returned no credentials"))?;
    let expires = SystemTime::try_from(credentials.expiration).ok();
    Ok(Credentials::new(
        credentials.access_key_id,
        credentials.secret_access_key,
        Some(credentials.session_token),
        expires,
        "mfa",
    ))
}

/// Asks for the MFA code. Blocking is fine, because nothing else can proceed without credentials.
fn ask_for_code(device: &str) -> Result<String, CredentialsError> {
    let mut code = String::new();
    write!(io::stderr(), "MFA code for {device}: ")
        .and_then(|()| io::stdin().read_line(&mut code))
        .map_err(CredentialsError::provider_error)?;
    match code.trim() {
        "" => Err(CredentialsError::provider_error(format!("no MFA code was entered for {device}"))),
        code => Ok(code.to_owned()),
    }
}
