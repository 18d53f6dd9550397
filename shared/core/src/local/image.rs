//! Finds out where a container image for `cdkdctl local` comes from. If its address matches an image asset of the app,
//! the image is built or loaded from the cloud assembly. Otherwise it is pulled from its registry.

use super::{Values, plain, unresolved, unsupported};
use crate::assembly::manifests::asset_manifest::{ImageBuild, ImageDestination, ImageSource};
use crate::assets::table::AssetRedirections;
use crate::error::Result;
use crate::secrets::dynamic_reference;
use crate::value::Node;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Image {
    /// An image asset of the app. `tag` is the tag under which the app publishes it, and a local build gets it too.
    Asset { tag: String, source: Box<ImageSource> },
    /// An image that is no asset of the app, with the address from which it is pulled.
    Published(String),
}

impl Image {
    /// Identifies an image from its address. `symbolic` is the address according to the template alone, and `resolved`
    /// has deployed values filled in. The template is tried first, because it names the current asset and not the
    /// deployed one.
    pub(super) fn from_values(values: &Values<'_>, symbolic: &Node, resolved: &Node) -> Result<Self> {
        for address in [symbolic, resolved] {
            if let Some(address) = address.as_plain()
                && let Some(asset) = find_asset(values, address)
            {
                return Ok(asset);
            }
        }

        let address = plain(resolved).ok_or_else(|| unresolved("Image", resolved))?;
        Ok(Self::Published(address))
    }
}

/// Returns the asset that the app publishes under an address of the form `registry/repository:tag`.
fn find_asset(values: &Values<'_>, address: &str) -> Option<Image> {
    let (registry, name) = address.split_once('/')?;
    let (repository, tag) = name.rsplit_once(':')?;
    if !registry.contains(".dkr.ecr.") {
        return None;
    }

    for (position, template) in values.app.templates.iter().enumerate() {
        let redirections = values.app.assets(position);
        for asset in template.manifests.iter().flat_map(|manifest| manifest.images.values()) {
            let mut destinations = asset.destinations.values();
            if destinations.any(|destination| has_address(destination, &redirections, repository, tag)) {
                return Some(Image::Asset { tag: tag.to_owned(), source: Box::new(asset.source.clone()) });
            }
        }
    }
    None
}

/// Whether a destination has this repository and tag. A deploy redirects images to cdkd's own repository, so both the
/// repository of the manifest and the redirected one count.
fn has_address(
    destination: &ImageDestination,
    redirections: &AssetRedirections,
    repository: &str,
    tag: &str,
) -> bool {
    // The tag and the repository in a manifest may have placeholders such as `${AWS::AccountId}`. An address has none.
    if redirections.fill_placeholders(&destination.tag) != tag {
        return false;
    }
    let declared = redirections.fill_placeholders(&destination.repository);
    let redirected = redirections.repository(&destination.repository, destination.access.region.as_deref());
    declared == repository || redirected == repository
}

/// Returns the arguments of `docker build` in the folder of an image, without the tag and the folder. The
/// `outputs`, `cache_from` and `cache_to` of the build are not passed on.
///
/// Fails with `InvalidInput` if a secret would be an argument.
pub fn build_arguments(build: &ImageBuild) -> Result<Vec<String>> {
    let mut passed_values = build.secrets.values().chain(build.args.values());
    if passed_values.any(|value| value.contains(dynamic_reference::HEAD)) {
        return Err(unsupported("{{resolve:…}} in buildArgs or buildSecrets"));
    }

    let options = [
        ("file", &build.file),
        ("target", &build.target),
        ("platform", &build.platform),
        ("network", &build.network),
        ("ssh", &build.ssh),
    ];

    let mut arguments = Vec::new();
    for (name, value) in options {
        if let Some(value) = value {
            arguments.push(format!("--{name}={value}"));
        }
    }

    arguments.extend(build.args.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
    arguments.extend(build.contexts.iter().map(|(name, value)| format!("--build-context={name}={value}")));
    arguments.extend(build.secrets.iter().map(|(id, value)| format!("--secret=id={id},{value}")));
    if build.cache_disabled {
        arguments.push("--no-cache".to_owned());
    }
    Ok(arguments)
}
