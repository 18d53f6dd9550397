//! Builds the SDK configuration from the environment and the AWS profile files.
//!
//! Credentials and region are looked up in the same order as by the CDK CLI, which differs from the SDK's. Otherwise an app could be
//! synthesized for one account and deployed to another. Start with `load`.

use std::env;
use std::iter::successors;
use std::num::NonZero;
use std::time::Duration;

use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::identity::IdentityCache;
use aws_config::imds::region::ImdsRegionProvider;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::{Profile, ProfileFileCredentialsProvider, ProfileSet};
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::{RetryConfig, RetryMode};
use aws_config::{Region, SdkConfig};
use aws_credential_types::credential_fn::provide_credentials_fn;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_credential_types::provider::error::CredentialsError;
use aws_smithy_http_client::tls::TlsContext;
use aws_types::os_shim_internal::{Env, Fs};

use crate::session::connection::{http_client, tls_with_ca_bundle};
use crate::session::mfa;
use crate::session::mfa::{LONGEST_CHAIN, RolesWithMfa};
use crate::session::profile_files::{ProfileFiles, is_quoted, name_for_sdk};

/// How long a sign-in may take. A `credential_process` may wait for a person.
pub(crate) const MAX_SIGN_IN_TIME: Duration = Duration::from_mins(10);

/// How a profile was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProfileChoice {
    /// The user has named the profile, so credentials in the environment are ignored.
    Explicit,
    /// The profile is that of the environment, or the default one. Access keys in the environment take precedence over it.
    FromEnvironment,
}

/// Returns an environment variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the configuration that the environment gives.
pub async fn config() -> SdkConfig {
    let name = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
    Box::pin(load(name.as_deref().unwrap_or("default"), ProfileChoice::FromEnvironment)).await
}

/// Returns the configuration of a profile. Credentials come from it alone, even if the environment has some. The region
/// is that of the environment, or else that of the profile, or else that of the default profile.
pub async fn config_of_profile(name: &str) -> SdkConfig {
    Box::pin(load(name, ProfileChoice::Explicit)).await
}

/// Whether one of the user's profiles may ask a question on the terminal, for a second factor or in a program of its own.
pub fn sign_in_may_prompt() -> bool {
    let files = ProfileFiles::read();
    files.mentions("mfa_serial") || files.mentions("credential_process")
}

/// Returns a sentence for each file of profiles, and each line of one, that cannot be read.
pub fn profile_warnings() -> Vec<String> {
    let files = ProfileFiles::read();
    files.warnings().into_iter().chain(files.error()).collect()
}

/// Returns a sentence for each credential setting whose value is in quotes. Such a value only matters if its profile is used.
pub fn quoted_profile_settings() -> Vec<String> {
    ProfileFiles::read().quoted_settings()
}

/// Adds to the error about an invalid region which variable or line of a file has set it.
pub(crate) fn with_origin_of_region(error: cdkd_core::Error, region: &str) -> cdkd_core::Error {
    let Some(origin) = origin_of_region(region) else { return error };

    if is_quoted(region) {
        let message = format!("{origin} has the region in quotes, which count as part of its name: {region}");
        return error.with_message(message).hint("remove the quotes");
    }
    let message = format!("{origin} sets the region to `{region}`, which is not the name of a region");
    error.with_message(message).hint("change it to the name of a region, such as `eu-west-1`")
}

/// Returns the variable, or else the file and the line, that sets this region.
fn origin_of_region(region: &str) -> Option<String> {
    for name in ["AWS_REGION", "AWS_DEFAULT_REGION"] {
        if variable(name).as_deref() == Some(region) {
            return Some(format!("the variable `{name}`"));
        }
    }
    ProfileFiles::read().place_of_region(region)
}

