//! Tells the images that the assembly builds from those that come from a registry.

use serde_json::Value;

use super::{plain, unresolved, unsupported};
use crate::assembly::asset_manifest::{AssetManifest, ImageBuild, ImageSource};
use crate::error::Result;
use crate::value::Node;

/// The address of a container image. It may have placeholders of `Fn::Sub`, if the image is an asset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image(pub String);

impl Image {
    /// The template names the current asset, where the record would name the deployed one.
    pub(super) fn of(declared: &Value, resolved: &Node) -> Result<Self> {
        let written = declared["Fn::Sub"].as_str().filter(|uri| asset_tag(uri, None).is_some());
        written.map(str::to_owned).or_else(|| plain(resolved)).map(Self).ok_or_else(|| unresolved("Image"))
    }

    /// Whether only the marker of the region can tell that this is an asset.
    pub fn needs_marker(&self) -> bool {
        in_ecr(&self.0).is_some() && asset_tag(&self.0, None).is_none()
    }

    /// Returns the asset of the assembly that is this image, if there is one, with its tag.
    pub fn source<'m>(
        &self,
        manifests: &'m [AssetManifest],
        of_marker: Option<&str>,
    ) -> Option<(&str, &'m ImageSource)> {
        let tag = asset_tag(&self.0, of_marker)?;
        let mut assets = manifests.iter().flat_map(|manifest| manifest.images.values());
        assets
            .find(|asset| asset.destinations.values().any(|to| to.tag == tag))
            .map(|asset| (tag, &asset.source))
    }
}

/// Returns the tag of an image in a repository for assets: one of `cdk bootstrap` with any qualifier, one with the default name of
/// cdkd, or the one that the marker of the region names.
pub fn asset_tag<'u>(uri: &'u str, of_marker: Option<&str>) -> Option<&'u str> {
    let (repository, tag) = in_ecr(uri)?;
    let is_of_cdk = repository.strip_prefix("cdk-").and_then(|rest| rest.split_once("-container-assets-"));
    let is_of_cdk = is_of_cdk.is_some_and(|(qualifier, _)| crate::assets::table::is_qualifier(qualifier));
    (is_of_cdk || repository.starts_with("cdkd-container-assets-") || of_marker == Some(repository))
        .then_some(tag)
}

fn in_ecr(uri: &str) -> Option<(&str, &str)> {
    let (registry, name) = uri.split_once('/')?;
    name.rsplit_once(':').filter(|_| registry.contains(".dkr.ecr."))
}

/// Returns the arguments of `docker build` in the folder of an image, without the tag and the folder.
///
/// Fails with `InvalidInput` if a secret would be an argument.
pub fn build_arguments(build: &ImageBuild) -> Result<Vec<String>> {
    if build.secrets.values().chain(build.args.values()).any(|value| value.contains(super::HEAD)) {
        return Err(unsupported("a dynamic reference in the build of an image"));
    }
    let single = [
        ("file", &build.file),
        ("target", &build.target),
        ("platform", &build.platform),
        ("network", &build.network),
        ("ssh", &build.ssh),
    ];
    let single = single.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)));
    let args = build.args.iter().map(|(name, value)| format!("--build-arg={name}={value}"));
    let contexts = build.contexts.iter().map(|(name, value)| format!("--build-context={name}={value}"));
    let secrets = build.secrets.iter().map(|(id, value)| format!("--secret=id={id},{value}"));
    let cache = build.cache_disabled.then(|| "--no-cache".to_owned());
    Ok(single.chain(args).chain(contexts).chain(secrets).chain(cache).collect())
}
