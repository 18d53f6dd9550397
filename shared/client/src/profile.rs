//! Finds credentials and region in the order of the CDK command line tool, so that an app is deployed to the account
//! for which it was synthesized.

use std::env;
use std::path::PathBuf;

use aws_config::environment::EnvironmentVariableRegionProvider;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::{ProfileFileCredentialsProvider, ProfileFileRegionProvider};
use aws_config::provider_config::ProviderConfig;
use aws_config::{BehaviorVersion, ConfigLoader, SdkConfig};
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};

use crate::http_client;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns the configuration that the environment gives.
pub async fn config() -> SdkConfig {
    let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let mut loader = loader(files());
    if let Some(name) = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE")) {
        loader = loader.profile_name(name);
    }
    loader.load().await
}

/// Returns the configuration of a profile. Credentials come from it alone, even if the environment has some. The region
/// is that of the environment, or else that of the profile, or else that of the default profile.
pub async fn config_of_profile(name: &str) -> SdkConfig {
    let files = files();
    let region_of = |name: &str| {
        ProfileFileRegionProvider::builder().profile_files(files.clone()).profile_name(name).build()
    };
    let regions = RegionProviderChain::first_try(EnvironmentVariableRegionProvider::new())
        .or_else(region_of(name))
        .or_else(region_of("default"));
    let region = regions.region().await;
    let provider = ProviderConfig::without_region()
        .with_region(region.clone())
        .with_http_client(http_client())
        .with_behavior_version(Some(BehaviorVersion::v2026_01_12()));
    let credentials = ProfileFileCredentialsProvider::builder()
        .configure(&provider)
        .profile_files(files.clone())
        .profile_name(name);
    loader(files).profile_name(name).region(region).credentials_provider(credentials.build()).load().await
}

fn loader(files: EnvConfigFiles) -> ConfigLoader {
    aws_config::defaults(BehaviorVersion::v2026_01_12()).http_client(http_client()).profile_files(files)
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