/// Loads the configuration for a profile.
async fn load(name: &str, choice: ProfileChoice) -> SdkConfig {
    let is_explicit = choice == ProfileChoice::Explicit;
    let name = &name_for_sdk(name);
    let profile_files = ProfileFiles::read();
    let files_for_sdk = profile_files.for_sdk();
    let profiles =
        aws_config::profile::load(&Fs::real(), &Env::real(), &files_for_sdk, None).await.unwrap_or_default();

    // Everything but the credentials comes first: TLS, timeouts, retries and the region.
    let tls = tls_settings(profiles.get_profile(name));
    let http = http_client(tls.clone().unwrap_or_default());
    let mut loader = aws_config::defaults(cdkd_http::behavior_version())
        .http_client(http.clone())
        .timeout_config(crate::session::time_limits::ordinary())
        .identity_cache(IdentityCache::lazy().load_timeout(MAX_SIGN_IN_TIME).build())
        .profile_files(files_for_sdk.clone())
        .profile_name(name);
    if let Some(retries) = fallback_retries(profiles.get_profile(name)) {
        loader = loader.retry_config(retries);
    }

    let provider_config = ProviderConfig::without_region()
        .with_http_client(http)
        .with_behavior_version(Some(cdkd_http::behavior_version()));
    let mut regions = RegionProviderChain::first_try(chosen_region(&profiles, name));
    if !is_explicit {
        regions = regions.or_else(ImdsRegionProvider::builder().configure(&provider_config).build());
    }
    let config = loader.region(regions).load().await;

    let with_credentials = |provider| config.to_builder().credentials_provider(provider).build();
    let uses_profile = is_explicit || variable("AWS_ACCESS_KEY_ID").is_none();
    // This function cannot fail, so a broken CA bundle or profile file is reported when credentials are first needed.
    let file_error = if uses_profile { profile_files.error() } else { None };
    if let Some(why) = tls.err().or(file_error) {
        return with_credentials(failing_credentials(why));
    }

    let profile_credentials = |name: &str| {
        let provider_config = provider_config.clone().with_region(config.region().cloned());
        let builder = ProfileFileCredentialsProvider::builder().configure(&provider_config);
        SharedCredentialsProvider::new(
            builder.profile_files(files_for_sdk.clone()).profile_name(name).build(),
        )
    };
    // The SDK ignores `mfa_serial`, so roles that need MFA get a provider of their own.
    let roles = if uses_profile { mfa::roles_from_first_with_mfa(&profiles, name) } else { Vec::new() };
    if let Some(first_role) = roles.first() {
        // The first role is assumed with the credentials of its source profile, with its own access keys, or with those of the
        // environment.
        let source_credentials = match first_role.get("source_profile") {
            Some(source) if source != first_role.name() => profile_credentials(source),
            Some(_) => access_keys_of(first_role),
            None => SharedCredentialsProvider::new(EnvironmentVariableCredentialsProvider::new()),
        };
        let provider = RolesWithMfa { source: with_credentials(source_credentials), roles };
        return with_credentials(SharedCredentialsProvider::new(provider));
    }

    // `config` has the SDK's default chain, which tries the access keys of the environment before the profile. An
    // explicit profile must not use those.
    if is_explicit { with_credentials(profile_credentials(name)) } else { config }
}

/// Returns the TLS settings for the CA bundle of the environment, or else of the profile. The error says why the bundle cannot be used.
fn tls_settings(profile: Option<&Profile>) -> Result<TlsContext, String> {
    let bundle_of_profile = profile.and_then(|profile| profile.get("ca_bundle")).map(str::to_owned);
    match variable("AWS_CA_BUNDLE").or(bundle_of_profile) {
        Some(file) => tls_with_ca_bundle(&file),
        None => Ok(TlsContext::default()),
    }
}

/// Returns a credentials provider that always fails with this reason.
fn failing_credentials(why: String) -> SharedCredentialsProvider {
    let fail = move || std::future::ready(Err(CredentialsError::invalid_configuration(why.clone())));
    SharedCredentialsProvider::new(provide_credentials_fn(fail))
}

/// Returns a credentials provider with the access keys that are written in a profile.
fn access_keys_of(profile: &Profile) -> SharedCredentialsProvider {
    let id = profile.get("aws_access_key_id").unwrap_or_default();
    let secret = profile.get("aws_secret_access_key").unwrap_or_default();
    let token = profile.get("aws_session_token").map(str::to_owned);
    SharedCredentialsProvider::new(aws_credential_types::Credentials::new(id, secret, token, None, "profile"))
}

/// Returns the region of the environment, or else of the profile, the default profile, or a `source_profile`, in this order.
fn chosen_region(profiles: &ProfileSet, name: &str) -> Option<Region> {
    let chosen = profiles.get_profile(name);
    let sources = successors(chosen, |profile| profiles.get_profile(profile.get("source_profile")?));
    let mut candidates =
        chosen.into_iter().chain(profiles.get_profile("default")).chain(sources.take(LONGEST_CHAIN));

    let from_environment = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    from_environment
        .or_else(|| candidates.find_map(|profile| profile.get("region")).map(str::to_owned))
        .map(Region::new)
}

/// Returns a retry configuration if the SDK would panic on the user's settings, as it does on an empty value or the AWS
/// CLI's mode `legacy`. `None` means that the settings are valid or absent, so that the SDK can read them itself.
fn fallback_retries(profile: Option<&Profile>) -> Option<RetryConfig> {
    let setting =
        |variable: &str, key: &str| env::var(variable).ok().or_else(|| Some(profile?.get(key)?.to_owned()));
    let attempts = setting("AWS_MAX_ATTEMPTS", "max_attempts").map(|text| text.parse::<NonZero<u32>>());
    let mode = setting("AWS_RETRY_MODE", "retry_mode").map(|text| text.parse::<RetryMode>());

    match (attempts, mode) {
        (Some(Err(_)), _) | (None, Some(Err(_))) => Some(RetryConfig::standard()),
        (Some(Ok(attempts)), Some(Err(_))) => Some(RetryConfig::standard().with_max_attempts(attempts.get())),
        _ => None,
    }
}
