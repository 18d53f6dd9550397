//! Finds out where a container image for `cdkdctl local` comes from. If its address matches an image asset of the app,
//! the image is built or loaded from the cloud assembly. Otherwise it is pulled from its registry.

use super::{Values, plain, unresolved, unsupported};
use crate::assembly::manifests::asset_manifest::{ImageBuild, ImageSource};
use crate::error::Result;
use crate::secrets::dynamic_reference::HEAD;
use crate::value::Node;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Image {
    Asset {
        tag: String,
        source: Box<ImageSource>,
    },
    /// The address in a registry.
    Published(String),
}

impl Image {
    /// Identifies an image from its address. `symbolic` is the address according to the template alone, and `resolved`
    /// has deployed values filled in. The template is tried first, because it names the current asset and not the
    /// deployed one.
    pub(super) fn from_values(values: &Values<'_>, symbolic: &Node, resolved: &Node) -> Result<Self> {
        let asset = [symbolic, resolved].into_iter().find_map(|address| asset(values, address.as_plain()?));
        asset.or_else(|| plain(resolved).map(Self::Published)).ok_or_else(|| unresolved("Image", resolved))
    }
}

/// Returns the asset that the app publishes under an address.
fn asset(values: &Values<'_>, address: &str) -> Option<Image> {
    let (registry, name) = address.split_once('/')?;
    let (repository, tag) = name.rsplit_once(':')?;
    if !registry.contains(".dkr.ecr.") {
        return None;
    }
    values.app.templates.iter().enumerate().find_map(|(position, template)| {
        let redirections = values.app.assets(position);
        let mut assets = template.manifests.iter().flat_map(|manifest| manifest.images.values());
        let found = assets.find(|asset| {
            asset.destinations.values().any(|destination| {
                let redirected =
                    redirections.repository(&destination.repository, destination.access.region.as_deref());
                redirections.fill(&destination.tag) == tag
                    && (redirections.fill(&destination.repository) == repository || redirected == repository)
            })
        })?;
        Some(Image::Asset { tag: tag.to_owned(), source: Box::new(found.source.clone()) })
    })
}

/// Returns the arguments of `docker build` in the folder of an image, without the tag and the folder.
///
/// Fails with `InvalidInput` if a secret would be an argument.
pub fn build_arguments(build: &ImageBuild) -> Result<Vec<String>> {
    if build.secrets.values().chain(build.args.values()).any(|value| value.contains(HEAD)) {
        return Err(unsupported("{{resolve:…}} in buildArgs or buildSecrets"));
    }
    let options = [
        ("file", &build.file),
        ("target", &build.target),
        ("platform", &build.platform),
        ("network", &build.network),
        ("ssh", &build.ssh),
    ];

    let options =
        options.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)));
    let args = build.args.iter().map(|(name, value)| format!("--build-arg={name}={value}"));
    let contexts = build.contexts.iter().map(|(name, value)| format!("--build-context={name}={value}"));
    let secrets = build.secrets.iter().map(|(id, value)| format!("--secret=id={id},{value}"));
    let cache = build.cache_disabled.then(|| "--no-cache".to_owned());
    Ok(options.chain(args).chain(contexts).chain(secrets).chain(cache).collect())
}
