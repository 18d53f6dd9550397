//! This module lists the container images that a stack needs published, and where.
//!
//! An asset manifest names the repository of each image. If the region has asset storage of cdkd's own, `AssetRedirections` replaces the
//! repository of `cdk bootstrap` by that of cdkd. Its method `fill_placeholders` replaces placeholders such as `${AWS::Region}`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::collect::{Destination, account_of_role};
use super::table::AssetRedirections;
use crate::assembly::manifests::asset_manifest::{AssetManifest, ImageAsset, ImageSource};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::{RecordKey, Region};

/// A repository of the registry, and a tag in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ImageName {
    pub repository: String,
    pub tag: String,
}

/// An image of the assembly, and the name under which it is published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// The id of the asset.
    pub id: String,
    /// The name for messages: the display name, or else the path, or else the id. Unlike `name`, it means nothing to
    /// the registry.
    pub title: String,
    pub source: ImageSource,
    pub region: Region,
    /// The repository and the tag under which this run publishes the image, after the redirection.
    pub name: ImageName,
    /// Other names in the same registry under which the image may be there already, so that `publish-assets` can copy
    /// it. One of them is that in the storage of `cdk bootstrap`, if the image is redirected from there.
    pub other_names: BTreeSet<ImageName>,
    /// The account of the role with which the CDK CLI would publish the image, if the manifest names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_account: Option<String>,
    /// Whether it goes to the storage of `cdk bootstrap` for an [inner template](super::inner_templates).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
}

impl Image {
    pub fn destination(&self) -> Destination<'_> {
        Destination {
            asset: &self.title,
            key: &self.name.tag,
            kind: "repository",
            storage: &self.name.repository,
            role_account: self.role_account.as_deref(),
            is_copy: self.is_copy,
        }
    }

    /// Returns the canonical path of the archive or folder in the assembly from which the image is made.
    pub fn path(&self) -> Option<&str> {
        source_path(&self.source)
    }
}

fn source_path(source: &ImageSource) -> Option<&str> {
    match source {
        ImageSource::Archive(path) => Some(path),
        ImageSource::Build(build) => Some(&build.folder),
        ImageSource::Executable(_) => None,
    }
}

/// Lists the images that a stack needs published, one for each destination.
///
/// Fails with `UnsupportedAsset` for an image that a command would create, and with `InvalidAssembly` for a destination
/// in a region that does not exist.
pub fn collect_images(
    stack: &RecordKey,
    manifests: &[AssetManifest],
    redirections: &AssetRedirections,
) -> Result<Vec<Image>> {
    let assets = manifests.iter().flat_map(|manifest| &manifest.images);
    let images = assets.map(|(id, asset)| images_for_asset(stack, id, asset, redirections));
    let images = Error::collect(images)
        .map_err(|error| error.location(&TemplateLocation::stack(stack.stack.as_str())))?;
    Ok(merge_images(images.into_iter().flatten()))
}

/// Removes images that have the same destination as an earlier one. The tag of an image asset is a hash of its source, so
/// both are the same image.
pub(crate) fn merge_images(images: impl IntoIterator<Item = Image>) -> Vec<Image> {
    let mut seen_destinations = BTreeSet::new();
    images
        .into_iter()
        .filter(|image| seen_destinations.insert((image.region.clone(), image.name.clone())))
        .collect()
}

/// Returns one [`Image`] for each destination of an asset.
fn images_for_asset(
    stack: &RecordKey,
    id: &str,
    asset: &ImageAsset,
    redirections: &AssetRedirections,
) -> Result<Vec<Image>> {
    let title = asset.display_name.as_deref().or(source_path(&asset.source)).unwrap_or(id);
    if let ImageSource::Executable(_) = asset.source {
        return Err(created_by_command(title));
    }

    // All names under which the image may be in a registry: those in the manifest, and those after the redirection.
    let mut possible_names: Vec<(Region, ImageName)> = Vec::new();
    let mut images = Vec::new();
    for destination in asset.destinations.values() {
        let region = match &destination.access.region {
            None => stack.region.clone(),
            Some(region) => redirections.fill_placeholders(region).parse().map_err(|error: Error| {
                Error::new(Code::InvalidAssembly, format!("the image `{title}`: {}", error.message()))
            })?,
        };
        let declared_name = ImageName {
            repository: redirections.fill_placeholders(&destination.repository),
            tag: redirections.fill_placeholders(&destination.tag),
        };
        // `repository` fills the placeholders too, and also redirects to cdkd's repository where that applies.
        let name = ImageName {
            repository: redirections
                .repository(&destination.repository, destination.access.region.as_deref()),
            tag: declared_name.tag.clone(),
        };

        possible_names.extend([(region.clone(), declared_name), (region.clone(), name.clone())]);
        images.push(Image {
            id: id.to_owned(),
            title: title.to_owned(),
            source: asset.source.clone(),
            region,
            name,
            other_names: BTreeSet::new(),
            role_account: destination.access.role.as_deref().and_then(account_of_role).map(str::to_owned),
            is_copy: false,
        });
    }

    // Each region has a registry of its own, so only the names in the image's region count.
    for image in &mut images {
        for (region, name) in &possible_names {
            if *region == image.region && *name != image.name {
                image.other_names.insert(name.clone());
            }
        }
    }
    Ok(images)
}

