//! Finds credentials and region in the order of the CDK command line tool, so that an app is deployed to the account
//! for which it was synthesized.

use std::env;
use std::path::PathBuf;

use std::time::Duration;

use aws_config::environment::{EnvironmentVariableCredentialsProvider, EnvironmentVariableRegionProvider};
use aws_config::identity::IdentityCache;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::{ProfileFileCredentialsProvider, ProfileFileRegionProvider};
use aws_config::provider_config::ProviderConfig;
use aws_config::{BehaviorVersion, SdkConfig};
use aws_credential_types::credential_fn::provide_credentials_fn;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_credential_types::provider::error::CredentialsError;
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_smithy_http_client::tls::TlsContext;
use aws_types::os_shim_internal::{Env, Fs};

use crate::connection::{http_client, trusting};
use crate::mfa::{self, RolesWithMfa};

/// How long a sign-in may take. A `credential_process` may wait for a person.
pub(crate) const SIGN_IN: Duration = Duration::from_mins(10);

const BYTE_ORDER_MARK: char = '\u{feff}';

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the configuration that the environment gives.
pub async fn config() -> SdkConfig {
    let name = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
    Box::pin(load(name.as_deref().unwrap_or("default"), false)).await
}

/// Returns the configuration of a profile. Credentials come from it alone, even if the environment has some. The region
/// is that of the environment, or else that of the profile, or else that of the default profile.
pub async fn config_of_profile(name: &str) -> SdkConfig {
    Box::pin(load(name, true)).await
}

/// Whether one of the user's profiles may ask a question on the terminal, for a second factor or in a program of its own.
pub fn sign_in_may_prompt() -> bool {
    let profiles =
        read("AWS_CONFIG_FILE", "~/.aws/config") + &read("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials");
    profiles.contains("mfa_serial") || profiles.contains("credential_process")
}

/// With `is_chosen`, only the profile gives credentials.
async fn load(name: &str, is_chosen: bool) -> SdkConfig {
    let files = files();
    // The SDK reports a file that cannot be parsed when it needs credentials.
    let profiles =
        aws_config::profile::load(&Fs::real(), &Env::real(), &files, None).await.unwrap_or_default();
    let bundle =
        variable("AWS_CA_BUNDLE").or_else(|| Some(profiles.get_profile(name)?.get("ca_bundle")?.to_owned()));
    let tls = bundle.map_or_else(|| Ok(TlsContext::default()), |file| trusting(&file));
    let http = http_client(tls.clone().unwrap_or_default());
    let mut loader = aws_config::defaults(BehaviorVersion::v2026_01_12())
        .http_client(http.clone())
        .timeout_config(crate::time_limits::ordinary())
        .identity_cache(IdentityCache::lazy().load_timeout(SIGN_IN).build())
        .profile_files(files.clone())
        .profile_name(name);
    if is_chosen {
        let region_of = |name: &str| {
            ProfileFileRegionProvider::builder().profile_files(files.clone()).profile_name(name).build()
        };
        let regions = RegionProviderChain::first_try(EnvironmentVariableRegionProvider::new());
        loader = loader.region(regions.or_else(region_of(name)).or_else(region_of("default")).region().await);
    }
    let config = loader.load().await;
    let with = |provider| config.to_builder().credentials_provider(provider).build();
    if let Err(why) = tls {
        let refuse = move || std::future::ready(Err(CredentialsError::invalid_configuration(why.clone())));
        return with(SharedCredentialsProvider::new(provide_credentials_fn(refuse)));
    }
    let of_profile = |name: &str| {
        let provider = ProviderConfig::without_region()
            .with_region(config.region().cloned())
            .with_http_client(http.clone())
            .with_behavior_version(Some(BehaviorVersion::v2026_01_12()));
        let builder = ProfileFileCredentialsProvider::builder().configure(&provider);
        SharedCredentialsProvider::new(builder.profile_files(files.clone()).profile_name(name).build())
    };
    let roles = mfa::roles(&profiles, name);
    match if is_chosen || variable("AWS_ACCESS_KEY_ID").is_none() { roles.first() } else { None } {
        Some(first) => {
            let setting = |name: &str| first.get(name).unwrap_or_default();
            let source = match first.get("source_profile") {
                Some(source) if source != first.name() => of_profile(source),
                Some(_) => {
                    let token = first.get("aws_session_token").map(str::to_owned);
                    let id = setting("aws_access_key_id");
                    let secret = setting("aws_secret_access_key");
                    SharedCredentialsProvider::new(aws_credential_types::Credentials::new(
                        id, secret, token, None, "profile",
                    ))
                }
                None => SharedCredentialsProvider::new(EnvironmentVariableCredentialsProvider::new()),
            };
            with(SharedCredentialsProvider::new(RolesWithMfa { source: with(source), roles }))
        }
        None if is_chosen => with(of_profile(name)),
        None => config,
    }
}

/// Returns the files with the profiles. The SDK cannot read one that begins with a byte order mark, so it gets their
/// contents then.
fn files() -> EnvConfigFiles {
    let config = read("AWS_CONFIG_FILE", "~/.aws/config");
    let credentials = read("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials");
    if !config.starts_with(BYTE_ORDER_MARK) && !credentials.starts_with(BYTE_ORDER_MARK) {
        return EnvConfigFiles::default();
    }
    EnvConfigFiles::builder()
        .with_contents(EnvConfigFileKind::Config, config.trim_start_matches(BYTE_ORDER_MARK))
        .with_contents(EnvConfigFileKind::Credentials, credentials.trim_start_matches(BYTE_ORDER_MARK))
        .build()
}

/// Reads the file that a variable names, or else the usual one. As for the SDK, one that cannot be read is empty.
fn read(variable: &str, usual: &str) -> String {
    let path = env::var_os(variable).map_or_else(|| PathBuf::from(usual), PathBuf::from);
    let at_home = path.strip_prefix("~").ok().zip(env::home_dir()).map(|(rest, home)| home.join(rest));
    std::fs::read_to_string(at_home.unwrap_or(path)).unwrap_or_default()
}
