//! Reads the details of a Lambda function that Cloud Control does not return: its code, and the environment variables of its versions.
//!
//! Drift detection uses this to compare the deployed code with the asset from which the function was deployed.
//!
//! Source: AWS Lambda API Reference, `GetFunction`.

use cdkd_core::Result;
use cdkd_core::drift::code::CodeHash;
use cdkd_core::name::Region;
use cdkd_core::timestamp::Timestamp;
use cdkd_http::{self as http, Request};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::{Aws, clients, system};

/// How many bytes of an asset are in memory at a time. Many assets are read at once.
const CHUNK_BYTES: u64 = 4 << 20;

/// Reads the Lambda functions of one region.
pub struct FunctionCode<'a> {
    pub aws: &'a Aws,
    pub region: &'a Region,
}

/// The result of hashing an asset.
pub enum AssetHash {
    Known(CodeHash),
    /// The bucket does not have the asset.
    Missing,
    /// The time ran out before the whole asset was read.
    OutOfTime,
}

impl FunctionCode<'_> {
    /// Returns the response of `GetFunction` for a function or a version. Its environment variables may contain secrets in plain text.
    pub async fn describe(&self, name: &str) -> Result<Value> {
        let encoded: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        let config = clients::retrying(&self.aws.config, self.region);
        let response =
            http::lambda::get(&config, self.region, format!("/2015-03-31/functions/{encoded}")).await;
        response.map_err(|failure| failure.into_error(&format!("read the function `{name}`")))
    }

    /// Downloads the archive of a function from the presigned URL that Lambda has returned. Drift detection needs it
    /// for inline code, which has no asset whose hash it could compare.
    pub async fn download(&self, location: &str) -> Result<Vec<u8>> {
        let config = clients::retrying(&self.aws.config, self.region);
        match http::send(&config, None, Request::new("GET", location), http::query_error).await {
            Ok(response) => Ok(response.body),
            Err(mut failure) => {
                // The message may repeat the URL, with which anybody could read the code.
                failure.message.clear();
                Err(failure.into_error("download the code"))
            }
        }
    }

    /// Computes the hash that Lambda would report for a function with this asset. Gives up at the time `until`.
    pub async fn hash_asset(&self, bucket: &str, key: &str, until: Timestamp) -> Result<AssetHash> {
        let mut hash = Sha256::new();
        let mut offset = 0;
        while system::now() < until {
            let Some(bytes) = self.aws.store.range(bucket, key, offset, CHUNK_BYTES).await? else {
                return Ok(AssetHash::Missing);
            };
            hash.update(&bytes);
            let is_last_chunk = (bytes.len() as u64) < CHUNK_BYTES;
            if is_last_chunk {
                return Ok(AssetHash::Known(hash.into()));
            }
            offset += CHUNK_BYTES;
        }
        Ok(AssetHash::OutOfTime)
    }
}