fn created_by_command(title: &str) -> Error {
    Error::new(
        Code::UnsupportedAsset,
        format!(
            "the image `{title}` would be created by a command during publishing, and cdkd does not run such commands"
        ),
    )
    .hint(
        "let the pipeline save the image as an archive with `docker save`, and declare it in the app as a \
         `TarballImageAsset`",
    )
    .detail("asset", title)
}

/// Returns `REPOSITORY:TAG`, the name by which the marks of the garbage collection identify a published image asset.
pub fn tagged_name(repository: &str, tag: &str) -> String {
    format!("{repository}:{tag}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::assets::table::{DeployTarget, Keys, Storage};
    use crate::name::Account;

    const CDK: &str = "cdk-hnb659fds-container-assets-${AWS::AccountId}-${AWS::Region}";

    fn images(storage: Option<&Storage>, assets: &Value) -> Result<Vec<Image>> {
        let document = json!({"version": "55.0.0", "dockerImages": assets}).to_string();
        let manifests = [AssetManifest::parse(document.as_bytes(), "S.assets.json")?];
        let account: Account = "123456789012".parse()?;
        let stack = RecordKey::new("S".parse()?, "eu-west-1".parse()?);
        let target = DeployTarget { account: &account, region: &stack.region };
        let redirections = AssetRedirections::new(&manifests, &Keys::default(), target, storage);
        collect_images(&stack, &manifests, &redirections)
    }

    #[test]
    fn an_image_is_published_to_each_destination_and_may_be_copied_from_the_others() {
        let own = Storage { bucket: "b".into(), repository: "own".into() };
        let to = |repository: &str, region: Option<&str>| json!({"repositoryName": repository, "imageTag": "t", "region": region});
        let cdk = "cdk-hnb659fds-container-assets-123456789012-eu-west-1:t";
        let table = [
            (None, vec![to(CDK, None)], vec![format!("eu-west-1 {cdk} []")]),
            (Some(&own), vec![to(CDK, None)], vec![format!("eu-west-1 own:t [{cdk}]")]),
            (
                Some(&own),
                vec![to(CDK, Some("${AWS::Region}")), to("mine", None), to("far", Some("us-east-1"))],
                vec![
                    format!("eu-west-1 own:t [{cdk} mine:t]"),
                    format!("eu-west-1 mine:t [{cdk} own:t]"),
                    "us-east-1 far:t []".to_owned(),
                ],
            ),
            // Two assets with one destination are published once.
            (None, vec![to("mine", None), to("mine", None)], vec!["eu-west-1 mine:t []".to_owned()]),
        ];
        let show = |name: &ImageName| format!("{}:{}", name.repository, name.tag);
        for (storage, destinations, expected) in table {
            let destinations: serde_json::Map<String, Value> =
                destinations.into_iter().enumerate().map(|(n, to)| (n.to_string(), to)).collect();
            let asset = json!({"i": {"source": {"directory": "image"}, "destinations": destinations}});
            let found = images(storage, &asset).unwrap();
            let found: Vec<String> = found
                .iter()
                .map(|image| {
                    let others: Vec<String> = image.other_names.iter().map(show).collect();
                    format!("{} {} [{}]", image.region, show(&image.name), others.join(" "))
                })
                .collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn an_image_that_cannot_be_published_is_named_with_a_remedy() {
        let command = json!({"i": {
            "displayName": "Api/Image", "source": {"executable": ["./build.sh"]}, "destinations": {},
        }});
        let error = images(None, &command).unwrap_err();
        assert_eq!(error.code(), Code::UnsupportedAsset);
        assert!(error.message().contains("`Api/Image`"), "{error}");
        assert!(error.hint_text().unwrap().contains("TarballImageAsset"));
        assert_eq!(error.template_location().unwrap().stack.as_deref(), Some("S"));

        let nowhere = json!({"i": {"source": {"directory": "image"}, "destinations": {
            "d": {"repositoryName": "r", "imageTag": "t", "region": "no region"},
        }}});
        let error = images(None, &nowhere).unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly);
        assert!(error.message().contains("the image `image`"), "{error}");
    }
}
