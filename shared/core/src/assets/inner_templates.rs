//! Finds the assets that a template inside another asset refers to, such as the code of a stack set or of a product of
//! Service Catalog.
//!
//! AWS reads such an *inner template* as CDK has written it, and its key is the hash of that content. So it is not
//! rewritten, and the assets that it names are also published to the storage of `cdk bootstrap`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

use regex_lite::Regex;
use serde::{Deserialize, Serialize};

use super::mode::names_bootstrap_storage;
use crate::assembly::SelectedStack;
use crate::assembly::manifests::asset_manifest::{AssetManifest, FileSource, Packaging};
use crate::error::{Code, Error};

/// A file asset that names the storage of `cdk bootstrap`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InnerTemplate {
    pub path: String,
    /// The object keys and image tags in it that belong to assets of the run.
    pub keys: BTreeSet<String>,
    /// An object key in it that no stack of the run publishes.
    pub foreign_key: Option<String>,
}

/// Returns the paths of the file assets of a stack that may be inner templates.
pub fn candidates(stack: &SelectedStack) -> BTreeSet<&str> {
    let own_templates = stack.template_paths();
    let is_text = |path: &str| {
        let extension = Path::new(path).extension().unwrap_or_default();
        ["json", "template", "yaml", "yml"].iter().any(|known| extension.eq_ignore_ascii_case(known))
    };

    let mut paths = BTreeSet::new();
    for file in stack.asset_manifests.iter().flat_map(|manifest| manifest.files.values()) {
        if let FileSource::Path { path, packaging: Packaging::File, .. } = &file.source
            && is_text(path)
            && !own_templates.contains(path)
        {
            paths.insert(path.as_str());
        }
    }
    paths
}

impl InnerTemplate {
    /// Returns `None` if the file refers to no asset. `manifests` are those of all stacks of the run.
    pub fn read<'m>(
        path: &str,
        content: &[u8],
        manifests: impl Iterator<Item = &'m AssetManifest>,
    ) -> Option<Self> {
        // The metadata of a resource has `asset.HASH.zip`, which is a path in the assembly.
        static OBJECT_KEY: LazyLock<Option<Regex>> =
            LazyLock::new(|| Regex::new(r"[^.]\b([0-9a-f]{64}\.\w+)").ok());

        let text = str::from_utf8(content).ok().filter(|text| names_bootstrap_storage(text))?;
        let mut keys = BTreeSet::new();
        for manifest in manifests {
            let files = manifest.files.values().flat_map(|file| file.destinations.values());
            let images = manifest.images.values().flat_map(|image| image.destinations.values());
            let published = files.map(|file| &file.key).chain(images.map(|image| &image.tag));
            keys.extend(published.filter(|key| text.contains(*key)).cloned());
        }

        let mut object_keys = OBJECT_KEY.as_ref()?.captures_iter(text).map(|found| found[1].to_owned());
        let foreign_key = object_keys.find(|found| !keys.iter().any(|key| key.ends_with(found)));
        let refers_to_assets = !keys.is_empty() || foreign_key.is_some();
        refers_to_assets.then(|| Self { path: path.to_owned(), keys, foreign_key })
    }

    /// Returns an error if the template needs an asset that this run cannot put where the template looks for it.
    pub(crate) fn refusal(&self) -> Option<Error> {
        let message = format!(
            "the template in the asset `{}` needs `{}` in the storage of `cdk bootstrap`, but no stack of this deploy \
             has that asset, and cdkd publishes the assets of other stacks to its own storage",
            self.path,
            self.foreign_key.as_ref()?
        );
        Some(Error::new(Code::UnrewrittenAssetReference, message).hint(
            "deploy the stack with that asset in the same command, or deploy both with `--use-cdk-bootstrap-assets` \
             (`useCdkBootstrapAssets`)",
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::assets::testing::manifest;

    #[test]
    fn a_template_names_assets_of_the_run_or_of_others() {
        const BUCKET: &str = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";
        let [own, other] = ["a", "b"].map(|digit| format!("{}.zip", digit.repeat(64)));
        let destinations = json!({ "d": { "bucketName": BUCKET, "objectKey": own } });
        let assets =
            manifest(&json!({ "code": { "source": { "path": "code" }, "destinations": destinations } }));
        let read = |content: serde_json::Value| {
            let found = InnerTemplate::read("t.json", content.to_string().as_bytes(), [&assets].into_iter())?;
            Some((found.keys.len(), found.foreign_key))
        };

        assert_eq!(read(json!([BUCKET, own, format!("asset.{other}")])), Some((1, None)));
        assert_eq!(read(json!([BUCKET, own, other])), Some((1, Some(other))));
        assert_eq!(read(json!(["my-bucket", own])), None);
        assert_eq!(read(json!([BUCKET])), None);
    }
}
