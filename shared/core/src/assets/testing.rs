//! A stack for tests whose assets are destined for the storage of `cdk bootstrap`.

use serde_json::{Value, json};

use super::table::{AssetRedirections, DeployTarget, Storage, keys};
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::name::{Account, Region};

/// The bucket in the assembly, and the one of cdkd that replaces it.
pub(crate) const FROM: &str = "cdk-hnb659fds-assets-123456789012-eu-west-1";
pub(crate) const TO: &str = "cdkd-assets-123456789012-eu-west-1";

pub(crate) struct Target {
    account: Account,
    region: Region,
}

impl Target {
    pub fn here(&self) -> DeployTarget<'_> {
        DeployTarget { account: &self.account, region: &self.region }
    }
}

pub(crate) fn here() -> Target {
    Target { account: "123456789012".parse().unwrap(), region: "eu-west-1".parse().unwrap() }
}

pub(crate) fn storage() -> Storage {
    Storage { bucket: TO.into(), repository: "cdkd-container-assets-123456789012-eu-west-1".into() }
}

pub(crate) fn manifest(files: &Value) -> AssetManifest {
    let image = json!({"source": {"directory": "i"}, "destinations": {"d": {
        "repositoryName": "cdk-hnb659fds-container-assets-${AWS::AccountId}-${AWS::Region}", "imageTag": "tag",
    }}});
    let images = if files["images"].is_null() { json!({}) } else { json!({"i": image}) };
    let mut files = files.clone();
    files.as_object_mut().unwrap().remove("images");
    let document = json!({"version": "36.0.0", "files": files, "dockerImages": images});
    AssetManifest::parse(document.to_string().as_bytes(), "S.assets.json").unwrap()
}

/// The table of a stack that has files with the keys `k`, `k.zip` and `pre/fix/k.json`, and an image with the
/// tag `tag`.
pub(crate) fn table() -> AssetRedirections {
    let bucket = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";
    let file = |key: &str| json!({"source": {"path": "a"}, "destinations": {"d": {"bucketName": bucket, "objectKey": key}}});
    let files = json!({"a": file("k"), "b": file("k.zip"), "c": file("pre/fix/k.json"), "images": true});
    let manifest = manifest(&files);
    let location = here();
    let keys = keys([&manifest], location.here());
    AssetRedirections::new(std::slice::from_ref(&manifest), &keys, location.here(), Some(&storage()))
}
