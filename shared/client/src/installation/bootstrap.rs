//! Finishes an installation with `cdkd-bootstrap`, and remembers until then whether it has to create asset storage.
//! Start with `finish_installation`.

use cdkd_http::Failure;
use serde_json::{Value, json};

use crate::Client;
use crate::error::{Error, Result};

/// The key of a marker in the artifacts bucket, which says that a first installation has not created its asset storage yet.
const ASSETS_PENDING_KEY: &str = "assets-pending";

impl Client {
    /// Records that [`Client::finish_installation`] has to create asset storage. A first installation calls this before
    /// it creates the stack. The request is a marker object in S3, so it still holds if the command is interrupted and
    /// run again, when the stack already exists.
    ///
    /// # Errors
    /// Fails if S3 refuses the bucket of the artifacts.
    pub async fn ask_for_asset_storage(&self) -> Result<()> {
        let bucket = self.bucket("artifacts");
        self.create_bucket(&bucket).await?;
        let put =
            self.s3.put_object().bucket(&bucket).key(ASSETS_PENDING_KEY).expected_bucket_owner(&self.account);
        put.send().await.map(drop).map_err(|error| Error::from_sdk(&error, &format!("write to `{bucket}`")))
    }

    /// Creates the state bucket, and asset storage if `ask_for_asset_storage` has asked for it. Returns the response of
    /// `cdkd-bootstrap`.
    ///
    /// With `declines_assets` (`--no-assets`), no asset storage is created even if it was asked for. A region without
    /// asset storage is then recorded as keeping the storage of `cdk bootstrap`.
    ///
    /// # Errors
    /// Returns the error of that function, or of S3.
    pub async fn finish_installation(&self, declines_assets: bool) -> Result<Value> {
        let bucket = self.bucket("artifacts");
        let is_pending = self.is_asset_storage_pending(&bucket).await?;

        let mut payload = json!({ "assets": is_pending && !declines_assets });
        if declines_assets {
            payload["useCdkBootstrapAssets"] = json!(true);
        }
        let response = self.invoke("cdkd-bootstrap", &payload).await?;

        if is_pending {
            let delete = self
                .s3
                .delete_object()
                .bucket(&bucket)
                .key(ASSETS_PENDING_KEY)
                .expected_bucket_owner(&self.account);
            delete.send().await.map_err(|error| Error::from_sdk(&error, &format!("write to `{bucket}`")))?;
        }
        Ok(response)
    }

    async fn is_asset_storage_pending(&self, bucket: &str) -> Result<bool> {
        let head = self.s3.head_object().bucket(bucket).key(ASSETS_PENDING_KEY);
        let response = head.expected_bucket_owner(&self.account).send().await;
        match response.map_err(|error| Failure::from_sdk(&error)) {
            Ok(_) => Ok(true),
            Err(failure) if failure.status == Some(404) => Ok(false),
            Err(failure) => Err(Error::from_failure(failure, &format!("read `{bucket}`"))),
        }
    }
}
