//! The response of `cdkd-bootstrap` to the action `info`. `cdkdctl doctor`, for example, checks the installation with
//! it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{Cause, Code, Error, Result};

/// What the state bucket has, and which regions have asset storage.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StorageInfo {
    /// A summary of the asset storage for people.
    pub message: String,
    /// The version of the installed cdkd.
    pub version: String,
    /// The commit from which the installed cdkd was built. Version 0.1.0 does not tell it.
    pub commit: Option<String>,
    pub state_bucket: String,
    /// The prefix of the keys of the records.
    pub prefix: String,
    /// The region of the state bucket.
    pub region: String,
    /// The action `info` creates nothing, and always sets this to false.
    pub created: bool,
    /// The settings of the state bucket.
    pub settings: Value,
    /// How many root stacks have a record.
    pub stacks: usize,
    /// How many records there are, including those of nested stacks.
    pub records: usize,
    /// How many records have each version of the format.
    pub versions: BTreeMap<String, u64>,
    /// The first keys, in sorted order, of the records that cannot be parsed.
    pub unreadable: Vec<String>,
    /// The asset storage of each region that has a bootstrap marker.
    pub assets: Vec<RegionInfo>,
}

impl StorageInfo {
    /// # Errors
    /// Returns `InternalError` if the response has another form, so that it is not mistaken for an empty installation.
    pub fn read(response: &Value) -> Result<Self> {
        serde_json::from_str(&response.to_string()).map_err(|error| {
            Error::new(
                Code::InternalError,
                format!("the response of `cdkd-bootstrap` cannot be read: {error}"),
            )
            .hint("use the same version of `cdkdctl` as the installation of cdkd has")
        })
    }
}

/// The asset storage of a region, or the reason why it cannot be described. With an `error`, only `region` is set
/// beside it. Otherwise all other fields are set.
///
/// The names and `created_at` come from the region's bootstrap marker. The fields that end with `_exists` come from S3
/// and ECR, because somebody may have deleted what the marker names.
#[serde_with::skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionInfo {
    pub region: String,
    pub asset_bucket: Option<String>,
    pub container_repo: Option<String>,
    pub created_at: Option<Value>,
    pub asset_bucket_exists: Option<bool>,
    pub container_repo_exists: Option<bool>,
    pub error: Option<Cause>,
}
