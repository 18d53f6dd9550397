//! Recognizes the old storage by the names that `cdk bootstrap` gives it by default. Start with
//! `bootstrap_destinations`.

use super::{Placeholders, StorageKind};
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::name::Region;

/// Returns the buckets and repositories in the manifests that have to be redirected: those with a default name of `cdk
/// bootstrap`, in the account and region of the stack. A name occurs once for each of its assets, with its placeholders
/// filled.
pub(super) fn bootstrap_destinations(
    manifests: &[AssetManifest],
    placeholders: &Placeholders,
) -> Vec<(StorageKind, String)> {
    let mut destinations = Vec::new();
    let mut add_if_redirected = |kind: StorageKind, name: &str, region: Option<&str>| {
        let name = placeholders.fill(name);
        if is_in_own_region(placeholders, region) && is_bootstrap_default(kind, &name, placeholders) {
            destinations.push((kind, name));
        }
    };

    for manifest in manifests {
        for destination in manifest.files.values().flat_map(|file| file.destinations.values()) {
            add_if_redirected(StorageKind::Bucket, &destination.bucket, destination.access.region.as_deref());
        }
        for destination in manifest.images.values().flat_map(|image| image.destinations.values()) {
            add_if_redirected(
                StorageKind::Repository,
                &destination.repository,
                destination.access.region.as_deref(),
            );
        }
    }
    destinations
}

/// Whether a destination is in the region of the stack, as one that names no region is. Upper and lower case do not
/// matter (requirement A15).
pub(super) fn is_in_own_region(placeholders: &Placeholders, region: Option<&str>) -> bool {
    region.is_none_or(|region| placeholders.fill(region).eq_ignore_ascii_case(placeholders.region.as_str()))
}

/// Whether `cdk bootstrap` would give storage of this account and region this name by default.
fn is_bootstrap_default(kind: StorageKind, name: &str, placeholders: &Placeholders) -> bool {
    let Some((account, region)) = bootstrap_environment(kind, name) else { return false };
    account == placeholders.account.as_str() && region == placeholders.region.as_str()
}

/// Returns the account and the region in a name that `cdk bootstrap` gives storage by default:
/// `cdk-<qualifier>-assets-<account>-<region>` or `cdk-<qualifier>-container-assets-<account>-<region>`. A
/// qualifier has 1 to 10 of the characters `[a-z0-9_-]` (requirement A11).
pub(crate) fn bootstrap_environment(kind: StorageKind, name: &str) -> Option<(&str, &str)> {
    let infix = match kind {
        StorageKind::Bucket => "-assets-",
        StorageKind::Repository => "-container-assets-",
    };
    let (qualifier, environment) = name.strip_prefix("cdk-")?.rsplit_once(infix)?;
    let (account, region) = environment.split_once('-')?;
    let is_account = account.len() == 12 && account.bytes().all(|c| c.is_ascii_digit());
    let is_default_name = is_qualifier(qualifier) && is_account && region.parse::<Region>().is_ok();
    is_default_name.then_some((account, region))
}

/// Whether a text can be the qualifier in a name of `cdk bootstrap`, as `hnb659fds` is.
pub(crate) fn is_qualifier(text: &str) -> bool {
    (1..=10).contains(&text.len())
        && text.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'_' || c == b'-')
}
