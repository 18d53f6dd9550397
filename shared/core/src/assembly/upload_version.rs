//! Tells one upload of an assembly from another.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::digest::Digest;

/// Identifies the content of an upload, so that another one at the same address is noticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UploadVersion {
    /// The `ETag` of a zip.
    Zip(String),
    /// For objects below a prefix, the digest of each asset by its path. It covers the paths and `ETag`s of
    /// the objects of which the asset consists.
    Prefix(BTreeMap<String, Digest>),
}
